//! A drill in which all wall clocks are set, and all nodes restart later.

use bytes::Bytes;
use drey_core::limits::IDEMPOTENCY_KEY_MS_MAX;
use drey_core::operation::{BatchOp, Operation, ReadOp, Reply};

use super::driller::{Driller, Stop, broken, key, violated};
use super::replies::keyed;
use crate::checkers::expiry::{EARLY, LATE, RIGHT_WALLS_DIFFER_MS_MAX};
use crate::scenarios::Scenario;
use crate::workloads::ttl_keys::LATE_MS_MAX;
use crate::world::TICK_MS;

const HOUR_MS: u64 = 3_600_000;
/// Longer than anything that the drill does to the clocks.
const TTL_MS: u64 = 1_000 * HOUR_MS;
/// How long a group may take to record that wall clocks were set, in election timeouts.
const NOTICE_TIMEOUTS: u64 = 2;

/// A key with a time to live, and the simulated times between which it was written.
struct Written {
    name: &'static str,
    sent_ms: u64,
    answered_ms: u64,
}

/// Only the time in which the nodes were down counts, in whatever way their clocks were set before.
pub(super) fn corrected_clocks(driller: &mut Driller<'_>) -> Result<(), Stop> {
    driller.world.correct_wall_clocks();
    driller.create(None, None)?;
    let count = keyed(driller.batch([BatchOp::Increment { key: key("count"), by: 1 }]), "count", "once");
    driller.succeeds(count.clone())?;
    let mut keys = vec![write(driller, "before")?];

    let by_ms = *driller.rng.pick(&[5_000, HOUR_MS, IDEMPOTENCY_KEY_MS_MAX + HOUR_MS]);
    // Such members have raised the terms to the highest one that the present wall clocks allow.
    let may_go_back = Scenario::draw(driller.plan) != Some(Scenario::ByzantineMembers);
    let is_back = may_go_back && driller.rng.chance(300);
    set_clocks(driller, if is_back { -by_ms.cast_signed() } else { by_ms.cast_signed() })?;
    if driller.rng.chance(300)
        && let Ok((_, follower)) = driller.leader_and_follower()
    {
        driller.lead_at(follower)?;
    }
    driller.succeeds(get(driller, "before"))?;
    driller.world.run_for(NOTICE_TIMEOUTS * driller.plan.timing.election_ms())?;
    if driller.rng.chance(500) {
        keys.push(write(driller, "after")?);
    }

    let down_ms = *driller.rng.pick(&[0, 60_000, 3 * HOUR_MS]);
    let hosts = driller.world.member_hosts();
    match driller.rng.chance(500) {
        true => driller.world.stop(&hosts),
        false => hosts.iter().for_each(|&host| driller.world.kill(host)),
    }
    driller.world.advance_wall_clocks(down_ms);
    start(driller, &hosts)?;

    keys.iter().try_for_each(|written| check_time_left(driller, written, down_ms))?;
    driller.succeeds(count)?;
    match driller.get("count")? {
        Some(count) if count == "1" => Ok(()),
        count => Err(violated(EARLY, format!("an idempotency key was forgotten, the count is {count:?}"))),
    }
}

/// When the wall clocks are set.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    Together,
    InTurn,
    /// In turn, each while its node is down.
    WhileDown,
}

/// Sets the wall clocks. That of the leader may be left out, if the others are a majority.
fn set_clocks(driller: &mut Driller<'_>, by_ms: i64) -> Result<(), Stop> {
    let mut hosts = driller.world.member_hosts();
    driller.rng.shuffle(&mut hosts);
    // With fewer than three voters, each of them is needed.
    let leader = driller.leader_and_follower().ok().map(|(leader, _)| leader);
    let way =
        if leader.is_some() { *driller.rng.pick(&[Way::Together, Way::InTurn, Way::WhileDown]) } else { Way::Together };
    let spared = leader.filter(|_| driller.rng.chance(400));
    for &host in hosts.iter().filter(|&&host| Some(host) != spared) {
        if way == Way::WhileDown {
            driller.world.kill(host);
        }
        driller.world.set_wall_clock(host, by_ms);
        if way == Way::WhileDown {
            start(driller, &[host])?;
            driller.succeeds(get(driller, "before"))?;
        }
        if way != Way::Together {
            driller.world.run_for(driller.plan.timing.election_ms() / 2)?;
        }
    }
    Ok(())
}

fn start(driller: &mut Driller<'_>, hosts: &[usize]) -> Result<(), Stop> {
    driller.world.start(hosts);
    driller.world.run_for(TICK_MS)?;
    driller.world.stop_disturbances();
    Ok(())
}

fn write(driller: &mut Driller<'_>, name: &'static str) -> Result<Written, Stop> {
    let sent_ms = driller.world.now_ms();
    driller.apply([BatchOp::Put { key: key(name), value: Bytes::new(), ttl_ms: Some(TTL_MS) }])?;
    Ok(Written { name, sent_ms, answered_ms: driller.world.now_ms() })
}

fn get(driller: &Driller<'_>, name: &str) -> Operation {
    driller.read(ReadOp::Get { bucket: driller.bucket.clone(), key: key(name) })
}

fn check_time_left(driller: &mut Driller<'_>, written: &Written, down_ms: u64) -> Result<(), Stop> {
    let asked_ms = driller.world.now_ms();
    let left_ms = match driller.succeeds(get(driller, written.name))? {
        Reply::Entry(entry) => entry.and_then(|entry| entry.ttl_ms).unwrap_or_default(),
        reply => return Err(broken("a key is read", reply)),
    };
    let used_ms = TTL_MS - left_ms;
    let (least_ms, most_ms) = (asked_ms - written.answered_ms, driller.world.now_ms() - written.sent_ms);
    let seen = format!("key {} has aged by {used_ms} ms in {most_ms} ms and {down_ms} ms without power", written.name);
    if used_ms > most_ms + down_ms + RIGHT_WALLS_DIFFER_MS_MAX {
        return Err(violated(EARLY, seen));
    }
    if used_ms + LATE_MS_MAX < least_ms + down_ms {
        return Err(violated(LATE, seen));
    }
    Ok(())
}
