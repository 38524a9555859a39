//! Scenarios in which a node or a link is lost at the worst moment of a membership change.

use drey_core::GroupId;
use drey_core::placement::{SYSTEM_GROUP, all_groups};

use super::add_puts;
use crate::checkers::Violation;
use crate::faults::targeted::ReplicaView;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::run::{await_membership, finish_tasks};
use crate::world::World;

/// How long a new member may take to become a learner in every group.
const LEARNS_MS_MAX: u64 = 10_000;
/// How long the leader's messages take to its followers.
const TRANSIT_MS: u64 = 60;
/// How long the requests during the scenario may take.
const REQUESTS_MS_MAX: u64 = 15_000;
/// How long the others have to elect a new leader, in election timeouts.
const ELECTION_TIMEOUTS: u64 = 10;

/// While the promotion of a new member is in progress, the leader stops receiving messages, is told
/// to leave, and is lost. The next leader finds the promotion in its log, and the removal in the
/// list of members. It must not begin the removal before the promotion is finished. Otherwise,
/// members that know both changes would need too few of those that know neither.
pub(super) fn leader_lost_in_promotion(world: &mut World, plan: &Plan) -> Result<(), Violation> {
    // The removal itself must not depend on the member that is told to leave.
    let system = world.leader_host(SYSTEM_GROUP);
    let led_by_another = |group: &GroupId| {
        let leader = world.leader_host(*group);
        leader.is_some() && leader != system
    };
    let groups: Vec<GroupId> = all_groups(plan.groups).filter(led_by_another).collect();
    if groups.is_empty() {
        return Ok(());
    }
    let Some((group, leader)) = join(world, plan, &groups) else { return Ok(()) };
    // First there is a learner, and then a configuration change is in progress.
    let is_learning = |world: &World, unsettled: bool| {
        let replica_views = world.replica_views(group);
        let learns = |it: &ReplicaView| {
            let learners = it.configuration.learners();
            replica_views.iter().any(|other| learners.contains(&other.node))
        };
        replica_views.iter().any(|it| it.host == leader && it.leads && it.unsettled == unsettled && learns(it))
    };
    let until_ms = world.now_ms() + LEARNS_MS_MAX;
    for unsettled in [false, true] {
        world.run_until(|world| is_learning(world, unsettled) || world.now_ms() >= until_ms)?;
    }
    if !world.is_operator_idle() {
        return await_membership(world);
    }
    world.block_incoming(leader, true);
    world.begin_leave(leader);
    // The leader's messages still arrive. The others follow it until it notices that it receives
    // nothing.
    let until_ms = world.now_ms() + plan.timing.election_ms();
    let sent_ms = world.now_ms() + TRANSIT_MS;
    let hosts: Vec<usize> = world.member_hosts().into_iter().filter(|&host| host != leader).collect();
    world.run_until(|world| {
        let all_know = hosts.iter().all(|&host| world.knows_removal(host, leader));
        (all_know && world.now_ms() >= sent_ms) || world.now_ms() >= until_ms
    })?;
    world.block_incoming(leader, false);
    world.isolate(leader, true);
    add_puts(world, hosts.into_iter());
    let until_ms = world.now_ms() + ELECTION_TIMEOUTS * plan.timing.election_ms();
    let transferee = |world: &World| {
        let replica_views = world.replica_views(group);
        replica_views.iter().find(|it| it.host != leader && it.leads).map(|transferee| transferee.host)
    };
    world.run_until(|world| transferee(world).is_some() || world.now_ms() >= until_ms)?;
    if let Some(transferee) = transferee(world) {
        // The new leader reads the list of members before it receives any replies.
        world.delay_incoming(transferee, world.now_ms() + plan.timing.election_ms() * 3 / 4);
    }
    world.partition_when_possible(group);
    world.run_until(|world| world.is_partitioned() || world.now_ms() >= until_ms)?;
    world.isolate(leader, false);
    let until_ms = world.now_ms() + ELECTION_TIMEOUTS * plan.timing.election_ms();
    world.run_until(|world| world.now_ms() >= until_ms)?;
    world.stop_targeted_faults();
    await_membership(world)?;
    finish_tasks(world, "progress after healing", REQUESTS_MS_MAX)
}

/// The link between the leader and a new member breaks after the member has caught up, and before
/// it is promoted. There are no writes that would show the leader that the member is back.
pub(super) fn learner_link_breaks(world: &mut World, plan: &Plan) -> Result<(), Violation> {
    // A new leader would write, too.
    world.stop_disturbances();
    let groups: Vec<GroupId> = all_groups(plan.groups).collect();
    let Some((group, leader)) = join(world, plan, &groups) else { return Ok(()) };
    let until_ms = world.now_ms() + LEARNS_MS_MAX;
    let mut learner = None;
    world.run_until(|world| {
        learner = world.caught_up_learner(leader, group);
        learner.is_some() || world.now_ms() >= until_ms
    })?;
    if let Some(learner) = learner {
        world.break_link(leader, learner);
    }
    await_membership(world)
}

/// Adds or removes members until there are this many. Returns false if that is not possible.
pub(super) fn resize(world: &mut World, members: usize) -> Result<bool, Violation> {
    loop {
        let hosts = world.member_hosts();
        match (hosts.last(), world.spare_host()) {
            _ if hosts.len() == members => return Ok(true),
            (Some(&last), _) if hosts.len() > members => world.begin_leave(last),
            (_, Some(spare)) => world.begin_join(spare),
            _ => return Ok(false),
        }
        await_membership(world)?;
        if world.member_hosts().len() == hosts.len() {
            return Ok(false);
        }
    }
}

/// Begins to add a member. Returns the group to watch, which is one of these, and its leader's
/// host.
fn join(world: &mut World, plan: &Plan, groups: &[GroupId]) -> Option<(GroupId, usize)> {
    let rng = &mut Rng::stream(plan.seed, "trial", 1);
    let group = *rng.pick(groups);
    let (leader, host) = (world.leader_host(group)?, world.spare_host()?);
    world.begin_join(host);
    Some((group, leader))
}
