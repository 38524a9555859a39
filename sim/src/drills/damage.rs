//! Drills with damage from which nothing may be lost.

use drey_core::operation::{Operation, Reply, ScrubStatus};
use drey_core::placement::all_groups;
use raft::eraftpb::{Message, MessageType};

use super::client::{ATTEMPTS_MAX, DrillClient, Stop, broken, ensure, put};
use super::cluster_control::WAITS_MS_MAX;
use super::recovery::check_recoveries;
use crate::checkers::Violation;
use crate::world::{TICK_MS, World};

const POLL_MS: u64 = 500;
/// The number of writes while a follower is away.
const LATER_WRITES: usize = 5;
/// A value that no other key has.
const DISPUTED: &[u8] = b"disputed";

/// No node would start if files were missing that it needs.
pub(super) fn missing_files(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    for host in client.world.member_hosts() {
        let checked = client.world.nodes[host - 1].borrow().check_damaged_segments();
        checked.map_err(|seen| Violation::new("a node does not start without its data", seen))?;
    }
    check_recoveries(client)
}

/// A follower returns with an old copy of its disks. Its leader must send it the entries again
/// that it has already acknowledged.
pub(super) fn forgetful_follower(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.create(None, None)?;
    let (groups, hosts) = (client.plan.groups, client.world.member_hosts());
    let leaders = |world: &World| -> Vec<_> {
        let leader = |group| world.leader_host(group).map(|host| (host, world.term(host, group)));
        all_groups(groups).map(leader).collect()
    };
    client.host = client.world.leader_host(client.group()).ok_or(Stop::Interrupted)?;
    let Some(&follower) = hosts.iter().find(|&&host| host != client.host && hosts.len() >= 3) else {
        return Err(Stop::Interrupted);
    };
    client.world.run_for(POLL_MS)?;
    let (backup, before) = (client.world.back_up(follower), leaders(client.world));
    client.apply([put("forgotten", "v")])?;
    client.world.run_for(POLL_MS)?;
    // After an election, the follower would also forget its vote.
    if before.contains(&None) || leaders(client.world) != before {
        return Err(Stop::Interrupted);
    }
    // A leader may have entries that only one other member has. It must not lose them.
    if before.iter().flatten().any(|(leader, _)| *leader == follower) && client.plan.scrub.interval_ms > 0 {
        return Err(Stop::Interrupted);
    }
    client.world.stop(&[follower]);
    client.world.restore(follower, backup);
    // It gets these in later messages than the forgotten one.
    let later = (0..LATER_WRITES).try_for_each(|_| client.apply([put("later", vec![7; 1_000])]).map(drop));
    client.world.start(&[follower]);
    later?;
    offer_leadership_while_behind(client, follower)?;
    client.await_agreement()?;
    let value = client.get("forgotten")?;
    ensure("the group forgets nothing", value == Some("v".into()), value)
}

/// Once the follower knows that it has lost entries, it is asked to take over in each tick.
fn offer_leadership_while_behind(client: &mut DrillClient<'_>, follower: usize) -> Result<(), Stop> {
    let (group, id, leader) = (client.group(), client.world.id_of(follower), client.world.id_of(client.host));
    for _ in 0..POLL_MS / TICK_MS {
        if client.world.shared.borrow().divergence.was_notified(group, id) {
            client.forge_raft_message(leader, follower, MessageType::MsgTimeoutNow, Message::default());
        }
        client.world.run_for(TICK_MS)?;
    }
    Ok(())
}

/// Each replica has another value. Nobody knows the right one, so none may replace its state.
pub(super) fn no_majority(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.create(None, None)?;
    client.apply([put("k", DISPUTED)])?;
    let hosts = client.world.member_hosts();
    if hosts.iter().filter(|&&host| client.world.votes(host)).count() < 3 {
        return Err(Stop::Interrupted);
    }
    for &host in &hosts {
        client.host = host;
        client.get("k")?;
    }
    // In a running scrub, a quorum could have read the value before it changes.
    // An interval of 0 would also pause the scrub that is running.
    compare_every(client, 3_600_000)?;
    await_scrub(client, |scrub| !scrub.is_running)?;
    client.world.shared.borrow_mut().healing.clear();
    hosts.iter().for_each(|&host| client.corrupt(host, DISPUTED));
    let compared = await_passes(client);
    let healing = client.world.shared.borrow().healing.clone();
    // However the scrub has ended, only a write can make the replicas equal again.
    let mut attempts = (0..ATTEMPTS_MAX).map(|_| client.apply([put("k", "settled")]));
    let settled = attempts.find(|result| !matches!(result, Err(Stop::Interrupted)));
    settled.ok_or_else(|| broken("a write succeeds in the end", ATTEMPTS_MAX))??;
    ensure("only a quorum decides which replica is wrong", healing.is_empty(), healing)?;
    let scrub = compared?;
    ensure("the difference is found", scrub.differences > 0, scrub)
}

/// Lets the running nodes compare their replicas often, until a whole pass has begun and ended.
pub(super) fn await_passes(client: &mut DrillClient<'_>) -> Result<ScrubStatus, Stop> {
    compare_every(client, 1_000)?;
    let passes = await_scrub(client, |_| true)?.passes;
    await_scrub(client, |scrub| scrub.passes >= passes + 2)
}

/// Sets the interval of scrubs on all nodes. Later requests go to the leader.
fn compare_every(client: &mut DrillClient<'_>, scrub_interval_ms: u64) -> Result<(), Stop> {
    client.change_settings(0, scrub_interval_ms);
    client.host = client.world.leader_host(client.group()).ok_or(Stop::Interrupted)?;
    Ok(())
}

/// Waits until the leader's status of scrubs fits.
fn await_scrub(client: &mut DrillClient<'_>, fits: impl Fn(&ScrubStatus) -> bool) -> Result<ScrubStatus, Stop> {
    let group = client.group();
    for _ in 0..WAITS_MS_MAX / POLL_MS {
        client.world.run_for(POLL_MS)?;
        let Reply::Status(status) = client.succeeds(Operation::Status)? else { continue };
        let status = status.groups.into_iter().find(|status| status.group == group);
        // Another leader would count its passes from 0.
        let scrub = status.and_then(|status| status.scrub).ok_or(Stop::Interrupted)?;
        if fits(&scrub) {
            return Ok(scrub);
        }
    }
    Err(broken("replicas are compared once that is switched on", WAITS_MS_MAX))
}
