//! A drill in which nobody renews a lease while its group changes the leader, or has none.

use drey_core::limits::LEASE_GRACE_MS;
use drey_core::operation::ReadOp;
use drey_core::operation::Write;
use drey_core::operation::keyspace::{KeyspaceRead, KeyspaceWrite, Lease, Outcome};
use drey_core::operation::{Command, Operation, Reply};

use super::client::{DrillClient, Stop, broken, violated};
use crate::checkers::expiry::{EARLY, LATE, WALL_CLOCK_SKEW_MS_MAX};
use crate::workloads::ttl_keys::LATE_MS_MAX;

/// Longer than two election timeouts, so that it counts as an outage.
const OUTAGE_MS: u64 = 4_000;
const READ_EVERY_MS: u64 = 250;

/// After a quick change of the leader, no lease ends for a moment. After each outage, it has its whole
/// time again.
pub(super) fn unrenewed_leases(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.succeeds(write(client, KeyspaceWrite::Create { created_ms: 1 }))?;
    if client.rng.chance(500) {
        return (2..4).try_for_each(|id| outlasts_outage(client, id));
    }
    let (_, follower) = client.leader_and_follower()?;
    let (granted_ms, ttl_ms) = (client.world.now_ms(), LEASE_GRACE_MS / 2);
    client.succeeds(write(client, KeyspaceWrite::Grant { id: 2, ttl_ms }))?;
    let changed_ms = client.world.now_ms();
    client.lead_at(follower)?;
    let was_in_time = client.world.now_ms() + WALL_CLOCK_SKEW_MS_MAX < granted_ms + ttl_ms;
    await_end(client, 2, if was_in_time { changed_ms + LEASE_GRACE_MS } else { granted_ms + ttl_ms })
}

fn outlasts_outage(client: &mut DrillClient<'_>, id: u64) -> Result<(), Stop> {
    let ttl_ms = LEASE_GRACE_MS + 2_000;
    client.succeeds(write(client, KeyspaceWrite::Grant { id, ttl_ms }))?;
    let hosts = client.world.member_hosts();
    client.world.stop(&hosts);
    client.world.run_for(OUTAGE_MS)?;
    let started_ms = client.world.now_ms();
    client.start(&hosts)?;
    await_end(client, id, started_ms + ttl_ms)
}

/// Reads a lease until it ends, which must be soon after this time.
fn await_end(client: &mut DrillClient<'_>, id: u64, until_ms: u64) -> Result<(), Stop> {
    let mut lease = read(client, id)?;
    let latest_ms = client.world.now_ms().max(until_ms) + 2 * LEASE_GRACE_MS + LATE_MS_MAX;
    while lease.exists() {
        if client.world.now_ms() > latest_ms {
            return Err(violated(LATE, format!("{lease:?} should have ended at {until_ms} ms")));
        }
        client.world.run_for(READ_EVERY_MS)?;
        lease = read(client, id)?;
    }
    match client.world.now_ms() + WALL_CLOCK_SKEW_MS_MAX >= until_ms {
        true => Ok(()),
        false => Err(violated(EARLY, format!("lease {id} should have lasted until {until_ms} ms"))),
    }
}

/// Returns a write of the drill's keyspace.
pub(super) fn write(client: &DrillClient<'_>, write: KeyspaceWrite) -> Operation {
    let write = Write::Keyspace(write).checked().expect("a valid write");
    Operation::Write(Command { bucket: client.name_in(client.group(), 1), id: None, write })
}

pub(super) fn read(client: &mut DrillClient<'_>, id: u64) -> Result<Lease, Stop> {
    let read = ReadOp::of_keyspace(client.name_in(client.group(), 1), KeyspaceRead::Lease { id, keys_from: None });
    match client.succeeds(client.read(read))? {
        Reply::Keyspace { outcome: Outcome::Lease { lease, .. }, .. } => Ok(lease),
        reply => Err(broken("a lease is read", reply)),
    }
}
