//! Drills in which snapshots take long.

use drey_core::operation::{Operation, ReadOp};
use drey_core::{GroupId, NodeId, ViewId};
use raft::eraftpb::{Message, MessageType};

use super::driller::{Driller, Stop, all_served, ensure, has_code, key, put};
use crate::world::{TICK_MS, World};

/// Every cluster has these groups.
const GROUPS: [GroupId; 2] = [GroupId(1), GroupId(2)];
const VALUE_BYTES: usize = 16 << 10;
/// How much of a second snapshot is sent while the first one is under way.
const BESIDE_BYTES: usize = 4 << 20;
/// How long a member without a state waits for its turn, at most.
const WAITS_MS_MAX: u64 = 10 * 60_000;
/// How often each group is written while members wait.
const ROUNDS: u64 = 5;
/// How long a small snapshot takes to arrive.
const ARRIVES_MS: u64 = 300;

/// A member needs two large snapshots of one leader. Together, they keep to the limit of the rate.
pub(super) fn two_snapshots(driller: &mut Driller<'_>) -> Result<(), Stop> {
    let (leader, follower) = driller.leader_and_follower()?;
    driller.world.stop(&[follower]);
    driller.host = leader;
    let filled = fill_two_groups(driller, leader);
    // The second snapshot waits for longer than it may.
    let excess_bytes = (BESIDE_BYTES / 4) as u64;
    let bytes_per_second = excess_bytes * 1_000 / (2 * driller.plan.timing.snapshot_resume_timeout_ms);
    driller.change_settings(bytes_per_second, 0);
    let terms = |world: &World| GROUPS.map(|group| world.term(leader, group));
    let (begun_ms, before) = (driller.world.now_ms(), terms(driller.world));
    driller.world.start(&[follower]);
    filled?;
    // Two thirds of all bytes may have arrived by then.
    let together_ms = 2 * BESIDE_BYTES as u64 * 1_000 / bytes_per_second;
    driller.world.run_until(|world| world.now_ms() >= begun_ms + together_ms)?;
    let has_both = GROUPS.into_iter().all(|group| driller.world.agrees(group));
    // Another leader has a rate of its own.
    ensure("snapshots keep to their rate", !has_both || terms(driller.world) != before, bytes_per_second)?;
    driller.world.run_for(together_ms / 4)?;
    driller.change_settings(0, 0);
    driller.await_agreement()
}

fn fill_two_groups(driller: &mut Driller<'_>, leader: usize) -> Result<(), Stop> {
    let buckets = GROUPS.map(|group| driller.name_in(group, 0));
    for bucket in &buckets {
        driller.bucket = bucket.clone();
        fill(driller, BESIDE_BYTES * 3 / 2)?;
    }
    buckets.into_iter().try_for_each(|bucket| {
        driller.bucket = bucket;
        driller.lead_at(leader).map(drop)
    })
}

fn fill(driller: &mut Driller<'_>, bytes: usize) -> Result<(), Stop> {
    driller.create(None, None)?;
    let values: Vec<_> = (0..bytes / VALUE_BYTES).map(|key| put(key.to_string(), vec![7; VALUE_BYTES])).collect();
    values.chunks(4).try_for_each(|values| driller.apply(values.to_vec()).map(drop))
}

/// All members but one lose their stores, and the first snapshots take more than ten minutes. The
/// others wait that long for their turn, so that all groups continue to write.
pub(super) fn slow_healing(driller: &mut Driller<'_>) -> Result<(), Stop> {
    const STATE_BYTES: usize = 2 << 20;
    let (keeper, _) = driller.leader_and_follower()?;
    let mut losers = driller.world.member_hosts();
    losers.retain(|&host| host != keeper);
    let buckets: Vec<_> = (1..=driller.plan.groups).map(|group| driller.name_in(GroupId(group), 0)).collect();
    for bucket in &buckets {
        driller.bucket = bucket.clone();
        fill(driller, STATE_BYTES)?;
    }
    driller.await_agreement()?;
    driller.world.stop(&losers);
    let lost = driller.world.lose_stores(&losers, keeper);
    let bytes_per_second = (buckets.len() * STATE_BYTES) as u64 * 1_000 / (2 * WAITS_MS_MAX);
    driller.change_settings(bytes_per_second, 20_000);
    driller.world.start(&losers);
    ensure("a log is enough to remain a member", lost.is_ok(), lost)?;
    driller.world.run_for(TICK_MS)?;
    driller.world.stop_disturbances();

    let groups = driller.plan.groups;
    let leads = |world: &World| (1..=groups).all(|group| world.leader_host(GroupId(group)) == Some(keeper));
    driller.wait_until("the member with the state leads", leads)?;
    driller.host = keeper;
    for _ in 0..ROUNDS {
        driller.world.run_for(WAITS_MS_MAX / 4 / ROUNDS)?;
        for bucket in &buckets {
            driller.bucket = bucket.clone();
            all_served(&driller.ask_all([driller.batch([put("meanwhile", "v")])])?)?;
        }
    }
    // A member asks for permission again, while the leader is still sending to it.
    driller.world.stop(&losers[..1]);
    driller.world.start(&losers[..1]);
    driller.world.run_for(WAITS_MS_MAX * 4 / 5)?;
    driller.change_settings(0, 0);
    driller.await_agreement()
}

/// A follower heals while its log disk hangs, its link breaks, and old messages arrive. It refuses
/// reads meanwhile, and keeps the snapshot until it can install it.
pub(super) fn hanging_installation(driller: &mut Driller<'_>) -> Result<(), Stop> {
    driller.create(None, None)?;
    driller.apply([put("k", "disputed")])?;
    driller.await_agreement()?;
    let (leader, follower) = driller.leader_and_follower()?;
    let (group, id, leader_id) = (driller.group(), driller.world.id_of(follower), driller.world.id_of(leader));
    driller.world.shared.borrow_mut().healing.clear();
    driller.world.shared.borrow_mut().offered.clear();
    driller.corrupt(follower, b"disputed");
    driller.change_settings(0, 1_000);
    driller.wait_until("a wrong state is found", |world| world.shared.borrow().healing.contains(&(group, id)))?;

    driller.host = follower;
    let get = ReadOp::Get { bucket: driller.bucket.clone(), key: key("k") };
    let mut reads = driller.send([driller.local_read(get)]);
    driller.host = leader;
    reads.extend(driller.send([next_page_at(driller, id)]));
    let until_ms = driller.world.now_ms() + 2 * ARRIVES_MS;
    while !driller.world.shared.borrow().offered.contains(&(group, id)) && driller.world.now_ms() < until_ms {
        driller.send([driller.batch([put("meanwhile", "v")])]);
        driller.tell_raft(leader_id, follower, MessageType::MsgAppend, Message::default());
        driller.world.run_for(TICK_MS)?;
    }
    let hangs_ms = 2 * driller.plan.timing.snapshot_resume_timeout_ms + 4 * ARRIVES_MS;
    driller.world.hang_disk(follower, driller.world.now_ms() + hangs_ms);
    driller.tell_raft(id, leader, MessageType::MsgAppendResponse, Message { reject: true, ..Message::default() });
    driller.world.run_for(ARRIVES_MS)?;
    driller.world.break_link(leader, id);
    driller.world.run_for(hangs_ms)?;
    driller.await_agreement()?;
    let answers = driller.receive(&reads)?;
    ensure("a wrong state is not read", has_code(&answers[0], "not_ready") && answers[1].is_err(), answers)
}

/// Returns the request for the next page of a scan whose view is at a peer.
pub(super) fn next_page_at(driller: &Driller<'_>, peer: NodeId) -> Operation {
    driller.local_read(ReadOp::ScanNext { view: ViewId { at: Some(peer), ..ViewId::here(u64::MAX) } })
}
