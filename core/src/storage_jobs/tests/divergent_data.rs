//! Divergent data is kept, counted once, and never replaced.

use super::*;
use crate::storage_jobs::{DivergentData, visit_divergent_data};

fn keep(worker: &mut StorageWorker<MemoryStore>) -> DivergentData {
    keep_with_tail(worker, &[])
}

fn keep_with_tail(worker: &mut StorageWorker<MemoryStore>, tail: &[Committed]) -> DivergentData {
    loop {
        match worker.perform(StorageJob::KeepDivergentData { group: GROUP, tail: tail.to_vec(), writes: None }) {
            StorageDone::DivergentDataKept { more: true, .. } => {}
            StorageDone::DivergentDataKept { sum, .. } => return sum,
            other => panic!("{other:?}"),
        }
    }
}

fn kept(worker: &StorageWorker<MemoryStore>) -> Vec<(String, Bytes)> {
    let mut kept = Vec::new();
    let text = |key: Bytes| String::from_utf8(key.to_vec()).unwrap();
    visit_divergent_data(worker.store(), GROUP, &mut |_, entry| kept.push((text(entry.key), entry.value))).unwrap();
    kept
}

#[test]
fn a_search_that_begins_again_counts_nothing_twice() {
    let mut first = worker(MemoryStore::new());
    first.apply_next(&[put("default", "a", "1"), put("default", "b", "1")]);
    let sum = keep(&mut first);
    assert_eq!((sum.keys, sum.left_out), (2, 0));
    // The node is killed before the leader's state replaces this one.
    let mut second = worker(first.into_store());
    assert_eq!(keep(&mut second), sum);
}

#[test]
fn a_later_value_does_not_replace_a_kept_one() {
    let mut worker = worker(MemoryStore::new());
    worker.apply_next(&[put("default", "a", "1")]);
    keep(&mut worker);
    worker.apply_next(&[put("default", "a", "2")]);
    for _ in 0..2 {
        assert_eq!(keep(&mut worker).keys, 2);
        let expected = [("a", "1"), ("a@2", "2")].map(|(key, value)| (key.to_owned(), Bytes::from(value)));
        assert_eq!(kept(&worker), expected);
    }
}

/// It is unknown whether the tail was committed, so either value may have been acknowledged.
#[test]
fn both_the_applied_value_and_the_one_in_the_tail_are_kept() {
    let mut worker = worker(MemoryStore::new());
    worker.apply_next(&[put("default", "a", "1"), put("default", "b", "1")]);
    let tail = [entry(2, &[put("default", "a", "2")])];
    for _ in 0..2 {
        assert_eq!(keep_with_tail(&mut worker, &tail).keys, 3);
        let expected = [("a", "2"), ("a@1", "1"), ("b", "1")].map(|(key, value)| (key.to_owned(), Bytes::from(value)));
        assert_eq!(kept(&worker), expected);
    }
}
