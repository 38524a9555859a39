//! Watches of buckets without history.

use drey_types::Version;
use drey_types::limits::CHANGES_APPLIED_BYTES_MAX;
use drey_types::name::KeyRange;
use drey_types::operation::{BatchOp, Changes, ChangesRead, ReadOp, Reply, Write};

use super::*;

/// A watcher that comes from another replica can be ahead of this one.
#[test]
fn changes_that_are_too_large_to_keep_end_only_the_watches_that_want_them() {
    let mut worker = worker(MemoryStore::new());
    worker.apply_next(&[create("b"), put("b", "large", vec![0; 1 << 20])]);
    let watch = |from| {
        let (bucket, range, from_version) = (name("b"), KeyRange::default(), Some(Version(from)));
        let read = ChangesRead { bucket, range, from: from_version, waits: true, with_previous: false, bytes_max: 100 };
        (Ticket(from), ReadOp::changes(read.into()))
    };
    worker.perform(StorageJob::Read { group: GROUP, reads: vec![watch(3), watch(9)], now_ms: 0, clock_ms: 0 });

    let ops = vec![BatchOp::Append { key: key("large"), value: Bytes::new() }; (CHANGES_APPLIED_BYTES_MAX >> 20) + 1];
    let done = worker.perform(apply_job(2, &[Command { bucket: name("b"), id: None, write: Write::Batch { ops } }]));
    let StorageDone::Applied { watched, .. } = done else { panic!("{done:?}") };
    let forgotten = Reply::ChangesForgotten { first: Version(4) };
    let nothing = Reply::Changes(Changes { changes: Vec::new(), next: Version(9) });
    assert_eq!(watched, [(Ticket(3), forgotten), (Ticket(9), nothing)]);
}

#[test]
fn a_history_that_begins_and_ends_within_a_job_ends_the_wait() {
    let mut worker = worker(MemoryStore::new());
    worker.apply_next(&[create("b")]);
    let (bucket, range, from) = (name("b"), KeyRange::default(), Some(Version(2)));
    let read = ChangesRead { bucket, range, from, waits: true, with_previous: false, bytes_max: 100 };
    let reads = vec![(Ticket(1), ReadOp::changes(read.into()))];
    worker.perform(StorageJob::Read { group: GROUP, reads, now_ms: 0, clock_ms: 0 });

    let keep =
        |keep_ms| Command { bucket: name("b"), id: None, write: Write::SetHistory { keep_ms }.checked().unwrap() };
    let done = worker.perform(apply_job(2, &[keep(Some(60_000)), put("b", "k", "v"), keep(None)]));
    let StorageDone::Applied { watched, .. } = done else { panic!("{done:?}") };
    assert_eq!(watched, [(Ticket(1), Reply::ChangesForgotten { first: Version(4) })]);
}

#[test]
fn a_watcher_gets_a_large_write_only_once_it_has_asked_for_its_memory() {
    use crate::storage_jobs::{StorageDone, StorageJob};
    use drey_types::operation::{ReadOp, Reply};
    let mut worker = worker(MemoryStore::new());
    let ops = (0..4_000).map(|number| BatchOp::Put { key: key(&number.to_string()), value: "1".into(), ttl_ms: None });
    worker.apply_next(&[
        create("b"),
        Command { bucket: name("b"), id: None, write: Write::Batch { ops: ops.collect() } },
    ]);
    let mut read = |bytes_max| {
        let range = KeyRange::default();
        let read = ChangesRead {
            bucket: name("b"),
            range,
            from: Some(Version(2)),
            waits: true,
            with_previous: false,
            bytes_max,
        };
        let reads = vec![(Ticket(1), ReadOp::Changes { read: read.into(), is_bounded: true, since_ms: 0 })];
        let done = worker.perform(StorageJob::Read { group: GROUP, reads, now_ms: 0, clock_ms: 0 });
        let StorageDone::Read { mut results, .. } = done else { panic!("{done:?}") };
        results.remove(0).1.unwrap()
    };
    let Reply::TooLarge { bytes: part @ ..500_000, .. } = read(16 << 10) else { panic!("it measures only a part") };
    let Reply::TooLarge { bytes: all @ 1_000_000.., .. } = read(part) else { panic!("each change counts") };
    assert!(matches!(read(all), Reply::Changes(found) if found.changes.len() == 4_000));
}

#[test]
fn other_changes_do_not_displace_a_large_write_before_its_watcher_reads_it() {
    let mut worker = worker(MemoryStore::new()).with_changes_bytes_max(1 << 20);
    let keep = Write::SetHistory { keep_ms: Some(60_000) }.checked().unwrap();
    worker.apply_next(&[create("b"), create("past"), Command { bucket: name("past"), id: None, write: keep }]);
    let watch = |bucket, from| {
        let range = KeyRange::default();
        let read =
            ChangesRead { bucket: name(bucket), range, from, waits: false, with_previous: false, bytes_max: 8 << 20 };
        StorageJob::Read {
            group: GROUP,
            reads: vec![(Ticket(1), ReadOp::changes(read.into()))],
            now_ms: 0,
            clock_ms: 0,
        }
    };
    worker.perform(watch("past", None));
    worker.apply_next(&["x", "y"].map(|key| put("b", key, vec![0; 1 << 20])));
    for key in ["x", "y"] {
        worker.apply_next(&[put("past", key, vec![0; 700_000])]);
    }
    let StorageDone::Read { results, .. } = worker.perform(watch("b", Some(Version(2)))) else {
        panic!("it is a read")
    };
    assert!(matches!(&results[0].1, Ok(Reply::Changes(found)) if !found.changes.is_empty()));
}

#[test]
fn two_large_writes_at_once_both_stay_for_their_watcher() {
    let mut worker = worker(MemoryStore::new()).with_changes_bytes_max(1 << 20);
    worker.apply_next(&[create("b")]);
    let watch = |from| {
        let range = KeyRange::default();
        let read =
            ChangesRead { bucket: name("b"), range, from, waits: false, with_previous: false, bytes_max: 8 << 20 };
        StorageJob::Read {
            group: GROUP,
            reads: vec![(Ticket(1), ReadOp::changes(read.into()))],
            now_ms: 0,
            clock_ms: 0,
        }
    };
    worker.perform(watch(None));
    for _ in 0..2 {
        worker.apply_next(&["x", "y", "z"].map(|key| put("b", key, vec![0; 1 << 20])));
    }
    let StorageDone::Read { results, .. } = worker.perform(watch(Some(Version(2)))) else { panic!("it is a read") };
    assert!(matches!(&results[0].1, Ok(Reply::Changes(found)) if found.changes.len() == 6));
}

#[test]
fn a_node_that_is_short_of_memory_forgets_only_the_large_writes_that_nobody_has_read_lately() {
    use crate::storage_jobs::StorageJob;
    use drey_types::operation::ReadOp;
    let mut worker = worker(MemoryStore::new()).with_changes_bytes_max(1 << 20);
    worker.apply_next(&[create("b")]);
    let watch = || {
        let range = KeyRange::default();
        let read = ChangesRead {
            bucket: name("b"),
            range,
            from: None,
            waits: false,
            with_previous: false,
            bytes_max: 8 << 20,
        };
        let reads = vec![(Ticket(1), ReadOp::Changes { read: read.into(), is_bounded: true, since_ms: 0 })];
        StorageJob::Read { group: GROUP, reads, now_ms: 0, clock_ms: 0 }
    };
    worker.perform(watch());
    worker.apply_next(&["x", "y", "z"].map(|key| put("b", key, vec![0; 1 << 20])));
    for _ in 0..3 {
        worker.maintain().unwrap();
        worker.release_unused_changes();
        assert!(worker.memory().1 > 3 << 20, "the watchers take their turns");
        worker.perform(watch());
    }
    (0..4).for_each(|_| worker.maintain().unwrap());
    assert!(worker.has_unused_changes() && worker.memory().1 > 3 << 20);
    worker.release_unused_changes();
    assert_eq!((worker.has_unused_changes(), worker.memory().1), (false, 0));
}
