//! Drills on keyspaces: reads of a missing one and of an incomplete one, reads of sessions, and invalid requests.

use drey_core::Version;
use drey_core::knobs::Knob;
use drey_core::limits::{LEASE_MS_MAX, TRANSACTION_DEPTH_MAX};
use drey_core::name::KeyRange;
use drey_core::operation::ReadOp;
use drey_core::operation::keyspace::locks::{
    Action, Behavior, Guard, GuardedOp, LOCK_DELAY_MS_MAX, LockSession, Locking,
};
use drey_core::operation::keyspace::{
    EventsRead, FIRST_VERSION, ImportStep, KeyspaceRead, KeyspaceWrite, Outcome, Query,
};
use drey_core::operation::{BatchOp, Comparison, Operand, Relation, Reply, Transaction, TransactionOp, Write};
use drey_core::small_limits::BATCH_OPS_MAX;

use crate::drills::client::{DrillClient, Stop, broken, ensure, has_code, key};

pub(super) fn keyspaces(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.use_new_bucket();
    missing_keyspace(client)?;
    incomplete_import(client)?;
    sessions(client)?;
    mistakes(client)
}

fn outcome(reply: Reply) -> Result<Outcome, Stop> {
    match reply {
        Reply::Keyspace { outcome, .. } => Ok(outcome),
        reply => Err(broken("a keyspace answers", reply)),
    }
}

fn of_ops(ops: impl IntoIterator<Item = TransactionOp>) -> Transaction {
    Transaction::new(Vec::new(), ops.into_iter().collect(), Vec::new())
}

/// A watcher that got an origin here would take the real keyspace for another one.
fn missing_keyspace(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let mut read = EventsRead::default();
    (read.from, read.bytes_max) = (FIRST_VERSION.next(), usize::MAX);
    let found = outcome(
        client.succeeds(client.read(ReadOp::of_keyspace(client.bucket.clone(), KeyspaceRead::StoredEvents(read))))?,
    )?;
    let has_none = matches!(&found, Outcome::Events(events) if events.origin.is_none());
    ensure("a missing keyspace has no origin", has_none, found)
}

fn incomplete_import(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let step = ImportStep::Begin { version: Version(10), created_ms: 1 };
    client.extended(Write::Keyspace(KeyspaceWrite::Import { source: 7, step }))?;
    client.await_agreement()?;
    let watch = client.send([client.watch(KeyRange::default(), Version(11))]);
    let answers = client.receive(&watch)?;
    ensure("an incomplete keyspace is not watched", has_code(&answers[0], "not_ready"), answers)?;
    client.succeeds(client.write(Write::DropBucket { created_version: None }))?;
    client.extended(Write::Keyspace(KeyspaceWrite::Create { created_ms: 1 })).map(drop)
}

/// The judge reads sessions on its own replica. These reads go through a shard. The second session and the lock
/// delay of the first stay for the audit.
fn sessions(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let grant = |id| {
        let session = LockSession {
            id,
            index: 0,
            behavior: Behavior::Delete,
            lock_delay_ms: LOCK_DELAY_MS_MAX,
            description: "drilled".into(),
        };
        KeyspaceWrite::GrantSession { session, ttl_ms: LEASE_MS_MAX }
    };
    client.refuses("a session has an id", Write::Keyspace(grant(0)), "invalid_argument")?;
    let action = Action::Put { value: "held".into(), flags: 0, locking: Locking::Acquire(1) };
    let transaction = of_ops([TransactionOp::Guarded(GuardedOp { key: key("lock"), guard: Guard::Always, action })]);
    let acquisition = KeyspaceWrite::Transaction { transaction, reply_bytes_max: usize::MAX };
    for write in [grant(1), grant(2), acquisition, KeyspaceWrite::Revoke { id: 1 }] {
        client.extended(Write::Keyspace(write))?;
    }
    let is_cut_short = client.plan.knob(Knob::QueryCost).is_some();
    let mut read =
        |read: KeyspaceRead| outcome(client.succeeds(client.read(ReadOp::of_keyspace(client.bucket.clone(), read)))?);
    for asked in [KeyspaceRead::Session { id: 2 }, KeyspaceRead::Sessions { from: 0 }] {
        let listed = read(asked)?;
        let has_second =
            matches!(&listed, Outcome::Sessions { sessions, .. } if sessions.iter().map(|it| it.id).eq([2]));
        ensure("only the other session is left", has_second, listed)?;
    }
    let last = read(KeyspaceRead::LastRemoval { ranges: vec![KeyRange::default()], until: Version(u64::MAX) })?;
    let is_known = matches!(last, Outcome::LastRemoval { version: Some(removed), first } if removed > first);
    ensure("a history knows its last removal, unless the search is cut short", is_known || is_cut_short, last)
}

fn mistakes(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let delete = || TransactionOp::Op(BatchOp::Delete { key: key("copied") });
    let deep = (0..TRANSACTION_DEPTH_MAX).fold(of_ops([]), |nested, _| of_ops([TransactionOp::Transaction(nested)]));
    let (range, relation, operand) = (KeyRange::default(), Relation::Equal, Operand::Lease(0));
    let of_lease = Transaction::new(vec![Comparison::Range { range, relation, operand }], Vec::new(), Vec::new());
    let query = of_ops([TransactionOp::Query(Query::new(KeyRange::default()))]);
    let transactions = [deep, of_lease, query].map(Write::Transaction);
    let renewal = KeyspaceWrite::Renew { ids: vec![1; BATCH_OPS_MAX + 1] };
    let of_leases = [KeyspaceWrite::Grant { id: 0, ttl_ms: 0 }, renewal].map(Write::Keyspace);
    for write in transactions.into_iter().chain(of_leases) {
        client.refuses("an invalid write is refused", write, "invalid_argument")?;
    }
    let read = ReadOp::of_keyspace(client.bucket.clone(), KeyspaceRead::Transaction(of_ops([delete()])));
    client.fails("a read does not write", client.read(read), "invalid_argument")
}
