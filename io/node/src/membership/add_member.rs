//! A member's side of a join: it checks the new node, and adds it to the system group.

use std::sync::Arc;

use drey_core::operation::{Command, Operation, ReadMode, ReadOp};
use drey_core::placement::SYSTEM_GROUP;
use drey_core::system::{Members, SystemWrite, check_address, check_name};
use drey_core::{Error, Incarnation, NodeId};

use super::invitee::Invitation;
use super::inviter::InvitedMember;
use crate::calls::Ask;
use crate::calls::members::members_now;
use crate::calls::requests::{FromReply, MembersReply};
use crate::node::handle::NodeHandle;
use crate::status::NodeStatus;

/// A node that is to become a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewMember {
    /// Its name, unique among the members.
    pub name: String,
    /// The address at which the other members reach it, `host:port`.
    pub address: String,
    /// The id of the cluster that the node wants to join, if it names one.
    pub cluster: Option<String>,
    /// The incarnation of its data directory, if the node itself asks to join. It may repeat the
    /// request. Without an incarnation, a running node is to be invited.
    pub incarnation: Option<Incarnation>,
    /// Whether it stays a read replica. An invited node decides this itself.
    pub non_voting: bool,
    /// The newest data format that it reads. An invited node reports it itself.
    pub format: u16,
}

impl NewMember {
    /// Returns a running node that is to be invited.
    pub fn invited(name: String, address: String) -> NewMember {
        NewMember { name, address, cluster: None, incarnation: None, non_voting: false, format: 0 }
    }
}

/// What a new member learns about its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    /// Its id.
    pub id: NodeId,
    /// The id of the cluster.
    pub cluster: String,
    /// All members, including this one.
    pub members: Arc<Members>,
    /// The number of groups that hold buckets.
    pub groups: u32,
    /// The cluster's epoch.
    pub epoch: u64,
    /// Whether it was already a member before this call.
    pub already_member: bool,
}

impl NodeHandle {
    /// Adds a running node to this cluster, under this name, and waits until it has joined. It must
    /// be a standalone node without data, and serve gRPC at this address, as `drey start` does.
    ///
    /// # Errors
    /// [`Error::Refused`] if the node has data, or if none answers at the address. The message says
    /// what to do.
    pub async fn join(&self, name: &str, address: &str) -> Result<(), Error> {
        let (name, address) = (name.to_owned(), address.to_owned());
        join(self, NewMember::invited(name, address)).await.map(drop)
    }
}

/// Adds a node to the cluster.
pub async fn join<A: Ask>(node: &A, new: NewMember) -> Result<Joined, Error> {
    let status = node.status().await?;
    if let Some(other) = new.cluster.as_ref().filter(|cluster| **cluster != status.cluster) {
        return Err(Error::Refused(format!("this is cluster {}, not {other}", status.cluster)));
    }
    if let Some(member) = status.members.iter().find(|member| member.address.is_empty()) {
        return Err(Error::Refused(format!(
            "{} was created without an address, so no other node can connect to it: start a new node with one \
             (--listen), and copy the data to it",
            member.name
        )));
    }
    let (operation, invited) = match new.incarnation {
        None => {
            let invited = invite(node, &status, new).await?;
            (Operation::Read(SYSTEM_GROUP, ReadMode::Linearizable, ReadOp::Members), Some(invited))
        }
        // No member could connect to it.
        Some(_) if new.format < status.format => {
            return Err(Error::Refused(format!(
                "its version of drey is too old: it reads data formats up to {}, and the cluster \
                 uses {}. Start a newer one",
                new.format, status.format
            )));
        }
        incarnation => {
            let NewMember { name, address, non_voting: never_votes, .. } = new;
            let write = SystemWrite::Join { name, address, incarnation, never_votes };
            (Operation::Write(Command::system(write)), None)
        }
    };
    let MembersReply { id, members } = MembersReply::from_reply(node.request(operation).await?)?;
    Ok(Joined {
        id: invited.map_or(id, |invited| NodeId(invited.id)),
        cluster: status.cluster,
        members,
        groups: node.groups(),
        epoch: status.epoch,
        already_member: invited.is_some_and(|invited| invited.already_member),
    })
}

/// Invites a running node, unless it is already a member.
async fn invite<A: Ask>(node: &A, status: &NodeStatus, new: NewMember) -> Result<InvitedMember, Error> {
    let NewMember { name, address, .. } = new;
    check_name(&name)?;
    check_address(&address)?;
    // This read fails without a quorum. The cluster could not add the node then, so the node must
    // not give up its own cluster.
    let members = members_now(node).await?;
    if let Some(member) = members.iter().find(|member| member.name == name || member.address == address) {
        let is_same = member.name == name && member.address == address && member.leaving.is_none();
        if is_same && status.is_reachable(member.id) {
            return Ok(InvitedMember { id: member.id.0, already_member: true });
        }
        return Err(member.refuse_other(&name, &address));
    }
    let stay = members.iter().filter(|member| member.leaving.is_none());
    let seeds = stay.map(|member| member.address.clone()).collect();
    node.invite(Invitation { name, address, cluster: status.cluster.clone(), seeds }).await
}
