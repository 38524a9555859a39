//! A scenario with members that send false messages. They have proved their identity, so their
//! messages reach the replicas.

use std::sync::Arc;

use drey_core::placement::{SYSTEM_GROUP, all_groups};
use drey_core::raft::message::forged_message;
use drey_core::system::{Founder, Members};
use drey_core::wire::{Body, Envelope};
use drey_core::{ClockReport, GroupId};
use raft::eraftpb::{self, Entry, MessageType};

use super::membership::resize;
use super::{PROGRESS_MS_MAX, add_puts};
use crate::checkers::Violation;
use crate::clients::operator::MEMBERS_WANTED_MIN;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::run::{await_membership, finish_tasks};
use crate::world::World;

/// The number of false messages.
const FALSE_MESSAGES: usize = 12;
/// The longest time between two of them.
const PAUSE_MS_MAX: u64 = 400;
/// The highest number that a message may contain.
const NUMBER_MAX: u64 = (1 << 48) - 1;
/// The highest term that a replica accepts is this plus the milliseconds of its wall clock.
const BELIEVED_BY_ALL: u64 = 1 << 46;
/// How long it may take until all replicas have the same history.
const AGREE_MS_MAX: u64 = 30_000;

/// Members send false terms, indexes, ids, clocks and member lists. Impostors claim a wrong cluster
/// or disk. Everything must work as before.
pub(super) fn byzantine_members(world: &mut World, plan: &Plan, hosts: &[usize]) -> Result<(), Violation> {
    let rng = &mut Rng::stream(plan.seed, "trial", 1);
    let groups: Vec<GroupId> = all_groups(plan.groups).collect();
    let mut misled = Vec::new();
    for _ in 0..FALSE_MESSAGES {
        let mut chosen = hosts.to_vec();
        rng.shuffle(&mut chosen);
        let (sender, victim, third) = (chosen[0], chosen[1], chosen[2]);
        if !world.rejects_impostors(sender, victim) {
            return Err(Violation::new(
                "strangers are sent away",
                format!("host {victim} took one for host {sender}'s node"),
            ));
        }
        world.check_refusals(sender, victim).map_err(|seen| Violation::new("strangers are sent away", seen))?;
        let group = *rng.pick(&groups);
        if let Some(envelope) = draw(world, rng, group, (sender, victim, third), &mut misled) {
            world.send_false_message(sender, victim, envelope);
        }
        let until_ms = world.now_ms() + rng.between(0, PAUSE_MS_MAX);
        world.run_until(|world| world.now_ms() >= until_ms)?;
    }
    let group = *rng.pick(&groups);
    // A replica whose clock was just wrong would accept higher terms than the others.
    world.correct_wall_clocks();
    let ticked_ms = world.now_ms() + 2 * plan.timing.tick_ms;
    world.run_until(|world| world.now_ms() >= ticked_ms)?;
    send_rising_terms(world, rng, hosts, group);
    add_puts(world, hosts.iter().copied());
    finish_tasks(world, "progress though peers lie", PROGRESS_MS_MAX)?;
    await_membership(world)?;
    change_members(world, plan)?;
    let until_ms = world.now_ms() + AGREE_MS_MAX;
    let agree = |world: &World| groups.iter().all(|&group| world.agrees(group));
    world.run_until(|world| agree(world) || world.now_ms() >= until_ms)?;
    if agree(world) {
        return Ok(());
    }
    Err(Violation::new("replicas agree though peers lie", format!("not within {AGREE_MS_MAX} ms")))
}

/// Changes the members. A leader that still believes a false member list would not notice.
fn change_members(world: &mut World, plan: &Plan) -> Result<(), Violation> {
    let members = world.member_hosts().len();
    world.stop_disturbances();
    if plan.spares > 0 && world.spare_host().is_some() {
        resize(world, members + 1)?;
    } else if plan.spares > 0 && members > MEMBERS_WANTED_MIN {
        resize(world, members - 1)?;
    }
    Ok(())
}

/// Sends rising terms to one member, all at once. The others must accept every term that it
/// accepts.
fn send_rising_terms(world: &mut World, rng: &mut Rng, hosts: &[usize], group: GroupId) {
    let mut chosen = hosts.to_vec();
    rng.shuffle(&mut chosen);
    let (sender, victim) = (chosen[0], chosen[1]);
    let Some((_, term, _)) = world.follows(victim, group) else { return };
    let (from, to) = (world.id_of(sender).0, world.id_of(victim).0);
    let wall_ms = world.nodes[victim - 1].borrow().wall_clock_ms(world.now_ms());
    // A replica reads its clock once in each tick.
    let highest = BELIEVED_BY_ALL + wall_ms - 1_000;
    for term in [term + (1 << 32), term + (1 << 32) + (1 << 16), highest, highest + 60_000] {
        let heartbeat = eraftpb::Message { from, to, term, ..Default::default() };
        let envelope = raft_envelope(group, MessageType::MsgHeartbeat, heartbeat);
        world.send_false_message(sender, victim, envelope);
    }
}

/// Returns a message of Raft for a group.
pub(crate) fn raft_envelope(group: GroupId, kind: MessageType, mut message: eraftpb::Message) -> Envelope {
    message.set_msg_type(kind);
    Envelope { group, body: Body::Raft(forged_message(message)) }
}

/// Draws a false message from `sender` to `victim`. Returns `None` if it would need a leader and
/// there is none. `misled` has the groups in which a member was told that it has lost entries.
fn draw(
    world: &World,
    rng: &mut Rng,
    group: GroupId,
    (sender, victim, third): (usize, usize, usize),
    misled: &mut Vec<GroupId>,
) -> Option<Envelope> {
    let (leader, term, committed) = world.follows(victim, group)?;
    let (from, to) = (world.id_of(sender).0, world.id_of(victim).0);
    let honest = eraftpb::Message { from, to, term, ..Default::default() };
    let raft = |kind, message| Some(raft_envelope(group, kind, message));
    let absurd = NUMBER_MAX - rng.below(3);
    match rng.below(8) {
        0 => raft(MessageType::MsgHeartbeat, eraftpb::Message { term: absurd, ..honest }),
        1 => raft(MessageType::MsgRequestVote, eraftpb::Message { term: absurd, index: absurd, log_term: 1, ..honest }),
        2 => raft(MessageType::MsgAppendResponse, eraftpb::Message { index: committed + 1_000_000, ..honest }),
        // Claims a commit index that does not exist, in a new term. A majority that believed this would
        // wait for an operator, as it must after a real loss.
        3 if !misled.contains(&group) => {
            misled.push(group);
            raft(MessageType::MsgHeartbeat, eraftpb::Message { term: term + 1, commit: committed + 1_000, ..honest })
        }
        4 => raft(MessageType::MsgHeartbeat, eraftpb::Message { from: world.id_of(third).0, term: term + 1, ..honest }),
        5 if leader.0 != 0 && leader.0 != from && leader.0 != to => {
            let entry = Entry { index: committed + 1, term, data: vec![3; 40].into(), ..Default::default() };
            let (index, log_term) = (committed, term);
            let entries = vec![entry].into();
            raft(MessageType::MsgAppend, eraftpb::Message { index, log_term, commit: committed + 1, entries, ..honest })
        }
        6 => {
            let mut told = ClockReport::default();
            (told.logged.term.0, told.logged.clock_ms) = (term, absurd);
            told.counted = Some(told.logged);
            Some(Envelope { group, body: Body::ClockReport { round: drey_core::Term(term), told } })
        }
        7 => {
            let members = world.shared.borrow().exchange.members.get(&victim).cloned()?;
            let others = members.iter().filter(|member| member.id.0 != from);
            let founder = |member: &drey_core::system::Member| Founder {
                id: member.id,
                name: member.name.clone(),
                address: member.address.clone(),
            };
            let members = with_changes(&Members::bootstrap(&others.map(founder).collect::<Vec<_>>()), absurd)?;
            Some(Envelope { group: SYSTEM_GROUP, body: Body::Members(members) })
        }
        _ => None,
    }
}

/// Returns the members with a false number of changes.
pub(crate) fn with_changes(members: &Members, changes: u64) -> Option<Arc<Members>> {
    let mut bytes = members.encode().to_vec();
    // After the format comes the number of membership changes.
    bytes[1..9].copy_from_slice(&changes.to_le_bytes());
    Members::decode(bytes.into()).ok().map(Arc::new)
}
