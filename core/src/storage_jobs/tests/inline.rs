//! The jobs that a shard can do itself.

use std::cell::Cell;
use std::ops::ControlFlow;

use drey_types::Version;
use drey_types::name::KeyRange;
use drey_types::operation::{ChangesRead, Condition, ReadOp, Reply, WriteId};
use drey_types::store::{MemoryView, Read, Store, StoreError, WriteSet};

use super::*;

/// A store that counts its reads.
#[derive(Default)]
pub(super) struct DiskStore {
    pub data: MemoryStore,
    pub reads: Cell<usize>,
    pub is_full: bool,
}

impl Read for DiskStore {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.reads.update(|reads| reads + 1);
        self.data.get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.reads.update(|reads| reads + 1);
        self.data.scan(start, end, reverse, visit)
    }
}

impl Store for DiskStore {
    type View = MemoryView;

    fn view(&self) -> MemoryView {
        self.data.view()
    }

    fn write(&mut self, batch: WriteSet) -> Result<(), StoreError> {
        self.data.write(batch)
    }

    fn writes_at_once(&self) -> bool {
        !self.is_full
    }

    fn persist(&mut self) -> Result<(), StoreError> {
        Ok(())
    }
}

/// The index of the first entry of a test.
const NEXT: u64 = 3;
/// The clock at which the key `short` expires.
const EXPIRY_MS: u64 = 1_100;

/// Returns a worker with the buckets `plain`, `expiring` and `bounded`, and its session.
fn prepared() -> (StorageWorker<DiskStore>, u64) {
    let store = DiskStore::default();
    let machine = Machine::load(&store, GROUP, GROUPS).unwrap();
    let mut worker = StorageWorker::new(store, [machine], 1);
    let bucket = |bucket, default_ttl_ms, max_bytes| {
        let write = Write::CreateBucket { default_ttl_ms, max_bytes, if_not_exists: false, created_ms: 5 };
        Command { write, ..create(bucket) }
    };
    let session = Command { write: Write::OpenSession, ..create("plain") };
    let expiring = bucket("expiring", Some(9_000), None);
    let commands = [session, create("plain"), expiring, bucket("bounded", None, Some(99))];
    let entries = vec![Committed { wants_replies: true, ..stamped(1, 100, &commands) }];
    let StorageDone::Applied { replies, .. } = worker.perform(StorageJob::Apply { group: GROUP, entries }) else {
        panic!("the entry is applied")
    };
    let Ok(Reply::SessionOpened { session, .. }) = replies[0].1[0] else { panic!("{replies:?}") };
    let first = in_session(session, 1, put("plain", "hot", "v"));
    worker.perform(apply_job(2, &[first, put_for("plain", "short", EXPIRY_MS - 100)]));
    (worker, session)
}

fn in_session(session: u64, sequence: u64, command: Command) -> Command {
    Command { id: Some(WriteId { session, sequence, first_unacked: 1 }), ..command }
}

fn read_job(reads: impl IntoIterator<Item = ReadOp>, now_ms: u64) -> StorageJob {
    StorageJob::Read { group: GROUP, reads: (1..).map(Ticket).zip(reads).collect(), now_ms, clock_ms: 100 }
}

/// Returns whether the job is done at once. In both cases, it must not read, and the worker must
/// end up like one that only ran it.
fn is_done_inline(job: StorageJob) -> bool {
    let ((mut worker, _), (mut other, _)) = (prepared(), prepared());
    let reads = worker.store.reads.get();
    let done = worker.perform_inline(job.clone());
    assert_eq!(worker.store.reads.get(), reads, "{job:?}");
    let is_done = done.is_ok();
    assert_eq!(done.unwrap_or_else(|job| worker.perform(job)), other.perform(job));
    assert_eq!(worker.store.data.pairs(), other.store.data.pairs());
    is_done
}

#[test]
fn only_blind_puts_are_applied_inline() {
    let (_, session) = prepared();
    let blind = || put("plain", "k", "v");
    let changed = |condition, return_previous| Command {
        write: Write::Put { key: key("k"), value: "v".into(), ttl_ms: None, condition, return_previous },
        ..blind()
    };
    let delete = Write::Delete { key: key("k"), condition: None, return_previous: false };
    for (command, is_blind) in [
        (blind(), true),
        (in_session(session, 2, blind()), true),
        (in_session(session, 1, blind()), false),
        (Command { id: Some(WriteId::from_idempotency_key(b"key", b"request")), ..blind() }, false),
        (changed(Some(Condition::Exists(false)), false), false),
        (changed(None, true), false),
        (put_for("plain", "k", 5_000), false),
        (put("expiring", "k", "v"), false),
        (put("bounded", "k", "v"), false),
        (Command { write: delete, ..blind() }, false),
    ] {
        let job = apply_job(NEXT, &[put("plain", "other", "v"), command.clone()]);
        assert_eq!(is_done_inline(job), is_blind, "{command:?}");
    }
}

#[test]
fn an_entry_that_ends_a_time_to_live_is_left_to_the_thread() {
    let job = |clock_ms| StorageJob::Apply { group: GROUP, entries: vec![stamped(NEXT, clock_ms, &[])] };
    assert!(is_done_inline(job(EXPIRY_MS - 1)));
    assert!(!is_done_inline(job(EXPIRY_MS)));
}

#[test]
fn a_put_is_left_to_the_thread_if_watchers_want_previous_values_or_are_many() {
    for (watchers, with_previous, is_done) in [(1, false, true), (1, true, false), (100, false, false)] {
        let (mut worker, _) = prepared();
        let (bucket, range) = (name("plain"), KeyRange::default());
        let from = Some(Version(worker.group(GROUP).unwrap().version().0 + 1));
        let watch = ChangesRead { bucket, range, from, waits: true, with_previous, bytes_max: 99 };
        worker.perform(read_job(vec![ReadOp::changes(Box::new(watch)); watchers], 0));
        let done = worker.perform_inline(apply_job(NEXT, &[put("plain", "k", "v")]));
        assert_eq!(done.is_ok(), is_done, "{watchers} watchers");
    }
}

#[test]
fn a_put_is_left_to_the_thread_if_the_store_would_wait() {
    let (mut worker, _) = prepared();
    worker.store.is_full = true;
    assert!(worker.perform_inline(apply_job(NEXT, &[put("plain", "k", "v")])).is_err());
}
