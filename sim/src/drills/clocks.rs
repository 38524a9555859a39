//! A drill in which all wall clocks are set, and all nodes restart later.

use bytes::Bytes;
use drey_core::limits::IDEMPOTENCY_KEY_MS_MAX;
use drey_core::operation::keyspace::KeyspaceWrite;
use drey_core::operation::{BatchOp, Operation, ReadOp, Reply};

use super::cached_replies::keyed;
use super::client::{DrillClient, Stop, broken, key, violated};
use super::leases;
use crate::checkers::expiry::{EARLY, LATE, WALL_CLOCK_SKEW_MS_MAX};
use crate::scenarios::Scenario;
use crate::workloads::ttl_keys::LATE_MS_MAX;

const HOUR_MS: u64 = 3_600_000;
/// Longer than anything that the drill does to the clocks.
const TTL_MS: u64 = 1_000 * HOUR_MS;
const LEASE: u64 = 1;
/// How long a group may take to record that wall clocks were set, in election timeouts.
const NOTICE_TIMEOUTS: u64 = 2;

/// A key with a time to live, and the simulated times between which it was written.
struct WrittenKey {
    name: &'static str,
    sent_ms: u64,
    answered_ms: u64,
}

/// Only the time in which the nodes were down counts, in whatever way their clocks were set before.
/// For a lease, it does not count: its time starts again.
pub(super) fn corrected_clocks(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.world.correct_wall_clocks();
    client.create(None, None)?;
    let count = keyed(client.batch([BatchOp::Increment { key: key("count"), by: 1 }]), "count", "once");
    client.succeeds(count.clone())?;
    let mut keys = vec![write(client, "before")?];
    let mut lease = grant(client)?;

    let by_ms = *client.rng.pick(&[5_000, HOUR_MS, IDEMPOTENCY_KEY_MS_MAX + HOUR_MS]);
    // Such members have raised the terms to the highest one that the present wall clocks allow.
    let may_go_back = Scenario::draw(client.plan) != Some(Scenario::ByzantineMembers);
    let is_back = may_go_back && client.rng.chance(300);
    if set_clocks(client, if is_back { -by_ms.cast_signed() } else { by_ms.cast_signed() })? == Timing::WhileDown {
        // A leader that has not seen its group serve since its own start assumes an outage.
        lease.answered_ms = client.world.now_ms();
    }
    if client.rng.chance(300)
        && let Ok((_, follower)) = client.leader_and_follower()
    {
        client.lead_at(follower)?;
    }
    client.succeeds(get(client, "before"))?;
    client.world.run_for(NOTICE_TIMEOUTS * client.plan.timing.election_ms())?;
    if client.rng.chance(500) {
        keys.push(write(client, "after")?);
    }

    let asked_ms = client.world.now_ms();
    let used_ms = lease_used_ms(client)?;
    check_age(client, &lease, (asked_ms, used_ms), 0)?;

    let down_ms = *client.rng.pick(&[0, 60_000, 3 * HOUR_MS]);
    let hosts = client.world.member_hosts();
    match client.rng.chance(500) {
        true => client.world.stop(&hosts),
        false => hosts.iter().for_each(|&host| client.world.kill(host)),
    }
    client.world.advance_wall_clocks(down_ms);
    let started_ms = client.world.now_ms();
    client.start(&hosts)?;

    if down_ms > 0 {
        client.succeeds(leases::write(client, KeyspaceWrite::Renew { ids: Vec::new() }))?;
        let restarted = WrittenKey { sent_ms: started_ms, answered_ms: client.world.now_ms(), ..lease };
        let used_ms = lease_used_ms(client)?;
        check_age(client, &restarted, (restarted.answered_ms, used_ms), 0)?;
    }
    keys.iter().try_for_each(|written| check_time_left(client, written, down_ms))?;
    client.succeeds(count)?;
    match client.get("count")? {
        Some(count) if count == "1" => Ok(()),
        count => Err(violated(EARLY, format!("an idempotency key was forgotten, the count is {count:?}"))),
    }
}

/// When the wall clocks are set.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Timing {
    Together,
    InTurn,
    /// In turn, each while its node is down.
    WhileDown,
}

/// Sets the wall clocks. That of the leader may be left out, if the others are a majority.
fn set_clocks(client: &mut DrillClient<'_>, by_ms: i64) -> Result<Timing, Stop> {
    let mut hosts = client.world.member_hosts();
    client.rng.shuffle(&mut hosts);
    // With fewer than three voters, each of them is needed.
    let leader = client.leader_and_follower().ok().map(|(leader, _)| leader);
    let order = if leader.is_some() {
        *client.rng.pick(&[Timing::Together, Timing::InTurn, Timing::WhileDown])
    } else {
        Timing::Together
    };
    let spared = leader.filter(|_| client.rng.chance(400));
    for &host in hosts.iter().filter(|&&host| Some(host) != spared) {
        if order == Timing::WhileDown {
            client.world.kill(host);
        }
        client.world.set_wall_clock(host, by_ms);
        if order == Timing::WhileDown {
            client.start(&[host])?;
            client.succeeds(get(client, "before"))?;
        }
        if order != Timing::Together {
            client.world.run_for(client.plan.timing.election_ms() / 2)?;
        }
    }
    Ok(order)
}

fn write(client: &mut DrillClient<'_>, name: &'static str) -> Result<WrittenKey, Stop> {
    let sent_ms = client.world.now_ms();
    client.apply([BatchOp::Put { key: key(name), value: Bytes::new(), ttl_ms: Some(TTL_MS) }])?;
    Ok(WrittenKey { name, sent_ms, answered_ms: client.world.now_ms() })
}

fn get(client: &DrillClient<'_>, name: &str) -> Operation {
    client.read(ReadOp::get(client.bucket.clone(), key(name)))
}

fn check_time_left(client: &mut DrillClient<'_>, written: &WrittenKey, down_ms: u64) -> Result<(), Stop> {
    let asked_ms = client.world.now_ms();
    let left_ms = match client.succeeds(get(client, written.name))? {
        Reply::Entry(entry) => entry.and_then(|entry| entry.ttl_ms).unwrap_or_default(),
        reply => return Err(broken("a key is read", reply)),
    };
    check_age(client, written, (asked_ms, TTL_MS - left_ms), down_ms)
}

/// Creates a keyspace with one lease.
fn grant(client: &mut DrillClient<'_>) -> Result<WrittenKey, Stop> {
    client.succeeds(leases::write(client, KeyspaceWrite::Create { created_ms: 1 }))?;
    let sent_ms = client.world.now_ms();
    client.succeeds(leases::write(client, KeyspaceWrite::Grant { id: LEASE, ttl_ms: TTL_MS }))?;
    Ok(WrittenKey { name: "the lease", sent_ms, answered_ms: client.world.now_ms() })
}

fn lease_used_ms(client: &mut DrillClient<'_>) -> Result<u64, Stop> {
    Ok(TTL_MS - leases::read(client, LEASE)?.left_ms)
}

/// Checks how much of its time a key or a lease had used, by a read that has just returned.
fn check_age(
    client: &DrillClient<'_>,
    written: &WrittenKey,
    (asked_ms, used_ms): (u64, u64),
    down_ms: u64,
) -> Result<(), Stop> {
    let (least_ms, most_ms) = (asked_ms - written.answered_ms, client.world.now_ms() - written.sent_ms);
    let seen = format!("{} has aged by {used_ms} ms in {most_ms} ms and {down_ms} ms without power", written.name);
    if used_ms > most_ms + down_ms + WALL_CLOCK_SKEW_MS_MAX {
        return Err(violated(EARLY, seen));
    }
    if used_ms + LATE_MS_MAX < least_ms + down_ms {
        return Err(violated(LATE, seen));
    }
    Ok(())
}
