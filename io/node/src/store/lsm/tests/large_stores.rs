//! Tests of what a large store writes and reads. Small tables let a few megabytes stand for gigabytes.

use std::ops::Range;

use super::hidden_api::Entry;
use super::version::Edit;
use super::writer::OutputOptions;
use super::*;

/// Returns a key of a group, in the layout of core.
fn key_of(group: u8, kind: u8, rest: &[u8]) -> Bytes {
    [&[1, 1, group, 0, kind, 1, 9], rest].concat().into()
}

/// Returns a tree that compacts as a busy one does, and collects no garbage.
fn busy(disk: &SmallDisk) -> Driven {
    Driven { tree: Arc::new(disk.tree()), compactor: Compactor::default(), expected: Pairs::new() }
}

/// Returns the bytes that the compactions which are due write.
fn compacted_bytes(driven: &mut Driven) -> u64 {
    let before = io_of_thread("wchar");
    driven.work();
    io_of_thread("wchar") - before
}

#[test]
fn history_is_written_once_and_goes_without_a_copy() {
    const CHANGES: u64 = 1_000;
    let disk = SmallDisk::new(1 << 40);
    let mut driven = busy(&disk);
    let by_version = |group, at: u64| key_of(group, b'h', &[&[0, 1], &at.to_be_bytes()[..]].concat());
    let history = |group, versions: Range<u64>| versions.map(move |at| by_version(group, at));
    let mut compacted = 0;
    for (round, group) in (0..10).flat_map(|round| [(round, 1), (round, 2)]) {
        let others = [
            vec![0, 1, group].into(),
            key_of(group, b'd', b"key"),
            key_of(group, b'h', b"key"),
            key_of(group, b's', b""),
        ];
        let puts = history(group, round * CHANGES..(round + 1) * CHANGES).chain(others);
        driven.flush_keys(puts.zip(0..).map(|(key, seed)| (key, Some(value(seed, 1 << 10)))));
        compacted += compacted_bytes(&mut driven);
    }
    driven.tree.note_maintained();
    driven.flush_keys(history(1, 0..9 * CHANGES).map(|key| (key, None)));
    compacted += compacted_bytes(&mut driven);
    assert!(compacted < MIB && disk.used() < 12 * MIB, "{compacted} bytes were written, {} remain", disk.used());
    driven.check();
}

#[test]
fn merges_copy_no_large_values() {
    let disk = SmallDisk::new(1 << 40);
    let mut driven = busy(&disk).separating_if(true);
    let mut compacted = 0;
    for flush in 0..16 {
        let keys = (0..250).map(|at| key_of(1, b'd', &key((flush * 250 + at) % 3_000)));
        driven.flush_keys(keys.map(|key| (key, Some(value(flush, 4 << 10)))));
        compacted += compacted_bytes(&mut driven);
    }
    assert!(compacted < MIB && driven.tree.version().runs.len() < 5, "{compacted} bytes");
    driven.check();
}

#[test]
fn random_writes_keep_the_runs_few_and_are_copied_a_few_times() {
    const FLUSHES: u64 = 80;
    let disk = SmallDisk::new(1 << 40);
    let mut driven = busy(&disk);
    let stored = value(0, 1 << 10);
    let mut compacted = 0;
    for flush in 0..FLUSHES {
        driven.flush((flush << 10..(flush + 1) << 10).map(|number| (number, Some(stored.clone()))));
        compacted += compacted_bytes(&mut driven);
        assert!(driven.tree.uncompacted_flushes() < 6, "after flush {flush}");
    }
    assert!(compacted < 7 * FLUSHES * MIB, "{} MiB", compacted / MIB);
}

#[test]
fn the_tiny_flushes_of_a_quiet_store_do_not_pile_up() {
    let disk = SmallDisk::new(1 << 40);
    let mut driven = Driven::on(&disk).separating_if(true);
    for number in 0..100_u64 {
        driven.flush_keys([(key_of(1, b'd', &number.to_be_bytes()), Some(value(number, 4 << 10)))].into_iter());
        driven.work();
    }
    assert!(driven.tree.version().tables().count() < 16);
    driven.check();
}

#[test]
fn filters_and_indexes_stay_cached_although_the_values_do_not_fit() {
    const KEYS: u64 = 6_000;
    const GETS: u64 = 4_000;
    let disk = SmallDisk::new(1 << 40);
    let mut driven = busy(&disk).separating_if(true);
    let stored = value(0, 4 << 10);
    (0..3).for_each(|run| driven.flush((run..KEYS).step_by(3).map(|number| (number, Some(stored.clone())))));
    drop(driven);
    let options = LsmOptions { cache_bytes: MIB, value_cache_bytes: 0, ..options() };
    let store = LsmStore::open(disk.directory.path(), options).unwrap();
    let reads = |seed: u64| {
        let before = io_of_thread("syscr");
        let numbers = (0..GETS).map(|at| xxh3_64_with_seed(&at.to_le_bytes(), seed) % KEYS);
        numbers.for_each(|number| assert!(store.get(&key(number)).unwrap().is_some()));
        io_of_thread("syscr") - before
    };
    reads(1);
    let reads = reads(2);
    assert!(reads < GETS + GETS / 10, "{reads} reads of files");
}

#[test]
fn reads_do_not_wait_for_a_change_of_the_tables() {
    let disk = SmallDisk::new(1 << 40);
    let mut driven = Driven::on(&disk);
    driven.fill(1, 16 << 10);
    let _editor = driven.tree.editor();
    assert!(pairs(&driven.tree.view().reader(Detail::Values)) == driven.expected);
}

/// Several threads flush and compact, while each handle overwrites, appends and trims in groups of its own.
#[test]
fn concurrent_flushes_and_compactions_keep_the_data() {
    let disk = SmallDisk::new(1 << 40);
    let store = disk.store();
    let write = |handle: u8, mut store: LsmStore| {
        let mut model = BTreeMap::new();
        for round in 0..40_u64 {
            let random = |at: u64| xxh3_64_with_seed(&[round, at].map(u64::to_le_bytes).concat(), handle.into());
            let group = 1 + handle + 3 * (random(0) % 2) as u8;
            let stored = value(random(1), [64, 1 << 10, 3 << 10][random(2) as usize % 3]);
            let mut changes = BTreeMap::from([(Bytes::from(vec![0, 1, group]), Some(stored.clone()))]);
            for at in 0..[3, 200, 600][random(3) as usize % 3] {
                changes.insert(key_of(group, b'd', &key(random(at) % 1_500)), (at % 5 > 0).then(|| stored.clone()));
                changes.insert(key_of(group, b'h', &((round + 9) << 10 | at).to_be_bytes()), Some(stored.clone()));
                changes.insert(key_of(group, b'h', &(round << 10 | at).to_be_bytes()), None);
            }
            model.extend(changes.clone());
            store.write(WriteSet { changes }).unwrap();
            store.note_format(separation::FIRST_FORMAT - u16::from(round < 20));
            store.persist().unwrap();
            store.maintain().unwrap();
        }
        model.into_iter().filter_map(|(key, change)| Some((key, change?)))
    };
    let expected: Pairs = std::thread::scope(|scope| {
        let writers = [0, 1, 2].map(|handle| (handle, store.handle()));
        let writers = writers.map(|(handle, store)| scope.spawn(move || write(handle, store)));
        writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
    });
    assert!(pairs(&store) == expected);
    drop(store);
    assert!(pairs(&disk.store()) == expected);
}

/// Prints the longest read among as many tables as a terabyte has. Only a quiet machine gives a useful figure.
#[test]
#[ignore = "writes 32,768 tables"]
fn reads_continue_while_a_store_with_many_tables_compacts() {
    const TABLES: u64 = 32_768;
    let directory = TempDir::new().unwrap();
    let tree = open::tree(directory.path(), options(), Verify::Files, DiskBudget::new(|| u64::MAX, 0)).unwrap();
    let mut output = tree.output(OutputOptions { splits_stretches: false, ..tree.output_options() });
    for number in (0..TABLES).map(u64::to_be_bytes) {
        output.add(Entry::new(&number, Some(&number))).and_then(|()| output.cut()).unwrap();
    }
    tree.install(Edit { stacked: vec![output.finish().unwrap().0], ..Edit::default() }, None).unwrap();
    let store = LsmStore::start(tree, LsmOptions { value_cache_bytes: 0, ..options() }).unwrap();
    let mut longest = Duration::ZERO;
    for number in (0..).map(|at| (at * 7_919 % TABLES).to_be_bytes()).take_while(|_| store.tree.changes() <= 100) {
        let began = Instant::now();
        assert_eq!(store.view().get(&number).unwrap().unwrap(), number[..]);
        longest = longest.max(began.elapsed());
        store.background.failure().unwrap();
    }
    println!("the longest read during 100 compactions took {longest:?}");
}
