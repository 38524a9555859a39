//! The memory for applying an entry does not depend on the stored values, with any kind of write.
//!
//! Each kind gets an entry that touches all values of a bucket. The allocations are measured with
//! small bounds, and the state is compared with that of an applier without bounds.

mod entries;

use std::ops::ControlFlow;
use std::sync::TryLockError;

use allocation_counter::{measure, opt_out};
use drey_types::Version;
use drey_types::codec::Codec;
use drey_types::collection::write::Step;
use drey_types::collection::{Edits, Kind, Part};
use drey_types::limits::REPLY_BYTES_MAX;
use drey_types::name::KeyRange;
use drey_types::operation::keyspace::locks::{Action, Behavior, Guard, GuardedOp, LockSession, Locking};
use drey_types::operation::keyspace::{ImportStep, ImportedChange, Query, Refusal};
use drey_types::operation::replay::Beginning;
use drey_types::operation::{Entry, KeyValue, Moment, RangeRead, Transaction, TransactionOp, WriteId};
use drey_types::small_limits;
use drey_types::store::{MemoryView, Read, StoreError, WriteSet};
use drey_types::system::SystemWrite;

use self::entries::worst_entries;
use super::*;
use crate::MemoryBounds;

const KEYS: usize = 256;
const VALUE_BYTES: usize = 64 << 10;
/// A third of the values of a bucket. Most of it is for the batches of the undo log.
const PEAK_BYTES_MAX: u64 = (KEYS * VALUE_BYTES / 3) as u64;
const NOW_MS: u64 = 1_000_000;
const TTL_MS: u64 = 10_000;
const LEASE: u64 = 7;
const IMPORTED: Version = Version(100);
/// The buckets that take any write: without and with a bound, and with a history.
const BUCKETS: [&str; 3] = ["default", "bounded", "keyspace"];

fn small_bounds() -> MemoryBounds {
    MemoryBounds { pending_bytes_max: 256 << 10, changes_bytes_max: 256 << 10, ..MemoryBounds::default() }
}

/// A store whose data takes no counted memory, and whose reads allocate, as with a disk.
struct Disk<F>(MemoryStore, F);

impl<F: Fn()> Read for Disk<F> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.1();
        Ok(self.0.get(key)?.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.0.scan(start, end, reverse, &mut |key, value| {
            visit(Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value))
        })
    }
}

impl<F: Fn() + Send + 'static> Store for Disk<F> {
    type View = MemoryView;

    fn view(&self) -> MemoryView {
        self.0.view()
    }

    fn write(&mut self, batch: WriteSet) -> Result<(), StoreError> {
        opt_out(|| {
            let copies = batch
                .changes
                .iter()
                .map(|(key, change)| (Bytes::copy_from_slice(key), change.as_deref().map(Bytes::copy_from_slice)));
            self.0.write(WriteSet { changes: copies.collect() }).unwrap();
        });
        Ok(())
    }

    fn persist(&mut self) -> Result<(), StoreError> {
        Ok(())
    }
}

fn keys() -> impl Iterator<Item = Key> {
    (0..KEYS).map(|number| key(&format!("{number:03}")))
}

fn transaction(ops: impl IntoIterator<Item = TransactionOp>) -> Transaction {
    Transaction::new(Vec::new(), ops.into_iter().collect(), Vec::new())
}

fn in_keyspace(ops: impl IntoIterator<Item = TransactionOp>) -> Command {
    of_keyspace("keyspace", KeyspaceWrite::Transaction { transaction: transaction(ops), reply_bytes_max: usize::MAX })
}

fn import(step: ImportStep) -> Command {
    of_keyspace("imported", KeyspaceWrite::Import { source: 1, step })
}

fn replay(part: usize, steps: Vec<drey_types::operation::replay::Step>) -> Command {
    extended("restored", Write::Replay { part: part as u64, steps: steps.to_bytes(), is_copy: false })
}

fn load(key: Key, value: &Bytes) -> Command {
    let parts = vec![Part::new(key, Kind::List, vec![vec![value.clone()]])];
    extended("lists", Write::Load { parts: parts.into(), is_restore: false })
}

/// Returns a replica whose buckets all have large values, and are watched with previous values.
fn filled() -> Replica {
    let mut replica = Replica::new();
    let beginning = Beginning {
        origin: 1,
        keep_ms: TTL_MS,
        first: Version(1),
        first_ms: 1,
        first_change: Version(2),
        named_since: Version(0),
        gaps: Vec::new(),
    };
    let bounded =
        Write::CreateBucket { default_ttl_ms: None, max_bytes: Some(1 << 40), if_not_exists: false, created_ms: 5 };
    let mut commands = vec![
        command("default", Write::OpenSession),
        command("bounded", bounded),
        create("lists"),
        of_keyspace("keyspace", KeyspaceWrite::Create { created_ms: 1 }),
        of_keyspace("keyspace", KeyspaceWrite::Grant { id: LEASE, ttl_ms: TTL_MS }),
        import(ImportStep::Begin { version: IMPORTED, created_ms: 1 }),
        create("restored"),
        replay(0, vec![drey_types::operation::replay::Step::Begin(beginning)]),
    ];
    let value = Bytes::from(vec![7; VALUE_BYTES]);
    for (number, key) in keys().enumerate() {
        let put = BatchOp::Put { key: key.clone(), value: value.clone(), ttl_ms: Some(TTL_MS) };
        let set = TransactionOp::Set {
            key: key.clone(),
            value: Some(value.clone()),
            lease: Some(LEASE),
            with_previous: false,
        };
        let entry = Entry::plain(key.as_bytes().clone(), value.clone(), IMPORTED, None);
        let imported = vec![KeyValue::new(entry, IMPORTED, 1, 0)];
        let version = Version(1);
        let restored = drey_types::operation::replay::Step::Key {
            key: key.as_bytes().clone(),
            value: value.clone(),
            expiry_ms: None,
            version,
            created: version,
            puts: 1,
            lease: 0,
        };
        commands.extend([
            batch("default", [put.clone()]),
            batch("bounded", [put]),
            in_keyspace([set]),
            import(ImportStep::Keys { version: IMPORTED, keys: imported, is_last: number + 1 == KEYS }),
            replay(number + 1, vec![restored]),
            load(key, &value),
        ]);
    }
    for some in commands.chunks(24) {
        replica.run_at(NOW_MS, some).into_iter().for_each(|reply| drop(reply.unwrap()));
    }
    replica.machine.recent_changes.want_previous();
    replica.machine.watch_history(&name("keyspace"));
    replica
}

/// Applies entries to a copy of a replica, within the bounds and without them.
pub(super) fn assert_bounded(filled: &Replica, entries: &[Committed], what: &str) {
    let mut machine = filled.machine.clone();
    let mut disk = Disk(filled.store.clone(), || ());
    let peak = measure(|| drop(machine.apply_to(&mut disk, entries, &small_bounds()).unwrap())).bytes_max;
    assert!(peak <= PEAK_BYTES_MAX, "{peak} bytes for {what}");
    let mut unbounded = filled.clone();
    unbounded.apply(entries);
    assert!(disk.0.pairs() == unbounded.store.pairs(), "the bounds change the result of {what}");
    assert_eq!(machine.sizes.counted(), unbounded.machine.sizes.counted(), "{what}");
}

impl Replica {
    /// Returns the entry that is `ahead` entries behind the applied one, as a follower gets it.
    pub(super) fn followed(&self, ahead: u64, format: u16, clock_ms: u64, commands: &[Command]) -> Committed {
        let entry =
            built(EntryBuilder::new().in_cluster_of(format), self.machine.applied().0 + ahead, clock_ms, commands);
        Committed { wants_replies: false, ..entry }
    }
}

fn assert_worst_entries_are_bounded(format: u16) {
    let filled = filled();
    for (number, commands) in worst_entries().iter().enumerate() {
        let what = format!("entry {number}, in bucket {}", commands[0].bucket);
        assert_bounded(&filled, &[filled.followed(1, format, NOW_MS, commands)], &what);
    }
}

#[test]
fn the_worst_entries_are_refused_only_for_what_they_read() {
    let filled = filled();
    for commands in worst_entries() {
        for (command, reply) in commands.iter().zip(filled.clone().run_at(NOW_MS, &commands)) {
            let Err(error) = reply else { continue };
            let is_meant =
                ["the batch reads more", "cannot increment"].iter().any(|why| error.to_string().contains(why));
            let is_of_system = matches!(command.write, Write::System(_));
            assert!(is_meant || is_of_system || error == Refusal::TooManyKeys.error(), "{}: {error}", command.bucket);
        }
    }
}

#[test]
fn a_batch_that_reads_too_much_takes_no_more_than_the_largest_reply() {
    let filled = filled();
    let gets = || batch("default", (0..16).flat_map(|_| keys()).map(|key| BatchOp::Get { key }));
    for (format, reply_bytes) in
        [(FORMAT_WITH_BUFFERS, small_limits::REPLY_BYTES_MAX), (FORMAT_WITH_BOUNDS, REPLY_BYTES_MAX)]
    {
        let entries = [Committed { wants_replies: true, ..filled.followed(1, format, NOW_MS, &[gets()]) }];
        let (mut machine, mut disk) = (filled.machine.clone(), Disk(filled.store.clone(), || ()));
        let mut replies = String::new();
        let peak =
            measure(|| replies = format!("{:?}", machine.apply_to(&mut disk, &entries, &small_bounds()))).bytes_max;
        assert!(replies.contains(&format!("the batch reads more than {reply_bytes} bytes")), "{replies}");
        assert!(peak <= reply_bytes as u64 + PEAK_BYTES_MAX / 2, "{peak} bytes");
    }
}

#[test]
fn an_applier_without_bounds_fails_the_measurement() {
    let mut replica = filled();
    let touches = batch("default", keys().map(|key| BatchOp::Expire { key, ttl_ms: None }));
    assert!(measure(|| drop(replica.run_at(NOW_MS, &[touches]))).bytes_max > 2 * PEAK_BYTES_MAX);
}

#[test]
fn entries_that_are_tried_out_leave_nothing() {
    let filled = filled();
    let touch = |(ahead, key)| {
        filled.followed(ahead, FORMAT_WITH_BOUNDS, NOW_MS, &[batch("default", [BatchOp::Expire { key, ttl_ms: None }])])
    };
    let entries: Vec<_> = (1..).zip(keys()).map(touch).collect();
    let (machine, mut disk) = (filled.machine.clone(), Disk(filled.store.clone(), || ()));
    let data = machine.generation().data(Version(0));
    let mut values = 0;
    let count = |_: &Machine, _: &mut _, key: &[u8]| {
        values += usize::from(key.starts_with(data.as_slice()));
        Ok(())
    };
    let peak = measure(|| machine.try_out(&mut disk, &entries, &small_bounds(), count).unwrap()).bytes_max;
    assert!(peak <= PEAK_BYTES_MAX, "{peak} bytes");
    assert!(values == KEYS && disk.0.pairs() == filled.store.pairs());
}

#[test]
fn no_write_takes_the_memory_of_its_values() {
    assert_worst_entries_are_bounded(FORMAT_WITH_BOUNDS);
}

#[test]
fn no_write_of_an_older_log_takes_the_memory_of_its_values() {
    assert_worst_entries_are_bounded(FORMAT_WITH_BUFFERS);
}

#[test]
fn neither_does_expiry_nor_a_job_of_many_entries() {
    let filled = filled();
    assert_bounded(&filled, &[filled.followed(1, FORMAT_WITH_BOUNDS, NOW_MS + TTL_MS, &[])], "expiry");
    for bucket in BUCKETS {
        let touch = |(ahead, key)| {
            filled.followed(
                ahead,
                FORMAT_WITH_BOUNDS,
                NOW_MS,
                &[batch(bucket, [BatchOp::Expire { key, ttl_ms: None }])],
            )
        };
        assert_bounded(&filled, &(1..).zip(keys()).map(touch).collect::<Vec<_>>(), bucket);
    }
}

#[test]
fn only_an_entry_that_reads_much_excludes_other_shards() {
    let filled = filled();
    let reads_with_lock = |count: usize| {
        let bounds = small_bounds();
        let lock = bounds.large_entries.clone();
        let (sender, locked) = std::sync::mpsc::channel();
        let note = move || sender.send(matches!(lock.try_lock(), Err(TryLockError::WouldBlock))).unwrap();
        let deletes = batch("default", keys().take(count).map(|key| BatchOp::Delete { key }));
        let entries = [filled.followed(1, FORMAT_WITH_BOUNDS, NOW_MS, &[deletes])];
        filled.machine.clone().apply_to(&mut Disk(filled.store.clone(), note), &entries, &bounds).unwrap();
        assert!(bounds.large_entries.try_lock().is_ok());
        locked.try_iter().any(|is_locked| is_locked)
    };
    assert_eq!([16, KEYS].map(reads_with_lock), [false, true]);
}
