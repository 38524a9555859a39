//! The inputs of a shard: requests, messages, completions of its outputs, and time.

use std::sync::Arc;

use drey_types::disk_space::DiskSpace;
use drey_types::operation::Request;
use drey_types::system::Members;
use drey_types::{NodeId, RequestId, Ticket};

use crate::config::LiveSettings;
use crate::log::SegmentId;
use crate::storage_jobs::job::StorageDone;
use crate::wire::envelope::Envelope;

/// An input. The caller passes inputs to [`crate::Shard::step`] in the order in which things
/// happened.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// A request of this node. It is answered by exactly one `Output::Reply`.
    Request(RequestId, Request),
    /// A message from a peer.
    Message(NodeId, Envelope),
    /// There is a link to the peer, with this format. Messages that are sent from now on may
    /// arrive.
    PeerUp(NodeId, u16),
    /// The link to the peer broke. Messages that were sent may be lost.
    PeerDown(NodeId),
    /// No process listens at the peer's address, so the peer has probably stopped. Other nodes may
    /// still reach it.
    PeerGone(NodeId),
    /// The members of the cluster, from the shard of this node that has the system group.
    Members(Arc<Members>),
    /// This node is about to stop. The shard transfers its leadership.
    HandOver,
    /// The log write with this ticket is on disk.
    LogSynced(Ticket),
    /// The log write with this ticket failed. The shard stops.
    LogFailed(Ticket, String),
    /// The segment is preallocated and its header is on disk, so it can be written to.
    SegmentReady(SegmentId),
    /// The result of a storage job.
    Storage(StorageDone),
    /// The free space on the node's disks. Sent at the start, and then regularly.
    DiskSpace(DiskSpace),
    /// The operator has changed these settings.
    Settings(LiveSettings),
    /// Time has passed. Sent if there was no other input for a tick.
    Tick,
}
