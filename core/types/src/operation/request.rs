//! A request to a shard.

use super::{Command, ReadOp};
#[cfg(doc)]
use super::{Reply, ShardStatus};
use crate::types::{GroupId, NodeId};

/// A request with its deadline.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Request {
    /// When the request fails with `deadline_exceeded`, on the clock of [`crate::Tick::mono_ms`].
    pub deadline_ms: u64,
    /// The operation.
    pub operation: Operation,
}

/// An operation. The caller must send it to the shard that [`crate::placement`] names.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    /// A write, which goes through the log of the bucket's group.
    Write(Command),
    /// A read from this node's store. A linearizable read goes to the leader's store if this node's
    /// state is behind or wrong.
    Read(GroupId, ReadMode, ReadOp),
    /// Transfers the leadership of a group to a member, which must be a voter and up to date. This
    /// is best effort: a later status shows the result. Returns [`Reply::Done`].
    Transfer(GroupId, NodeId),
    /// Returns this shard's view of its groups, without waiting.
    Status,
    /// Makes this shard refuse all writes as `not_ready`, or accept them again. Returns the same as
    /// [`Operation::Status`]. The only node of a cluster pauses the writes on all its shards before
    /// it leaves that cluster for another one, so that [`ShardStatus::is_written_to`] does not
    /// change any more.
    PauseWrites(bool),
}

/// How fresh a read must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ReadMode {
    /// The read sees every write that was acknowledged before it began.
    #[default]
    Linearizable,
    /// The read sees this node's state, which may be stale.
    Local,
}

impl Operation {
    /// Returns the group that the operation is for, if there are `groups` groups. None: any shard
    /// can do it.
    pub fn group(&self, groups: u32) -> Option<GroupId> {
        match self {
            Operation::Write(command) => Some(command.group(groups)),
            Operation::Read(group, ..) | Operation::Transfer(group, _) => Some(*group),
            Operation::Status | Operation::PauseWrites(_) => None,
        }
    }
}
