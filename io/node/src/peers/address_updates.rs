//! Updates the list of members after a member has moved to another address.

use std::time::Duration;

use drey_core::format::FORMAT_WITH_MOVES;
use drey_core::operation::{Command, Operation};
use drey_core::system::{Member, SystemWrite};

use crate::ClientId;
use crate::runtime;
use crate::shard::handle::ShardHandle;

const WRITE_WITHIN_MS: u64 = 2_000;
const PAUSE: Duration = Duration::from_secs(1);

/// Updates the address of a single node. In larger clusters, the peers notice that a member has
/// moved.
pub(crate) async fn update_own_address(handle: &ShardHandle) {
    let shared = &handle.node.shared;
    let members = loop {
        match shared.roster.certain_members() {
            (members, true) => break members,
            _ => runtime::sleep(PAUSE).await,
        }
    };
    let own = members.get(shared.node()).filter(|own| own.address != shared.address);
    if let Some(own) = own.filter(|_| shared.roster.is_alone() && !shared.address.is_empty()) {
        update_address(handle, own, &shared.address).await;
    }
}

/// Writes a member's new address to the system group. Repeats this until the list of members has
/// the address, or a third one.
pub(crate) async fn update_address(handle: &ShardHandle, member: &Member, address: &str) {
    let shared = &handle.node.shared;
    let is_listed = || shared.roster.members().get(member.id).is_some_and(|listed| listed.address == member.address);
    while is_listed() {
        // Older versions cannot read such a write. They also learn the address from the member
        // itself.
        if shared.roster.members().format() < FORMAT_WITH_MOVES {
            runtime::sleep(PAUSE).await;
            continue;
        }
        let write = SystemWrite::Move { member: member.id, address: address.to_owned() };
        match handle.request(ClientId::default(), Operation::Write(Command::system(write)), WRITE_WITHIN_MS).await {
            Ok(_) => tracing::info!(member = member.name, from = member.address, to = address, "a member has moved"),
            Err(error) => tracing::debug!(%error, "cannot update the address of a member yet"),
        }
        runtime::sleep(PAUSE).await;
    }
}
