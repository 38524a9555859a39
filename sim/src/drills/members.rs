//! A drill with wrong claims about the members.

use std::sync::Arc;

use drey_core::Incarnation;
use drey_core::operation::{Command, Operation, ReadMode, ReadOp, Reply};
use drey_core::placement::SYSTEM_GROUP;
use drey_core::system::{Member, Members, SystemWrite};
use drey_core::wire::{Body, Envelope};

use super::driller::{Driller, Stop, broken, ensure};
use crate::scenarios::with_changes;
use crate::world::World;

/// How long a node may believe a false list of members.
const BELIEVED_MS_MAX: u64 = 30_000;
/// The pause between two writes to the system group.
const PAUSE_MS: u64 = 100;
/// A number of changes that is never reached.
const FALSE_CHANGES: u64 = 1 << 40;

/// Nodes without a leader believe a false list of members. They must drop it, although joins that
/// are refused keep the system group busy.
pub(super) fn false_members(driller: &mut Driller<'_>) -> Result<(), Stop> {
    let (hosts, members) = (driller.world.member_hosts(), read_members(driller)?);
    let lie = with_changes(&members, FALSE_CHANGES).ok_or_else(|| broken("members are encoded", &members))?;
    let until_ms = driller.world.now_ms() + BELIEVED_MS_MAX;
    driller.world.stop(&hosts);
    driller.world.start(&hosts);
    driller.world.run_until(|world| world.are_all_up() || world.now_ms() >= until_ms)?;
    for (&sender, &victim) in hosts.iter().zip(hosts.iter().cycle().skip(1)) {
        let envelope = Envelope { group: SYSTEM_GROUP, body: Body::Members(Arc::clone(&lie)) };
        driller.world.send_false_message(sender, victim, envelope);
    }
    driller.world.run_for(PAUSE_MS)?;
    if all_know(driller.world, &members) {
        // Nobody has believed it.
        return Err(Stop::Interrupted);
    }
    let joins: Vec<SystemWrite> = members.iter().flat_map(conflicting_joins).collect();
    loop {
        for join in joins.iter().cloned() {
            driller.fails("nobody takes the place of a member", Operation::Write(Command::system(join)), "refused")?;
            driller.world.run_for(PAUSE_MS)?;
        }
        let members = read_members(driller)?;
        if all_know(driller.world, &members) {
            return Ok(());
        }
        ensure("a false list of members is dropped", driller.world.now_ms() < until_ms, members)?;
    }
}

fn read_members(driller: &mut Driller<'_>) -> Result<Members, Stop> {
    match driller.succeeds(Operation::Read(SYSTEM_GROUP, ReadMode::Linearizable, ReadOp::Members))? {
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
