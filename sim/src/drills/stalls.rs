//! Drills in which a store or a log disk does nothing for a while.

use drey_core::Error;
use drey_core::limits::SCAN_PAGE_BYTES_MAX;
use drey_core::name::KeyRange;
use drey_core::operation::{Operation, Page, ReadOp, Reply};

use super::client::{DrillClient, Stop, all_served, ensure, put, violated};
use super::damage::await_passes;
use crate::faults::disk_space::{AMPLE, FULL, STALE_REPORT_MS};
use crate::world::TICK_MS;

/// The time between two scrubs, and before the first one of a leader.
const INTERVAL_MS: u64 = 1_000;
/// The number of scans, each with another deadline.
const SCANS: u64 = 120;

/// A member gains and loses the leadership while its store is stuck in a scrub. The hash that
/// comes too late is not taken for a difference, and scrubs continue.
pub(super) fn stalled_scrub(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    await_passes(client)?;
    let (_, follower) = client.leader_and_follower()?;
    let election_ms = client.plan.timing.election_ms();
    client.world.stall_store(follower, 5 * INTERVAL_MS);
    client.world.run_for(2 * INTERVAL_MS)?;
    client.lead_at(follower)?;
    client.world.run_for(4 * INTERVAL_MS)?;

    let leader = client.lead_at(follower)?;
    client.world.stall_store(leader, 2 * INTERVAL_MS + 3 * election_ms);
    client.world.run_for(2 * INTERVAL_MS)?;
    client.world.isolate(leader, true);
    client.world.run_for(4 * election_ms)?;
    client.world.isolate(leader, false);
    client.wait_until("all groups have leaders", |world| world.has_all_leaders())?;
    await_passes(client).map(drop)
}

/// A follower whose disk hangs leaves scans to its leader. Their pages arrive before, at and after
/// their deadlines.
pub(super) fn late_pages(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.create(None, None)?;
    let (leader, follower) = client.leader_and_follower()?;
    let election_ms = client.plan.timing.election_ms();
    client.world.hang_disk(follower, client.world.now_ms() + 2 * election_ms + 6 * SCANS * TICK_MS);
    client.host = leader;
    // The first page has only the small value.
    client.apply([put("a", "small"), put("b", vec![7; SCAN_PAGE_BYTES_MAX])])?;
    client.world.run_for(2 * election_ms)?;

    client.host = follower;
    let start = client.read(client.scan(KeyRange::default(), false));
    let mut views = Vec::new();
    for answer in send_with_short_deadlines(client, vec![start; SCANS as usize])? {
        let is_first = matches!(&answer, Reply::Page(Page { entries, next: Some(_), .. }) if entries[0].key == "a");
        ensure("a scan has its first page", is_first, &answer)?;
        views.extend(if let Reply::Page(page) = answer { page.next } else { None });
    }
    let mut next: Vec<_> = views.into_iter().map(|view| client.read(ReadOp::ScanNext { view })).collect();
    let in_time = next.pop().ok_or(Stop::Interrupted)?;
    let reply = client.succeeds(in_time)?;
    let is_last = matches!(&reply, Reply::Page(Page { entries, next: None, .. }) if entries[0].key == "b");
    ensure("a scan continues at the leader", is_last, reply)?;

    // Each of these ends at its deadline, here or at the leader.
    client.world.stall_store(leader, 2 * SCANS * TICK_MS);
    send_with_short_deadlines(client, next).map(drop)
}

/// Sends one read in each tick, with short deadlines. Returns the replies that came in time.
fn send_with_short_deadlines(client: &mut DrillClient<'_>, reads: Vec<Operation>) -> Result<Vec<Reply>, Stop> {
    let mut ids = Vec::new();
    for read in reads {
        let deadline_ms = client.rng.between(1, 4 * client.plan.network.latency_ms_max);
        ids.push(client.send_within(read, deadline_ms));
        client.world.run_for(TICK_MS)?;
    }
    let mut answers = client.receive(&ids)?;
    answers.retain(|answer| !matches!(answer, Err(Error::DeadlineExceeded | Error::NotReady(_))));
    all_served(&answers)?;
    Ok(answers.into_iter().flatten().collect())
}

const NO_SILENT_WATCH: &str = "a watch gets each change, or ends";

/// What keeps a follower from applying changes.
#[derive(Clone, Copy, Debug)]
enum Stall {
    FullDisk,
    HangingLog,
    HangingStore,
    NoLinkToLeader,
}

/// A follower stops advancing while a watch waits there, and its group goes on. The watch must not stay silent.
pub(super) fn stalled_watch(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.use_new_bucket();
    let (leader, follower) = client.leader_and_follower()?;
    client.host = follower;
    let created = client.create(None, None)?.created_version;
    let stall = *client.rng.pick(&[Stall::FullDisk, Stall::HangingLog, Stall::HangingStore, Stall::NoLinkToLeader]);
    let timeouts = if matches!(stall, Stall::HangingStore) { 20 } else { 10 };
    let length_ms = timeouts * client.plan.timing.election_ms();
    let watch = client.watch(KeyRange::default(), created.next());
    let waiting = client.send_within(watch.clone(), 2 * length_ms);
    client.world.run_for(INTERVAL_MS)?;

    let until_ms = client.world.now_ms() + length_ms;
    match stall {
        Stall::FullDisk => client.world.set_disk_space(follower, FULL),
        Stall::HangingLog => client.world.hang_disk(follower, until_ms + TICK_MS),
        Stall::HangingStore => client.world.stall_store(follower, length_ms + TICK_MS),
        Stall::NoLinkToLeader => client.world.block_messages(leader, follower, true),
    }
    client.host = leader;
    // The follower may have become the leader meanwhile. Its reply then comes only after the stall.
    let write = client.send([client.batch([put("key", "value")])]);
    client.world.run_until(|world| world.now_ms() + INTERVAL_MS >= until_ms)?;
    client.host = follower;
    let later = client.send_within(watch, length_ms);
    client.world.run_until(|world| world.now_ms() >= until_ms)?;
    let answers = [waiting, later].map(|id| client.world.shared.borrow_mut().exchange.take_drill_reply(id));
    match stall {
        Stall::FullDisk => client.world.set_disk_space(follower, AMPLE),
        Stall::NoLinkToLeader => client.world.block_messages(leader, follower, false),
        Stall::HangingLog | Stall::HangingStore => {}
    }
    client.world.run_for(STALE_REPORT_MS)?;
    all_served(&client.receive(&write)?)?;
    for answer in answers {
        match answer {
            Some(Err(Error::NotReady(_) | Error::NoLeader)) => {}
            // A new leader may have a link to the follower.
            Some(Ok(Reply::Changes(changes))) if !changes.changes.is_empty() => {}
            _ => return Err(violated(NO_SILENT_WATCH, format!("host {follower} with {stall:?} answers {answer:?}"))),
        }
    }
    client.await_agreement()
}
