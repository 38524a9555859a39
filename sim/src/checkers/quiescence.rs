//! The invariant that a cluster without faults and requests ends up sending heartbeats and nothing
//! else. A retry that never ends breaks it, even if no client notices.

use drey_core::config::{LiveSettings, ScrubLimits};

use crate::checkers::Violation;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::world::World;

/// How long no member may work. It exceeds the usual pauses between retries in core.
const SILENCE_MS: u64 = 2_500;
/// The same in some seeds. It exceeds the longest of these pauses.
const LONG_SILENCE_MS: u64 = 6_000;
/// How long keys may still expire, and leaders may still be spread.
const WORK_MS_MAX: u64 = 90_000;

/// Ends everything that gives the nodes new work.
pub fn begin(world: &mut World, plan: &Plan) {
    world.stop_disturbances();
    // A scrub that is under way must end by itself. For a large state, that takes too long.
    let is_small = plan.compare_every() == 1;
    world.change_settings(LiveSettings {
        snapshot_bytes_per_second: plan.transfer.bytes_per_second,
        scrub_interval_ms: if is_small { ScrubLimits::default().interval_ms } else { 0 },
        join_timeout_ms: plan.timing.join_timeout_ms,
    });
}

/// Runs until no member has worked for a while.
pub fn await_silence(world: &mut World, plan: &Plan) -> Result<(), Violation> {
    let silence_ms = if Rng::stream(plan.seed, "silence", 0).chance(100) { LONG_SILENCE_MS } else { SILENCE_MS };
    let until_ms = world.now_ms() + WORK_MS_MAX;
    while let Some(((at_ms, work), host)) = last_work(world)
        && world.now_ms() < at_ms + silence_ms
    {
        if at_ms >= until_ms {
            let seen = format!("no pause of {silence_ms} ms within {WORK_MS_MAX} ms; last on host {host}: {work}");
            return Err(Violation::new("retries end in a calm cluster", seen));
        }
        world.run_until(|world| world.now_ms() >= at_ms + silence_ms)?;
    }
    Ok(())
}

/// Returns the time and the kind of the latest work of a member, and its host.
fn last_work(world: &World) -> Option<((u64, &'static str), usize)> {
    let of_host = |host: usize| Some((world.nodes[host - 1].borrow().process.as_ref()?.last_work, host));
    world.member_hosts().into_iter().filter_map(of_host).max()
}
