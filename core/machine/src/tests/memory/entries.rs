//! The worst entry of each kind of write.

use super::*;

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
pub(super) fn worst_entries() -> Vec<Vec<Command>> {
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
            vec![extended(bucket, Write::Transaction(transaction(touches().map(TransactionOp::Op))))],
        ]);
    }
    let with_id = |id: fn(u64) -> WriteId| {
        let get = |(number, key)| Command { id: Some(id(number)), ..batch("default", [BatchOp::Get { key }]) };
        (1..).zip(keys()).map(get).collect()
    };
    let set = |key| TransactionOp::Set { key, value: None, lease: Some(0), with_previous: false };
    let edits = |steps| Write::Edits(Edits { steps, ..Edits::default() });
    let renames = keys().zip(keys().skip(1)).map(|(from, to)| Step::Rename { from, to });
    let deletion = |(ordinal, key)| ImportedChange {
        key,
        value: None,
        lease: 0,
        version: IMPORTED.next(),
        ordinal,
        is_last: false,
    };
    let replayed = |key: Key| drey_types::operation::replay::Step::Change {
        key: key.as_bytes().clone(),
        value: Bytes::new(),
        expiry_ms: None,
        version: Version(2),
        time_ms: 1,
        kind: drey_types::operation::replay::Kind::Delete,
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
        vec![of_keyspace("yielding", KeyspaceWrite::CreateYielding { created_ms: 1, keep_ms: TTL_MS })],
        vec![
            of_keyspace("keyspace", KeyspaceWrite::GrantSession { session, ttl_ms: TTL_MS }),
            put(Locking::Release),
            put(Locking::Acquire(id)),
            of_keyspace("keyspace", KeyspaceWrite::Revoke { id }),
        ],
        vec![in_keyspace([TransactionOp::Scan(RangeRead::new(few()))])],
        vec![in_keyspace([TransactionOp::Query(Query::new(few()))])],
        vec![remove(), of_keyspace("keyspace", KeyspaceWrite::Compact { to: last })],
        vec![remove(), extended("keyspace", Write::Compact { to: Moment::Version(last) })],
        vec![of_keyspace("keyspace", KeyspaceWrite::Renew { ids: vec![LEASE; KEYS] })],
        vec![of_keyspace(
            "keyspace",
            KeyspaceWrite::RevokeWithin { id: LEASE, keys: [everything()].into_iter().collect() },
        )],
        vec![
            of_keyspace("keyspace", KeyspaceWrite::Revoke { id: LEASE }),
            extended("keyspace", Write::SetHistory { keep_ms: None }),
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
            extended("new", Write::SetFunctions { former: Version(0), functions: vec![1; VALUE_BYTES].into() }),
            extended("new", Write::Protect { is_protected: true }),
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

#[test]
fn the_worst_entries_have_every_kind_of_write() {
    let writes: Vec<Write> = worst_entries().into_iter().flatten().map(|command| command.write).collect();
    let mut of_keyspaces = Vec::new();
    let mut ops = Vec::new();
    for write in &writes {
        if let Write::Keyspace(write) = write {
            of_keyspaces.push(write.clone());
        }
        if let Write::Transaction(transaction) | Write::Keyspace(KeyspaceWrite::Transaction { transaction, .. }) = write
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
            CreateWithHistory { .. },
            SetHistory { .. },
            Compact { .. },
            Replay { .. },
            Transaction(_),
            Keyspace(_),
            Edits(_),
            Load { .. },
            SetFunctions { .. },
            Protect { .. }
            => except LoggedRound(_) | Replicate { .. } | SetBackup { .. } | ChangeBackup(_) | ChangeRegions(_)
                | ChangeAccess(_) | SetLimits(_) | Evict { .. }
        );
    }
    {
        use KeyspaceWrite::*;
        assert_all_kinds!(
            of_keyspaces,
            Create { .. },
            CreateYielding { .. },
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
