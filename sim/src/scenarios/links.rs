//! Scenarios in which links fail in one direction, flap or fill up, while no node fails. They compare what each node says
//! about its readiness with what it serves.

use drey_core::format::FORMAT;
use drey_core::knobs::Knob;
use drey_core::name::{BucketName, Key};
use drey_core::operation::{Command, Operation, Write};
use drey_core::placement::all_groups;
use drey_core::wire::outbox::OUTBOX_BYTES_MAX;

use super::{PROGRESS_MS_MAX, add_puts};
use crate::checkers::{Violation, ensure};
use crate::clients::Task;
use crate::faults::network::Block;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::run::finish_tasks;
use crate::world::World;

const READY_SERVES: &str = "a ready node serves every group that has a quorum";
const SERVING_IS_READY: &str = "a node that reaches a quorum and has caught up is ready";
const STAYS_READY: &str = "neither load nor an election makes a node unready";
const LOAD_KEEPS_LEADERS: &str = "load never costs a leader";
const FLAPPING_LEADER_GOES: &str = "a leader whose links keep failing is replaced";

/// The time within which the nodes have found their relays, and have judged themselves.
const JUDGED_MS: u64 = 15_000;
/// The time within which a node that reaches a quorum is ready. It may have to copy a snapshot first.
const READY_MS_MAX: u64 = 30_000;
/// A full link, its large values and its window are about a tenth of real ones.
const BYTES_PER_MS: u64 = 300;
const WINDOW_BYTES: usize = 4_000;
/// The delay that the windows of links allow on a full one.
const QUEUE_MS_MAX: u64 = 300;
const VALUE_BYTES: usize = 24_000;
const VALUES: usize = 48;

/// Runs one of the scenarios in some seeds. All members are up, and there are no other faults.
pub(crate) fn run(world: &mut World, plan: &Plan) -> Result<(), Violation> {
    let rng = &mut Rng::stream(plan.seed, "links", 0);
    let hosts = world.member_hosts();
    let is_current =
        |host: &usize| world.shared.borrow().formats.get(host).is_some_and(|(format, _)| *format == FORMAT);
    // With short timeouts, the latency alone causes elections.
    if !plan.scenarios || plan.is_contended || hosts.len() < 2 || !hosts.iter().all(is_current) || !rng.chance(400) {
        return Ok(());
    }
    world.stop_disturbances();
    await_readiness(world, &hosts)?;
    let has_real_sizes = [Knob::PieceBytes, Knob::FragmentBytes].into_iter().all(|knob| plan.knob(knob).is_none())
        && plan.network.outbox_bytes_max == OUTBOX_BYTES_MAX;
    // A leader steps down when its requests would stop waiting for a leader, which takes 4 s outside of the simulator.
    let outlasts_queues = plan.timing.leader_wait_ms > QUEUE_MS_MAX;
    if has_real_sizes && !plan.is_dense() && rng.chance(600) && outlasts_queues {
        Knob::LinkWindowBytes.set(Some(WINDOW_BYTES));
        full_links(world, plan, &hosts, rng)?;
        Knob::LinkWindowBytes.set(plan.knob(Knob::LinkWindowBytes));
    } else if rng.chance(300) {
        flapping_leader(world, plan, &hosts, rng)?;
    } else {
        blocked_links(world, &hosts, rng)?;
    }
    world.heal_links();
    await_readiness(world, &hosts)
}

/// Runs until the nodes on these hosts are ready. They must all reach a quorum.
pub(crate) fn await_readiness(world: &mut World, hosts: &[usize]) -> Result<(), Violation> {
    let until_ms = world.now_ms() + READY_MS_MAX;
    while let Some(seen) = first_unready(world, hosts) {
        ensure(world.now_ms() < until_ms, SERVING_IS_READY, || format!("not within {READY_MS_MAX} ms: {seen}"))?;
        world.run_for(100)?;
    }
    Ok(())
}

fn first_unready(world: &World, hosts: &[usize]) -> Option<String> {
    hosts.iter().find_map(|&host| Some(format!("host {host}: {}", world.why_not_ready(host)?)))
}

/// Runs for some time, in which the nodes on these hosts must stay ready.
fn stay_ready(world: &mut World, hosts: &[usize], length_ms: u64) -> Result<(), Violation> {
    let until_ms = world.now_ms() + length_ms;
    while world.now_ms() < until_ms {
        world.run_for((until_ms - world.now_ms()).min(100))?;
        first_unready(world, hosts).map_or(Ok(()), |seen| Err(Violation::new(STAYS_READY, seen)))?;
    }
    Ok(())
}

/// Blocks random directed links, or all that one node opens.
fn blocked_links(world: &mut World, hosts: &[usize], rng: &mut Rng) -> Result<(), Violation> {
    let mute = rng.chance(300).then(|| *rng.pick(hosts));
    let per_mille = *rng.pick(&[150, 300, 500]);
    let links = hosts.iter().flat_map(|&from| hosts.iter().map(move |&to| (from, to))).filter(|(from, to)| from != to);
    let blocked: Vec<_> =
        links.filter(|(from, _)| mute.map_or_else(|| rng.chance(per_mille), |it| it == *from)).collect();
    for &(from, to) in &blocked {
        world.block_link(from, to, *rng.pick(&[Block::NewConnections, Block::AllConnections]));
    }
    world.run_for(JUDGED_MS)?;

    let is_open = |from: usize, to: usize| !blocked.contains(&(from, to));
    let reaches = |from, to| hosts.iter().any(|&relay| is_open(from, relay) && is_open(relay, to));
    let partners =
        |host| hosts.iter().copied().filter(|&it| reaches(host, it) && reaches(it, host)).collect::<Vec<_>>();
    let voters_among = |hosts: &[usize]| hosts.iter().filter(|host| world.votes(**host)).count();
    // A node that has other partners than its own partners may have no link to the leader. Then it is stalled.
    let has_quorum = |host: &usize| {
        let own = partners(*host);
        2 * voters_among(&own) > voters_among(hosts) && own.iter().all(|&partner| partners(partner) == own)
    };
    let connected: Vec<usize> = hosts.iter().copied().filter(has_quorum).collect();
    await_readiness(world, &connected)?;

    let ready: Vec<usize> = hosts.iter().copied().filter(|&host| world.why_not_ready(host).is_none()).collect();
    add_puts(world, ready.iter().copied());
    let buckets = world.clients.borrow().keyspace.buckets.clone();
    for bucket in buckets {
        let object = world.clients.borrow_mut().keyspace.add_object(bucket, &["blocked".to_owned()]);
        ready.iter().for_each(|&host| world.clients.borrow_mut().add_task(Task::Read(object, Some(host))));
    }
    finish_tasks(world, READY_SERVES, PROGRESS_MS_MAX)
}

/// The links of a leader drop all datagrams for a little less than half of an election timeout, again and again.
fn flapping_leader(world: &mut World, plan: &Plan, hosts: &[usize], rng: &mut Rng) -> Result<(), Violation> {
    // Recent load would excuse the gaps.
    stay_ready(world, hosts, 6_000)?;
    let group = *rng.pick(&all_groups(plan.groups).collect::<Vec<_>>());
    let has_spare_voter = hosts.iter().filter(|host| world.votes(**host)).count() >= 3;
    let Some(leader) = world.leader_host(group).filter(|_| has_spare_voter) else { return Ok(()) };
    let others: Vec<usize> = hosts.iter().copied().filter(|&host| host != leader).collect();
    let tick_ms = plan.timing.tick_ms;
    let mut is_replaced = false;
    for _ in 0..6 {
        world.isolate(leader, true);
        stay_ready(world, &others, 5 * tick_ms)?;
        world.isolate(leader, false);
        stay_ready(world, &others, 3 * tick_ms)?;
        is_replaced |= world.leader_host(group).is_some_and(|host| host != leader);
    }
    ensure(is_replaced, FLAPPING_LEADER_GOES, || format!("host {leader} still leads group {group}"))
}

/// Clients write more large values than the links carry.
fn full_links(world: &mut World, plan: &Plan, hosts: &[usize], rng: &mut Rng) -> Result<(), Violation> {
    let bucket = BucketName::new("bulk").expect("a valid name");
    world.clients.borrow_mut().add_task(Task::Create(bucket.clone()));
    finish_tasks(world, READY_SERVES, PROGRESS_MS_MAX)?;
    let leaders = |world: &World| all_groups(plan.groups).map(|group| world.leader_host(group)).collect::<Vec<_>>();
    // Leaders are balanced after a while, which must not be taken for their loss.
    let mut before = Vec::new();
    for _ in 0..4 {
        if before == leaders(world) {
            break;
        }
        before = leaders(world);
        world.run_for(12_000)?;
    }
    let is_settled = before == leaders(world);

    world.set_bandwidth(BYTES_PER_MS);
    let through = *rng.pick(hosts);
    for number in 0..VALUES {
        let key = Key::new(format!("value-{}", number % 2)).expect("a valid key");
        let value = vec![number as u8; VALUE_BYTES].into();
        let write = Write::Put { key, value, ttl_ms: None, condition: None, return_previous: false };
        let put = Operation::Write(Command { bucket: bucket.clone(), id: None, write });
        world.clients.borrow_mut().add_task(Task::Tell(through, put, PROGRESS_MS_MAX));
    }
    add_puts(world, hosts.iter().copied());
    stay_ready(world, hosts, (VALUES * VALUE_BYTES) as u64 / BYTES_PER_MS)?;
    let after = leaders(world);
    ensure(!is_settled || before == after, LOAD_KEEPS_LEADERS, || format!("their hosts: {before:?}, then {after:?}"))?;
    finish_tasks(world, READY_SERVES, 2 * PROGRESS_MS_MAX)
}
