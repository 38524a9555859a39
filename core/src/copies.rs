//! What a shard and its caller exchange about copies.
//!
//! A **copy** brings a member up to date that the leader's log no longer reaches: with a snapshot,
//! and with the entries after it. A leader writes these entries to a **spool** when its log drops
//! them. The spool is a set of blocks on disk, which nobody needs after a restart.
//!
//! A caller that has a spool calls [`Shard::enable_spool`](crate::Shard::enable_spool), and
//! performs the jobs of [`Effects::spool`](crate::Effects::spool).

use std::fmt;

pub use crate::log::spool_block::SpoolBlock;
use bytes::Bytes;
use drey_machine::keys::SUFFIX_BYTES_MAX;
use drey_types::codec::{Codec, DecodeError, codec};
use drey_types::limits::MEMBERS_MAX;
use drey_types::{GroupId, LogIndex, NodeId, Term, Ticket};

use crate::raft::NUMBER_MAX;

/// The most warnings that wait for a caller.
const WARNINGS_MAX: usize = 64;

/// A job for the spool. Jobs may run in any order, and need no sync.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpoolJob {
    /// Keeps a block under this ticket. Completed by `Written` or `Failed`.
    Write(Ticket, SpoolBlock),
    /// Completed by `Read` or `Failed`.
    Read(Ticket),
    /// Frees the space of a block that was written. It has no result.
    Delete(Ticket),
}

/// The result of a [`SpoolJob`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpoolDone {
    /// The block can be read.
    Written(Ticket),
    /// The block, as it was written.
    Read(Ticket, SpoolBlock),
    /// The job has failed for this reason. That ends the copies that need the block, and no more.
    Failed(Ticket, String),
}

/// The progress of a copy that this node sends or receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CopyStatus {
    /// The group that is copied.
    pub group: GroupId,
    /// The leader.
    pub from: NodeId,
    /// The member that gets the copy.
    pub to: NodeId,
    /// What happens now.
    pub stage: CopyStage,
    /// Whether it waits because the member receives another snapshot first.
    pub waits_for_turn: bool,
    /// The part of the snapshot that has arrived. A receiver counts from its start.
    pub snapshot_bytes: u64,
    /// The size of the entries that the member lacks after the snapshot. Only the leader knows it.
    pub backlog_bytes: u64,
    /// The time since the copy began.
    pub elapsed_ms: u64,
}

/// The stages of a copy, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CopyStage {
    /// The member receives another snapshot first, or has no link.
    Waiting,
    /// The snapshot is under way.
    Snapshot,
    /// The member has the whole snapshot, and replaces its state.
    Installing,
    /// The member gets entries from the spool.
    CatchingUp,
}

impl fmt::Display for CopyStage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            CopyStage::Waiting => "waiting",
            CopyStage::Snapshot => "snapshot",
            CopyStage::Installing => "installing",
            CopyStage::CatchingUp => "catching_up",
        })
    }
}

/// A warning for the operator about the copy of a group to or from a peer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CopyWarning {
    /// The group.
    pub group: GroupId,
    /// The other end.
    pub peer: NodeId,
    /// What is wrong.
    pub problem: CopyProblem,
}

/// What is wrong with a copy.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum CopyProblem {
    /// Its progress is lost.
    BeginsAgain(RestartReason),
    /// Clients have lately written more than the member has received.
    CannotKeepUp {
        /// See [`CopyStatus::backlog_bytes`].
        backlog_bytes: u64,
    },
}

/// Why a copy must begin again.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RestartReason {
    /// The member has made no progress for long.
    NoProgress,
    /// The member has refused a chunk, or has lost what it had received.
    Refused,
    /// The member is slower than the writes, and far behind.
    TooSlow,
    /// The log has dropped entries, and the node has no spool.
    NoSpool,
    /// The spool would endanger the reserve of the disk.
    DiskSpace,
    /// The spool's disk has failed, or is too slow.
    SpoolFailed(String),
    /// On the receiver: another snapshot takes the place of the one that it has in part.
    Replaced,
}

impl fmt::Display for CopyProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CopyProblem::BeginsAgain(reason) => write!(f, "a copy has to begin again: {reason}"),
            CopyProblem::CannotKeepUp { backlog_bytes } => write!(
                f,
                "a copy cannot keep up with the writes, of which it lacks {} KiB: check the member's disk and network, \
                 and --snapshot-rate",
                backlog_bytes >> 10
            ),
        }
    }
}

impl fmt::Display for RestartReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RestartReason::NoProgress => "the member has made no progress for too long",
            RestartReason::Refused => "the member has refused or lost a part of it; its disk may be full",
            RestartReason::TooSlow => "the member is slower than the writes",
            RestartReason::NoSpool => "the later writes do not fit into memory, and this node keeps nothing on disk",
            RestartReason::DiskSpace => "this node has too little disk space to keep the later writes",
            RestartReason::SpoolFailed(why) => return write!(f, "cannot keep the later writes on disk: {why}"),
            RestartReason::Replaced => "the leader sends another snapshot",
        })
    }
}

/// The place in a snapshot at which a chunk begins. The default is the start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ChunkStart {
    pub(crate) chunk: u64,
    /// The last key of the chunks before it, without its generation.
    pub(crate) after_key: Bytes,
}

/// A message between the replicas of a group about their copies.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CopyMessage {
    pub(crate) group: GroupId,
    pub(crate) body: CopyBody,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum CopyBody {
    /// All copies of the leader of this term.
    Sending { term: Term, copies: Vec<SentCopy> },
    /// Answers a chunk of this transfer: the receiver has the same snapshot up to another place. It has counted
    /// these bytes since its own start.
    Staged { transfer: u64, start: ChunkStart, bytes: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SentCopy {
    pub to: NodeId,
    /// The receiver needs the entries after this one.
    pub after: LogIndex,
    /// It also needs the snapshot at that entry.
    pub has_snapshot: bool,
}

codec! { struct ChunkStart { chunk, after_key } }
codec! { struct SentCopy { to, after, has_snapshot } }
codec! { enum CopyBody { 0: Sending { term, copies }, 1: Staged { transfer, start, bytes } } }

impl CopyMessage {
    pub(crate) fn decode(group: GroupId, bytes: Bytes) -> Result<CopyMessage, DecodeError> {
        let body = CopyBody::from_bytes(bytes)?;
        let is_possible = match &body {
            CopyBody::Sending { copies, .. } => copies.len() <= MEMBERS_MAX,
            CopyBody::Staged { start, bytes, .. } => {
                start.chunk.max(*bytes) < NUMBER_MAX && start.after_key.len() <= SUFFIX_BYTES_MAX
            }
        };
        if is_possible {
            Ok(CopyMessage { group, body })
        } else {
            Err(DecodeError::Malformed("a copy that no group has"))
        }
    }
}

/// The outputs of a shard's copies, until the end of the turn.
#[derive(Default)]
pub(crate) struct CopyOutputs {
    /// Whether the caller performs `jobs` and `seeks`, and sends `messages`. Otherwise there are none.
    pub has_spool: bool,
    pub jobs: Vec<SpoolJob>,
    /// Open snapshots, and the chunks at which they continue.
    pub seeks: Vec<(Ticket, ChunkStart)>,
    pub messages: Vec<(NodeId, CopyMessage)>,
    pub warnings: Vec<CopyWarning>,
}

impl CopyOutputs {
    pub(crate) fn warn(&mut self, group: GroupId, peer: NodeId, problem: CopyProblem) {
        if self.warnings.len() < WARNINGS_MAX {
            self.warnings.push(CopyWarning { group, peer, problem });
        }
    }
}
