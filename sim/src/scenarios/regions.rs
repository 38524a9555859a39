//! Scenarios with regions that are far apart: planned promotions under faults, and the forced promotion of a standby.

use std::sync::Arc;

use drey_core::format::FORMAT;
use drey_core::knobs::Knob;
use drey_core::name::BucketName;
use drey_core::operation::Write;
use drey_core::operation::{Command, Operation};
use drey_core::placement::all_groups;
use drey_core::system::regions::RegionChange;
use drey_core::system::{Members, Vote};
use drey_core::wire::fence::{Fence, FenceVerdict};
use drey_core::wire::handshake::{Hello, Refusal, RefusalDuration};
use drey_core::{ClusterId, Incarnation, LogIndex, NodeId};

use super::links::await_readiness;
use super::quorum_loss::{await_agreement, continue_without};
use super::{PROGRESS_MS_MAX, add_puts};
use crate::checkers::{Violation, ensure};
use crate::clients::Task;
use crate::faults::targeted::paths_between;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::run::{await_membership, finish_tasks};
use crate::world::World;

const STANDBY_DELAYS_NOTHING: &str = "a standby member never delays a write";
const STANDBY_NEEDS_QUORUM: &str = "a standby member is not ready without a quorum";
const PROMOTION_COMPLETES: &str = "a planned promotion completes once its faults have ended";
const LAG_IS_TRUE: &str = "a standby has every write that was acknowledged before the time that it states";
const FENCE_STOPS: &str = "a node of the former region stops when it hears of a forced promotion";

/// The latency between two regions, in each direction.
const DISTANCE_MS: u64 = 40;
const REQUEST_DEADLINE_MS: u64 = 1_000;
const CHANGED_MS_MAX: u64 = 30_000;
/// The time within which a member that is cut off has noticed that.
const NOTICED_MS: u64 = 8_000;

/// The hosts of each region. The first two regions have equally many, and a third one has the odd host.
struct Layout(Vec<(&'static str, Vec<usize>)>);

impl Layout {
    fn of(hosts: &[usize]) -> Layout {
        Layout(["a", "b", "c"].into_iter().zip(hosts.chunks(hosts.len() / 2).map(<[usize]>::to_vec)).collect())
    }

    fn hosts(&self, region: &str) -> Vec<usize> {
        self.0.iter().filter(|(name, _)| *name == region).flat_map(|(_, hosts)| hosts.clone()).collect()
    }

    fn hosts_outside(&self, region: &str) -> Vec<usize> {
        self.0.iter().filter(|(name, _)| *name != region).flat_map(|(_, hosts)| hosts.clone()).collect()
    }

    fn keep_apart(&self, world: &mut World, latency_ms: u64) {
        for (region, hosts) in &self.0 {
            let paths = paths_between(hosts, &self.hosts_outside(region));
            world.shared.borrow_mut().network.slow_down(&paths, latency_ms, u64::MAX);
        }
    }
}

/// Runs the scenarios in some seeds. All members are up, and there are no other faults. Returns whether no other
/// scenario can follow, because the cluster has lost its quorum meanwhile or does not come to rest.
pub(crate) fn run(world: &mut World, plan: &Plan) -> Result<bool, Violation> {
    let rng = &mut Rng::stream(plan.seed, "regions", 0);
    let mut hosts = world.member_hosts();
    let all_can_vote = hosts.len() >= 2 && world.may_change_members() && hosts.iter().all(|host| world.votes(*host));
    // With short timeouts, the latency alone causes elections.
    if !plan.scenarios || plan.is_contended || !all_can_vote || members(world).format() < FORMAT || !rng.chance(300) {
        return Ok(false);
    }
    rng.shuffle(&mut hosts);
    let layout = Layout::of(&hosts);
    world.stop_disturbances();
    place(world, &layout)?;
    // With a window of a few kilobytes for each round trip, no chunk of a snapshot would arrive within its timeout.
    if plan.knob(Knob::LinkWindowBytes).is_none() {
        layout.keep_apart(world, DISTANCE_MS);
    }
    promote(world, "a")?;
    await_promotion(world)?;
    cut_off_standby(world, &layout)?;
    for _ in 0..rng.between(1, 2) {
        promote_under_faults(world, &layout, rng)?;
    }
    let is_forced = rng.chance(350) && force(world, plan, &layout, rng)?;
    world.shared.borrow_mut().network.unclog();
    let is_done = |members: &Members| members.regions().primary.is_none();
    change_until(world, is_done, |members| RegionChange::PromoteAll { promotions: members.regions().promotions })?;
    await_membership(world)?;
    await_readiness(world, &hosts)?;
    // The next scenario may stop a leader. The others cannot replace it until they know that they vote again.
    Ok(is_forced || !await_agreement(world, plan)?)
}

fn members(world: &World) -> Arc<Members> {
    world.latest_members().unwrap_or_default()
}

fn primary(world: &World) -> String {
    members(world).regions().primary.clone().unwrap_or_default()
}

/// Returns the operation that asks the system group for a change of the regions.
pub(crate) fn region_request(change: RegionChange) -> Operation {
    let write = Write::ChangeRegions(Box::new(change));
    Operation::Write(Command { bucket: BucketName::DEFAULT, id: None, write })
}

fn request(world: &mut World, host: usize, change: RegionChange) {
    world.clients.borrow_mut().add_task(Task::Tell(host, region_request(change), REQUEST_DEADLINE_MS));
}

/// Requests a change again and again, until the members show it.
fn change_until(
    world: &mut World,
    is_done: impl Fn(&Members) -> bool,
    change: impl Fn(&Members) -> RegionChange,
) -> Result<(), Violation> {
    let until_ms = world.now_ms() + CHANGED_MS_MAX;
    for host in world.member_hosts().into_iter().cycle() {
        let known = members(world);
        if is_done(&known) {
            break;
        }
        ensure(world.now_ms() < until_ms, PROMOTION_COMPLETES, || format!("cannot {}: {known}", change(&known)))?;
        request(world, host, change(&known));
        let again_ms = world.now_ms() + REQUEST_DEADLINE_MS;
        world.run_until(|world| is_done(&members(world)) || world.now_ms() >= again_ms)?;
    }
    Ok(())
}

fn place(world: &mut World, layout: &Layout) -> Result<(), Violation> {
    for (region, hosts) in &layout.0 {
        for member in hosts.iter().map(|host| world.id_of(*host)).collect::<Vec<_>>() {
            let is_done = |members: &Members| members.regions().of(member) == Some(region);
            change_until(world, is_done, |_| RegionChange::Place { member, region: (*region).to_owned() })?;
        }
    }
    Ok(())
}

fn promotion(members: &Members, region: &str) -> RegionChange {
    let voters = members.candidates(region).map(|member| member.id).collect();
    RegionChange::Promote { region: region.to_owned(), voters, promotions: members.regions().promotions }
}

fn promote(world: &mut World, region: &str) -> Result<(), Violation> {
    let is_done = |members: &Members| members.regions().primary.as_deref() == Some(region);
    change_until(world, is_done, |members| promotion(members, region))
}

/// Runs until the voters of each group are those of the list of members.
fn await_promotion(world: &mut World) -> Result<(), Violation> {
    let until_ms = world.now_ms() + CHANGED_MS_MAX;
    world.run_until(|world| world.is_settled() || world.now_ms() >= until_ms)?;
    ensure(world.is_settled(), PROMOTION_COMPLETES, || world.describe_members())?;
    await_readiness(world, &world.member_hosts())
}

fn cut_off_standby(world: &mut World, layout: &Layout) -> Result<(), Violation> {
    let region = primary(world);
    let (voters, standby) = (layout.hosts(&region), layout.hosts_outside(&region));
    let noticed_ms = world.now_ms() + NOTICED_MS;
    world.partition(&voters, &standby, true);
    add_puts(world, voters.iter().copied());
    finish_tasks(world, STANDBY_DELAYS_NOTHING, PROGRESS_MS_MAX)?;
    world.run_until(|world| world.now_ms() >= noticed_ms)?;
    for &host in &standby {
        ensure(world.why_not_ready(host).is_some(), STANDBY_NEEDS_QUORUM, || format!("host {host} is ready"))?;
    }
    world.partition(&voters, &standby, false);
    await_readiness(world, &world.member_hosts())
}

/// Several operators ask for promotions at once, while clients write and nodes fail. One may also reverse the promotion.
fn promote_under_faults(world: &mut World, layout: &Layout, rng: &mut Rng) -> Result<(), Violation> {
    let hosts = world.member_hosts();
    let former = primary(world);
    let wanted = if former == "b" { "a" } else { "b" };
    let known = members(world);
    let mut regions = [wanted, wanted, "c", "nowhere"];
    rng.shuffle(&mut regions);
    for region in regions {
        request(world, *rng.pick(&hosts), promotion(&known, region));
    }
    for _ in 0..rng.between(1, 4) {
        add_puts(world, [*rng.pick(&hosts)].into_iter());
        world.run_for(rng.between(50, 900))?;
        let host = *rng.pick(&hosts);
        let (one, other) = (layout.hosts(wanted), layout.hosts_outside(wanted));
        match rng.below(6) {
            0 => world.kill(host),
            1 => world.stop(&[host]),
            2 => world.isolate(host, true),
            3 => world.partition(&one, &other, true),
            4 => request(world, host, promotion(&members(world), &former)),
            _ => {}
        }
        add_puts(world, [*rng.pick(&hosts)].into_iter());
        world.run_for(rng.between(50, 2_500))?;
        world.isolate(host, false);
        world.partition(&one, &other, false);
        world.start_all();
    }
    finish_tasks(world, "progress after healing", 2 * PROGRESS_MS_MAX)?;
    // A request that has timed out can still be in a log.
    await_readiness(world, &hosts)?;
    if primary(world) != "c" {
        promote(world, wanted)?;
    }
    await_promotion(world)
}

/// The standby falls behind, and then the primary region is lost. Returns whether that has happened.
fn force(world: &mut World, plan: &Plan, layout: &Layout, rng: &mut Rng) -> Result<bool, Violation> {
    let former = primary(world);
    let region = if former == "b" { "a" } else { "b" };
    let (voters, standby) = (layout.hosts(&former), layout.hosts_outside(&former));
    let survivor = *rng.pick(&layout.hosts(region));
    if !await_agreement(world, plan)? {
        return Ok(false);
    }
    let first_object = world.clients.borrow().keyspace.objects.len();
    let mut applied_by_time = Vec::new();
    let fault_step = rng.between(5, 12);
    for step in 0..fault_step + rng.between(2, 10) {
        match rng.below(3) {
            _ if step != fault_step => {}
            0 => world.stall_store(survivor, 5_000),
            1 => layout.keep_apart(world, 600),
            _ => world.partition(&voters, &standby, true),
        }
        add_puts(world, [*rng.pick(&voters)].into_iter());
        world.run_for(250)?;
        let applied = |group| voters.iter().filter_map(|host| world.applied(*host, group)).max();
        applied_by_time.push((world.now_ms(), all_groups(plan.groups).map(applied).collect::<Vec<_>>()));
    }
    finish_tasks(world, STANDBY_DELAYS_NOTHING, PROGRESS_MS_MAX)?;
    let stated_ms = world.complete_until_ms(survivor).unwrap_or(0);
    if let Some((at_ms, needed)) = applied_by_time.iter().rfind(|(at_ms, _)| *at_ms < stated_ms) {
        let own: Vec<Option<LogIndex>> = all_groups(plan.groups).map(|group| world.applied(survivor, group)).collect();
        ensure(own.iter().zip(needed).all(|(own, needed)| own >= needed), LAG_IS_TRUE, || {
            format!("host {survivor} states {stated_ms} ms at {own:?}, but its groups had {needed:?} at {at_ms} ms")
        })?;
    }

    let (old_members, old_epoch) = (members(world), world.epoch);
    let lost: Vec<usize> = world.member_hosts().into_iter().filter(|host| *host != survivor).collect();
    world.stop(&world.member_hosts());
    world.partition(&voters, &standby, false);
    world.shared.borrow_mut().network.unclog();
    let written = first_object..world.clients.borrow().keyspace.objects.len();
    let unstated: Vec<usize> = {
        let clients = world.clients.borrow();
        let later = clients.history.operations.iter().filter(|operation| operation.returned_ms >= stated_ms);
        later.map(|operation| operation.object.0).filter(|object| written.contains(object)).collect()
    };
    continue_without(world, survivor, &lost, (written, &unstated), true)?;
    check_fence(&old_members, old_epoch, &members(world), region)?;
    Ok(true)
}

/// Plays the refusal that each former member would get. The voters among them would still have their quorum.
fn check_fence(old_members: &Members, old_epoch: u64, new_members: &Members, region: &str) -> Result<(), Violation> {
    let refusal = Hello {
        format: FORMAT,
        oldest: FORMAT,
        cluster: ClusterId(0),
        epoch: old_epoch + 1,
        from: NodeId(1),
        incarnation: Incarnation(0),
        to: NodeId(2),
        shard: 0,
        shards: 1,
        link: 0,
        members: 0,
        process: 0,
        address: String::new(),
        refused: Some(Refusal { reason: "promoted".to_owned(), duration: RefusalDuration::Permanent }),
    };
    let heard = Fence::for_epoch(new_members, old_epoch).and_then(|it| Hello::fence(&refusal.encode_with_fence(&it)));
    for member in old_members.iter().filter(|member| new_members.get(member.id).is_none()) {
        let verdict = heard
            .as_ref()
            .map(|fence| fence.verdict(old_epoch, old_members.regions().of(member.id), member.vote == Vote::Has));
        let is_promoted = old_members.regions().of(member.id) == Some(region);
        let expected = if is_promoted { FenceVerdict::Rejoin } else { FenceVerdict::Stop };
        ensure(verdict == Some(expected), FENCE_STOPS, || format!("node {}: {verdict:?}", member.id))?;
    }
    Ok(())
}
