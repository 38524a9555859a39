//! A scenario in which all members but one lose their stores.

use drey_core::placement::all_groups;

use super::{PROGRESS_MS_MAX, add_puts};
use crate::checkers::Violation;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::run::finish_tasks;
use crate::world::World;

/// How long it may take until all members have their state again.
const AGREE_MS_MAX: u64 = 30_000;
const PROGRESS: &str = "progress after stores were lost";

/// All members lose power, and all but one voter lose their stores as well. Their logs are whole,
/// so no write is missing, and the remaining voter sends its state to the others. In half of the
/// cases, it has not received the last writes, and must get them from the others first.
pub(super) fn lost_stores(world: &mut World, plan: &Plan, hosts: &[usize]) -> Result<(), Violation> {
    let rng = &mut Rng::stream(plan.seed, "trial", 1);
    let mut hosts = hosts.to_vec();
    rng.shuffle(&mut hosts);
    // The remaining member must be a voter, because read replicas cannot lead.
    hosts.sort_by_key(|&host| !world.votes(host));
    let (survivor_host, lost_hosts) = (hosts[0], &hosts[1..]);
    let is_behind = rng.chance(500);
    if is_behind {
        world.isolate(survivor_host, true);
    }
    add_puts(world, lost_hosts.iter().copied());
    finish_tasks(world, "progress while a minority is away", PROGRESS_MS_MAX)?;
    world.stop(&hosts);
    if is_behind {
        world.isolate(survivor_host, false);
    }
    let has_lost = world.lose_stores(lost_hosts, survivor_host);
    has_lost.map_err(|seen| Violation::new("a log is enough to remain a member", seen))?;
    world.start(&hosts);
    add_puts(world, hosts.iter().copied());
    finish_tasks(world, PROGRESS, PROGRESS_MS_MAX)?;
    let until_ms = world.now_ms() + AGREE_MS_MAX;
    let agree = |world: &World| all_groups(plan.groups).all(|group| world.agrees(group));
    world.run_until(|world| agree(world) || world.now_ms() >= until_ms)?;
    if !agree(world) {
        return Err(Violation::new("who lost its state gets it again", format!("not within {AGREE_MS_MAX} ms")));
    }
    Ok(())
}
