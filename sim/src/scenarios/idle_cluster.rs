//! A scenario without faults or requests for a minute. Leadership must be spread evenly, and then
//! stay where it is.

use std::collections::BTreeMap;

use drey_core::placement::{all_groups, shard_of};

use crate::checkers::Violation;
use crate::plan::Plan;
use crate::world::World;

/// How long the cluster may take to spread its leaders. A leader is moved only after it has led for
/// ten seconds.
const SETTLES_MS: u64 = 45_000;
/// How long all leaders must stay after that.
const STAYS_MS: u64 = 15_000;

pub(super) fn idle_cluster(world: &mut World, plan: &Plan, hosts: &[usize]) -> Result<(), Violation> {
    world.stop_disturbances();
    let until_ms = world.now_ms() + SETTLES_MS;
    world.run_until(|world| world.now_ms() >= until_ms)?;
    let before = leaders(world, plan);
    let until_ms = world.now_ms() + STAYS_MS;
    world.run_until(|world| world.now_ms() >= until_ms)?;
    let after = leaders(world, plan);
    if before != after {
        let seen = format!("(leader's host, term) of each group: {before:?}, then {after:?}");
        return Err(Violation::new("a calm cluster keeps its leaders", seen));
    }
    // Read replicas cannot lead.
    let hosts: Vec<usize> = hosts.iter().copied().filter(|&host| world.votes(host)).collect();
    let shards: Vec<u32> = hosts.iter().map(|&host| world.nodes[host - 1].borrow().shards()).collect();
    // Each shard spreads only the leaders of its own groups. Nodes with different numbers of shards
    // cannot agree on one distribution.
    if shards.iter().any(|&count| count != shards[0]) {
        return Ok(());
    }
    let mut led: BTreeMap<_, usize> = BTreeMap::new();
    for (group, (leader, _)) in all_groups(plan.groups).zip(&after) {
        *led.entry((shard_of(group, shards[0]), *leader)).or_default() += 1;
    }
    for shard in all_groups(plan.groups).map(|group| shard_of(group, shards[0])) {
        let counts = hosts.iter().map(|&host| led.get(&(shard, Some(host))).copied().unwrap_or_default());
        let counts: Vec<usize> = counts.collect();
        // A leader that a client has chosen keeps its group.
        let may_transfer = |host: usize| {
            let node = world.nodes[host - 1].borrow();
            let mut groups = all_groups(plan.groups).filter(|&group| shard_of(group, shards[0]) == shard);
            let is_chosen = |group| node.process.as_ref().is_some_and(|process| process.is_chosen_leader(group));
            groups.any(|group| world.leader_host(group) == Some(host) && !is_chosen(group))
        };
        let most = hosts.iter().zip(&counts).filter(|(host, _)| may_transfer(**host)).map(|(_, count)| count).max();
        let fewest = counts.iter().min();
        if most > fewest.map(|fewest| fewest + 1).as_ref() {
            let seen = format!("shards {shard} of the hosts {hosts:?} lead {counts:?} groups");
            return Err(Violation::new("leaders are spread evenly", seen));
        }
    }
    Ok(())
}

/// Returns for each group the host of its leader and its term.
fn leaders(world: &World, plan: &Plan) -> Vec<(Option<usize>, Option<u64>)> {
    let leader = |group| {
        let host = world.leader_host(group);
        (host, host.and_then(|host| world.term(host, group)))
    };
    all_groups(plan.groups).map(leader).collect()
}
