//! Membership changes and leadership transfers. The callers check the permissions.

use std::fmt;
use std::sync::Arc;

use drey_core::limits::NODE_NAME_BYTES_MAX;
use drey_core::operation::{Operation, ReadMode};
use drey_core::placement::all_groups;
use drey_core::printable::printable;
use drey_core::system::{Members, SystemWrite};
use drey_core::{Error, GroupId, NodeId};

use super::Ask;
use super::requests;
#[cfg(feature = "join")]
pub use crate::membership::add_member::{Joined, NewMember, join};
use drey_core::name::BucketName;

/// A reference to a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberRef {
    /// By its id.
    Id(NodeId),
    /// By its name.
    Name(String),
}

impl fmt::Display for MemberRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MemberRef::Id(id) => id.fmt(f),
            MemberRef::Name(name) => f.write_str(name),
        }
    }
}

/// Starts to remove a member. Returns its id and the current members. The removal is complete once
/// the member is not among them.
pub async fn remove<A: Ask>(node: &A, member: MemberRef) -> Result<(NodeId, Arc<Members>), Error> {
    let member = match member {
        MemberRef::Id(id) => id,
        // In this node's own list, the name may still belong to a member that was replaced.
        MemberRef::Name(name) => find_now(node, &name).await?,
    };
    let reply = requests::write(node, BucketName::DEFAULT, None, SystemWrite::Leave { member }).await?;
    Ok((reply.id, reply.members))
}

/// Finds a member by its name: first in the list that this node knows, which needs no leader, then
/// in the system group.
pub async fn find<A: Ask>(node: &A, name: &str) -> Result<NodeId, Error> {
    let known = node.status().await?.members;
    if let Some(member) = known.into_iter().find(|member| member.name == name) {
        return Ok(member.id);
    }
    find_now(node, name).await
}

/// Finds a member by its name in the system group.
async fn find_now<A: Ask>(node: &A, name: &str) -> Result<NodeId, Error> {
    let members = members_now(node).await?;
    let named = members.iter().find(|member| member.name == name).map(|member| member.id);
    named.ok_or_else(|| Error::NotFound(format!("there is no member named {:?}", printable(name, NODE_NAME_BYTES_MAX))))
}

/// Reads the current members from the system group, which needs a quorum.
pub(crate) async fn members_now<A: Ask>(node: &A) -> Result<Arc<Members>, Error> {
    Ok(requests::read(node, ReadMode::Linearizable, requests::Members {}).await?.members)
}

/// Requests that a member becomes the leader of one group, or of all groups. Best effort: the
/// status shows the outcome.
pub async fn transfer_leader<A: Ask>(node: &A, to: NodeId, group: Option<GroupId>) -> Result<(), Error> {
    if !node.status().await?.members.iter().any(|member| member.id == to) {
        return Err(Error::NotFound(format!("there is no member with the id {to}")));
    }
    let groups: Vec<GroupId> = match group {
        Some(group) if group.0 > node.groups() => {
            return Err(Error::NotFound(format!("there is no group {group}: the last one is {}", node.groups())));
        }
        Some(group) => vec![group],
        None => all_groups(node.groups()).collect(),
    };
    for group in groups {
        node.request(Operation::Transfer(group, to)).await?;
    }
    Ok(())
}
