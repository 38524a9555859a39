//! The jobs of the storage thread, and their results.

use std::sync::Arc;

use bytes::Bytes;
use drey_machine::apply::{AppliedClock, Committed};
use drey_machine::{BucketBounds, Digest};
use drey_types::error::Error;
use drey_types::name::BucketName;
use drey_types::operation::{Command, ReadOp, Reply};
use drey_types::store::StoreError;
use drey_types::system::Members;
use drey_types::{GroupId, LogIndex, Ticket};

use super::{DivergentData, Origin, SnapshotMeta};

/// A read and the ticket under which its reply is returned.
pub type TicketedRead = (Ticket, ReadOp);

/// A job for the storage thread.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum StorageJob {
    /// Applies entries in order. The applied index changes in the same batch as the data.
    Apply {
        /// The group.
        group: GroupId,
        /// Consecutive entries. Those that were applied before are skipped.
        entries: Vec<Committed>,
    },
    /// Reads from a state that has all entries that the shard knows as applied.
    Read {
        /// The group.
        group: GroupId,
        /// The reads. All replies are returned together.
        reads: Vec<TicketedRead>,
        /// [`crate::Tick::mono_ms`] when the job was created. Idle views are closed by it.
        now_ms: u64,
        /// An estimate of the group's clock, used only to compute the remaining times to live.
        clock_ms: u64,
    },
    /// Makes the changes of all ended jobs durable. After [`StorageDone::Persisting`], this job
    /// only checks whether that persist has ended.
    Persist,
    /// Removes unreachable keys: those of dropped buckets, replaced generations and unfinished
    /// snapshots. Also continues to count the sizes of buckets with a bound.
    Purge {
        /// The group.
        group: GroupId,
        /// The maximum number of keys to remove.
        limit: usize,
    },
    /// Opens a view of the group, to send it as a snapshot.
    SnapshotOpen {
        /// The group.
        group: GroupId,
        /// The number of the view in the following jobs.
        ticket: Ticket,
    },
    /// Reads the next chunk of an open snapshot.
    SnapshotRead {
        /// The ticket of `SnapshotOpen`.
        ticket: Ticket,
        /// The approximate size of the chunk.
        bytes_max: usize,
    },
    /// Closes the view of a snapshot.
    SnapshotClose {
        /// The ticket of `SnapshotOpen`.
        ticket: Ticket,
    },
    /// Computes the digest of a part of a group's state, to compare it with other replicas.
    Scrub {
        /// The group.
        group: GroupId,
        /// The applied index at which the replicas are compared.
        index: LogIndex,
        /// The position at which the part begins: see [`drey_machine::Machine::digest`].
        position: Bytes,
        /// The approximate size of the part.
        bytes_max: u64,
    },
    /// Writes one received chunk beside the present state, which continues to serve. Chunk 0 begins
    /// a new snapshot.
    SnapshotStage {
        /// The group.
        group: GroupId,
        /// The transfer. It is stored with the chunk, so that the transfer can continue after a
        /// restart.
        origin: Origin,
        /// The number of the chunk, from 0 on.
        chunk: u64,
        /// The data that `SnapshotRead` returned on the sender.
        data: Bytes,
    },
    /// Gives up a snapshot that is not fully received.
    SnapshotForget {
        /// The group.
        group: GroupId,
    },
    /// Keeps the data that the group has and the staged snapshot does not, before the snapshot
    /// replaces the state. Each job does a part, until the result says that there is no more.
    KeepDivergentData {
        /// The group.
        group: GroupId,
        /// The entries of the log that are not applied.
        tail: Vec<Committed>,
        /// The maximum number of applied writes that the leader may lack. None: there is no
        /// maximum.
        writes: Option<u64>,
    },
    /// Makes the staged snapshot the group's state, durably.
    SnapshotInstall {
        /// The group.
        group: GroupId,
        /// The snapshot's position.
        meta: SnapshotMeta,
    },
}

/// The result of a [`StorageJob`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum StorageDone {
    /// The result of `Apply`.
    Applied {
        /// The group.
        group: GroupId,
        /// The applied index.
        index: LogIndex,
        /// The replies to each entry that wanted them: one for each of its commands.
        replies: Vec<(LogIndex, Vec<Result<Reply, Error>>)>,
        /// The replies to reads that have waited for these changes.
        watched: Vec<(Ticket, Reply)>,
        /// Whether a `Purge` has something to do.
        purge: bool,
        /// The buckets with a bound, if one of them has changed.
        bounds: Option<Arc<BucketBounds>>,
        /// The evictions that are due.
        evictions: Vec<Command>,
        /// The buckets that have no room for the waiters of locks.
        nearly_full: Vec<BucketName>,
        /// The group's clock.
        clock: AppliedClock,
        /// The members of the cluster, if these entries changed them.
        members: Option<Arc<Members>>,
        /// The work of the long writes in these entries: the bytes that they have read, and some for each key.
        long_work: usize,
    },
    /// The result of `Read`.
    Read {
        /// The replies, in the order of the reads.
        results: Vec<(Ticket, Result<Reply, Error>)>,
        /// The number of open views, and how many scans were refused a view since the start.
        views: (u64, u64),
    },
    /// The result of `Persist`.
    Persisted {
        /// The durably applied index of each group of this shard, in the order of groups.
        applied: Vec<(GroupId, LogIndex)>,
    },
    /// The result of `Persist` while the store continues in the background.
    Persisting,
    /// The result of `Purge`.
    Purged {
        /// The group.
        group: GroupId,
        /// Whether another `Purge` has something to do.
        more: bool,
        /// The buckets with a bound, if one of them has changed.
        bounds: Option<Arc<BucketBounds>>,
        /// The evictions that are due.
        evictions: Vec<Command>,
        /// The buckets that have no room for the waiters of locks.
        nearly_full: Vec<BucketName>,
    },
    /// The result of `SnapshotOpen`.
    SnapshotOpened {
        /// The group.
        group: GroupId,
        /// The ticket of the job.
        ticket: Ticket,
        /// The position of the view.
        meta: SnapshotMeta,
    },
    /// The result of `SnapshotRead`.
    SnapshotChunk {
        /// The ticket of the job.
        ticket: Ticket,
        /// The data for `SnapshotStage` on the receiver. It does not depend on the storage engine.
        data: Bytes,
        /// Whether this is the last chunk.
        last: bool,
    },
    /// The result of `SnapshotClose`.
    SnapshotClosed,
    /// The result of `Scrub`.
    Scrubbed {
        /// The group.
        group: GroupId,
        /// The index of the job.
        index: LogIndex,
        /// The digest. None if the applied index is another one, or if the state is lost.
        digest: Option<Digest>,
    },
    /// The result of `SnapshotStage`.
    SnapshotStaged {
        /// The group.
        group: GroupId,
        /// The number of the chunk.
        chunk: u64,
        /// The reason why the chunk was refused, if it was: for example, damage or a wrong order.
        refused: Option<String>,
    },
    /// The result of `SnapshotForget`. A `Purge` may have something to do.
    SnapshotForgotten {
        /// The group.
        group: GroupId,
    },
    /// The result of `KeepDivergentData`.
    DivergentDataKept {
        /// The group.
        group: GroupId,
        /// Whether the same job must continue.
        more: bool,
        /// The amount of divergent data that is kept of this group so far.
        sum: DivergentData,
    },
    /// The result of `SnapshotInstall`.
    SnapshotInstalled {
        /// The group.
        group: GroupId,
        /// The snapshot's position.
        meta: SnapshotMeta,
        /// The group's clock.
        clock: AppliedClock,
        /// The members of the cluster. Only the system group has them.
        members: Option<Arc<Members>>,
    },
    /// The store failed. The shard must stop.
    Failed(StoreError),
}
