//! A scenario in which a leader does not know that it was replaced, and is asked to read.

use drey_core::placement::group_of;

use super::PROGRESS_MS_MAX;
use crate::checkers::Violation;
use crate::clients::Task;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::run::finish_tasks;
use crate::world::World;

/// How long the two sides stay apart after the reads have begun, in election timeouts.
const APART_TIMEOUTS: u64 = 2;

/// A leader and as many followers as a minority can have are cut off, and suspended. So their
/// timeouts stand still while the majority elects another leader and acknowledges a write. When
/// they continue, they still agree on the old leader, and none of them may read the old value.
pub(super) fn deposed_leader(world: &mut World, plan: &Plan, hosts: &[usize]) -> Result<(), Violation> {
    let rng = &mut Rng::stream(plan.seed, "trial", 1);
    let bucket = rng.pick(&world.clients.borrow().keyspace.buckets).clone();
    let Some(leader) = world.leader_host(group_of(&bucket, plan.groups)) else { return Ok(()) };
    let votes = |host: &&usize| world.votes(**host);
    let (mut voters, read_replicas): (Vec<usize>, Vec<usize>) = hosts.iter().partition(votes);
    rng.shuffle(&mut voters);
    voters.sort_by_key(|&host| host != leader);
    let (minority, majority) = voters.split_at((voters.len() - 1) / 2);
    if !minority.contains(&leader) {
        return Ok(());
    }
    // Read replicas count in no quorum, however many of them follow the old leader.
    let minority = [minority, &read_replicas].concat();

    world.partition(&minority, majority, true);
    minority.iter().for_each(|&host| world.pause(host, PROGRESS_MS_MAX));
    let object = world.clients.borrow_mut().keyspace.add_object(bucket, &["deposed".to_owned()]);
    world.clients.borrow_mut().add_task(Task::Put(object, *rng.pick(majority)));
    finish_tasks(world, "progress while a minority is away", PROGRESS_MS_MAX)?;

    for &host in &minority {
        world.resume(host);
        world.clients.borrow_mut().add_task(Task::Read(object, Some(host)));
    }
    world.run_for(APART_TIMEOUTS * plan.timing.election_ms())?;
    world.partition(&minority, majority, false);
    finish_tasks(world, "progress with a leader that was cut off", PROGRESS_MS_MAX)
}
