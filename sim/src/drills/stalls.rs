//! Drills in which a store or a log disk does nothing for a while.

use drey_core::Error;
use drey_core::limits::SCAN_PAGE_BYTES_MAX;
use drey_core::name::KeyRange;
use drey_core::operation::{Operation, Page, ReadOp, Reply};

use super::damage::await_passes;
use super::driller::{Driller, Stop, all_served, ensure, put};
use crate::world::TICK_MS;

/// The time between two comparisons, and before the first one of a leader.
const INTERVAL_MS: u64 = 1_000;
/// The number of scans, each with another deadline.
const SCANS: u64 = 120;

/// A member gains and loses the leadership while its store is stuck in a comparison. The hash that
/// comes too late is not taken for a difference, and comparisons continue.
pub(super) fn stalled_comparison(driller: &mut Driller<'_>) -> Result<(), Stop> {
    await_passes(driller)?;
    let (_, follower) = driller.leader_and_follower()?;
    let election_ms = driller.plan.timing.election_ms();
    driller.world.stall_store(follower, 5 * INTERVAL_MS);
    driller.world.run_for(2 * INTERVAL_MS)?;
    driller.lead_at(follower)?;
    driller.world.run_for(4 * INTERVAL_MS)?;

    let leader = driller.lead_at(follower)?;
    driller.world.stall_store(leader, 2 * INTERVAL_MS + 3 * election_ms);
    driller.world.run_for(2 * INTERVAL_MS)?;
    driller.world.isolate(leader, true);
    driller.world.run_for(4 * election_ms)?;
    driller.world.isolate(leader, false);
    driller.wait_until("all groups have leaders", |world| world.has_all_leaders())?;
    await_passes(driller).map(drop)
}

/// A follower whose disk hangs leaves scans to its leader. Their pages arrive before, at and after
/// their deadlines.
pub(super) fn late_pages(driller: &mut Driller<'_>) -> Result<(), Stop> {
    driller.create(None, None)?;
    let (leader, follower) = driller.leader_and_follower()?;
    let election_ms = driller.plan.timing.election_ms();
    driller.world.hang_disk(follower, driller.world.now_ms() + 2 * election_ms + 6 * SCANS * TICK_MS);
    driller.host = leader;
    // The first page has only the small value.
    driller.apply([put("a", "small"), put("b", vec![7; SCAN_PAGE_BYTES_MAX])])?;
    driller.world.run_for(2 * election_ms)?;

    driller.host = follower;
    let start = driller.read(driller.scan(KeyRange::default(), false));
    let mut views = Vec::new();
    for answer in ask_in_haste(driller, vec![start; SCANS as usize])? {
        let is_first = matches!(&answer, Reply::Page(Page { entries, next: Some(_), .. }) if entries[0].key == "a");
        ensure("a scan has its first page", is_first, &answer)?;
        views.extend(if let Reply::Page(page) = answer { page.next } else { None });
    }
    let mut next: Vec<_> = views.into_iter().map(|view| driller.read(ReadOp::ScanNext { view })).collect();
    let in_time = next.pop().ok_or(Stop::Interrupted)?;
    let reply = driller.succeeds(in_time)?;
    let is_last = matches!(&reply, Reply::Page(Page { entries, next: None, .. }) if entries[0].key == "b");
    ensure("a scan continues at the leader", is_last, reply)?;

    // Each of these ends at its deadline, here or at the leader.
    driller.world.stall_store(leader, 2 * SCANS * TICK_MS);
    ask_in_haste(driller, next).map(drop)
}

/// Sends one read in each tick, with short deadlines. Returns the replies that came in time.
fn ask_in_haste(driller: &mut Driller<'_>, reads: Vec<Operation>) -> Result<Vec<Reply>, Stop> {
    let mut ids = Vec::new();
    for read in reads {
        let deadline_ms = driller.rng.between(1, 4 * driller.plan.network.latency_ms_max);
        ids.push(driller.send_within(read, deadline_ms));
        driller.world.run_for(TICK_MS)?;
    }
    let mut answers = driller.receive(&ids)?;
    answers.retain(|answer| !matches!(answer, Err(Error::DeadlineExceeded | Error::NotReady(_))));
    all_served(&answers)?;
    Ok(answers.into_iter().flatten().collect())
}
