//! Tests of what views and tables keep in memory, and of the work that grows with the tables.

use super::*;

#[test]
fn a_narrowed_view_keeps_only_the_changes_in_its_range() {
    let disk = SmallDisk::new(1 << 40);
    let mut store = disk.store();
    let mut write = |changes: &[(&'static str, Option<u64>)]| {
        let change = |&(key, bytes): &(&'static str, Option<u64>)| (key.into(), bytes.map(|bytes| value(bytes, bytes)));
        store.write(WriteSet { changes: changes.iter().map(change).collect() }).unwrap();
        let view = store.view();
        store.persist().unwrap();
        view
    };
    write(&[("a1", Some(8)), ("a2", Some(16)), ("a3", Some(24))]);
    let view = write(&[("a1", None), ("a2", Some(32)), ("b", Some(MIB)), ("c", Some(4 * MIB))]);
    write(&[("a2", None), ("a3", None)]);
    let narrow = view.narrowed(b"a", b"b").unwrap();
    assert!(narrow.pinned().bytes < 1_000 && view.pinned().bytes as u64 > 5 * MIB);
    let mut found = Vec::new();
    let mut visit = |key, value| {
        found.push((key, value));
        ControlFlow::Continue(())
    };
    narrow.scan(b"a", b"b", false, &mut visit).unwrap();
    assert_eq!(found, [("a2".into(), value(32, 32)), ("a3".into(), value(24, 24))]);
    assert!(view.narrowed(b"c", b"d").is_none(), "the parts of a value lie outside of its range");
}

#[test]
fn tables_with_the_longest_keys_keep_a_small_part_of_them_in_memory() {
    let disk = SmallDisk::new(1 << 40);
    let mut driven = Driven::on(&disk);
    let long_key = |number: u64| Bytes::from([&b"z"[..], &value(number, 4 << 10)].concat());
    for flush in 0..4 {
        let long = (1_500 * flush..1_500 * (flush + 1)).map(long_key);
        driven.flush_keys(long.chain(["a".into()]).map(|key| (key, Some("v".into()))));
    }
    driven.work();
    driven.check();
    let (_, table_bytes) = driven.tree.memory_bytes();
    let memory_bytes = table_bytes + driven.compactor.sample_bytes.load(Ordering::Relaxed);
    let version = driven.tree.version();
    assert!(version.tables().all(|(_, table)| table.index_bytes() < 2 * writer::INDEX_BYTES_MAX));
    assert!(20 * (memory_bytes as u64) < version.bytes(), "{memory_bytes} bytes");
}

#[test]
fn a_flush_has_only_the_samples_of_its_keys_looked_up_again() {
    let disk = SmallDisk::new(1 << 40);
    let mut driven = Driven::on(&disk).separating_if(true);
    let keys = driven.fill(4, 4 << 10);
    let mut samples = compaction::Samples::default();
    // Returns the number of samples that need a lookup, and the garbage.
    let mut search = |driven: &Driven| {
        let version = driven.tree.version();
        assert!(samples.update(&version, usize::MAX).unwrap());
        let unchecked: usize = version.tables().map(|(_, table)| samples.unchecked(table)).sum();
        let garbage = version.tables().map(|(height, table)| samples.garbage_bytes(&version, height, table).unwrap());
        (unchecked, garbage.sum::<u64>())
    };
    let (all, _) = search(&driven);
    driven.flush((keys..keys + 50).map(|number| (number, Some(value(number, 8)))));
    // The tables of keys that the flush overlaps are sampled now, but none of the four tables of values is looked at.
    assert!(search(&driven).0 <= 64 && all >= 4 * 64);
    driven.flush((0..keys / 2).map(|number| (number, None)));
    let (_, garbage_bytes) = search(&driven);
    assert!((2 * MIB..2 * MIB + MIB / 4).contains(&garbage_bytes), "{garbage_bytes}");
}
