//! Scenarios with members that learn late that they are to leave.

use drey_core::GroupId;
use drey_core::placement::{SYSTEM_GROUP, all_groups};

use super::membership::resize;
use super::{PROGRESS_MS_MAX, add_puts};
use crate::checkers::Violation;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::run::{await_membership, finish_tasks};
use crate::world::World;

/// How long the system group may take to decide that a member leaves. If it did not wait for the
/// other groups, it would also have removed the member by then.
const DECIDES_MS: u64 = 2_000;
/// How long a group may take to remove a member.
const REMOVES_MS_MAX: u64 = 15_000;
/// How long a commit index is in transit, at most.
const TRANSIT_MS: u64 = 60;
/// The number of members: without the removed one and the leader, two must be left to elect a new
/// leader.
const MEMBERS: usize = 4;

/// A member that leads a group is to leave, and cannot receive messages of the system group's
/// leader. The system group must keep it until it knows, because no one else can remove it from the
/// group that it leads.
pub(super) fn uninformed_leader(world: &mut World, plan: &Plan) -> Result<(), Violation> {
    let Some(system) = world.leader_host(SYSTEM_GROUP) else { return Ok(()) };
    let leaders = all_groups(plan.groups).filter_map(|group| world.leader_host(group));
    let leaders: Vec<usize> = leaders.filter(|&leader| leader != system).collect();
    if leaders.is_empty() {
        return Ok(());
    }
    let leaver = *Rng::stream(plan.seed, "trial", 1).pick(&leaders);
    world.stop_disturbances();
    world.partition(&[system], &[leaver], true);
    world.begin_leave(leaver);
    let until_ms = world.now_ms() + DECIDES_MS;
    world.run_until(|world| !is_voter(world, SYSTEM_GROUP, system, leaver) || world.now_ms() >= until_ms)?;
    world.partition(&[system], &[leaver], false);
    await_membership(world)
}

/// A member has its removal in its log, but does not know that it is committed. The leader's
/// process ends, and the others cannot reach each other for a moment. When they tell the member
/// that it is removed, it must stop its campaign, because all of them would vote for it.
pub(super) fn removed_candidate(world: &mut World, plan: &Plan) -> Result<(), Violation> {
    if world.member_hosts().len() < MEMBERS && !resize(world, MEMBERS)? {
        return Ok(());
    }
    let rng = &mut Rng::stream(plan.seed, "trial", 1);
    let groups: Vec<GroupId> = all_groups(plan.groups).filter(|group| *group != SYSTEM_GROUP).collect();
    let group = *rng.pick(&groups);
    let Some(leader) = world.leader_host(group) else { return Ok(()) };
    let mut others: Vec<usize> = world.member_hosts().into_iter().filter(|&host| host != leader).collect();
    rng.shuffle(&mut others);
    let Some(removed) = others.pop() else { return Ok(()) };
    world.begin_leave(removed);
    let until_ms = world.now_ms() + REMOVES_MS_MAX;
    world.run_until(|world| !is_voter(world, group, leader, removed) || world.now_ms() >= until_ms)?;
    if world.leader_host(group) != Some(leader) || is_voter(world, group, leader, removed) {
        return await_membership(world);
    }
    // The leader has just sent the new commit index to everyone. It must not send anything more.
    world.block_messages(leader, removed, true);
    world.pause(leader, REMOVES_MS_MAX);
    let until_ms = world.now_ms() + TRANSIT_MS;
    let all_know = |world: &World| others.iter().all(|&host| !is_voter(world, group, host, removed));
    world.run_until(|world| all_know(world) || world.now_ms() >= until_ms)?;
    set_partitioned(world, &others, true);
    world.kill(leader);
    world.block_messages(leader, removed, false);
    // By then, each member has campaigned once.
    let until_ms = world.now_ms() + 4 * (others.len() + 2) as u64 * plan.timing.tick_ms;
    world.run_until(|world| world.now_ms() >= until_ms)?;
    set_partitioned(world, &others, false);
    world.start(&[leader]);
    await_membership(world)?;
    add_puts(world, world.member_hosts().into_iter());
    finish_tasks(world, "progress after a leader was lost", PROGRESS_MS_MAX)
}

/// Returns whether the node on `host` considers the one on `other` a voter of a group.
fn is_voter(world: &World, group: GroupId, host: usize, other: usize) -> bool {
    let other = world.id_of(other);
    world.replica_views(group).iter().any(|it| it.host == host && it.configuration.voters().contains(&other))
}

/// Separates these hosts from each other, or connects them again.
fn set_partitioned(world: &mut World, hosts: &[usize], are_partitioned: bool) {
    for (place, &host) in hosts.iter().enumerate() {
        world.partition(&[host], &hosts[place + 1..], are_partitioned);
    }
}
