//! Drills with damage from which nothing may be lost.

use drey_core::operation::{Operation, Reply, ScrubStatus};
use drey_core::placement::all_groups;
use raft::eraftpb::{Message, MessageType};

use super::cluster::WAITS_MS_MAX;
use super::driller::{ATTEMPTS_MAX, Driller, Stop, broken, ensure, put};
use super::recovery::check_recoveries;
use crate::checkers::Violation;
use crate::world::{TICK_MS, World};

const POLL_MS: u64 = 500;
/// The number of writes while a follower is away.
const LATER_WRITES: usize = 5;
/// A value that no other key has.
const DISPUTED: &[u8] = b"disputed";

/// No node would start if files were missing that it needs.
pub(super) fn missing_files(driller: &mut Driller<'_>) -> Result<(), Stop> {
    for host in driller.world.member_hosts() {
        let checked = driller.world.nodes[host - 1].borrow().check_damaged_segments();
        checked.map_err(|seen| Violation::new("a node does not start without its data", seen))?;
    }
    check_recoveries(driller)
}

/// A follower returns with an old copy of its disks. Its leader must send it the entries again
/// that it has already acknowledged.
pub(super) fn forgetful_follower(driller: &mut Driller<'_>) -> Result<(), Stop> {
    driller.create(None, None)?;
    let (groups, hosts) = (driller.plan.groups, driller.world.member_hosts());
    let leaders = |world: &World| -> Vec<_> {
        let leader = |group| world.leader_host(group).map(|host| (host, world.term(host, group)));
        all_groups(groups).map(leader).collect()
    };
    driller.host = driller.world.leader_host(driller.group()).ok_or(Stop::Interrupted)?;
    let Some(&follower) = hosts.iter().find(|&&host| host != driller.host && hosts.len() >= 3) else {
        return Err(Stop::Interrupted);
    };
    driller.world.run_for(POLL_MS)?;
    let (backup, before) = (driller.world.back_up(follower), leaders(driller.world));
    driller.apply([put("forgotten", "v")])?;
    driller.world.run_for(POLL_MS)?;
    // After an election, the follower would also forget its vote.
    if before.contains(&None) || leaders(driller.world) != before {
        return Err(Stop::Interrupted);
    }
    // A leader may have entries that only one other member has. It must not lose them.
    if before.iter().flatten().any(|(leader, _)| *leader == follower) && driller.plan.scrub.interval_ms > 0 {
        return Err(Stop::Interrupted);
    }
    driller.world.stop(&[follower]);
    driller.world.restore(follower, backup);
    // It gets these in later messages than the forgotten one.
    let later = (0..LATER_WRITES).try_for_each(|_| driller.apply([put("later", vec![7; 1_000])]).map(drop));
    driller.world.start(&[follower]);
    later?;
    offer_leadership_while_behind(driller, follower)?;
    driller.await_agreement()?;
    let value = driller.get("forgotten")?;
    ensure("the group forgets nothing", value == Some("v".into()), value)
}

/// Once the follower knows that it has lost entries, it is asked to take over in each tick.
fn offer_leadership_while_behind(driller: &mut Driller<'_>, follower: usize) -> Result<(), Stop> {
    let (group, id, leader) = (driller.group(), driller.world.id_of(follower), driller.world.id_of(driller.host));
    for _ in 0..POLL_MS / TICK_MS {
        if driller.world.shared.borrow().divergence.was_notified(group, id) {
            driller.tell_raft(leader, follower, MessageType::MsgTimeoutNow, Message::default());
        }
        driller.world.run_for(TICK_MS)?;
    }
    Ok(())
}

/// Each replica has another value. Nobody knows the right one, so none may replace its state.
pub(super) fn no_majority(driller: &mut Driller<'_>) -> Result<(), Stop> {
    driller.create(None, None)?;
    driller.apply([put("k", DISPUTED)])?;
    let hosts = driller.world.member_hosts();
    if hosts.iter().filter(|&&host| driller.world.votes(host)).count() < 3 {
        return Err(Stop::Interrupted);
    }
    for &host in &hosts {
        driller.host = host;
        driller.get("k")?;
    }
    // In a running comparison, a quorum could have read the value before it changes.
    compare_every(driller, 0)?;
    await_comparison(driller, |scrub| !scrub.is_running)?;
    driller.world.shared.borrow_mut().healing.clear();
    hosts.iter().for_each(|&host| driller.corrupt(host, DISPUTED));
    let compared = await_passes(driller);
    let healing = driller.world.shared.borrow().healing.clone();
    // However the comparison has ended, only a write can make the replicas equal again.
    let mut attempts = (0..ATTEMPTS_MAX).map(|_| driller.apply([put("k", "settled")]));
    let settled = attempts.find(|result| !matches!(result, Err(Stop::Interrupted)));
    settled.ok_or_else(|| broken("a write succeeds in the end", ATTEMPTS_MAX))??;
    ensure("only a quorum decides which replica is wrong", healing.is_empty(), healing)?;
    let scrub = compared?;
    ensure("the difference is found", scrub.differences > 0, scrub)
}

/// Lets the running nodes compare their replicas often, until a whole pass has begun and ended.
pub(super) fn await_passes(driller: &mut Driller<'_>) -> Result<ScrubStatus, Stop> {
    compare_every(driller, 1_000)?;
    let passes = await_comparison(driller, |_| true)?.passes;
    await_comparison(driller, |scrub| scrub.passes >= passes + 2)
}

/// Sets the interval of comparisons on all nodes. Later requests go to the leader.
fn compare_every(driller: &mut Driller<'_>, scrub_interval_ms: u64) -> Result<(), Stop> {
    driller.change_settings(0, scrub_interval_ms);
    driller.host = driller.world.leader_host(driller.group()).ok_or(Stop::Interrupted)?;
    Ok(())
}

/// Waits until the leader's status of comparisons fits.
fn await_comparison(driller: &mut Driller<'_>, fits: impl Fn(&ScrubStatus) -> bool) -> Result<ScrubStatus, Stop> {
    let group = driller.group();
    for _ in 0..WAITS_MS_MAX / POLL_MS {
        driller.world.run_for(POLL_MS)?;
        let Reply::Status(status) = driller.succeeds(Operation::Status)? else { continue };
        let status = status.groups.into_iter().find(|status| status.group == group);
        // Another leader would count its passes from 0.
        let scrub = status.and_then(|status| status.scrub).ok_or(Stop::Interrupted)?;
        if fits(&scrub) {
            return Ok(scrub);
        }
    }
    Err(broken("replicas are compared once that is switched on", WAITS_MS_MAX))
}
