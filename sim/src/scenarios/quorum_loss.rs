//! A scenario in which a quorum is lost for good.

use std::collections::BTreeMap;

use drey_core::GroupId;
use drey_core::placement::all_groups;

use super::{PROGRESS_MS_MAX, add_puts};
use crate::checkers::Violation;
use crate::checkers::history::ObjectId;
use crate::clients::Task;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::run::{await_membership, finish_tasks};
use crate::world::World;

/// How long it may take until all members have the earlier writes.
const AGREE_MS_MAX: u64 = 10_000;
const PROGRESS: &str = "progress after a quorum was lost";

/// All members lose power right after some writes, and all but one lose their disks. The survivor
/// continues alone, and the others' hosts join it as clean nodes.
///
/// In half of the cases, the survivor has confirmed these writes. Then none may be missing,
/// although it may not know that they were committed. Otherwise it has never received them, and
/// they are lost. But no version may be used twice.
pub(super) fn lost_quorum(world: &mut World, plan: &Plan, hosts: &[usize]) -> Result<(), Violation> {
    let rng = &mut Rng::stream(plan.seed, "trial", 1);
    if !await_agreement(world, plan)? {
        return Ok(());
    }
    let mut hosts = hosts.to_vec();
    rng.shuffle(&mut hosts);
    let (survivor, lost) = (hosts[0], &hosts[1..]);
    let has_confirmed = rng.chance(500);
    // Without the isolated members, all others are needed for a write.
    let away = if has_confirmed { &lost[..(hosts.len() - 1) / 2] } else { &hosts[..1] };
    let first = world.clients.borrow().keyspace.objects.len();
    away.iter().for_each(|&host| world.isolate(host, true));
    // The survivor must not answer these writes itself, because it would then know that they are
    // committed.
    add_puts(world, lost.iter().copied().filter(|host| !away.contains(host)));
    finish_tasks(world, "progress while a minority is away", PROGRESS_MS_MAX)?;
    let last = world.clients.borrow().keyspace.objects.len();
    world.stop(&hosts);
    away.iter().for_each(|&host| world.isolate(host, false));

    let unconfirmed: Vec<usize> = if has_confirmed { Vec::new() } else { (first..last).collect() };
    continue_without(world, survivor, lost, (first..last, &unconfirmed), false)
}

/// Returns whether all members get the same state of each group in time.
pub(super) fn await_agreement(world: &mut World, plan: &Plan) -> Result<bool, Violation> {
    let agree = |world: &World| all_groups(plan.groups).all(|group| world.agrees(group));
    let until_ms = world.now_ms() + AGREE_MS_MAX;
    world.run_until(|world| agree(world) || world.now_ms() >= until_ms)?;
    Ok(agree(world))
}

/// Lets a stopped survivor continue alone, and the `lost` hosts join it. It must have the latest `objects`, except for
/// those that `may_be_lost`. With `fences`, this is a forced promotion.
pub(super) fn continue_without(
    world: &mut World,
    survivor: usize,
    lost: &[usize],
    (objects, may_be_lost): (std::ops::Range<usize>, &[usize]),
    fences: bool,
) -> Result<(), Violation> {
    let last = objects.end;
    let before = highest_versions(world, 0..last);
    may_be_lost.iter().for_each(|&object| world.clients.borrow_mut().mark_unknown(object..object + 1));
    let continued = world.recover(survivor, lost, fences);
    continued.map_err(|seen| Violation::new("a survivor can continue alone", seen))?;
    world.start(&[survivor]);
    for object in objects {
        world.clients.borrow_mut().add_task(Task::Read(ObjectId(object), Some(survivor)));
    }
    add_puts(world, [survivor].into_iter());
    finish_tasks(world, PROGRESS, PROGRESS_MS_MAX)?;
    let written = last..world.clients.borrow().keyspace.objects.len();
    for (group, version) in lowest_versions(world, written) {
        let highest = before.get(&group).copied().unwrap_or_default();
        if version <= highest {
            let seen = format!("group {group}: version {version} after {highest}, which the lost members gave out");
            return Err(Violation::new("new versions exceed those of the lost members", seen));
        }
    }
    for &host in lost {
        world.begin_join(host);
        await_membership(world)?;
    }
    add_puts(world, [survivor].iter().chain(lost).copied());
    finish_tasks(world, PROGRESS, PROGRESS_MS_MAX)
}

/// Returns the groups and versions of all writes to these objects.
fn versions(world: &World, objects: std::ops::Range<usize>) -> Vec<(GroupId, u64)> {
    let clients = world.clients.borrow();
    let operations = clients.history.operations.iter().filter(|operation| objects.contains(&operation.object.0));
    let version = |operation: &crate::checkers::history::Operation| {
        Some((clients.keyspace.objects[operation.object.0].group, operation.written_version()?))
    };
    operations.filter_map(version).collect()
}

fn highest_versions(world: &World, objects: std::ops::Range<usize>) -> BTreeMap<GroupId, u64> {
    let mut highest = BTreeMap::new();
    for (group, version) in versions(world, objects) {
        let known: &mut u64 = highest.entry(group).or_default();
        *known = version.max(*known);
    }
    highest
}

fn lowest_versions(world: &World, objects: std::ops::Range<usize>) -> BTreeMap<GroupId, u64> {
    let mut lowest = BTreeMap::new();
    for (group, version) in versions(world, objects) {
        let known = lowest.entry(group).or_insert(version);
        *known = version.min(*known);
    }
    lowest
}
