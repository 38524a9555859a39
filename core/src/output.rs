//! The outputs of a shard: everything that its caller does for it. The caller performs them in this
//! order. Some are completed by an [`Input`](crate::Input).

use std::sync::Arc;

use bytes::Bytes;
use drey_types::disk_space::{DiskSpace, DiskSpaceLevel};
use drey_types::error::Error;
use drey_types::operation::{Command, Reply};
use drey_types::system::Members;
use drey_types::{GroupId, LogIndex, NodeId, RequestId, Term, Ticket};

use crate::copies::{ChunkStart, CopyWarning, SpoolJob};
use crate::log::{LogOutput, LogWrite, SegmentId};
use crate::storage_jobs::DivergentData;
use crate::storage_jobs::job::StorageJob;
use crate::wire::envelope::Envelope;

/// An output.
#[derive(Debug)]
pub enum Output {
    /// Write these bytes to the log and sync them. Completed by `LogSynced` or `LogFailed`. There
    /// is never more than one write under way.
    WriteLog(Ticket, LogWrite),
    /// Prepare a segment: preallocate it with zeros, or recycle an old one, and write and sync its
    /// header. Completed by `SegmentReady`.
    PrepareSegment(SegmentId),
    /// Delete or recycle a segment.
    ReleaseSegment(SegmentId),
    /// This shard no longer needs the logs of earlier epochs, because the current log has all of it
    /// on disk. Once every shard of the node has said so, delete or recycle the segments of earlier
    /// epochs. Sent once.
    ReleaseEarlierEpochs,
    /// Send a message to a peer. Messages to the same peer stay in order. Without a link, the
    /// message is dropped.
    Send(NodeId, Envelope),
    /// Pass this job to the storage worker. Completed by `Storage`.
    Storage(StorageJob),
    /// Send `Input::Members` to every shard of this node, also to this one.
    Members(Arc<Members>),
    /// Keep links to these members, and to no others.
    Link(Arc<Members>),
    /// Send this write to the shard of its group, and drop the answer.
    Submit(Command),
    /// Run a turn after this number of milliseconds, because something is due before the next tick.
    Wake(u64),
    /// Answer a request.
    Reply(RequestId, Result<Reply, Error>),
    /// Write this event to the node's log, and count it in the metrics.
    Report(Event),
}

impl From<LogOutput> for Output {
    fn from(output: LogOutput) -> Output {
        match output {
            LogOutput::Write(ticket, write) => Output::WriteLog(ticket, write),
            LogOutput::PrepareSegment(segment) => Output::PrepareSegment(segment),
            LogOutput::ReleaseSegment(segment) => Output::ReleaseSegment(segment),
            LogOutput::ReleaseEarlierEpochs => Output::ReleaseEarlierEpochs,
        }
    }
}

/// An event for the log of the node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    /// This replica became its group's leader.
    BecameLeader(GroupId, Term),
    /// This replica follows the given leader, or knows none.
    BecameFollower(GroupId, Term, Option<NodeId>),
    /// This new member did not start in time, and is removed.
    JoinTimedOut(NodeId),
    /// All members speak this format. This leader of the system group proposes that the cluster
    /// uses it.
    FormatRaised(u16),
    /// The members of the group changed: its voters, then its learners.
    MembershipChanged(GroupId, Vec<NodeId>, Vec<NodeId>),
    /// A message from a peer was rejected before it reached Raft.
    MessageRejected(NodeId, GroupId, &'static str),
    /// The log's disk has not synced a write for longer than an election timeout. The shard
    /// transfers its leadership.
    LogDiskStalled,
    /// The log's disk responds again, after this time in milliseconds.
    LogDiskRecovered(u64),
    /// The level of free disk space changed.
    DiskSpaceChanged(DiskSpace, DiskSpaceLevel),
    /// The data on this node's disks is damaged or incomplete, so the node must not continue with
    /// it. If the shard stops because of this, `Failed` follows. The node should stop, leave the
    /// cluster, and join it again.
    Damaged(String),
    /// Replicas have applied the same entries, but their states differ.
    ReplicasDiffer {
        /// The group.
        group: GroupId,
        /// The index of the last applied entry.
        index: LogIndex,
        /// The replicas that differ from a majority. Without a majority, all that were compared.
        replicas: Vec<NodeId>,
        /// Whether a majority agrees. Then the states of `replicas` are wrong.
        majority: bool,
    },
    /// This replica has lost entries that it had confirmed to its leader, up to this index: its
    /// disk was rolled back. It takes no part in elections until it has copied these entries again.
    RolledBack(GroupId, NodeId, LogIndex),
    /// Committed entries of this replica differ from those of its leader. It answers no reads and
    /// confirms no entries until it has copied the leader's state.
    Diverged {
        /// The group.
        group: GroupId,
        /// The leader.
        leader: NodeId,
        /// The last entry that both have. `None` if this replica's log does not go back that far.
        common: Option<LogIndex>,
        /// The last entry that was committed on this replica.
        committed: LogIndex,
    },
    /// The store keeps the entries that only this replica has, for `drey recover`. The sum covers
    /// everything that is kept of the group.
    DivergentDataKept(GroupId, DivergentData),
    /// This replica's data differs from a majority. It serves no reads until it has copied the
    /// leader's data.
    FullResync(GroupId),
    /// The shard has stopped for this reason. The node should stop, too.
    Failed(String),
    /// The transfer of the snapshot of this index to this peer has started.
    SnapshotStarted(GroupId, NodeId, LogIndex),
    /// A link is up again, and the transfer of the snapshot of this index continues.
    SnapshotResumed(GroupId, NodeId, LogIndex),
    /// A snapshot has arrived: the group, the peer, its index, its size in bytes, and the duration
    /// of the transfer in milliseconds.
    SnapshotSent(GroupId, NodeId, LogIndex, u64, u64),
    /// This replica has installed the snapshot of this index.
    SnapshotInstalled(GroupId, LogIndex),
    /// The log was truncated up to this index.
    LogTruncated(GroupId, LogIndex),
    /// This replica became its group's leader, and the group's clock moved forward by more than
    /// [`drey_types::limits::CLOCK_JUMP_MS_MAX`]. Keys whose time to live has ended are gone.
    ClockJumped {
        /// The group.
        group: GroupId,
        /// The estimated time before, in milliseconds.
        from_ms: u64,
        /// The time now, in milliseconds.
        to_ms: u64,
    },
}

/// A step of a read index round. Tests check linearizability with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadRound {
    /// The replica has asked its leader for a read index.
    Began(GroupId),
    /// A quorum has confirmed the leader, which had committed the entries up to this index.
    Confirmed(GroupId, LogIndex),
}

/// Performs outputs. The real node and the simulator implement this differently.
pub trait Effects {
    /// Starts to perform an output, without waiting for its end.
    fn perform(&mut self, output: Output);

    /// Observes a read index round, before the outputs of the same turn.
    fn observe(&mut self, _round: ReadRound) {}

    /// Performs an [`Output::Send`] that no request waits for. The message may wait a moment for
    /// others to the same peer, which saves waking that peer.
    fn send_lazily(&mut self, peer: NodeId, envelope: Envelope) {
        self.perform(Output::Send(peer, envelope));
    }

    /// Announces the commands of an entry that is not committed yet, so that
    /// [their keys](drey_machine::view::StateView::keys_to_fetch) can be fetched meanwhile.
    fn announce(&mut self, _group: GroupId, _commands: Bytes) {}

    /// Sends a notice, on the same link as [`Output::Send`]. Only a shard that gets tasks has any.
    fn send_notice(&mut self, _peer: NodeId, _notice: crate::wire::Notice) {}

    /// Starts to [run a round](drey_machine::executor). Only a shard that gets tasks has any.
    fn run_round(&mut self, _round: drey_machine::executor::Round) {}

    /// Starts a job of the spool. Only a shard [with a spool](crate::Shard::enable_spool) has any.
    /// Completed by [`Inbox::spool_done`](crate::Inbox::spool_done).
    fn spool(&mut self, _job: SpoolJob) {}

    /// Lets an open snapshot continue at another chunk, before its next storage job. None of its
    /// jobs is under way. Only a shard with a spool asks for this.
    fn seek_snapshot(&mut self, _ticket: Ticket, _start: ChunkStart) {}

    /// Writes a warning to the node's log.
    fn warn_of_copy(&mut self, _warning: CopyWarning) {}
}
