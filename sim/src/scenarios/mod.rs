//! Scenarios: a single failure in a cluster without other faults. Clients must hardly notice it.
//! Some seeds run one after the faults.
//!
//! Most scenarios are in the submodules. These are here:
//!
//! - The log disk of a leader hangs for long. The others can do without the node, so every group
//!   must answer through them.
//! - The disk of a leader fills up. The others have space, so all requests must succeed through any
//!   node.
//! - A follower is isolated for some election timeouts, and returns. If it had a higher term than
//!   the others, it would depose their leaders.
//! - A node loses a bit of its log while a minority lags. Together with the minority, it could
//!   elect a leader that lacks acknowledged writes. So it must not start, and is removed.

mod byzantine_members;
mod clocks;
mod corrupted_stores;
mod deposed_leader;
mod idle_cluster;
pub(crate) mod links;
mod lost_stores;
mod membership;
mod outdated_members;
mod quorum_loss;
pub(crate) mod regions;
mod removed_members;
mod returning_leader;
mod rolled_back_disks;

use drey_core::GroupId;
use drey_core::placement::{all_groups, group_of};

pub(crate) use byzantine_members::{raft_envelope, with_changes};

use crate::checkers::Violation;
use crate::clients::Task;
use crate::faults::Fault;
use crate::faults::disk_space::{AMPLE, FULL, LOW};
use crate::plan::Plan;
use crate::rng::Rng;
use crate::run::{await_membership, finish_tasks};
use crate::world::World;

/// How long a disk hangs.
const DISK_HANG_MS: u64 = 25_000;
/// How long the requests during a scenario may take.
const PROGRESS_MS_MAX: u64 = 15_000;
/// How long a damaged node has to start, and to do harm together with those that lagged.
const ALONE_MS: u64 = 4_000;
/// How long a node is isolated, in election timeouts.
const AWAY_TIMEOUTS: u64 = 5;

/// A scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Scenario {
    /// The disk of a leader hangs.
    HangingDisk,
    /// The disk of a leader fills up.
    FullDisk,
    /// A follower is isolated for a while.
    ReturningFollower,
    /// A bit of a log changes while a minority lags.
    DamagedLog,
    /// A value in a store changes.
    CorruptedStore,
    /// A follower whose state is wrong is offered a snapshot that is too old.
    HealingFollower,
    /// A leader does not know that it was replaced.
    DeposedLeader,
    /// A leader is lost while the promotion of a member is in progress.
    LeaderLostInPromotion,
    /// The link to a learner breaks just after it has caught up.
    LearnerLinkBreaks,
    /// Nothing happens for a minute.
    IdleCluster,
    /// A leader is isolated, and leads again later.
    ReturningLeader,
    /// A disk is rolled back while a minority is away, so that a quorum has lost acknowledged
    /// writes.
    RolledBackQuorum,
    /// A follower's disk is rolled back, and then the leader that knows of it is lost for a moment.
    RolledBackFollower,
    /// Members send false messages, and impostors claim to be members.
    ByzantineMembers,
    /// A quorum loses its disks for good.
    LostQuorum,
    /// A member campaigns without knowing that there are more voters than before.
    OutdatedCandidate,
    /// A program reads the list of members from a member that lags.
    OutdatedMemberList,
    /// A leader is to leave, and does not hear of it.
    UninformedLeader,
    /// A leader is lost just after it has removed a member, which campaigns.
    RemovedCandidate,
    /// Reports of wall clocks are delayed, and then all nodes lose power.
    LateClockReports,
    /// All members but one lose their stores.
    LostStores,
}

impl Scenario {
    /// Returns the scenario of a plan, if it has one.
    pub fn draw(plan: &Plan) -> Option<Scenario> {
        if !plan.scenarios || plan.minority_stays_down {
            // A minority is already down.
            return None;
        }
        let is_compared = plan.scrub.interval_ms > 0 && plan.older == 0;
        if is_compared && Rng::stream(plan.seed, "trial", 2).chance(150) {
            return Some(Scenario::CorruptedStore);
        }
        if is_compared && Rng::stream(plan.seed, "trial", 15).chance(120) {
            return Some(Scenario::HealingFollower);
        }
        if Rng::stream(plan.seed, "trial", 16).chance(70) {
            return Some(Scenario::DeposedLeader);
        }
        // With right clocks and few elections, all terms of the lost writes are in the past.
        let is_timed = plan.timing.clock_based_terms && plan.wall_clocks_every_ms == 0 && !plan.is_contended;
        if is_timed && Rng::stream(plan.seed, "trial", 3).chance(600) {
            return Some(Scenario::RolledBackQuorum);
        }
        if Rng::stream(plan.seed, "trial", 4).chance(200) {
            return Some(Scenario::ByzantineMembers);
        }
        if Rng::stream(plan.seed, "trial", 5).chance(100) {
            return Some(Scenario::RolledBackFollower);
        }
        if Rng::stream(plan.seed, "trial", 6).chance(120) {
            return Some(Scenario::ReturningLeader);
        }
        if Rng::stream(plan.seed, "trial", 7).chance(100) {
            return Some(Scenario::IdleCluster);
        }
        if let Some(scenario) = Scenario::draw_change(plan) {
            return Some(scenario);
        }
        if !plan.is_contended && Rng::stream(plan.seed, "trial", 12).chance(80) {
            return Some(Scenario::LateClockReports);
        }
        if Rng::stream(plan.seed, "trial", 14).chance(150) {
            return Some(Scenario::LostStores);
        }
        match Rng::stream(plan.seed, "trial", 0).below(6) {
            0 => Some(Scenario::HangingDisk),
            1 => Some(Scenario::ReturningFollower),
            // A new member must be able to replace the removed one.
            2 if plan.spares > 0 => Some(Scenario::DamagedLog),
            3 if plan.spares > 0 => Some(Scenario::LeaderLostInPromotion),
            4 if plan.spares > 0 => Some(Scenario::LearnerLinkBreaks),
            5 => Some(Scenario::FullDisk),
            _ => Some(Scenario::LostQuorum),
        }
    }

    /// Returns a scenario with membership changes, in some of the plans that have spare hosts.
    fn draw_change(plan: &Plan) -> Option<Scenario> {
        let is_drawn = |stream, per_mille| Rng::stream(plan.seed, "trial", stream).chance(per_mille);
        if plan.spares > 0 && is_drawn(13, 200) {
            return Some(Scenario::LearnerLinkBreaks);
        }
        let may_five_vote = plan.spares > 0 && plan.hosts().min(plan.voters_max) >= 5;
        if may_five_vote && is_drawn(8, 250) {
            let has_library_client = plan.workloads.routed_every > 0;
            let has_stale_member_list = has_library_client && is_drawn(9, 600);
            return Some(if has_stale_member_list {
                Scenario::OutdatedMemberList
            } else {
                Scenario::OutdatedCandidate
            });
        }
        if plan.spares > 0 && is_drawn(10, 200) {
            let is_asked = is_drawn(11, 500);
            return Some(if is_asked { Scenario::RemovedCandidate } else { Scenario::UninformedLeader });
        }
        None
    }

    /// Runs the scenario. All members are up, and there are no other faults.
    pub fn run(self, world: &mut World, plan: &Plan) -> Result<(), Violation> {
        let hosts = world.member_hosts();
        if hosts.len() < 3 {
            return Ok(());
        }
        match self {
            Scenario::HangingDisk => hanging_disk(world, plan, &hosts),
            Scenario::FullDisk => full_disk(world, plan, &hosts),
            Scenario::ReturningFollower => returning_follower(world, plan, &hosts),
            Scenario::DamagedLog => damaged_log(world, plan, &hosts),
            Scenario::CorruptedStore => corrupted_stores::corrupted_store(world, plan, &hosts),
            Scenario::HealingFollower => corrupted_stores::healing_follower(world, plan, &hosts),
            Scenario::DeposedLeader => deposed_leader::deposed_leader(world, plan, &hosts),
            Scenario::LeaderLostInPromotion => membership::leader_lost_in_promotion(world, plan),
            Scenario::IdleCluster => idle_cluster::idle_cluster(world, plan, &hosts),
            Scenario::ReturningLeader => returning_leader::returning_leader(world, plan),
            Scenario::RolledBackQuorum => rolled_back_disks::rolled_back_quorum(world, plan, &hosts),
            Scenario::RolledBackFollower => rolled_back_disks::rolled_back_follower(world, plan, &hosts),
            Scenario::ByzantineMembers => byzantine_members::byzantine_members(world, plan, &hosts),
            Scenario::LostQuorum => quorum_loss::lost_quorum(world, plan, &hosts),
            Scenario::LearnerLinkBreaks => membership::learner_link_breaks(world, plan),
            Scenario::OutdatedCandidate => outdated_members::outdated_candidate(world, plan),
            Scenario::OutdatedMemberList => outdated_members::outdated_member_list(world, plan),
            Scenario::UninformedLeader => removed_members::uninformed_leader(world, plan),
            Scenario::RemovedCandidate => removed_members::removed_candidate(world, plan),
            Scenario::LateClockReports => clocks::late_clock_reports(world, plan, &hosts),
            Scenario::LostStores => lost_stores::lost_stores(world, plan, &hosts),
        }
    }
}

fn hanging_disk(world: &mut World, plan: &Plan, hosts: &[usize]) -> Result<(), Violation> {
    let rng = &mut Rng::stream(plan.seed, "trial", 1);
    let groups: Vec<GroupId> = all_groups(plan.groups).collect();
    let Some(leader) = world.leader_host(*rng.pick(&groups)) else { return Ok(()) };
    let until_ms = world.now_ms() + DISK_HANG_MS;
    world.hang_disk(leader, until_ms);
    add_puts(world, hosts.iter().copied().filter(|&host| host != leader));
    let within_ms = world.now_ms() + PROGRESS_MS_MAX;
    world.run_until(|world| world.clients.borrow().is_done() || world.now_ms() >= within_ms)?;
    let undone = (!world.clients.borrow().is_done()).then(|| world.clients.borrow().describe());
    if let Some(undone) = undone {
        let seen = format!("node {leader} hangs; not done within {PROGRESS_MS_MAX} ms: {undone}");
        return Err(Violation::new("progress while a leader's disk hangs", seen));
    }
    world.run_until(|world| world.now_ms() >= until_ms)
}

fn full_disk(world: &mut World, plan: &Plan, hosts: &[usize]) -> Result<(), Violation> {
    let rng = &mut Rng::stream(plan.seed, "trial", 1);
    let groups: Vec<GroupId> = all_groups(plan.groups).collect();
    let Some(leader) = world.leader_host(*rng.pick(&groups)) else { return Ok(()) };
    world.set_disk_space(leader, *rng.pick(&[LOW, FULL]));
    // Requests through the full node must succeed, too, because others have space.
    add_puts(world, hosts.iter().copied());
    finish_tasks(world, "progress while a leader's disk is full", PROGRESS_MS_MAX)?;
    world.set_disk_space(leader, AMPLE);
    await_membership(world)
}

fn returning_follower(world: &mut World, plan: &Plan, hosts: &[usize]) -> Result<(), Violation> {
    let rng = &mut Rng::stream(plan.seed, "trial", 1);
    let leaders: Vec<_> = all_groups(plan.groups).map(|group| world.leader_host(group)).collect();
    let followers: Vec<usize> = hosts.iter().copied().filter(|&host| !leaders.contains(&Some(host))).collect();
    if followers.is_empty() || leaders.contains(&None) {
        return Ok(());
    }
    let away = *rng.pick(&followers);
    let settles_ms = plan.timing.election_ms() / 2;
    world.shared.borrow_mut().record_fault(away, Fault::WasAway, format_args!("node on host {away}"));
    let back_ms = world.now_ms() + AWAY_TIMEOUTS * plan.timing.election_ms();
    world.isolate(away, true);
    // Votes that were granted before may still be in transit.
    let alone_ms = world.now_ms() + settles_ms;
    world.run_until(|world| world.now_ms() >= alone_ms)?;
    let terms: Vec<_> = all_groups(plan.groups).map(|group| world.term(away, group)).collect();
    world.run_until(|world| world.now_ms() >= back_ms)?;
    for (group, before) in all_groups(plan.groups).zip(terms) {
        let others = hosts.iter().filter(|&&host| host != away);
        let highest = others.filter_map(|&host| world.term(host, group)).max();
        let own = world.term(away, group);
        if own > highest.max(before) {
            let seen =
                format!("group {group}: host {away} was away, and is in term {own:?}, the others in {highest:?}");
            return Err(Violation::new("who comes back deposes nobody", seen));
        }
    }
    world.isolate(away, false);
    add_puts(world, hosts.iter().copied());
    let within_ms = world.now_ms() + PROGRESS_MS_MAX;
    world.run_until(|world| world.clients.borrow().is_done() || world.now_ms() >= within_ms)
}

fn damaged_log(world: &mut World, plan: &Plan, hosts: &[usize]) -> Result<(), Violation> {
    let rng = &mut Rng::stream(plan.seed, "trial", 1);
    // Chooses a group with buckets.
    let group = group_of(rng.pick(&world.clients.borrow().keyspace.buckets), plan.groups);
    let Some(leader) = world.leader_host(group) else { return Ok(()) };
    let mut followers: Vec<usize> = hosts.iter().copied().filter(|&host| host != leader).collect();
    // With an even number of members, the damaged one and the minority are too few to do harm
    // without the leader. If some members have no vote, the others may be too few to write.
    if hosts.len().is_multiple_of(2) || !hosts.iter().all(|&host| world.votes(host)) {
        return Ok(());
    }
    rng.shuffle(&mut followers);
    let (behind, others) = followers.split_at(hosts.len() / 2);
    let damaged = others[0];
    behind.iter().for_each(|&host| world.isolate(host, true));
    add_puts(world, others.iter().copied().chain([leader]));
    let within_ms = world.now_ms() + PROGRESS_MS_MAX;
    world.run_until(|world| world.clients.borrow().is_done() || world.now_ms() >= within_ms)?;
    // The damaged bit is just before the latest writes.
    world.damage_log_end(damaged, group, rng.next_u64());
    behind.iter().for_each(|&host| world.isolate(host, false));
    // Isolates all nodes that know the lost writes.
    let others: Vec<usize> = others[1..].iter().copied().chain([leader]).collect();
    others.iter().for_each(|&host| world.isolate(host, true));
    let back_ms = world.now_ms() + ALONE_MS + AWAY_TIMEOUTS * plan.timing.election_ms();
    world.run_until(|world| world.now_ms() >= back_ms)?;
    others.iter().for_each(|&host| world.isolate(host, false));
    await_membership(world)
}

/// Adds a put in each bucket through each of these hosts.
pub fn add_puts(world: &mut World, hosts: impl Iterator<Item = usize>) {
    let mut clients = world.clients.borrow_mut();
    for host in hosts {
        for bucket in clients.keyspace.buckets.clone() {
            let name = format!("trial-{}", clients.keyspace.objects.len());
            let object = clients.keyspace.add_object(bucket, &[name]);
            clients.add_task(Task::Put(object, host));
        }
    }
}
