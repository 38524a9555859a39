//! Drills in which a follower has committed entries that its leader lacks.

use bytes::Bytes;
use drey_core::Version;
use drey_core::name::BucketName;
use drey_core::operation::{BatchOp, Command, Operation, Write};
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use super::driller::{Driller, Stop, create_bucket, ensure, key, put};
use crate::run::await_membership;
use crate::world::World;

/// How long it takes until all running members have a write.
const SPREADS_MS: u64 = 150;

/// All disks but one are rolled back, twice. The remaining member must keep every value that it
/// gives up, also those of the same key, and of a bucket that nobody else knows.
pub(super) fn lost_histories(driller: &mut Driller<'_>) -> Result<(), Stop> {
    driller.bucket = BucketName::DEFAULT;
    let (_, witness) = driller.leader_and_follower()?;
    let mut expected = Vec::new();
    for round in 0..2 {
        lose_history(driller, witness, round)?;
        expected.push((driller.name_in(driller.group(), round), "lost".into()));
    }
    let kept = driller.world.nodes[witness - 1].borrow().divergent_keys(driller.group());
    let is_twice = |(bucket, key): &&(BucketName, Bytes)| *bucket == driller.bucket && key.starts_with(b"twice");
    let has_all = expected.iter().all(|key| kept.contains(key)) && kept.iter().filter(is_twice).count() == 2;
    ensure("each lost value is set aside once", has_all, kept)
}

/// Lets all members but `witness` forget some writes, and continue without them.
fn lose_history(driller: &mut Driller<'_>, witness: usize, round: usize) -> Result<(), Stop> {
    let (bucket, is_first) = (&driller.name_in(driller.group(), round), round == 0);
    let (group, hosts) = (driller.group(), driller.world.member_hosts());
    let others: Vec<usize> = hosts.iter().copied().filter(|&host| host != witness).collect();
    let leader = driller.lead_at(others[0])?;
    let terms = driller.terms();
    let backups: Vec<_> = others.iter().map(|&host| driller.world.back_up(host)).collect();

    driller.succeeds(write_to(bucket, create_bucket(None, None)))?;
    driller.succeeds(write_to(bucket, Write::Batch { ops: vec![put("lost", "v")] }))?;
    let version = driller.apply([put("twice", is_first.to_string()), put("gone", "v")])?;
    if is_first {
        driller.succeeds(driller.write(Write::SkipVersions { last: Version(version.0 + 100) }))?;
    }
    driller.world.run_for(SPREADS_MS)?;
    // Only the witness has the last entries, and does not apply them.
    if is_first {
        // The leader may propose another entry at this index.
        driller.world.block_messages(leader, witness, true);
        let (_, term, index) = driller.world.follows(witness, group).unwrap_or_default();
        let entry_type = EntryType::EntryConfChangeV2 as i32;
        let entries = vec![Entry { entry_type, term, index: index + 1, ..Entry::default() }];
        let append = Message { index, log_term: term, entries, ..Message::default() };
        driller.tell_raft(driller.world.id_of(leader), witness, MessageType::MsgAppend, append);
    } else {
        others.iter().for_each(|&host| driller.world.hang_disk(host, u64::MAX));
        let (fill, drop) = (Write::Batch { ops: vec![put("k", "v")] }, Write::DropBucket { created_version: None });
        let dropped = driller.name_in(group, 2);
        driller.send([create_bucket(None, None), fill, drop].map(|write| write_to(&dropped, write)));
        driller.send([driller.batch([BatchOp::Delete { key: key("gone") }])]);
    }
    driller.world.run_for(SPREADS_MS)?;

    // After an election, the others would forget their votes, too.
    let had_election = driller.terms() != terms;
    driller.world.stop(&hosts);
    driller.world.block_messages(leader, witness, false);
    if had_election {
        return Err(Stop::Interrupted);
    }
    others.iter().zip(backups).for_each(|(&host, backup)| driller.world.restore(host, backup));
    driller.world.begin_new_history(&[witness]);
    driller.world.start(&others);
    driller.wait_until("the others elect leaders", |world| world.has_all_leaders())?;
    driller.world.stop_disturbances();
    driller.apply([put("new", "history")])?;

    let id = driller.world.id_of(witness);
    let has_set_aside = |world: &World| !world.shared.borrow().divergence.has_diverged(group, id);
    driller.world.start(&[witness]);
    driller.wait_until("the witness sets its data aside", has_set_aside)?;
    // It may not have installed the snapshot yet. Then it sets the same data aside again.
    driller.world.kill(witness);
    driller.world.begin_new_history(&[witness]);
    driller.world.start(&[witness]);
    driller.await_agreement()
}

fn write_to(bucket: &BucketName, write: Write) -> Operation {
    Operation::Write(Command { bucket: bucket.clone(), id: None, write })
}

/// A leader contradicts an entry of its own term, as a second leader of that term would. The member
/// that hears it must replace its state. A read replica is preferred.
pub(super) fn contradiction(driller: &mut Driller<'_>) -> Result<(), Stop> {
    if let Some(spare) = driller.world.spare_host().filter(|_| driller.plan.spares > 0) {
        driller.world.begin_join(spare);
        await_membership(driller.world)?;
        driller.await_agreement()?;
    }
    driller.create(None, None)?;
    driller.apply([put("k", "before")])?;
    driller.world.run_for(SPREADS_MS)?;
    let (leader, follower) = driller.leader_and_follower()?;
    let (group, hosts) = (driller.group(), driller.world.member_hosts());
    let victim = hosts.into_iter().find(|&host| !driller.world.votes(host)).unwrap_or(follower);
    let (_, term, index) = driller.world.follows(victim, group).ok_or(Stop::Interrupted)?;

    // The leader would ignore the rejection of an entry that was acknowledged.
    driller.world.block_messages(victim, leader, true);
    driller.host = leader;
    let applied = driller.apply([put("k", "after")]);
    driller.world.run_for(SPREADS_MS)?;
    driller.world.block_messages(victim, leader, false);
    applied?;
    if !driller.world.follows(victim, group).is_some_and(|(_, now, committed)| now == term && committed > index) {
        return Err(Stop::Interrupted);
    }
    let other_content = vec![Entry { term, index: index + 1, ..Entry::default() }];
    let append = match driller.rng.chance(500) {
        true => Message { index, log_term: term, entries: other_content, ..Message::default() },
        false => Message { index: index + 1, log_term: 1, ..Message::default() },
    };
    driller.world.shared.borrow_mut().divergence.disk_was_rolled_back = true;
    driller.world.begin_new_history(&[victim]);
    driller.tell_raft(driller.world.id_of(leader), victim, MessageType::MsgAppend, append);
    let id = driller.world.id_of(victim);
    let is_replaced = |world: &World| !world.shared.borrow().divergence.has_diverged(group, id);
    let is_over = |world: &World| is_replaced(world) || world.term(victim, group) != Some(term);
    driller.wait_until("a contradicted member replaces its state", is_over)?;
    if !is_replaced(driller.world) {
        return Err(Stop::Interrupted);
    }
    driller.await_agreement()
}
