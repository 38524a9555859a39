//! Drills on the operations of Consul's API: a session ends with its locks, and guards fail.

use bytes::Bytes;
use drey_core::Version;
use drey_core::internal::locks::{Action, Behavior, Guard, GuardedOp, LOCK_DELAY_MS_MAX, LockSession, Locking, Unmet};
use drey_core::internal::{self, Knob, LimitsChange};
use drey_core::limits::{LEASE_MS_MAX, TTL_MS_MAX};
use drey_core::name::KeyRange;
use drey_core::operation::keyspace::{KeyspaceRead, KeyspaceWrite, Outcome};
use drey_core::operation::{ExtendedWrite, KeyValue, TransactionOp, TransactionResult};

use super::archives::archive;
use super::histories::restore;
use super::keyspaces::{of_ops, outcome, write};
use crate::drills::client::{DrillClient, Stop, broken, ensure, key, put, violated};

const FLAGS: u64 = u64::MAX;

/// Applies operations on one key, and returns the result of the last.
fn apply(client: &mut DrillClient<'_>, ops: &[(Guard, Action)]) -> Result<(Option<KeyValue>, Option<Unmet>), Stop> {
    let op = |(guard, action)| TransactionOp::Guarded(GuardedOp { key: key("lock"), guard, action });
    let transaction = of_ops(ops.iter().cloned().map(op));
    let outcome = write(client, KeyspaceWrite::Transaction { transaction, reply_bytes_max: usize::MAX })?;
    match if let Outcome::Branch(branch) = &outcome { branch.results.last() } else { None } {
        Some(TransactionResult::Guarded { entry, unmet }) => Ok((entry.clone(), *unmet)),
        _ => Err(broken("each operation has a result", outcome)),
    }
}

fn read(client: &mut DrillClient<'_>, read: KeyspaceRead) -> Result<Outcome, Stop> {
    outcome(client.succeeds(client.read(read.of(client.bucket.clone())))?)
}

pub(super) fn lock_sessions(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.use_new_bucket();
    write(client, KeyspaceWrite::Create { created_ms: 1 })?;
    let grant = |id| {
        let session = LockSession {
            id,
            index: 0,
            behavior: Behavior::Release,
            lock_delay_ms: LOCK_DELAY_MS_MAX,
            description: Bytes::new(),
        };
        KeyspaceWrite::GrantSession { session, ttl_ms: LEASE_MS_MAX }
    };
    client.refuses("a session has an id", ExtendedWrite::Keyspace(grant(0)), "invalid_argument")?;
    write(client, grant(1))?;
    write(client, grant(2))?;
    let set = |locking| (Guard::Always, Action::Put { value: "first".into(), flags: 1, locking });
    apply(client, &[set(Locking::Keep), set(Locking::Keep), set(Locking::Acquire(1))])?;
    let limits = LimitsChange::new(Some(TTL_MS_MAX), Some(1 << 20), None);
    client.succeeds(client.write(internal::Write::SetLimits(limits).into()))?;
    apply(client, &[(Guard::HeldBy(1), Action::SetFlags(FLAGS))])?;
    let last = client.apply([put("lock", "second")])?;
    let listed = client.list(KeyRange::default())?;
    ensure("a locked key gets no default TTL", matches!(&listed[..], [entry] if entry.ttl_ms.is_none()), listed)?;
    // The following checks then see the restored flags, locks and sessions.
    if client.rng.chance(500) {
        let archived = archive(client)?;
        restore(client, archived, last, false)?;
    }
    let result = apply(client, &[set(Locking::Acquire(2))])?;
    ensure("a plain put leaves the lock to its holder", result.1 == Some(Unmet::Guard), result)?;

    write(client, KeyspaceWrite::Revoke { id: 1 })?;
    let result = apply(client, &[(Guard::Always, Action::Delete), set(Locking::Acquire(2))])?;
    if result.1 != Some(Unmet::LockDelay) {
        return Err(violated("nobody gets a lock within its delay", format!("{result:?}")));
    }
    let (found, _) = apply(client, &[(Guard::Exists(true), Action::Read)])?;
    let is_released = |it: &&KeyValue| it.lease == 0 && it.attributes.flags == FLAGS && it.entry.value == "second";
    let version =
        found.as_ref().filter(is_released).ok_or_else(|| broken("a released key stays", &found))?.entry.version;
    for asked in [KeyspaceRead::Session { id: 2 }, KeyspaceRead::Sessions { from: 0 }] {
        let listed = read(client, asked)?;
        let has_second =
            matches!(&listed, Outcome::Sessions { sessions, .. } if sessions.iter().map(|it| it.id).eq([2]));
        ensure("only the other session is left", has_second, listed)?;
    }

    apply(client, &[(Guard::VersionIs(version), Action::Check), (Guard::MissingOr(version), Action::Delete)])?;
    let last = read(client, KeyspaceRead::LastRemoval { ranges: vec![KeyRange::default()], until: Version(u64::MAX) })?;
    let is_right = match last {
        Outcome::LastRemoval { version: Some(removed), .. } => removed == version.next(),
        _ => client.plan.knob(Knob::QueryCost).is_some(),
    };
    ensure("a history knows its last removal, unless the search is cut short", is_right, last)
}
