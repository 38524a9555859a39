//! One table says what permissions, protection, quotas and the audit log make of each form of write.

use drey_types::collection::logged_round::LoggedRound;
use drey_types::collection::operation::{ProgramBuilder, Verb};
use drey_types::collection::write::Step;
use drey_types::collection::{Collection, Edits, Kind, Part};
use drey_types::format::FORMAT;
use drey_types::name::KeyRange;
use drey_types::operation::key_uses::UsesKeys;
use drey_types::operation::keyspace::locks::{Action, Behavior, Guard, GuardedOp, LockSession, Locking};
use drey_types::operation::keyspace::{ImportStep, ImportedChange};
use drey_types::operation::replication::{ReplicationStep, Token};
use drey_types::operation::{Comparison, Moment, Operation, Transaction, TransactionOp, Write};
use drey_types::system::access::{AccessChange, BucketRights, KeySet};
use drey_types::system::{BackupChange, BackupSetting, SystemWrite};
use drey_types::{NodeId, Version};

use super::*;
use crate::quotas::bounds::check_bound;
use crate::{BucketBound, StoredPages};

const QUOTA_BYTES: u64 = 100;

/// The keys of `mine/` that a write needs to be allowed.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Needs {
    Writing,
    ReadingAndWriting,
    /// It names no key, so any grant for writing will do.
    AnyGrant,
    AllKeys,
    Administrator,
}

/// What refuses a write.
#[derive(Clone, Copy, Debug, PartialEq)]
enum RefusedBy {
    Nothing,
    Quota,
    Protection,
}

/// The keys that the audit log names: the key `mine/k`, a range with all keys of the bucket, or none.
const KEY: &str = "mine/k";
const RANGE: &str = "mine/..mine0";
const NONE: &str = "";

fn large() -> Bytes {
    vec![7; QUOTA_BYTES as usize].into()
}

fn mine() -> KeyRange {
    KeyRange::prefix("mine/".into()).unwrap()
}

fn large_put() -> BatchOp {
    BatchOp::Put { key: key(KEY), value: large(), ttl_ms: None }
}

fn large_push() -> Edits {
    let store = MemoryStore::new();
    let heap = Replica::new().machine.generation().heap(Version(0));
    let mut list = Collection::new(Kind::List, StoredPages { reader: &store, heap });
    list.insert(0, large()).unwrap();
    let step = Step::Edit { key: key(KEY), new: Some(Kind::List), event: "rpush".into(), edits: list.edits.into() };
    Edits { adds_data: true, compare: Vec::new(), steps: vec![step] }
}

fn nested(op: TransactionOp) -> Transaction {
    let inner = TransactionOp::Transaction(Transaction::new(Vec::new(), Vec::new(), vec![op]));
    Transaction::new(Vec::new(), vec![inner], Vec::new())
}

fn in_keyspace(op: TransactionOp) -> Write {
    Write::Keyspace(KeyspaceWrite::Transaction { transaction: nested(op), reply_bytes_max: 1 << 20 })
}

fn writes_of_keys() -> Vec<(Write, Needs, RefusedBy, &'static str)> {
    use Needs::{ReadingAndWriting, Writing};
    use RefusedBy::{Nothing, Protection, Quota};
    let put = |condition| Write::Put { key: key(KEY), value: large(), ttl_ms: None, condition, return_previous: false };
    let batch = |op| Write::Batch { ops: vec![op] };
    let remove_all = || BatchOp::DeleteRange { range: mine(), return_keys: false };
    let txn = |compare, op| Write::Txn { compare, success: Vec::new(), failure: vec![op] };
    let compared = Comparison::Key { key: key(KEY), condition: Condition::Exists(true) };
    let guarded =
        |action| in_keyspace(TransactionOp::Guarded(GuardedOp { key: key(KEY), guard: Guard::Always, action }));
    let set = TransactionOp::Set { key: key(KEY), value: Some(large()), lease: None, with_previous: false };
    let parts = vec![Part::new(key(KEY), Kind::List, vec![vec![large()]])].into();
    vec![
        (put(None), Writing, Quota, KEY),
        (put(Some(Condition::Exists(false))), ReadingAndWriting, Quota, KEY),
        (Write::Delete { key: key(KEY), condition: None, return_previous: true }, ReadingAndWriting, Nothing, KEY),
        (Write::Expire { key: key(KEY), ttl_ms: None, condition: None }, Writing, Nothing, KEY),
        (Write::DeleteRange { range: mine(), return_keys: false, in_steps: false }, Writing, Protection, RANGE),
        (batch(large_put()), Writing, Quota, KEY),
        (batch(BatchOp::Append { key: key(KEY), value: large() }), Writing, Quota, KEY),
        (batch(BatchOp::Replace { key: key(KEY), value: large() }), Writing, Quota, KEY),
        (batch(BatchOp::Increment { key: key(KEY), by: 1 }), ReadingAndWriting, Nothing, KEY),
        (batch(remove_all()), Writing, Protection, RANGE),
        (txn(vec![(key(KEY), Condition::Exists(true))], large_put()), ReadingAndWriting, Quota, KEY),
        (txn(Vec::new(), remove_all()), Writing, Protection, RANGE),
        (Write::Transaction(nested(TransactionOp::Op(large_put()))), Writing, Quota, KEY),
        (
            Write::Transaction(Transaction { compare: vec![compared], ..nested(TransactionOp::Op(remove_all())) }),
            ReadingAndWriting,
            Protection,
            RANGE,
        ),
        (in_keyspace(set), Writing, Quota, KEY),
        (
            in_keyspace(TransactionOp::Remove { range: mine(), with_previous: true }),
            ReadingAndWriting,
            Protection,
            RANGE,
        ),
        (guarded(Action::Put { value: large(), flags: 0, locking: Locking::Keep }), ReadingAndWriting, Quota, KEY),
        (guarded(Action::Delete), ReadingAndWriting, Nothing, KEY),
        (Write::Load { parts, is_restore: false }, Writing, Quota, KEY),
    ]
}

fn writes_of_rounds_and_imports() -> Vec<(Write, Needs, RefusedBy, &'static str)> {
    use Needs::{Administrator, AllKeys};
    use RefusedBy::{Nothing, Quota};
    let beside_a_push = Edits { adds_data: true, compare: Vec::new(), steps: vec![Step::Op(large_put())] };
    let mut logged = LoggedRound::default();
    logged.push(None, ProgramBuilder::default().with(Verb::PushBack, &key(KEY), &[large()]).unwrap().finish());
    let replicate = |step| Write::Replicate { token: Token { claim: 1, sequence: 0 }, step };
    let parts = vec![Part::new(key(KEY), Kind::List, vec![vec![large()]])].into();
    let change = ImportedChange {
        key: key(KEY),
        value: Some(large()),
        lease: 0,
        version: Version(9),
        ordinal: 0,
        is_last: true,
    };
    let import = KeyspaceWrite::Import { source: 1, step: ImportStep::Changes(vec![change]) };
    vec![
        (Write::Edits(beside_a_push), AllKeys, Quota, KEY),
        (Write::Edits(large_push()), AllKeys, Quota, KEY),
        (Write::LoggedRound(logged), AllKeys, Quota, KEY),
        (replicate(ReplicationStep::of_ops(None, vec![large_put()], None)), AllKeys, Quota, KEY),
        (replicate(ReplicationStep::Load { copy: None, parts }), AllKeys, Quota, KEY),
        (replicate(ReplicationStep::Heartbeat), AllKeys, Nothing, NONE),
        (Write::Keyspace(import), Administrator, Quota, KEY),
    ]
}

fn writes_without_keys() -> Vec<(Write, Needs, RefusedBy, &'static str)> {
    use Needs::{Administrator, AllKeys, AnyGrant, Writing};
    use RefusedBy::{Nothing, Protection};
    let session =
        LockSession { id: 1, index: 0, behavior: Behavior::Release, lock_delay_ms: 0, description: Bytes::new() };
    let backup = BackupSetting { place: String::new(), keep_ms: 1_000, recipients: Vec::new(), since_ms: 0 };
    let rename = Write::RenameBucket { to: name("other"), created_version: Version(1), replace: false };
    let administrative = [
        Write::CreateBucket { default_ttl_ms: None, max_bytes: None, if_not_exists: true, created_ms: 1 },
        Write::CreateWithHistory {
            default_ttl_ms: None,
            max_bytes: None,
            if_not_exists: true,
            created_ms: 1,
            keep_ms: 1_000,
        },
        Write::SkipVersions { last: Version(1) },
        Write::SetHistory { keep_ms: None },
        Write::Compact { to: Moment::Now },
        Write::Replay { part: 0, steps: Bytes::new(), is_copy: false },
        Write::Protect { is_protected: true },
        Write::SetLimits(Default::default()),
        Write::Evict { step: 0, bytes: 1 },
        Write::Keyspace(KeyspaceWrite::Create { created_ms: 1 }),
        Write::Keyspace(KeyspaceWrite::CreateYielding { created_ms: 1, keep_ms: 1_000 }),
        Write::Keyspace(KeyspaceWrite::Compact { to: Version(1) }),
        Write::System(SystemWrite::Leave { member: NodeId(2) }),
        Write::SetBackup { setting: Box::new(backup) },
        Write::ChangeBackup(Box::new(BackupChange::IntervalMs(1_000))),
        Write::ChangeRegions(Box::new(drey_types::system::regions::RegionChange::PromoteAll { promotions: 0 })),
        Write::ChangeAccess(Box::<AccessChange>::default()),
    ];
    let of_leases = |write| Write::Keyspace(write);
    let mut rows = vec![
        (Write::DropBucket { created_version: None }, Administrator, Protection, NONE),
        (rename, Administrator, Protection, NONE),
        (Write::OpenSession, AnyGrant, Nothing, NONE),
        (Write::SetFunctions { former: Version(0), functions: large() }, AllKeys, Nothing, NONE),
        (of_leases(KeyspaceWrite::Grant { id: 1, ttl_ms: 1 }), AnyGrant, Nothing, NONE),
        (of_leases(KeyspaceWrite::GrantSession { session, ttl_ms: 1 }), AnyGrant, Nothing, NONE),
        (of_leases(KeyspaceWrite::Renew { ids: vec![1] }), AnyGrant, Nothing, NONE),
        (of_leases(KeyspaceWrite::Revoke { id: 1 }), AllKeys, Nothing, NONE),
        (
            of_leases(KeyspaceWrite::RevokeWithin { id: 1, keys: [mine()].into_iter().collect() }),
            Writing,
            Nothing,
            NONE,
        ),
    ];
    rows.extend(administrative.map(|write| (write, Administrator, Nothing, NONE)));
    rows
}

fn table() -> Vec<(Write, Needs, RefusedBy, &'static str)> {
    [writes_of_keys(), writes_of_rounds_and_imports(), writes_without_keys()].concat()
}

fn in_bucket(write: Write) -> Command {
    Command { bucket: name("shop"), id: None, write }
}

/// Tries ever wider grants.
fn needs_of(write: &Write) -> Needs {
    let keys = |range: Option<KeyRange>| range.into_iter().collect::<KeySet>();
    let others = || KeyRange::prefix("theirs/".into()).ok();
    let everything = || Some(KeyRange::default());
    let grants = [
        (Needs::AnyGrant, others(), others()),
        (Needs::Writing, None, Some(mine())),
        (Needs::ReadingAndWriting, Some(mine()), Some(mine())),
        (Needs::AllKeys, everything(), everything()),
    ];
    let allows = |read, writable| {
        let rights = BucketRights { read: keys(read), write: keys(writable), ..BucketRights::default() };
        rights.allows(&Operation::Write(in_bucket(write.clone())))
    };
    let is_for_readers = matches!(write, Write::Keyspace(KeyspaceWrite::Grant { .. } | KeyspaceWrite::Renew { .. }));
    assert_eq!(allows(everything(), None), is_for_readers, "whether a reader may send {write:?}");
    let found = grants.into_iter().find(|(_, read, writable)| allows(read.clone(), writable.clone()));
    found.map_or(Needs::Administrator, |(needs, ..)| needs)
}

fn refusal_of(write: &Write) -> RefusedBy {
    let bounds = [(name("shop"), BucketBound { max_bytes: QUOTA_BYTES, is_full: false })].into();
    if check_bound(&in_bucket(write.clone()), &bounds).is_err() {
        return RefusedBy::Quota;
    }
    let mut replica = Replica::of_format(FORMAT);
    let protect = extended("shop", Write::Protect { is_protected: true });
    replica.run(&[create("shop"), put("shop", KEY, "1"), put("shop", "mine/other", "2"), protect]);
    match replica.run_one(in_bucket(write.clone())) {
        Err(error) if error == Error::protected(&name("shop")) => RefusedBy::Protection,
        _ => RefusedBy::Nothing,
    }
}

fn audited_keys(write: &Write) -> String {
    let text = |bound: &Option<Bytes>| bound.as_deref().unwrap_or_default().escape_ascii().to_string();
    let show = |range: &KeyRange| match range.only_key() {
        Some(_) => text(&range.start),
        None => format!("{}..{}", text(&range.start), text(&range.end)),
    };
    write.written_ranges().concat().iter().map(show).collect()
}

#[test]
fn each_policy_sees_the_keys_of_each_form_of_write() {
    for (write, needs, refused_by, audited) in table() {
        let found = (needs_of(&write), refusal_of(&write), audited_keys(&write));
        assert_eq!(found, (needs, refused_by, audited.to_owned()), "{write:?}");
    }
}

#[test]
fn the_table_has_every_kind_of_write() {
    use KeyspaceWrite as Of;
    use Write::*;
    let writes: Vec<Write> = table().into_iter().map(|(write, ..)| write).collect();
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
        Txn { .. },
        OpenSession,
        Batch { .. },
        System(_),
        CreateWithHistory { .. },
        SetHistory { .. },
        Compact { .. },
        Replay { .. },
        Transaction(_),
        Edits(_),
        LoggedRound(_),
        Load { .. },
        SetFunctions { .. },
        Replicate { .. },
        Protect { .. },
        SetBackup { .. },
        ChangeBackup(_),
        ChangeRegions(_),
        ChangeAccess(_),
        SetLimits(_),
        Evict { .. },
        Keyspace(Of::Create { .. }),
        Keyspace(Of::CreateYielding { .. }),
        Keyspace(Of::Compact { .. }),
        Keyspace(Of::Import { .. }),
        Keyspace(Of::Transaction { .. }),
        Keyspace(Of::Grant { .. }),
        Keyspace(Of::GrantSession { .. }),
        Keyspace(Of::Revoke { .. }),
        Keyspace(Of::RevokeWithin { .. }),
        Keyspace(Of::Renew { .. }),
    );
}
