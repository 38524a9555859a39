//! A scenario about a group's clock.

use drey_core::operation::Operation;
use drey_core::placement::group_of;

use super::PROGRESS_MS_MAX;
use crate::checkers::Violation;
use crate::clients::Task;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::run::finish_tasks;
use crate::world::World;

/// How long a transfer of leadership may take.
const TRANSFERS_MS_MAX: u64 = 3_000;
/// How long a new leader may continue to ask for wall clocks after the first reply.
const REQUEST_DEADLINE_MS: u64 = 150;
/// The time between two reads of a key that is about to expire.
const READ_EVERY_MS: u64 = 10;
const INVARIANT: &str = "progress after an outage";

/// The replies to a new leader's requests for wall clocks are delayed. Then all nodes lose power,
/// so that only wall clocks show how much time has passed. No key may expire early because of that.
pub(super) fn late_clock_reports(world: &mut World, plan: &Plan, hosts: &[usize]) -> Result<(), Violation> {
    let rng = &mut Rng::stream(plan.seed, "trial", 1);
    world.correct_wall_clocks();
    let bucket = rng.pick(&world.clients.borrow().keyspace.buckets).clone();
    let group = group_of(&bucket, plan.groups);
    let Some(former) = world.leader_host(group) else { return Ok(()) };
    let others: Vec<usize> = hosts.iter().copied().filter(|&host| host != former).collect();
    let leader = *rng.pick(&others);
    let transfer = Operation::Transfer(group, world.id_of(leader));
    world.clients.borrow_mut().add_task(Task::Tell(former, transfer, TRANSFERS_MS_MAX));
    let until_ms = world.now_ms() + TRANSFERS_MS_MAX;
    let leads = |world: &World| world.replica_views(group).iter().any(|it| it.host == leader && it.leads);
    world.run_until(|world| leads(world) || world.now_ms() >= until_ms)?;
    if leads(world) {
        let election_ms = plan.timing.election_ms();
        let late_ms = election_ms * 2 / 3;
        let until_ms = world.now_ms() + 2 * late_ms + REQUEST_DEADLINE_MS;
        world.slow_down(leader, late_ms, until_ms);
        world.run_until(|world| world.now_ms() > until_ms)?;

        let ttl_ms = 6 * election_ms + 2_000;
        let expires_ms = world.now_ms() + ttl_ms;
        world.clients.borrow_mut().add_ttl_put(bucket, ttl_ms);
        finish_tasks(world, INVARIANT, PROGRESS_MS_MAX)?;
        world.stop(hosts);
        world.start(hosts);
        let reads_ms = (expires_ms - late_ms..expires_ms).step_by(READ_EVERY_MS as usize);
        world.clients.borrow_mut().add_ttl_reads(reads_ms);
    }
    finish_tasks(world, INVARIANT, 2 * PROGRESS_MS_MAX)
}
