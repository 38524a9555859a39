//! Drills on keyspaces: an import that begins again, a lease with many keys, and mistakes.

use bytes::Bytes;
use drey_core::Version;
use drey_core::internal::Knob;
use drey_core::internal::small_limits::BATCH_OPS_MAX;
use drey_core::limits::{LEASE_GRACE_MS, LEASE_MS_MAX, TRANSACTION_DEPTH_MAX};
use drey_core::name::KeyRange;
use drey_core::operation::keyspace::{
    EventsRead, FIRST_VERSION, ImportStep, ImportedChange, KeyspaceRead, KeyspaceWrite, Outcome, Query,
};
use drey_core::operation::{
    BatchOp, Comparison, Entry, ExtendedReply, ExtendedWrite, KeyValue, Operand, Relation, Reply, Transaction,
    TransactionOp,
};

use crate::drills::client::{DrillClient, Stop, broken, ensure, has_code, key, put};
use crate::workloads::ttl_keys::LATE_MS_MAX;

const SOURCE: u64 = 7;
/// More than one version removes if its knob is turned.
const LEASED_KEYS: usize = 7;

pub(super) fn keyspaces(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.use_new_bucket();
    missing_keyspace(client)?;
    repeated_import(client)?;
    revoked_lease(client)?;
    mistakes(client)
}

pub(super) fn outcome(reply: Reply) -> Result<Outcome, Stop> {
    match reply.extended() {
        Some(ExtendedReply::Keyspace { outcome, .. }) => Ok(outcome),
        _ => Err(broken("a keyspace answers", reply)),
    }
}

pub(super) fn write(client: &mut DrillClient<'_>, write: KeyspaceWrite) -> Result<Outcome, Stop> {
    outcome(client.extended(ExtendedWrite::Keyspace(write))?)
}

fn keys(client: &mut DrillClient<'_>) -> Result<Vec<Bytes>, Stop> {
    Ok(client.list(KeyRange::default())?.into_iter().map(|entry| entry.key).collect())
}

pub(super) fn of_ops(ops: impl IntoIterator<Item = TransactionOp>) -> Transaction {
    Transaction::new(Vec::new(), ops.into_iter().collect(), Vec::new())
}

/// A watcher that got an origin here would take the real keyspace for another one.
fn missing_keyspace(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let mut read = EventsRead::default();
    (read.from, read.bytes_max) = (FIRST_VERSION.next(), usize::MAX);
    let found = outcome(client.succeeds(client.read(KeyspaceRead::StoredEvents(read).of(client.bucket.clone())))?)?;
    let has_none = matches!(&found, Outcome::Events(events) if events.origin.is_none());
    ensure("a missing keyspace has no origin", has_none, found)
}

/// An import takes its steps only in order, and from one source. If it begins again, nothing of the first
/// attempt stays.
fn repeated_import(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let begin = |version| ImportStep::Begin { version: Version(version), created_ms: 1 };
    let copy = |version, name: &'static str, is_last| {
        let entry = Entry { key: name.into(), value: Bytes::new(), version: Version(version), ttl_ms: None };
        ImportStep::Keys { version: Version(version), keys: vec![KeyValue::new(entry, Version(2), 1, 0)], is_last }
    };
    let change = |version, name: &str, value| {
        let (key, version) = (key(name), Version(version));
        ImportStep::Changes(vec![ImportedChange { key, value, lease: 0, version, ordinal: 0, is_last: true }])
    };
    let import = |source, step| ExtendedWrite::Keyspace(KeyspaceWrite::Import { source, step });
    let perform = |client: &mut DrillClient<'_>, steps: Vec<(ImportStep, bool)>| {
        steps.into_iter().try_for_each(|(step, is_in_order)| match is_in_order {
            true => client.extended(import(SOURCE, step)).map(drop),
            false => client.refuses("an import takes its steps in order", import(SOURCE, step), "refused"),
        })
    };
    let added = || change(21, "changed", Some(Bytes::new()));

    perform(client, vec![(added(), false), (begin(10), true), (copy(10, "outdated", false), true)])?;
    client.refuses("an import has one source", import(SOURCE + 1, begin(20)), "refused")?;
    client.fails("only the import writes", client.batch([put("own", "")]), "refused")?;
    client.await_agreement()?;
    let watch = client.send([client.watch(KeyRange::default(), Version(11))]);
    let answers = client.receive(&watch)?;
    ensure("an incomplete keyspace is not watched", has_code(&answers[0], "not_ready"), answers)?;
    let steps = vec![
        (added(), false),
        (ImportStep::End, false),
        (begin(9), false),
        (begin(20), true),
        (copy(10, "late", true), false),
        (copy(20, "copied", true), true),
        (change(22, "early", Some(Bytes::new())), false),
        (change(21, "outdated", None), false),
        (added(), true),
        (ImportStep::End, true),
        (begin(30), false),
    ];
    perform(client, steps)?;
    let found = keys(client)?;
    ensure("only the last attempt of an import counts", found == ["changed", "copied"], found)
}

/// The keys that do not fit into the version of a revocation expire soon after it.
fn revoked_lease(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let (id, before) = (2, keys(client)?);
    write(client, KeyspaceWrite::Grant { id, ttl_ms: LEASE_MS_MAX })?;
    let (value, lease) = (Some(Bytes::new()), Some(id));
    let set = |key| TransactionOp::Set { key, value: value.clone(), lease, with_previous: false };
    let transaction = of_ops((0..LEASED_KEYS).map(|number| set(key(number.to_string()))));
    write(client, KeyspaceWrite::Transaction { transaction, reply_bytes_max: usize::MAX })?;
    client.refuses("leases need their history", ExtendedWrite::SetHistory { keep_ms: None }, "refused")?;

    let writable = [KeyRange::of_key("0".into())].into_iter().collect();
    let partial = ExtendedWrite::Keyspace(KeyspaceWrite::RevokeWithin { id, keys: writable });
    client.refuses("revoking a lease needs all its keys", partial, "permission_denied")?;

    let is_whole = client.plan.knob(Knob::RemovedKeys).is_none();
    let digits = (0..10).map(|digit| KeyRange::prefix(digit.to_string().into()).expect("a good prefix"));
    let revocations = [KeyspaceWrite::Revoke { id }, KeyspaceWrite::RevokeWithin { id, keys: digits.collect() }];
    let revocation = client.rng.pick(&revocations).clone();
    let revoked = write(client, revocation)?;
    let expected = if is_whole { Outcome::Done } else { Outcome::Unfinished };
    ensure("a revocation says whether keys are left", revoked == expected, revoked)?;
    let until_ms = client.world.now_ms() + if is_whole { 0 } else { 2 * LEASE_GRACE_MS + LATE_MS_MAX };
    loop {
        let (began_ms, found) = (client.world.now_ms(), keys(client)?);
        if found == before {
            return Ok(());
        }
        ensure("the keys of a revoked lease go", began_ms < until_ms, found)?;
        client.world.run_for(LEASE_GRACE_MS / 4)?;
    }
}

fn mistakes(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let delete = || TransactionOp::Op(BatchOp::Delete { key: key("copied") });
    let deep = (0..TRANSACTION_DEPTH_MAX).fold(of_ops([]), |nested, _| of_ops([TransactionOp::Transaction(nested)]));
    let (range, relation, operand) = (KeyRange::default(), Relation::Equal, Operand::Lease(0));
    let of_lease = Transaction::new(vec![Comparison::Range { range, relation, operand }], Vec::new(), Vec::new());
    let query = of_ops([TransactionOp::Query(Query::new(KeyRange::default()))]);
    let transactions = [deep, of_lease, query].map(ExtendedWrite::Transaction);
    let renewal = KeyspaceWrite::Renew { ids: vec![1; BATCH_OPS_MAX + 1] };
    let of_leases = [KeyspaceWrite::Grant { id: 0, ttl_ms: 0 }, renewal].map(ExtendedWrite::Keyspace);
    for write in transactions.into_iter().chain(of_leases) {
        client.refuses("an invalid write is refused", write, "invalid_argument")?;
    }
    let read = KeyspaceRead::Transaction(of_ops([delete()])).of(client.bucket.clone());
    client.fails("a read does not write", client.read(read), "invalid_argument")
}
