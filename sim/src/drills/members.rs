//! Drills with wrong claims about the members, and with nodes that never start.

use std::sync::Arc;

use drey_core::Incarnation;
use drey_core::limits::{JOINS_PENDING_MAX, MEMBERS_MAX};
use drey_core::operation::{Command, Operation, ReadMode, ReadOp, Reply};
use drey_core::placement::{SYSTEM_GROUP, all_groups};
use drey_core::system::{Member, Members, SystemWrite};
use drey_core::wire::{Body, Envelope};

use super::client::{DrillClient, Stop, broken, ensure, has_code};
use super::cluster_control::WAITS_MS_MAX;
use crate::clients::operator::address_after;
use crate::scenarios::with_changes;
use crate::world::World;

/// How long a node may believe a false list of members.
const BELIEVED_MS_MAX: u64 = 30_000;
/// The pause between two writes to the system group.
const PAUSE_MS: u64 = 100;
/// How long a store stalls while members come and go.
const STALL_MS: u64 = 25_000;
/// A number of changes that is never reached.
const FALSE_CHANGES: u64 = 1 << 40;

/// Nodes without a leader believe a false list of members. They must drop it, although joins that
/// are refused keep the system group busy.
pub(super) fn false_members(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let (hosts, members) = (client.world.member_hosts(), read_members(client)?);
    let false_list = with_changes(&members, FALSE_CHANGES).ok_or_else(|| broken("members are encoded", &members))?;
    let until_ms = client.world.now_ms() + BELIEVED_MS_MAX;
    client.world.stop(&hosts);
    client.world.start(&hosts);
    client.world.run_until(|world| world.are_all_up() || world.now_ms() >= until_ms)?;
    for (&sender, &victim) in hosts.iter().zip(hosts.iter().cycle().skip(1)) {
        let envelope = Envelope { group: SYSTEM_GROUP, body: Body::Members(Arc::clone(&false_list)) };
        client.world.send_false_message(sender, victim, envelope);
    }
    client.world.run_for(PAUSE_MS)?;
    if all_know(client.world, &members) {
        // Nobody has believed it.
        return Err(Stop::Interrupted);
    }
    let joins: Vec<SystemWrite> = members.iter().flat_map(conflicting_joins).collect();
    loop {
        for join in joins.iter().cloned() {
            client.fails("nobody takes the place of a member", Operation::Write(Command::system(join)), "refused")?;
            client.world.run_for(PAUSE_MS)?;
        }
        let members = read_members(client)?;
        if all_know(client.world, &members) {
            return Ok(());
        }
        ensure("a false list of members is dropped", client.world.now_ms() < until_ms, members)?;
    }
}

/// More nodes join than a leader waits for. None of them starts, so all lose their places again.
pub(super) fn many_joins(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    // A join that was refused when it was applied keeps its place for some seconds.
    client.world.run_for(WAITS_MS_MAX)?;
    let before = read_members(client)?.iter().count();
    if before > client.world.member_hosts().len() {
        // An earlier member has not come, and has one of the places.
        return Err(Stop::Interrupted);
    }
    client.host = client.world.leader_host(SYSTEM_GROUP).ok_or(Stop::Interrupted)?;
    let host = client.host;
    let join = |number| absent_join(host, number);
    let answers = client.request_all((0..=JOINS_PENDING_MAX).map(join))?;
    let is_right =
        answers.iter().flatten().count() == JOINS_PENDING_MAX && has_code(&answers[JOINS_PENDING_MAX], "overloaded");
    ensure("one join is too many", is_right, answers.last())?;
    client.fails("a leader waits for few members", join(JOINS_PENDING_MAX), "overloaded")?;

    remove_absent(client, 0)?;
    client.fails("a removed disk does not join again", join(0), "refused")?;
    // Removals that overlap are proposed again after some seconds.
    client.world.run_for(WAITS_MS_MAX)?;
    let has_none = |world: &World| {
        world.shared.borrow().exchange.members.get(&host).is_some_and(|members| members.iter().count() == before)
    };
    client.wait_until("absent members lose their places", has_none)?;
    fill_members(client)?;
    client.wait_until("removed members are forgotten", has_none)
}

/// A removed member is listed until all groups have reported that it is gone. If one cannot, the
/// list grows to its limit.
fn fill_members(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let (host, groups) = (client.host, client.plan.groups);
    let mut leaders = all_groups(groups).filter_map(|group| client.world.leader_host(group));
    let silent = leaders.find(|&leader| leader != host).ok_or(Stop::Interrupted)?;
    client.world.stall_store(silent, STALL_MS);
    for number in (1..=MEMBERS_MAX).map(|number| JOINS_PENDING_MAX + number) {
        let answer = client.request(absent_join(host, number))?;
        let listed = read_members(client)?.iter().count();
        ensure("members are bounded", listed <= MEMBERS_MAX, listed)?;
        if has_code(&answer, "quota_exceeded") {
            return Ok(());
        }
        remove_absent(client, number)?;
    }
    Err(Stop::Interrupted)
}

/// Returns the join of a node at a port of `host` where nothing listens.
fn absent_join(host: usize, number: usize) -> Operation {
    let (name, address) = (format!("absent-{number}"), address_after(host, 1_000 + number as u64));
    let incarnation = Some(Incarnation(u64::MAX / 2 - number as u64));
    Operation::Write(Command::system(SystemWrite::Join { name, address, incarnation, never_votes: false }))
}

fn remove_absent(client: &mut DrillClient<'_>, number: usize) -> Result<(), Stop> {
    let members = read_members(client)?;
    let absent = members.iter().find(|member| member.name == format!("absent-{number}"));
    let member = absent.ok_or_else(|| broken("a join takes a place", &members))?.id;
    client.succeeds(Operation::Write(Command::system(SystemWrite::Leave { member }))).map(drop)
}

pub(super) fn read_members(client: &mut DrillClient<'_>) -> Result<Members, Stop> {
    match client.succeeds(Operation::Read(SYSTEM_GROUP, ReadMode::Linearizable, ReadOp::Members))? {
        Reply::Members { members, .. } => Ok(Members::clone(&members)),
        reply => Err(broken("the members are read", reply)),
    }
}

fn all_know(world: &World, members: &Members) -> bool {
    let shared = world.shared.borrow();
    let knows = |host| shared.exchange.members.get(&host).map(Arc::as_ref) == Some(members);
    world.member_hosts().into_iter().all(knows)
}

/// Returns joins with the name of a member, and with its disk if that is listed. Its address is of
/// no use here, because it may move.
fn conflicting_joins(member: &Member) -> impl Iterator<Item = SystemWrite> {
    let join = |name: &str, incarnation| SystemWrite::Join {
        name: name.to_owned(),
        address: "elsewhere:1".to_owned(),
        incarnation: Some(incarnation),
        never_votes: false,
    };
    let with_disk =
        member.incarnation.into_iter().flat_map(move |disk| [join(&member.name, disk), join("another", disk)]);
    with_disk.chain([join(&member.name, Incarnation(1))])
}
