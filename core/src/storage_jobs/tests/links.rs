//! Rounds that have run on the effects of their predecessors.

use drey_machine::rounds::links::{Link, OF_PREDECESSOR};
use drey_machine::rounds::receipts::Receipts;
use drey_types::Version;
use drey_types::format::FORMAT_WITH_BOUNDS;
use drey_types::operation::{BatchOp, Condition, Reply};

use super::snapshots::{target, transfer};
use super::*;

/// Applies a round that writes a key if that has a version. Returns whether it succeeds.
fn applies(worker: &mut StorageWorker<MemoryStore>, term: u64, link: (u64, Option<u64>), expected: Version) -> bool {
    let link = Some(Link { number: link.0, predecessor: link.1 });
    applies_with(worker, term, Receipts { link, ..Receipts::default() }, expected)
}

fn applies_with(worker: &mut StorageWorker<MemoryStore>, term: u64, receipts: Receipts, expected: Version) -> bool {
    let (compare, put) =
        ((key("k"), Condition::VersionIs(expected)), BatchOp::Put { key: key("k"), value: "v".into(), ttl_ms: None });
    let write = Write::Txn { compare: vec![compare], success: vec![put], failure: Vec::new() };
    let mut builder = EntryBuilder::new().in_cluster_of(FORMAT_WITH_BOUNDS);
    builder.push_with_receipts(&Command { write, ..create("default") }, &receipts);
    let (commands, index) = (builder.finish(0, Stamp::default()).into(), worker.group(GROUP).unwrap().applied().0 + 1);
    let entries = vec![Committed { commands, term: Term(term), wants_replies: true, ..entry(index, &[]) }];
    let done = worker.perform(StorageJob::Apply { group: GROUP, entries });
    let StorageDone::Applied { replies, .. } = done else { panic!("{done:?}") };
    let Ok(Reply::Txn { succeeded, .. }) = replies[0].1[0] else { panic!("{replies:?}") };
    succeeded
}

#[test]
fn a_round_needs_a_predecessor_that_has_succeeded_in_its_term() {
    let worker = &mut worker(MemoryStore::new());
    assert!(!applies(worker, 1, (1, None), Version(9)));
    assert!(!applies(worker, 1, (2, Some(1)), Version(0)), "although its own comparison holds");
    assert!(applies(worker, 1, (3, None), Version(0)));
    assert!(applies(worker, 1, (4, Some(3)), OF_PREDECESSOR));
    assert!(!applies(worker, 1, (5, Some(3)), OF_PREDECESSOR), "the key has changed since");
    assert!(!applies(worker, 2, (5, Some(4)), OF_PREDECESSOR), "each leader has its own numbers");
}

#[test]
fn a_restart_and_a_snapshot_keep_the_predecessor() {
    let mut leader = worker(MemoryStore::new());
    assert!(applies(&mut leader, 1, (1, None), Version(0)));
    let (mut restarted, mut copied) = (worker(leader.into_store()), target());
    transfer(&mut restarted, &mut copied, 1 << 20);
    for replica in [&mut restarted, &mut copied] {
        assert!(applies(replica, 1, (2, Some(1)), OF_PREDECESSOR));
    }
}

#[test]
fn a_round_fails_in_a_bucket_with_another_default_time_to_live() {
    let worker = &mut worker(MemoryStore::new());
    let assuming = |default_ttl_ms| Receipts { default_ttl_ms: Some(default_ttl_ms), ..Receipts::default() };
    assert!(!applies_with(worker, 1, assuming(3_000), Version(0)), "although its comparison holds");
    assert!(applies_with(worker, 1, assuming(0), Version(0)));
}
