//! Reads from views, and jobs that end in the background.

use std::sync::Arc;

use drey_machine::view::StateView;
use drey_types::error::Error;
use drey_types::limits::SCAN_PAGE_ENTRIES_MAX;
use drey_types::name::KeyRange;
use drey_types::operation::{BatchOp, Condition, Page, ReadOp, Reply};

use super::*;
use crate::storage_jobs::{Reader, SlowRead};

fn view_of(worker: &StorageWorker<MemoryStore>) -> Arc<StateView> {
    Arc::new(worker.view().unwrap())
}

fn start_slow(reader: &mut Reader, view: &StateView, read: ReadOp) -> SlowRead {
    let mut started = reader.begin(view, GROUP, vec![(Ticket(1), read)], (0, 0)).unwrap();
    assert!(started.results.is_empty());
    started.slow.remove(0)
}

fn page(reader: &mut Reader, view: &Arc<StateView>, read: SlowRead) -> Page {
    match reader.complete(read.run(view), 0).unwrap() {
        (_, Ok(Reply::Page(page))) => page,
        other => panic!("{other:?}"),
    }
}

fn scan(bucket: &str) -> ReadOp {
    ReadOp::Scan { bucket: name(bucket), range: KeyRange::default(), limit: 0, reverse: false, keys_only: false }
}

#[test]
fn a_view_keeps_its_buckets_and_its_keys() {
    let mut worker = worker(MemoryStore::new());
    worker.apply_next(&[create("b"), put("b", "k", "v")]);
    let (mut reader, view) = (worker.new_reader(), view_of(&worker));
    let slow = start_slow(&mut reader, &view, scan("b"));
    worker.apply_next(&[drop_bucket("b")]);
    worker.purge_all();
    let get = || vec![(Ticket(2), ReadOp::get(name("b"), key("k")))];
    let mut answer = |view: &StateView| reader.begin(view, GROUP, get(), (0, 0)).unwrap().results.remove(0).1;
    assert!(matches!(answer(&view), Ok(Reply::Entry(Some(entry))) if entry.value == "v"));
    assert_eq!(answer(&view_of(&worker)), Err(Error::BucketNotFound("b".to_owned())));
    assert_eq!(view.applied(GROUP), Some(LogIndex(1)));
    assert_eq!(page(&mut reader, &view, slow).entries.len(), 1);
}

#[test]
fn a_read_on_a_later_view_reports_no_more_time_than_was_given() {
    let mut worker = worker(MemoryStore::new());
    let (mut reader, view) = (worker.new_reader(), view_of(&worker));
    let get = ReadOp::get_many(name("default"), vec![key("k"); 500]);
    let [scan, get] = [scan("default"), get].map(|read| start_slow(&mut reader, &view, read));
    worker.apply_at(300, &[put_for("default", "k", 1_000)]);
    let later = view_of(&worker);
    assert_eq!(page(&mut reader, &later, scan).entries[0].ttl_ms, Some(1_000));
    let (_, Ok(Reply::Entries(entries))) = reader.complete(get.run(&later), 0).unwrap() else { panic!("no entries") };
    assert_eq!(entries[0].as_ref().unwrap().ttl_ms, Some(1_000));
}

#[test]
fn a_scan_that_is_closed_during_a_page_names_the_last_key_of_that_page() {
    let mut worker = worker(MemoryStore::new());
    let puts: Vec<_> = (0..3 * SCAN_PAGE_ENTRIES_MAX).map(|at| put("default", &format!("{at:05}"), "v")).collect();
    worker.apply_next(&puts);
    let (mut reader, view) = (worker.new_reader(), view_of(&worker));
    let first = start_slow(&mut reader, &view, scan("default"));
    let next = ReadOp::ScanNext { view: page(&mut reader, &view, first).next.unwrap() };
    let second = start_slow(&mut reader, &view, next.clone());
    assert_eq!(reader.close_idle_views(u64::MAX).len(), 1);
    assert!(page(&mut reader, &view, second).next.is_some());
    let refused = reader.begin(&view, GROUP, vec![(Ticket(1), next)], (0, 0)).unwrap().results;
    assert!(matches!(&refused[0].1, Err(Error::Compacted(why)) if why.contains("02047")), "{refused:?}");
}

#[test]
fn a_scrub_in_the_background_reads_the_state_of_its_turn() {
    let mut worker = worker(MemoryStore::new());
    worker.apply_next(&[put("default", "k", "v")]);
    let scrub = StorageJob::Scrub { group: GROUP, index: LogIndex(1), position: Bytes::new(), bytes_max: 1 << 20 };
    let (in_turn, begun) = (worker.perform(scrub.clone()), worker.background_read(&scrub).unwrap());
    worker.apply_next(&[put("default", "k", "changed")]);
    assert!(matches!(in_turn, StorageDone::Scrubbed { digest: Some(_), .. }));
    assert_eq!(begun.perform(), in_turn);
}

#[test]
fn a_failed_worker_has_no_view() {
    let mut worker = worker(MemoryStore::new());
    worker.perform(StorageJob::Purge { group: GroupId(9), limit: 1 });
    assert!(worker.view().is_none());
}

#[test]
fn only_the_keys_that_writes_read_are_fetched() {
    let mut worker = worker(MemoryStore::new());
    worker.apply_next(&[]);
    let write = |write| Command { write, ..create("default") };
    let ops = vec![
        BatchOp::Increment { key: key("n"), by: 1 },
        BatchOp::Put { key: key("x"), value: "v".into(), ttl_ms: None },
    ];
    let txn = Write::Txn { compare: vec![(key("c"), Condition::Exists(true))], success: ops, failure: Vec::new() };
    let commands =
        entry(2, &[put("default", "y", "v"), put_for("default", "t", 9), put_for("none", "z", 9), write(txn)]).commands;
    // This view has nothing in memory.
    let keys = worker.own_view().keys_to_fetch(GROUP, commands.clone());
    assert_eq!(keys.iter().filter_map(|key| key.last().copied()).collect::<Vec<_>>(), b"cnt");
    assert_eq!(view_of(&worker).keys_to_fetch(GROUP, commands), [""; 0]);
}
