//! The messages between the replicas of a group.

use std::sync::Arc;

use bytes::Bytes;
use drey_types::disk_space::DiskSpaceLevel;
use drey_types::error::Error;
use drey_types::operation::{Command, ReadOp, Reply};
use drey_types::system::Members;
use drey_types::{GroupId, LogIndex, NodeId, Term};

use crate::clock_report::ClockReport;
use crate::raft::Message;
use crate::storage_jobs::SnapshotMeta;

/// A message between the replicas of one group.
#[derive(Clone, Debug, PartialEq)]
pub struct Envelope {
    /// The group.
    pub group: GroupId,
    /// The content.
    pub body: Body,
}

/// The content of a message.
#[derive(Clone, Debug, PartialEq)]
pub enum Body {
    /// A message of Raft.
    Raft(Message),
    /// A write, forwarded to the leader.
    Forward {
        /// Chosen by the sender. The reply repeats it.
        id: u64,
        /// How long the request is valid, in milliseconds.
        deadline_in_ms: u64,
        /// The write. The sender keeps it, in case that the peer does not propose it.
        command: std::sync::Arc<Command>,
    },
    /// A linearizable read that the sender's replica cannot answer soon, or the next page of a scan
    /// that began this way.
    Read {
        /// As in [`Body::Forward`].
        id: u64,
        /// How long the request is valid, in milliseconds.
        deadline_in_ms: u64,
        /// The read.
        op: ReadOp,
    },
    /// The reply to a forwarded write or read.
    ForwardReply {
        /// The id of the request.
        id: u64,
        /// The reply.
        reply: Result<Reply, Error>,
    },
    /// Asks the leader to transfer its leadership to this member, or that member to keep it.
    Transfer {
        /// The new leader.
        to: NodeId,
    },
    /// The members, as far as the sender knows. For a node that was away while they changed.
    Members(Arc<Members>),
    /// Reports the level of the sender's free disk space to its leader, or to its followers.
    DiskSpace(DiskSpaceLevel),
    /// Asks a replica for the hash of a part of its state, which the leader compares (see
    /// `replica::scrub`).
    Scrub {
        /// The part is read right after this entry was applied.
        index: LogIndex,
        /// The term of the entry, which is also the leader's.
        term: Term,
        /// Where the part begins.
        position: Bytes,
        /// About how long the part is.
        bytes_max: u64,
    },
    /// The answer to [`Body::Scrub`].
    Scrubbed {
        /// As in the request.
        index: LogIndex,
        /// As in the request.
        term: Term,
        /// The hash of the part.
        hash: u64,
    },
    /// Asks a replica to fetch the leader's state, because its own is lost or differs from a
    /// majority.
    Differs {
        /// The leader's term.
        term: Term,
    },
    /// A part of a snapshot.
    SnapshotChunk {
        /// Identifies the transfer. Chosen by the sender.
        transfer: u64,
        /// The metadata of the whole snapshot.
        meta: SnapshotMeta,
        /// The number of the chunk, counted from 0.
        chunk: u64,
        /// Whether it is the last one.
        last: bool,
        /// The content.
        data: Bytes,
    },
    /// The receiver's answer to a chunk.
    SnapshotAck {
        /// As in the chunk.
        transfer: u64,
        /// As in the chunk.
        chunk: u64,
        /// Whether the receiver wants more. If not, the sender gives up.
        accepted: bool,
    },
    /// Requests a clock report. Sent by a leader that needs the wall clocks, and by a replica that
    /// has had no report from its present leader.
    ClockRequest {
        /// The sender's term, or the number of a leader's later survey of the wall clocks.
        round: Term,
    },
    /// The answer to [`Body::ClockRequest`]. A leader also sends it without a request, as soon as
    /// it knows the time, and so does a follower whose wall clock may have been set.
    ClockReport {
        /// The round in the request. Without a request: the leader's term, or 0 from a follower.
        round: Term,
        /// The report.
        told: ClockReport,
    },
}
