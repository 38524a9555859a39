//! Which deletions keep the element of an undelivered pop from going back.

use drey_machine::deletions::{Deleted, RoundDeletions};
use drey_machine::rounds::links::Link;
use drey_machine::rounds::receipts::Receipts;
use drey_types::collection::Edits;
use drey_types::collection::operation::TaskPosition;
use drey_types::collection::write::{Expected, Step};
use drey_types::format::FORMAT_WITH_BOUNDS;
use drey_types::name::KeyRange;
use drey_types::operation::BatchOp;
use drey_types::{Term, Version};

use super::snapshots::{target, transfer};
use super::*;

type Worker = StorageWorker<MemoryStore>;

const BUCKET: &str = "jobs";

fn with_bucket() -> Worker {
    let mut worker = worker(MemoryStore::new());
    worker.apply_next(&[create(BUCKET)]);
    worker
}

/// Returns the data version and the position of a pop in a round that runs now.
fn pop(worker: &Worker, predecessor: u64) -> (Version, TaskPosition) {
    let catalog = worker.group(GROUP).unwrap().catalog();
    let position = TaskPosition { applied: catalog.applied, predecessor, writes: 2 };
    (catalog.bucket(&name(BUCKET)).unwrap().data_version(), position)
}

fn is_dropped(worker: &Worker, pop: (Version, TaskPosition)) -> bool {
    is_dropped_by(worker, pop, Some(Term(1)))
}

fn is_dropped_by(worker: &Worker, (seen, position): (Version, TaskPosition), executor_term: Option<Term>) -> bool {
    let deletions = worker.group(GROUP).unwrap().catalog().deletions;
    deletions.has_since(&name(BUCKET), [seen, pop(worker, 0).0], b"queue", position, executor_term)
}

/// Applies a round that leaves the bucket as it was. It succeeds if the queue has this version.
fn commit(worker: &mut Worker, number: u64, predecessor: Option<u64>, version: Version) {
    commit_deletion(worker, "other", Link { number, predecessor }, version);
}

/// Applies a round that deletes a key. It succeeds if the queue has this version.
fn commit_deletion(worker: &mut Worker, deleted: &'static str, link: Link, version: Version) {
    let steps = vec![Step::Op(BatchOp::Delete { key: key(deleted) })];
    let edits = Edits { adds_data: false, compare: vec![Expected { key: key("queue"), version }], steps };
    let command = Command { bucket: name(BUCKET), id: None, write: Write::Edits(edits) };
    let mut builder = EntryBuilder::new().in_cluster_of(FORMAT_WITH_BOUNDS);
    builder.push_with_receipts(&command, &Receipts { link: Some(link), ..Receipts::default() });
    let commands = builder.finish(0, Stamp::default()).into();
    let index = worker.group(GROUP).unwrap().applied().0 + 1;
    let done =
        worker.perform(StorageJob::Apply { group: GROUP, entries: vec![Committed { commands, ..entry(index, &[]) }] });
    assert!(matches!(done, StorageDone::Applied { .. }), "{done:?}");
}

/// Returns the ways to delete the queue while it has no element.
fn deletions() -> [Vec<Command>; 5] {
    let in_bucket = |write| Command { write, ..create(BUCKET) };
    let del = in_bucket(Write::Delete { key: key("queue"), condition: None, return_previous: false });
    let flush = in_bucket(Write::DeleteRange { range: KeyRange::default(), return_keys: false, in_steps: false });
    let flush_of_keys = [put(BUCKET, "k", "v"), flush.clone()];
    let recreation = vec![drop_bucket(BUCKET), create(BUCKET)];
    [vec![del], vec![flush], flush_of_keys.to_vec(), [flush_of_keys.clone(), flush_of_keys].concat(), recreation]
}

#[test]
fn a_deletion_between_the_view_and_the_commit_of_a_round_comes_before_its_pops() {
    for (deletion, earlier_rounds) in deletions().iter().flat_map(|deletion| [(deletion, 0), (deletion, 2)]) {
        let worker = &mut with_bucket();
        (1..=earlier_rounds).for_each(|number| commit(worker, number, None, Version(0)));
        let pop = pop(worker, 0);
        commit(worker, 3, None, Version(99));
        worker.apply_next(deletion);
        commit(worker, 4, None, Version(0));
        assert!(!is_dropped(worker, pop), "{deletion:?} after {earlier_rounds} rounds");
        worker.apply_next(deletion);
        assert!(is_dropped(worker, pop), "{deletion:?} after {earlier_rounds} rounds");
    }
}

#[test]
fn a_deletion_between_two_overlapping_rounds_follows_only_the_pops_of_the_first() {
    for deletion in deletions() {
        let worker = &mut with_bucket();
        // An earlier leader has given a round the same number.
        let of_earlier_leader = pop(worker, 7);
        commit(worker, 8, None, Version(0));
        let first = pop(worker, 0);
        let second = pop(worker, 7);
        commit(worker, 7, None, Version(0));
        worker.apply_next(&deletion);
        commit(worker, 8, Some(7), Version(0));
        let dropped = [of_earlier_leader, first, second].map(|pop| is_dropped(worker, pop));
        assert_eq!(dropped, [true, true, false], "{deletion:?}");
    }
}

#[test]
fn the_deletion_in_the_write_of_a_round_follows_only_the_pops_of_earlier_rounds() {
    for overlaps in [false, true] {
        let worker = &mut with_bucket();
        let earlier = pop(worker, 0);
        let overlapping = pop(worker, 1);
        commit(worker, 1, None, Version(0));
        let own = if overlaps { overlapping } else { pop(worker, 0) };
        commit_deletion(worker, "queue", Link { number: 2, predecessor: overlaps.then_some(1) }, Version(0));
        assert_eq!([earlier, own].map(|pop| is_dropped(worker, pop)), [true, false], "overlaps: {overlaps}");
    }
}

#[test]
fn the_deletion_in_the_first_round_after_a_restart_does_not_follow_the_pops_of_that_round() {
    let mut first = with_bucket();
    let pop = pop(&first, 0);
    first.apply_next(&[put(BUCKET, "k", "v")]);
    let restarted = &mut worker(first.into_store());
    commit_deletion(restarted, "queue", Link { number: 1, predecessor: None }, Version(0));
    assert!(!is_dropped(restarted, pop));
}

#[test]
fn the_deletions_of_a_round_count_for_its_executor_until_it_fails_and_for_others_once_it_succeeds() {
    for succeeds in [false, true] {
        let worker = &with_bucket();
        let (data_version, position) = pop(worker, 0);
        let all = worker.group(GROUP).unwrap().catalog().deletions;
        let mut round = RoundDeletions::default();
        round.note(&all, Deleted::MissingKey(b"queue").identify(data_version).unwrap(), position, Some(Term(1)));
        let verdicts =
            || [Some(Term(1)), Some(Term(2)), None].map(|term| is_dropped_by(worker, (data_version, position), term));
        assert_eq!(verdicts(), [true, false, false]);
        if succeeds {
            round.keep()
        } else {
            drop(round)
        }
        assert_eq!(verdicts(), [succeeds; 3]);
    }
}

#[test]
fn the_deletion_in_a_batch_counts_only_if_the_batch_is_applied() {
    for (counter, is_applied) in [("text", false), ("1", true)] {
        let worker = &mut with_bucket();
        worker.apply_next(&[put(BUCKET, "counter", counter)]);
        let pop = pop(worker, 0);
        commit(worker, 1, None, Version(0));
        let ops = vec![BatchOp::Delete { key: key("queue") }, BatchOp::Increment { key: key("counter"), by: 1 }];
        worker.apply_next(&[Command { write: Write::Batch { ops }, ..create(BUCKET) }]);
        assert_eq!(is_dropped(worker, pop), is_applied);
    }
}

#[test]
fn a_bucket_that_is_emptied_after_a_restart_drops_the_earlier_pops() {
    let mut first = with_bucket();
    let pop = pop(&first, 0);
    commit(&mut first, 1, None, Version(0));
    let restarted = &mut worker(first.into_store());
    restarted.apply_next(&deletions()[2]);
    assert!(is_dropped(restarted, pop));
}

#[test]
fn a_bucket_that_is_emptied_after_a_snapshot_drops_the_pops_in_that_snapshot() {
    let leader = &mut with_bucket();
    let follower = &mut target();
    let pop = pop(leader, 0);
    commit(leader, 1, None, Version(0));
    transfer(leader, follower, 1 << 20);
    assert!(!is_dropped(follower, pop));
    follower.apply_next(&deletions()[2]);
    assert!(is_dropped(follower, pop));
}
