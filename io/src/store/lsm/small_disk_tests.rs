//! Tests of a store on a small disk, whose free space is its size less the store's files.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::compactor::Compactor;
use super::*;
use crate::metrics::usage::disk_bytes;

const MIB: u64 = 1 << 20;
const RESERVE_BYTES: u64 = 8 * MIB;

struct SmallDisk {
    directory: TempDir,
    size: Arc<AtomicU64>,
    /// The least free space that the store has seen.
    least_free: Arc<AtomicU64>,
}

impl SmallDisk {
    fn new(size: u64) -> SmallDisk {
        let (size, least_free) = (Arc::new(size.into()), Arc::new(u64::MAX.into()));
        SmallDisk { directory: TempDir::new().unwrap(), size, least_free }
    }

    fn used(&self) -> u64 {
        disk_bytes(self.directory.path())
    }

    fn leave_free(&self, bytes: u64) {
        self.size.store(self.used() + bytes, Ordering::Relaxed);
    }

    fn tree(&self) -> Tree {
        let (path, size, least) = (self.directory.path().to_owned(), self.size.clone(), self.least_free.clone());
        let measure = move || {
            let free = size.load(Ordering::Relaxed).saturating_sub(disk_bytes(&path));
            least.fetch_min(free, Ordering::Relaxed);
            free
        };
        open::tree(self.directory.path(), options(), Verify::Everything, DiskBudget::new(measure, RESERVE_BYTES))
            .unwrap()
    }

    fn store(&self) -> LsmStore {
        LsmStore::start(self.tree(), options()).unwrap()
    }
}

fn options() -> LsmOptions {
    LsmOptions { reserve_bytes: RESERVE_BYTES, ..LsmOptions::default() }
}

type Pairs = BTreeMap<Bytes, Bytes>;

/// Keys with adjacent numbers are far apart, so that each flush overlaps with all others.
fn key(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes())
}

/// Returns a value that cannot be compressed.
fn value(seed: u64, bytes: u64) -> Bytes {
    (0..bytes / 8).flat_map(|at| xxh3_64_with_seed(&at.to_le_bytes(), seed).to_le_bytes()).collect()
}

fn pairs(store: &impl Read) -> Pairs {
    let mut pairs = Pairs::new();
    let mut add = |key: Bytes, value: Bytes| {
        assert_eq!(store.get(&key).unwrap().as_ref(), Some(&value));
        pairs.insert(key, value);
        ControlFlow::Continue(())
    };
    store.scan(b"", &[0xff; 9], false, &mut add).unwrap();
    pairs
}

/// A tree without threads, and the data that it must have.
struct Driven {
    tree: Arc<Tree>,
    compactor: Compactor,
    expected: Pairs,
}

impl Driven {
    fn on(disk: &SmallDisk) -> Driven {
        let tree = Arc::new(disk.tree());
        tree.note_maintained();
        Driven { tree, compactor: Compactor::new(), expected: Pairs::new() }
    }

    fn flush(&mut self, changes: impl Iterator<Item = (u64, Option<Bytes>)>) {
        let mut buffer = Buffer::default();
        for (number, change) in changes {
            buffer.insert(&key(number), change.clone());
            match change {
                Some(value) => self.expected.insert(key(number), value),
                None => self.expected.remove(&key(number)),
            };
        }
        self.tree.flush(&buffer).unwrap();
    }

    /// Adds `mebibytes` of values of this size, one in each flush.
    fn fill(&mut self, mebibytes: u64, value_bytes: u64) -> u64 {
        let count = MIB / value_bytes;
        for flush in 0..mebibytes {
            self.flush((flush * count..(flush + 1) * count).map(|number| (number, Some(value(number, value_bytes)))));
            self.work();
        }
        mebibytes * count
    }

    /// Does all work that is due, without its pauses. Returns the number of its pieces.
    fn work(&mut self) -> usize {
        self.compactor.end_pauses();
        std::iter::repeat_with(|| self.compactor.work(&self.tree).unwrap()).take_while(|more| *more).count()
    }

    fn check(&self) {
        assert!(pairs(&self.tree.latest()) == self.expected);
    }
}

#[test]
fn deleted_and_overwritten_data_returns_its_space_once() {
    // Four values of the second size fill a block, so a pattern of keys could fool the samples.
    for (value_bytes, replacement) in [(128 << 10, None), (1 << 10, None), (4 << 10, Some(Bytes::from("small")))] {
        let disk = SmallDisk::new(1 << 40);
        let mut driven = Driven::on(&disk);
        let count = driven.fill(12, value_bytes);
        let in_order: Vec<u64> =
            (0..count).map(|number| (key(number), number)).collect::<BTreeMap<_, _>>().into_values().collect();
        driven.flush(in_order.iter().step_by(2).map(|number| (*number, replacement.clone())));
        driven.work();
        assert!(disk.used() < 7 * MIB + MIB / 2, "{} bytes with values of {value_bytes}", disk.used());
        driven.check();
        let changes = driven.tree.changes();
        driven.compactor = Compactor::new();
        driven.work();
        assert_eq!(driven.tree.changes(), changes, "nothing is written again");
    }
}

#[test]
fn tombstones_go_after_the_values_that_they_hide() {
    let disk = SmallDisk::new(1 << 40);
    let mut driven = Driven::on(&disk);
    let count = driven.fill(2, 16);
    driven.flush((0..count).map(|number| (number, None)));
    driven.work();
    assert!(disk.used() < MIB / 4, "{} bytes", disk.used());
    driven.check();
}

#[test]
fn a_little_garbage_stays_until_the_disk_is_low() {
    let disk = SmallDisk::new(1 << 40);
    let mut driven = Driven::on(&disk);
    let count = driven.fill(24, 4 << 10);
    driven.flush((0..count).step_by(12).map(|number| (number, None)));
    let before = disk.used();
    driven.work();
    assert!(disk.used() > before - MIB / 4);
    disk.leave_free(RESERVE_BYTES / 8 * 7);
    driven.work();
    assert!(disk.used() < before - MIB / 2, "{before} bytes became {}", disk.used());
    driven.check();
}

#[test]
fn a_full_disk_is_freed_in_steps_that_never_take_its_last_space() {
    let disk = SmallDisk::new(40 * MIB);
    let mut driven = Driven::on(&disk);
    let count = driven.fill(31, 16 << 10);
    assert!(driven.tree.uncompacted_flushes() <= 12, "level 0 is compacted although it never fits at once");
    driven.check();
    driven.flush((0..count).step_by(3).map(|number| (number, None)));
    driven.work();
    assert!(disk.used() < 23 * MIB, "{} bytes", disk.used());
    assert!(disk.least_free.load(Ordering::Relaxed) > RESERVE_BYTES / 4);
    let expected = driven.expected.clone();
    drop(driven);
    assert!(pairs(&disk.store()) == expected);
}

#[test]
fn random_changes_on_a_low_disk_keep_the_data() {
    for seed in 0..3 {
        let disk = SmallDisk::new(0);
        let mut driven = Driven::on(&disk);
        let random = |round: u64, at: u64| xxh3_64_with_seed(&[round.to_le_bytes(), at.to_le_bytes()].concat(), seed);
        for round in 0..40 {
            // Sometimes, lsm-tree gets the space for its own compactions.
            disk.leave_free(if random(round, 0) % 12 == 0 { 100 * MIB } else { RESERVE_BYTES });
            let change = |random: u64| (random % 2_000, (random % 7 > 1).then(|| value(random, 8 << 10)));
            driven.flush((1..20 + random(round, 1) % 200).map(|at| change(random(round, at))));
            driven.work();
        }
        driven.check();
    }
}

#[test]
fn a_compaction_that_runs_out_of_space_leaves_no_files() {
    let disk = SmallDisk::new(1 << 40);
    let mut driven = Driven::on(&disk);
    // Small flushes are compressed when they are compacted with each other. The first level is not.
    let zeros = Bytes::from(vec![0; MIB as usize]);
    (0..4).for_each(|flush| driven.flush((flush * 4..flush * 4 + 4).map(|number| (number, Some(zeros.clone())))));
    let runs = driven.tree.levels().concat();
    let shrunk = driven.tree.rewrite(&runs, |rewrite| {
        let tables = runs.iter().enumerate().flat_map(|(at, run)| run.iter().map(move |table| (at, table)));
        tables.map(|(at, table)| Ok((table.id(), rewrite::listed(&rewrite.shrink(at, table)?)))).collect()
    });
    drop(runs);
    driven.tree.install(&rewrite::Edit::Shrink(shrunk.unwrap().unwrap())).unwrap();
    let before = disk.used();
    disk.leave_free(RESERVE_BYTES + 4 * MIB);
    assert!(driven.tree.compact().unwrap() == tree::Compacted::GivenUp);
    assert_eq!(disk.used(), before);
    disk.leave_free(100 * MIB);
    assert!(driven.tree.compact().unwrap() == tree::Compacted::Changed);
    driven.check();
}

#[test]
fn a_view_keeps_its_data_and_only_an_old_one_keeps_garbage() {
    let disk = SmallDisk::new(1 << 40);
    let mut driven = Driven::on(&disk);
    let count = driven.fill(6, 16 << 10);
    let (old, old_pairs) = (driven.tree.view(), driven.expected.clone());
    driven.flush((10..count).map(|number| (number, None)));
    let (new, new_pairs) = (driven.tree.view(), driven.expected.clone());
    driven.work();
    assert!(pairs(&old.reader()) == old_pairs);
    drop(old);
    driven.work();
    assert!(disk.used() < MIB, "{} bytes", disk.used());
    driven.fill(6, 16 << 10);
    assert!(pairs(&new.reader()) == new_pairs);
}

#[test]
fn a_flush_waits_for_space_while_reads_continue() {
    let disk = SmallDisk::new(1 << 40);
    let mut store = disk.store();
    disk.leave_free(MIB / 2);
    store.write(WriteSet { changes: [(key(1), Some(value(1, MIB / 2)))].into() }).unwrap();
    disk.least_free.store(u64::MAX, Ordering::Relaxed);
    store.begin_persist().unwrap();
    while disk.least_free.load(Ordering::Relaxed) == u64::MAX {
        std::thread::yield_now();
    }
    assert!(store.is_persisting().unwrap() && pairs(&store).len() == 1);
    disk.leave_free(100 * MIB);
    while store.is_persisting().unwrap() {
        std::thread::yield_now();
    }
    disk.leave_free(0);
    store.write(WriteSet { changes: [(key(2), None)].into() }).unwrap();
    assert!(matches!(store.persist(), Err(StoreError::Failed(why)) if why.contains("free disk space")));
}
