//! Drills in which snapshots take long.

use drey_core::operation::{Operation, ReadOp};
use drey_core::{GroupId, NodeId, ViewId};
use raft::eraftpb::{Message, MessageType};

use super::client::{DrillClient, Stop, all_served, ensure, has_code, key, put};
use crate::world::{TICK_MS, World};

/// Every cluster has these groups.
const GROUPS: [GroupId; 2] = [GroupId(1), GroupId(2)];
const VALUE_BYTES: usize = 16 << 10;
/// How much of a second snapshot is sent while the first one is under way.
const CONCURRENT_BYTES: usize = 4 << 20;
/// How long a member without a state waits for its turn, at most.
const WAITS_MS_MAX: u64 = 10 * 60_000;
/// How often each group is written while members wait.
const ROUNDS: u64 = 5;
/// How long a small snapshot takes to arrive.
const ARRIVES_MS: u64 = 300;

/// A member needs two large snapshots of one leader. Together, they keep to the limit of the rate.
pub(super) fn two_snapshots(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let (leader, follower) = client.leader_and_follower()?;
    client.world.stop(&[follower]);
    client.host = leader;
    let filled = fill_two_groups(client, leader);
    // The second snapshot waits for longer than it may.
    let excess_bytes = (CONCURRENT_BYTES / 4) as u64;
    let bytes_per_second = excess_bytes * 1_000 / (2 * client.plan.timing.snapshot_resume_timeout_ms);
    client.change_settings(bytes_per_second, 0);
    let terms = |world: &World| GROUPS.map(|group| world.term(leader, group));
    let (begun_ms, before) = (client.world.now_ms(), terms(client.world));
    client.world.start(&[follower]);
    filled?;
    if GROUPS.into_iter().any(|group| client.world.leader_host(group) != Some(leader)) {
        return Err(Stop::Interrupted);
    }
    // Two thirds of all bytes may have arrived by then.
    let together_ms = 2 * CONCURRENT_BYTES as u64 * 1_000 / bytes_per_second;
    client.world.run_until(|world| world.now_ms() >= begun_ms + together_ms)?;
    let has_both = GROUPS.into_iter().all(|group| client.world.agrees(group));
    // Another leader has a rate of its own.
    ensure("snapshots keep to their rate", !has_both || terms(client.world) != before, bytes_per_second)?;
    client.world.run_for(together_ms / 4)?;
    client.change_settings(0, 0);
    client.await_agreement()
}

fn fill_two_groups(client: &mut DrillClient<'_>, leader: usize) -> Result<(), Stop> {
    let buckets = GROUPS.map(|group| client.name_in(group, 0));
    for bucket in &buckets {
        client.bucket = bucket.clone();
        fill(client, CONCURRENT_BYTES * 3 / 2)?;
    }
    buckets.into_iter().try_for_each(|bucket| {
        client.bucket = bucket;
        client.lead_at(leader).map(drop)
    })
}

fn fill(client: &mut DrillClient<'_>, bytes: usize) -> Result<(), Stop> {
    client.create(None, None)?;
    let values: Vec<_> = (0..bytes / VALUE_BYTES).map(|key| put(key.to_string(), vec![7; VALUE_BYTES])).collect();
    values.chunks(4).try_for_each(|values| client.apply(values.to_vec()).map(drop))
}

/// All members but one lose their stores, and the first snapshots take more than ten minutes. The
/// others wait that long for their turn, so that all groups continue to write.
pub(super) fn slow_healing(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    const STATE_BYTES: usize = 2 << 20;
    let (survivor_host, _) = client.leader_and_follower()?;
    let mut lost_hosts = client.world.member_hosts();
    lost_hosts.retain(|&host| host != survivor_host);
    let buckets: Vec<_> = (1..=client.plan.groups).map(|group| client.name_in(GroupId(group), 0)).collect();
    for bucket in &buckets {
        client.bucket = bucket.clone();
        fill(client, STATE_BYTES)?;
    }
    client.await_agreement()?;
    client.world.stop(&lost_hosts);
    let lost = client.world.lose_stores(&lost_hosts, survivor_host);
    let bytes_per_second = (buckets.len() * STATE_BYTES) as u64 * 1_000 / (2 * WAITS_MS_MAX);
    client.change_settings(bytes_per_second, 20_000);
    client.world.start(&lost_hosts);
    ensure("a log is enough to remain a member", lost.is_ok(), lost)?;
    client.world.run_for(TICK_MS)?;
    client.world.stop_disturbances();

    let groups = client.plan.groups;
    let leads = |world: &World| (1..=groups).all(|group| world.leader_host(GroupId(group)) == Some(survivor_host));
    client.wait_until("the member with the state leads", leads)?;
    client.host = survivor_host;
    for _ in 0..ROUNDS {
        client.world.run_for(WAITS_MS_MAX / 4 / ROUNDS)?;
        for bucket in &buckets {
            client.bucket = bucket.clone();
            all_served(&client.request_all([client.batch([put("meanwhile", "v")])])?)?;
        }
    }
    // A member asks for permission again, while the leader is still sending to it.
    client.world.stop(&lost_hosts[..1]);
    client.world.start(&lost_hosts[..1]);
    client.world.run_for(WAITS_MS_MAX * 4 / 5)?;
    client.change_settings(0, 0);
    client.await_agreement()
}

/// A follower heals while its log disk hangs, its link breaks, and old messages arrive. It refuses
/// reads meanwhile, and keeps the snapshot until it can install it.
pub(super) fn hanging_installation(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.create(None, None)?;
    client.apply([put("k", "disputed")])?;
    client.await_agreement()?;
    let (leader, follower) = client.leader_and_follower()?;
    let (group, id, leader_id) = (client.group(), client.world.id_of(follower), client.world.id_of(leader));
    client.world.shared.borrow_mut().healing.clear();
    client.world.shared.borrow_mut().offered.clear();
    client.corrupt(follower, b"disputed");
    client.change_settings(0, 1_000);
    client.wait_until("a wrong state is found", |world| world.shared.borrow().healing.contains(&(group, id)))?;

    client.host = follower;
    let get = ReadOp::get(client.bucket.clone(), key("k"));
    let mut reads = client.send([client.local_read(get)]);
    client.host = leader;
    reads.extend(client.send([next_page_at(client, id)]));
    let until_ms = client.world.now_ms() + 2 * ARRIVES_MS;
    while !client.world.shared.borrow().offered.contains(&(group, id)) && client.world.now_ms() < until_ms {
        client.send([client.batch([put("meanwhile", "v")])]);
        client.forge_raft_message(leader_id, follower, MessageType::MsgAppend, Message::default());
        client.world.run_for(TICK_MS)?;
    }
    let hangs_ms = 2 * client.plan.timing.snapshot_resume_timeout_ms + 4 * ARRIVES_MS;
    client.world.hang_disk(follower, client.world.now_ms() + hangs_ms);
    client.forge_raft_message(
        id,
        leader,
        MessageType::MsgAppendResponse,
        Message { reject: true, ..Message::default() },
    );
    client.world.run_for(ARRIVES_MS)?;
    client.world.break_link(leader, id);
    client.world.run_for(hangs_ms)?;
    client.await_agreement()?;
    let answers = client.receive(&reads)?;
    ensure("a wrong state is not read", has_code(&answers[0], "not_ready") && answers[1].is_err(), answers)
}

/// Returns the request for the next page of a scan whose view is at a peer.
pub(super) fn next_page_at(client: &DrillClient<'_>, peer: NodeId) -> Operation {
    client.local_read(ReadOp::ScanNext { view: ViewId { at: Some(peer), ..ViewId::here(u64::MAX) } })
}
