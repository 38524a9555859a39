//! The state of the system group, which is group 0: the members of the cluster, and the identities
//! that may use it. And the rules by which all other groups follow the members.
//!
//! Group 0 decides who is a member, through its log. Each node passes the members on to its shards,
//! where each group's leader moves its own group towards them, one change at a time
//! ([`reconcile`]). A leaving member remains one until every group has removed it. Only then is it
//! forgotten, and its id is never used again.

pub mod access;
mod backup_setting;
mod backup_state;
mod changes;
mod encoding;
pub mod fencing;
pub mod format_upgrade;
mod identities;
mod members;
pub mod preflight;
pub mod regions;
mod revoked;
pub mod votes;
mod write;

pub use access::directory::Identities;
pub use backup_setting::BackupSetting;
pub use backup_state::Destination;
pub use backup_state::{BackupChange, BackupState};
pub use identities::{Grant, Identity, Permission, TokenHash};
pub use members::PeerStatus;
pub use members::{Founder, Member, Members, Vote, check_address, check_name};

use crate::types::{GroupId, Incarnation, NodeId};

/// A write to the system group. Returns [`crate::operation::Reply::Members`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SystemWrite {
    /// Adds a member. Repeating it with the same incarnation changes nothing.
    Join {
        /// Its name, unique among the members.
        name: String,
        /// Where the other members reach it.
        address: String,
        /// The incarnation of its data directory. None: reserves a place, which a node with this
        /// name and address may take.
        incarnation: Option<Incarnation>,
        /// Whether it stays a read replica for ever.
        never_votes: bool,
    },
    /// Gives a read replica a vote. Only the system group's leader proposes it. Does nothing if the
    /// members have changed since.
    GiveVote {
        /// The read replica.
        member: NodeId,
        /// The version of the members whose votes were counted: see [`Members::changes`].
        changes: u64,
    },
    /// Changes a member's address. A node has reached the member at the new one.
    Move {
        /// The member.
        member: NodeId,
        /// Where the other members reach it.
        address: String,
    },
    /// Removes a member from every group.
    Leave {
        /// The member.
        member: NodeId,
    },
    /// Records that a group has removed a leaving member. That group's leader sends it.
    Left {
        /// The member.
        member: NodeId,
        /// The group.
        group: GroupId,
    },
    /// Raises the format that the cluster uses (see [`crate::format`]). Only the system
    /// group's leader proposes it. Does nothing if the members have changed since.
    RaiseFormat {
        /// The new format.
        format: u16,
        /// The version of the members who all support it: see [`Members::changes`].
        changes: u64,
    },
    /// Adds an identity that may use the cluster.
    CreateIdentity {
        /// The new identity.
        identity: Identity,
        /// Whether to do nothing if there is one already.
        only_first: bool,
    },
    /// Removes an identity.
    RevokeIdentity {
        /// Its name.
        name: String,
    },
}
