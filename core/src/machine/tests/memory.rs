//! The memory for applying an entry does not depend on the stored values, with any kind of write.
//!
//! Each kind gets an entry that touches all values of a bucket. The allocations are measured with
//! small bounds, and the state is compared with that of an applier without bounds.

use std::ops::ControlFlow;
use std::sync::TryLockError;

use allocation_counter::{measure, opt_out};

use super::*;
use crate::codec::Codec;
use crate::collection::write::Step;
use crate::collection::{Edits, Kind, Part};
use crate::limits::REPLY_BYTES_MAX;
use crate::machine::MemoryBounds;
use crate::machine::history::{self, Beginning};
use crate::name::KeyRange;
use crate::operation::keyspace::locks::{Action, Behavior, Guard, GuardedOp, LockSession, Locking};
use crate::operation::keyspace::{ImportStep, ImportedChange, Query, Refusal};
use crate::operation::{Entry, KeyValue, Moment, RangeRead, Transaction, TransactionOp, WriteId};
use crate::small_limits;
use crate::store::{MemoryView, Read, StoreError, WriteSet};
use crate::system::SystemWrite;
use crate::types::Version;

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

fn replay(part: usize, steps: Vec<history::Step>) -> Command {
    extended("restored", ExtendedWrite::Replay { part: part as u64, steps: steps.to_bytes(), is_copy: false })
}

fn load(key: Key, value: &Bytes) -> Command {
    let parts = vec![Part::new(key, Kind::List, vec![vec![value.clone()]])];
    extended("lists", ExtendedWrite::Load { parts, is_restore: false })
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
        replay(0, vec![history::Step::Begin(beginning)]),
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
        let entry = Entry { key: key.as_bytes().clone(), value: value.clone(), version: IMPORTED, ttl_ms: None };
        let imported = vec![KeyValue::new(entry, IMPORTED, 1, 0)];
        let version = Version(1);
        let restored = history::Step::Key {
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

/// Returns lists of operations that touch all values.
fn worst_ops() -> Vec<Vec<BatchOp>> {
    let kinds: [fn(Key) -> BatchOp; 6] = [
        |key| BatchOp::Put { key, value: "1".into(), ttl_ms: Some(TTL_MS) },
        |key| BatchOp::Delete { key },
        |key| BatchOp::Append { key, value: "1".into() },
        |key| BatchOp::Replace { key, value: "1".into() },
        |key| BatchOp::Expire { key, ttl_ms: None },
        |key| BatchOp::Expire { key, ttl_ms: Some(1) },
    ];
    let mut lists: Vec<Vec<_>> = kinds.into_iter().map(|kind| keys().map(kind).collect()).collect();
    let touch = |key| BatchOp::Expire { key, ttl_ms: None };
    lists.extend([
        vec![BatchOp::DeleteRange { range: KeyRange::default(), return_keys: true }],
        vec![BatchOp::Append { key: key("000"), value: "1".into() }; KEYS],
        keys().flat_map(|key| [touch(key.clone()), BatchOp::Delete { key }]).collect(),
        keys().step_by(8).map(|key| BatchOp::Get { key }).collect(),
        // This is refused in the end.
        keys().map(touch).chain([BatchOp::Increment { key: key("000"), by: 1 }]).collect(),
    ]);
    lists
}

/// Returns the commands of entries that touch all values of a bucket.
fn worst_entries() -> Vec<Vec<Command>> {
    let everything = KeyRange::default;
    // A reply takes the memory of its values.
    let few = || KeyRange::prefix("00".into()).unwrap();
    let mut entries = Vec::new();
    for bucket in BUCKETS {
        let each_key = |write: fn(Key) -> Write| keys().map(|key| command(bucket, write(key))).collect();
        let compare = keys().map(|key| (key, Condition::Exists(true))).collect();
        let touches = || keys().map(|key| BatchOp::Expire { key, ttl_ms: None });
        entries.extend(worst_ops().into_iter().map(|ops| vec![batch(bucket, ops)]));
        entries.extend([
            each_key(|key| Write::Put { key, value: "1".into(), ttl_ms: None, condition: None, return_previous: true }),
            each_key(|key| Write::Delete { key, condition: None, return_previous: true }),
            each_key(|key| Write::Expire { key, ttl_ms: Some(TTL_MS), condition: None }),
            each_key(|key| Write::Batch { ops: vec![BatchOp::Get { key }] }),
            vec![command(bucket, Write::DeleteRange { range: everything(), return_keys: true, in_steps: true })],
            vec![command(bucket, Write::Txn { compare, success: touches().collect(), failure: Vec::new() })],
            vec![extended(bucket, ExtendedWrite::Transaction(transaction(touches().map(TransactionOp::Op))))],
        ]);
    }
    let with_id = |id: fn(u64) -> WriteId| {
        let get = |(number, key)| Command { id: Some(id(number)), ..batch("default", [BatchOp::Get { key }]) };
        (1..).zip(keys()).map(get).collect()
    };
    let set = |key| TransactionOp::Set { key, value: None, lease: Some(0), with_previous: false };
    let edits = |steps| ExtendedWrite::Edits(Edits { steps, ..Edits::default() });
    let renames = keys().zip(keys().skip(1)).map(|(from, to)| Step::Rename { from, to });
    let deletion = |(ordinal, key)| ImportedChange {
        key,
        value: None,
        lease: 0,
        version: IMPORTED.next(),
        ordinal,
        is_last: false,
    };
    let replayed = |key: Key| history::Step::Change {
        key: key.as_bytes().clone(),
        value: Bytes::new(),
        expiry_ms: None,
        version: Version(2),
        time_ms: 1,
        kind: history::Kind::Delete,
    };
    let rename = Write::RenameBucket { to: name("renamed"), created_version: Version(2), replace: false };
    let remove = || in_keyspace([TransactionOp::Remove { range: everything(), with_previous: false }]);
    let last = Version(KEYS as u64 + 2);
    let guarded = |action: Action| {
        in_keyspace(
            keys().map(|key| TransactionOp::Guarded(GuardedOp { key, guard: Guard::Always, action: action.clone() })),
        )
    };
    let put = |locking| guarded(Action::Put { value: Bytes::new(), flags: 1, locking });
    let id = LEASE + 1;
    let session =
        LockSession { id, index: 0, behavior: Behavior::Release, lock_delay_ms: 1, description: Bytes::new() };
    entries.extend([
        with_id(|sequence| WriteId::in_session(1, sequence, 1)),
        with_id(|number| WriteId::in_session(number, 1, 1).keyed()),
        vec![in_keyspace([TransactionOp::Transaction(transaction(keys().map(set)))])],
        vec![guarded(Action::SetFlags(1))],
        vec![
            of_keyspace("keyspace", KeyspaceWrite::GrantSession { session, ttl_ms: TTL_MS }),
            put(Locking::Release),
            put(Locking::Acquire(id)),
            of_keyspace("keyspace", KeyspaceWrite::Revoke { id }),
        ],
        vec![in_keyspace([TransactionOp::Scan(RangeRead::new(few()))])],
        vec![in_keyspace([TransactionOp::Query(Query::new(few()))])],
        vec![remove(), of_keyspace("keyspace", KeyspaceWrite::Compact { to: last })],
        vec![remove(), extended("keyspace", ExtendedWrite::Compact { to: Moment::Version(last) })],
        vec![of_keyspace("keyspace", KeyspaceWrite::Renew { ids: vec![LEASE; KEYS] })],
        vec![of_keyspace(
            "keyspace",
            KeyspaceWrite::RevokeWithin { id: LEASE, keys: [everything()].into_iter().collect() },
        )],
        vec![
            of_keyspace("keyspace", KeyspaceWrite::Revoke { id: LEASE }),
            extended("keyspace", ExtendedWrite::SetHistory { keep_ms: None }),
        ],
        vec![extended("default", edits(keys().map(|key| Step::Op(BatchOp::Expire { key, ttl_ms: None })).collect()))],
        vec![extended("lists", edits(renames.collect()))],
        keys().map(|key| load(key, &Bytes::from_static(b"1"))).collect(),
        vec![import(ImportStep::Changes((0..).zip(keys()).map(deletion).collect()))],
        vec![replay(KEYS + 1, keys().map(replayed).collect())],
        vec![command("bounded", rename), drop_bucket("keyspace")],
        // These read no value.
        vec![
            create("new"),
            extended("new", ExtendedWrite::SetFunctions { former: Version(0), functions: vec![1; VALUE_BYTES].into() }),
            extended("new", ExtendedWrite::Protect { is_protected: true }),
            create_with_history("past", None, TTL_MS),
            of_keyspace("etcd", KeyspaceWrite::Create { created_ms: 1 }),
            of_keyspace("etcd", KeyspaceWrite::Grant { id: 0, ttl_ms: TTL_MS }),
            command("default", Write::OpenSession),
            command("default", Write::SkipVersions { last: Version(1 << 40) }),
            command("default", Write::System(SystemWrite::RaiseFormat { format: FORMAT_WITH_BUFFERS, changes: 0 })),
        ],
    ]);
    entries
}

/// Does not compile unless the patterns name all kinds, and fails unless each has a value.
macro_rules! assert_all_kinds {
    ($values:expr, $($kind:pat),+ $(,)?) => {
        for value in &$values {
            match value {
                $($kind)|+ => {}
            }
        }
        $(assert!($values.iter().any(|value| matches!(value, $kind)), "no entry has {}", stringify!($kind));)+
    };
}

#[test]
fn the_worst_entries_have_every_kind_of_write() {
    let writes: Vec<Write> = worst_entries().into_iter().flatten().map(|command| command.write).collect();
    let extended: Vec<ExtendedWrite> = writes.iter().filter_map(Write::extended).map(Result::unwrap).collect();
    let mut of_keyspaces = Vec::new();
    let mut ops = Vec::new();
    for write in &extended {
        if let ExtendedWrite::Keyspace(write) = write {
            of_keyspaces.push(write.clone());
        }
        if let ExtendedWrite::Transaction(transaction)
        | ExtendedWrite::Keyspace(KeyspaceWrite::Transaction { transaction, .. }) = write
        {
            ops.extend(transaction.success.iter().cloned());
            transaction.visit_ops(&mut |op| ops.push(op.clone()));
        }
    }
    {
        use Write::*;
        assert_all_kinds!(
            writes,
            CreateBucket { .. },
            DropBucket { .. },
            RenameBucket { .. },
            SkipVersions { .. },
            Put { .. },
            Delete { .. },
            Expire { .. },
            DeleteRange { .. },
            Batch { .. },
            Txn { .. },
            OpenSession,
            System(_),
        );
    }
    {
        use ExtendedWrite::*;
        assert_all_kinds!(
            extended,
            CreateBucket { .. },
            SetHistory { .. },
            Compact { .. },
            Replay { .. },
            Transaction(_),
            Keyspace(_),
            Edits(_),
            Load { .. },
            SetFunctions { .. },
            Protect { .. },
        );
    }
    {
        use KeyspaceWrite::*;
        assert_all_kinds!(
            of_keyspaces,
            Create { .. },
            Compact { .. },
            Import { .. },
            Transaction { .. },
            Grant { .. },
            GrantSession { .. },
            Revoke { .. },
            RevokeWithin { .. },
            Renew { .. },
        );
    }
    {
        use TransactionOp::*;
        assert_all_kinds!(ops, Op(_), Scan(_), Transaction(_), Query(_), Guarded(_), Set { .. }, Remove { .. });
    }
    use BatchOp::*;
    let batch_ops = worst_ops().concat();
    assert_all_kinds!(
        batch_ops,
        Put { .. },
        Delete { .. },
        Get { .. },
        Increment { .. },
        Append { .. },
        Replace { .. },
        Expire { .. },
        DeleteRange { .. },
    );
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
