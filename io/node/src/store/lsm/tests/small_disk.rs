//! Tests of a store on a small disk, whose free space is its size less the store's files.

use super::*;

#[test]
fn deleted_and_overwritten_data_returns_its_space_once() {
    // Four values of the second size fill a block, so a pattern of keys could fool the samples.
    let small = || Some(Bytes::from("small"));
    let cases = [(128 << 10, None, false), (1 << 10, None, false), (4 << 10, small(), false), (4 << 10, small(), true)];
    for (value_bytes, replacement, separates_values) in cases {
        let disk = SmallDisk::new(1 << 40);
        let mut driven = Driven::on(&disk).separating_if(separates_values);
        let count = driven.fill(12, value_bytes);
        let in_order: Vec<u64> =
            (0..count).map(|number| (key(number), number)).collect::<BTreeMap<_, _>>().into_values().collect();
        driven.flush(in_order.iter().step_by(2).map(|number| (*number, replacement.clone())));
        driven.work();
        assert!(disk.used() < 7 * MIB + MIB / 2, "{} bytes with values of {value_bytes}", disk.used());
        driven.check();
        let changes = driven.tree.changes();
        driven.compactor = Compactor::default();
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
    [false, true].into_iter().for_each(free_a_full_disk);
}

fn free_a_full_disk(separates_values: bool) {
    let disk = SmallDisk::new(40 * MIB);
    let mut driven = Driven::on(&disk).separating_if(separates_values);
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
    for seed in 0..4 {
        let disk = SmallDisk::new(0);
        let mut driven = Driven::on(&disk).separating_if(seed == 3);
        let random = |round: u64, at: u64| xxh3_64_with_seed(&[round.to_le_bytes(), at.to_le_bytes()].concat(), seed);
        for round in 0..40 {
            // Sometimes, there is space for whole merges.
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
    for flush in 0..4 {
        driven.flush((flush * 100..flush * 100 + 100).map(|number| (number, Some(value(number, 16 << 10)))));
    }
    driven.tree.free_old_versions();
    let before = (disk.used(), driven.tree.changes());
    // Another program takes the space after the merge has begun.
    assert!(driven.compactor.work(&driven.tree, || disk.leave_free(RESERVE_BYTES + 3 * MIB)).unwrap());
    assert_eq!((disk.used(), driven.tree.changes()), before);
    disk.leave_free(100 * MIB);
    driven.work();
    assert_eq!(driven.tree.version().runs.len(), 1);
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
    assert!(pairs(&old.reader(Detail::Values)) == old_pairs);
    drop(old);
    driven.work();
    assert!(disk.used() < MIB, "{} bytes", disk.used());
    driven.fill(6, 16 << 10);
    assert!(pairs(&new.reader(Detail::Values)) == new_pairs);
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
