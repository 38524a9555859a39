//! Scenarios with a member that is isolated while the cluster grows from three members to five.

use drey_core::placement::all_groups;

use super::membership::resize;
use super::{AWAY_TIMEOUTS, PROGRESS_MS_MAX, add_puts};
use crate::checkers::Violation;
use crate::clients::Task;
use crate::faults::network::CLIENTS;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::run::{await_membership, finish_tasks};
use crate::world::World;

/// How long the returning member may take to receive what it missed.
const CATCHES_UP_MS_MAX: u64 = 5_000;
/// How long its disk may take to write that.
const SYNCS_MS_MAX: u64 = 30;
/// How long the program can reach only a member that lags.
const STALE_MEMBER_MS: u64 = 3_000;

/// The hosts of the members after the growth.
struct GrownCluster {
    /// The isolated member.
    away: usize,
    /// The other two old members.
    old: Vec<usize>,
    /// The two new members.
    new: Vec<usize>,
}

/// Isolates one of three members, and adds two. Returns `None` if that is not possible in this
/// cluster.
fn grow(world: &mut World, plan: &Plan) -> Result<Option<GrownCluster>, Violation> {
    if !resize(world, 3)? {
        return Ok(None);
    }
    let mut old = world.member_hosts();
    Rng::stream(plan.seed, "trial", 1).shuffle(&mut old);
    let Some(away) = old.pop() else { return Ok(None) };
    world.isolate(away, true);
    if !resize(world, 5)? {
        world.isolate(away, false);
        return Ok(None);
    }
    let new = world.member_hosts().into_iter().filter(|host| *host != away && !old.contains(host)).collect();
    Ok(Some(GrownCluster { away, old, new }))
}

/// The member returns, receives both membership changes at once, and loses power before its disk
/// knows that they are committed. With one of the old members, it would be a majority of the three
/// that it knows. The other three are a majority of the five.
pub(super) fn outdated_candidate(world: &mut World, plan: &Plan) -> Result<(), Violation> {
    let Some(GrownCluster { away, old, new }) = grow(world, plan)? else { return Ok(()) };
    let committed = |world: &World, host, group| world.follows(host, group).map(|(_, _, committed)| committed);
    world.isolate(away, false);
    let until_ms = world.now_ms() + CATCHES_UP_MS_MAX;
    let has_all = |world: &World| {
        all_groups(plan.groups).all(|group| committed(world, away, group) >= committed(world, new[0], group))
    };
    world.run_until(|world| has_all(world) || world.now_ms() >= until_ms)?;
    let until_ms = world.now_ms() + SYNCS_MS_MAX;
    world.run_until(|world| world.now_ms() >= until_ms)?;
    world.stop(&[away]);

    let (few, most) = ([away, old[0]], [old[1], new[0], new[1]]);
    world.partition(&few, &most, true);
    world.start(&[away]);
    add_puts(world, most.into_iter());
    let until_ms = world.now_ms() + AWAY_TIMEOUTS * plan.timing.election_ms();
    finish_tasks(world, "progress while a minority is away", PROGRESS_MS_MAX)?;
    world.run_until(|world| world.now_ms() >= until_ms)?;
    world.partition(&few, &most, false);
    await_membership(world)?;
    add_puts(world, world.member_hosts().into_iter());
    finish_tasks(world, "progress after healing", PROGRESS_MS_MAX)
}

/// The other old members leave. Then a program can reach only the member that lags, which names
/// members that are gone. The program must not forget the new ones because of that.
pub(super) fn outdated_member_list(world: &mut World, plan: &Plan) -> Result<(), Violation> {
    let Some(GrownCluster { away, old, new }) = grow(world, plan)? else { return Ok(()) };
    add_reads(world);
    finish_tasks(world, "progress while a minority is away", PROGRESS_MS_MAX)?;
    if world.clients.borrow().learned_only(&new) {
        for host in old {
            world.begin_leave(host);
            await_membership(world)?;
        }
        world.partition(&[CLIENTS], &new, true);
        add_reads(world);
        let until_ms = world.now_ms() + STALE_MEMBER_MS;
        world.run_until(|world| world.now_ms() >= until_ms)?;
        world.partition(&[CLIENTS], &new, false);
        world.clients.borrow_mut().add_reachability_reads(&new);
        finish_tasks(world, "progress while a minority is away", PROGRESS_MS_MAX)?;
    }
    world.isolate(away, false);
    await_membership(world)
}

/// Adds a read of each bucket for each client, through any node.
fn add_reads(world: &mut World) {
    let mut clients = world.clients.borrow_mut();
    for bucket in clients.keyspace.buckets.clone() {
        let object = clients.keyspace.add_object(bucket, &["anywhere".to_owned()]);
        (0..clients.count()).for_each(|_| clients.add_task(Task::Read(object, None)));
    }
}
