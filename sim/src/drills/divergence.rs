//! Drills in which a follower has committed entries that its leader lacks.

use bytes::Bytes;
use drey_core::Version;
use drey_core::name::BucketName;
use drey_core::operation::{BatchOp, Command, Operation, Write};
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use super::client::{DrillClient, Stop, create_bucket, ensure, key, put};
use crate::run::await_membership;
use crate::world::World;

/// How long it takes until all running members have a write.
const SPREADS_MS: u64 = 150;

/// All disks but one are rolled back, twice. The remaining member must keep every value that it
/// gives up, also those of the same key, and of a bucket that nobody else knows.
pub(super) fn lost_histories(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.bucket = BucketName::DEFAULT;
    let (_, observer) = client.leader_and_follower()?;
    let mut expected = Vec::new();
    for round in 0..2 {
        lose_history(client, observer, round)?;
        expected.push((client.name_in(client.group(), round), "lost".into()));
    }
    let kept = client.world.nodes[observer - 1].borrow().divergent_keys(client.group());
    let is_twice = |(bucket, key): &&(BucketName, Bytes)| *bucket == client.bucket && key.starts_with(b"twice");
    let has_all = expected.iter().all(|key| kept.contains(key)) && kept.iter().filter(is_twice).count() == 2;
    ensure("each lost value is set aside once", has_all, kept)
}

/// Lets all members but `observer` forget some writes, and continue without them.
fn lose_history(client: &mut DrillClient<'_>, observer: usize, round: usize) -> Result<(), Stop> {
    let (bucket, is_first) = (&client.name_in(client.group(), round), round == 0);
    let (group, hosts) = (client.group(), client.world.member_hosts());
    let others: Vec<usize> = hosts.iter().copied().filter(|&host| host != observer).collect();
    let leader = client.lead_at(others[0])?;
    let terms = client.terms();
    let backups: Vec<_> = others.iter().map(|&host| client.world.back_up(host)).collect();

    client.succeeds(write_to(bucket, create_bucket(None, None)))?;
    client.succeeds(write_to(bucket, Write::Batch { ops: vec![put("lost", "v")] }))?;
    let version = client.apply([put("twice", is_first.to_string()), put("gone", "v")])?;
    if is_first {
        client.succeeds(client.write(Write::SkipVersions { last: Version(version.0 + 100) }))?;
    }
    client.world.run_for(SPREADS_MS)?;
    // Only the witness has the last entries, and does not apply them.
    if is_first {
        // The leader may propose another entry at this index.
        client.world.block_messages(leader, observer, true);
        let (_, term, index) = client.world.follows(observer, group).unwrap_or_default();
        let entry_type = EntryType::EntryConfChangeV2;
        let entries = vec![Entry { entry_type, term, index: index + 1, ..Entry::default() }].into();
        let append = Message { index, log_term: term, entries, ..Message::default() };
        client.forge_raft_message(client.world.id_of(leader), observer, MessageType::MsgAppend, append);
    } else {
        others.iter().for_each(|&host| client.world.hang_disk(host, u64::MAX));
        let (fill, drop) = (Write::Batch { ops: vec![put("k", "v")] }, Write::DropBucket { created_version: None });
        let dropped = client.name_in(group, 2);
        client.send([create_bucket(None, None), fill, drop].map(|write| write_to(&dropped, write)));
        client.send([client.batch([BatchOp::Delete { key: key("gone") }])]);
    }
    client.world.run_for(SPREADS_MS)?;

    // After an election, the others would forget their votes, too.
    let had_election = client.terms() != terms;
    client.world.stop(&hosts);
    client.world.block_messages(leader, observer, false);
    if had_election {
        return Err(Stop::Interrupted);
    }
    others.iter().zip(backups).for_each(|(&host, backup)| client.world.restore(host, backup));
    client.world.begin_new_history(&[observer]);
    client.world.start(&others);
    client.wait_until("the others elect leaders", |world| world.has_all_leaders())?;
    client.world.stop_disturbances();
    client.apply([put("new", "history")])?;

    let id = client.world.id_of(observer);
    let has_set_aside = |world: &World| !world.shared.borrow().divergence.has_diverged(group, id);
    client.world.start(&[observer]);
    client.wait_until("the witness sets its data aside", has_set_aside)?;
    // It may not have installed the snapshot yet. Then it sets the same data aside again.
    client.world.kill(observer);
    client.world.begin_new_history(&[observer]);
    client.world.start(&[observer]);
    client.await_agreement()
}

fn write_to(bucket: &BucketName, write: Write) -> Operation {
    Operation::Write(Command { bucket: bucket.clone(), id: None, write })
}

/// A leader contradicts an entry of its own term, as a second leader of that term would. The member
/// that hears it must replace its state. A read replica is preferred.
pub(super) fn contradiction(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    if let Some(spare) = client.world.spare_host().filter(|_| client.plan.spares > 0) {
        client.world.begin_join(spare);
        await_membership(client.world)?;
        client.await_agreement()?;
    }
    client.create(None, None)?;
    client.apply([put("k", "before")])?;
    client.world.run_for(SPREADS_MS)?;
    let (leader, follower) = client.leader_and_follower()?;
    let (group, hosts) = (client.group(), client.world.member_hosts());
    let victim = hosts.into_iter().find(|&host| !client.world.votes(host)).unwrap_or(follower);
    let (_, term, index) = client.world.follows(victim, group).ok_or(Stop::Interrupted)?;

    // The leader ignores the first rejection if the entry was acknowledged.
    let is_unacknowledged = client.rng.chance(500);
    client.world.block_messages(victim, leader, is_unacknowledged);
    client.host = leader;
    let applied = client.apply([put("k", "after")]);
    client.world.run_for(SPREADS_MS)?;
    client.world.block_messages(victim, leader, false);
    applied?;
    if !client.world.follows(victim, group).is_some_and(|(_, now, committed)| now == term && committed > index) {
        return Err(Stop::Interrupted);
    }
    let other_content = vec![Entry { term, index: index + 1, ..Entry::default() }];
    let append = match client.rng.chance(500) {
        true => Message { index, log_term: term, entries: other_content.into(), ..Message::default() },
        false => Message { index: index + 1, log_term: 1, ..Message::default() },
    };
    client.world.shared.borrow_mut().divergence.disk_was_rolled_back = true;
    client.world.begin_new_history(&[victim]);
    client.forge_raft_message(client.world.id_of(leader), victim, MessageType::MsgAppend, append);
    let id = client.world.id_of(victim);
    let is_replaced = |world: &World| !world.shared.borrow().divergence.has_diverged(group, id);
    let is_over = |world: &World| is_replaced(world) || world.term(victim, group) != Some(term);
    client.wait_until("a contradicted member replaces its state", is_over)?;
    if !is_replaced(client.world) {
        return Err(Stop::Interrupted);
    }
    client.await_agreement()
}
