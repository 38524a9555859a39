//! Writes in pieces, and the pauses of the job that applies one.

use std::sync::Mutex;

use drey_machine::entry::put_command;
use drey_machine::pieces::Piece;
use drey_machine::view::StateView;
use drey_types::operation::{BatchOp, Reply};

use super::snapshots::{target, transfer};
use super::*;
use crate::scheduler::storage::{StorageRequest, StorageSchedule};
use crate::storage_jobs::inspection::AtRest;
use crate::storage_jobs::job;

const KEYS: usize = 3_000;

/// Returns the entries of a batch that makes the applier spill, from index `first` on.
fn pieces(first: u64) -> Vec<Committed> {
    let put = |number| BatchOp::Put { key: key(&format!("k{number}")), value: vec![7; 4_000].into(), ttl_ms: None };
    let command =
        Command { bucket: name("default"), id: None, write: Write::Batch { ops: (0..KEYS).map(put).collect() } };
    let mut bytes = Vec::new();
    put_command(&command, drey_machine::rounds::receipts::NO_RECEIPTS, &mut bytes);
    let of_chunk = |(number, chunk): (usize, &[u8])| {
        let offset = number << 20;
        let piece =
            Piece { offset: offset as u32, is_last: offset + chunk.len() == bytes.len(), bytes: chunk.to_vec().into() };
        let commands = EntryBuilder::of_piece(&piece).finish(0, Stamp::default()).into();
        Committed { commands, wants_replies: piece.is_last, ..entry(first + number as u64, &[]) }
    };
    bytes.chunks(1 << 20).enumerate().map(of_chunk).collect()
}

fn apply(worker: &mut StorageWorker<MemoryStore>, entries: Vec<Committed>) -> Vec<Result<Reply, drey_types::Error>> {
    match worker.perform(job::StorageJob::Apply { group: GROUP, entries }) {
        job::StorageDone::Applied { replies, .. } => replies.into_iter().flat_map(|(_, replies)| replies).collect(),
        other => panic!("{other:?}"),
    }
}

fn count_keys(view: &StateView) -> usize {
    let catalog = view.catalog(GROUP).unwrap();
    let has = |number: &usize| {
        let reply = catalog.get(&*view.store, &name("default"), &key(&format!("k{number}")), 0).unwrap();
        matches!(reply, Ok(Reply::Entry(Some(_))))
    };
    (0..KEYS).step_by(100).filter(has).count() * 100
}

#[test]
fn staged_pieces_survive_a_restart_and_a_snapshot() {
    let (mut leader, mut entries) = (worker(MemoryStore::new()), pieces(1));
    let rest = entries.split_off(5);
    apply(&mut leader, entries);
    assert_eq!(count_keys(&leader.view().unwrap()), 0);
    let (mut restarted, mut copied) = (worker(leader.into_store()), target());
    transfer(&mut restarted, &mut copied, 1 << 20);
    for replica in [&mut restarted, &mut copied] {
        let replies = apply(replica, rest.clone());
        assert!(matches!(&replies[..], [Ok(Reply::Batch { results, .. })] if results.len() == KEYS));
        assert_eq!((count_keys(&replica.view().unwrap()), replica.audit(GROUP)), (KEYS, Ok(None)));
    }
    assert_eq!(restarted.hash(), copied.hash());
}

#[test]
fn the_next_term_discards_the_pieces() {
    let (mut replica, mut entries) = (worker(MemoryStore::new()), pieces(1));
    let last = entries.pop().unwrap();
    apply(&mut replica, entries);
    assert!(replica.audit(GROUP).unwrap().is_some());
    let replies = apply(&mut replica, vec![Committed { term: Term(3), ..last }]);
    assert!(matches!(&replies[..], [Err(error)] if error.to_string().contains("missing")), "{replies:?}");
    assert_eq!((count_keys(&replica.view().unwrap()), replica.audit(GROUP)), (0, Ok(None)));
}

#[test]
fn a_persist_in_a_pause_has_the_former_position_of_the_paused_group() {
    let mut replica = worker(MemoryStore::new());
    replica.perform(StorageJob::Apply { group: GROUP, entries: vec![entry(1, &[])] });
    let state =
        |worker: &mut StorageWorker<MemoryStore>| (worker.perform(job::StorageJob::Persist), worker.positions());
    let before = state(&mut replica);
    assert_eq!(before.1.groups[&GROUP].index, LogIndex(1));
    let (paused, mut pauses) = (Mutex::new(replica), 0);
    StorageWorker::perform_long(&paused, job::StorageJob::Apply { group: GROUP, entries: pieces(2) }, &mut |_| {
        pauses += 1;
        assert!(state(&mut paused.try_lock().unwrap()) == before);
    });
    assert!(pauses > 0 && state(&mut paused.into_inner().unwrap()) != before);
}

#[test]
fn other_groups_go_on_in_the_pauses_and_views_lack_the_large_write() {
    let (paused, mut plain) = (Mutex::new(worker(MemoryStore::new())), worker(MemoryStore::new()));
    let job = job::StorageJob::Apply { group: GROUP, entries: pieces(1) };
    let mut schedule = StorageSchedule::default();
    schedule.extend([StorageRequest::Job(job.clone())]);
    assert!(matches!(schedule.begin_next(), Some(StorageRequest::LongJob(_))));
    let mut pauses = 0;
    let done = StorageWorker::perform_long(&paused, job.clone(), &mut |_| {
        let mut worker = paused.try_lock().unwrap();
        pauses += 1;
        worker.perform(StorageJob::Apply { group: GroupId(0), entries: vec![entry(pauses, &[])] });
        let view = worker.view().unwrap();
        assert_eq!([GroupId(0), GROUP].map(|group| view.applied(group).unwrap().0), [pauses, 0]);
        assert_eq!(count_keys(&view), 0);
    });
    assert!(pauses > 8, "a spill of 8 MiB has only {pauses} batches");
    let paused = paused.into_inner().unwrap();
    assert!(done == plain.perform(job));
    assert_eq!((count_keys(&paused.view().unwrap()), paused.hash()), (KEYS, plain.hash()));
}
