//! Scenarios in which a value in a store changes without the engine noticing. The scrub of
//! replicas must find the difference, and all replicas must become equal again.

use drey_core::GroupId;
use drey_core::name::BucketName;
use drey_core::operation::Operation;
use drey_core::placement::group_of;

use super::PROGRESS_MS_MAX;
use crate::checkers::Violation;
use crate::clients::Task;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::run::finish_tasks;
use crate::world::World;

/// How long the scrub of a group's replicas may take, including the time until it begins.
const SCRUB_MS_MAX: u64 = 30_000;
/// The number of writes while a follower begins to heal, and the time between two of them.
const WRITES: u64 = 5;
const WRITE_EVERY_MS: u64 = 20;
/// How long it takes until a follower has received and acknowledged the first of these writes.
const ENTRIES_ARRIVE_MS: u64 = 150;
/// The longest time between the offer of a snapshot and its interruption.
const INTERRUPTED_AFTER_MS_MAX: u64 = 300;
const TRANSFER_DEADLINE_MS: u64 = 500;

/// Values change on one or two nodes, in a cluster without writes.
pub(super) fn corrupted_store(world: &mut World, plan: &Plan, hosts: &[usize]) -> Result<(), Violation> {
    let rng = &mut Rng::stream(plan.seed, "trial", 1);
    let buckets = world.clients.borrow().keyspace.buckets.clone();
    let mut groups: Vec<GroupId> = buckets.iter().map(|bucket| group_of(bucket, plan.groups)).collect();
    groups.sort();
    groups.dedup();
    rng.shuffle(&mut groups);
    // Leaders may be hit, too. But only one replica of each group may differ, or no one could know
    // which is right.
    groups.truncate(rng.between(1, 2) as usize);
    groups.retain(|&group| world.corrupt_value(*rng.pick(hosts), group, rng.next_u64()));
    await_healing(world, plan, &groups)
}

/// A follower heals while its log has entries that are not committed. It needs a snapshot with all
/// of them, so the one on offer is too old. In most cases, something also interrupts the snapshot.
pub(super) fn healing_follower(world: &mut World, plan: &Plan, hosts: &[usize]) -> Result<(), Violation> {
    let rng = &mut Rng::stream(plan.seed, "trial", 1);
    let bucket = rng.pick(&world.clients.borrow().keyspace.buckets).clone();
    let group = group_of(&bucket, plan.groups);
    let Some(leader) = world.leader_host(group) else { return Ok(()) };
    let followers: Vec<usize> = hosts.iter().copied().filter(|&host| host != leader).collect();
    let follower = *rng.pick(&followers);
    if !world.corrupt_value(follower, group, rng.next_u64()) {
        return Ok(());
    }
    let replica = (group, world.id_of(follower));
    let until_ms = world.now_ms() + healing_ms_max(plan);
    world.run_until(|world| world.shared.borrow().healing.contains(&replica) || world.now_ms() >= until_ms)?;

    // The next entries are on no disk but the follower's, and its acknowledgements are lost. It is
    // suspended, so that it asks for the snapshot only when it has these entries.
    let synced_ms = world.now_ms() + ENTRIES_ARRIVE_MS + rng.between(0, 2 * plan.timing.election_ms());
    let others: Vec<usize> = hosts.iter().copied().filter(|&host| host != follower).collect();
    others.iter().for_each(|&host| world.hang_disk(host, synced_ms));
    world.pause(follower, ENTRIES_ARRIVE_MS / 2);
    world.block_messages(follower, leader, true);
    add_writes(world, &bucket, leader);
    world.run_for(ENTRIES_ARRIVE_MS)?;
    world.block_messages(follower, leader, false);

    world.shared.borrow_mut().offered.remove(&replica);
    let until_ms = world.now_ms() + PROGRESS_MS_MAX;
    world.run_until(|world| world.shared.borrow().offered.contains(&replica) || world.now_ms() >= until_ms)?;
    let committed_ms = if rng.chance(500) { synced_ms.saturating_sub(world.now_ms()) } else { 0 };
    world.run_for(committed_ms + rng.below(INTERRUPTED_AFTER_MS_MAX))?;
    match rng.below(4) {
        0 => world.break_link(leader, replica.1),
        // It forgets that its state is wrong, until the next scrub.
        1 => {
            world.kill(follower);
            world.start(&[follower]);
        }
        2 => {
            let transfer = Operation::Transfer(group, world.id_of(*rng.pick(&others)));
            world.clients.borrow_mut().add_task(Task::Tell(leader, transfer, TRANSFER_DEADLINE_MS));
        }
        _ => {}
    }
    finish_tasks(world, "progress while a replica heals", PROGRESS_MS_MAX)?;
    await_healing(world, plan, &[group])
}

fn add_writes(world: &mut World, bucket: &BucketName, host: usize) {
    let now_ms = world.now_ms();
    let mut clients = world.clients.borrow_mut();
    for number in 0..WRITES {
        let object = clients.keyspace.add_object(bucket.clone(), &[format!("healing-{number}")]);
        clients.add_task_at(now_ms + number * WRITE_EVERY_MS, Task::Put(object, host));
    }
}

fn healing_ms_max(plan: &Plan) -> u64 {
    2 * plan.scrub.interval_ms + SCRUB_MS_MAX
}

/// Runs until all replicas of these groups are equal.
fn await_healing(world: &mut World, plan: &Plan, groups: &[GroupId]) -> Result<(), Violation> {
    let until_ms = world.now_ms() + healing_ms_max(plan);
    // A node that is down has no state that could differ.
    let is_healed = |world: &World| world.are_all_up() && groups.iter().all(|&group| world.agrees(group));
    world.run_until(|world| is_healed(world) || world.now_ms() >= until_ms)?;
    if !is_healed(world) {
        let seen = format!("not within {} ms: {:?}", healing_ms_max(plan), world.shared.borrow().corrupted);
        return Err(Violation::new("a replica that differs is healed", seen));
    }
    for &group in groups {
        let applied = world.nodes.iter().find_map(|node| Some(node.borrow().process.as_ref()?.state(group).0));
        world.shared.borrow_mut().corrupted.heal(group, applied.unwrap_or_default());
    }
    Ok(())
}
