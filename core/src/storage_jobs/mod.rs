//! The jobs that a shard gives to its storage thread, and their results.
//!
//! [`StorageWorker::run`] does one job after the other, strictly in order. `drey-io` calls it on a
//! thread, `drey-sim` from a queue with delays. Both take reads out of that order, so that reads
//! and writes do not wait for each other.
//!
//! - `worker` does the jobs: applying entries, purges, receiving snapshots.
//! - `inline` applies entries that need no disk, for a shard that does not want to wait.
//! - `preparation` edits the pages of an entry before it is committed.
//! - `view` is the state that the worker publishes, and `reader` answers reads from it.
//! - `background` has the jobs whose reads another thread can do.
//! - `watches` has the reads that wait for a change, and `history_watches` those of histories.
//! - `scans` has the views of scans that have more than one page.
//! - `snapshot_reader` reads a snapshot in chunks, `staging` writes received chunks, and `chunk`
//!   has their bytes.
//! - `divergent_data` keeps what a replica has and its leader does not.

mod background;
mod chunk;
mod divergent_data;
mod event_watches;
mod history_watches;
mod inline;
pub(crate) mod inspection;
mod preparation;
mod reader;
mod scans;
mod snapshot_reader;
mod staging;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod view;
mod watches;
mod worker;

use std::sync::Arc;

use bytes::Bytes;

pub use background::BackgroundRead;
pub(crate) use chunk::is_chunk_of;
pub use divergent_data::{DivergentData, visit_divergent_data};
pub use preparation::Preparation;
pub use reader::{FinishedRead, Reader, SlowRead, Started};
pub(crate) use snapshot_reader::CHUNKS_PER_MARK;
pub use view::StateView;
pub use worker::StorageWorker;

use crate::error::Error;
use crate::machine::entry::Stamp;
use crate::machine::{BucketBounds, Digest};
use crate::operation::{ReadOp, Reply};
use crate::store::StoreError;
use crate::system::Members;
use crate::types::{GroupId, LogIndex, NodeId, Term, Ticket, Version};

/// A committed entry that is to be applied.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Committed {
    /// Its index.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// The commands as `machine::entry` encodes them. Empty for a leader's first entry and for
    /// configuration changes.
    pub commands: Bytes,
    /// Whether this node must return the replies.
    pub wants_replies: bool,
    /// The new configuration as `raft::configuration` encodes it, if this entry changed it.
    ///
    /// It belongs to the entry and not to the job, because a scrub can read the state between two
    /// entries of a job.
    pub configuration: Option<Bytes>,
}

/// The position of a group's state, which has all entries up to `index`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SnapshotMeta {
    /// The index of the last applied entry.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// The configuration at that index, as `raft::configuration` encodes it.
    pub configuration: Bytes,
}

/// The transfer that a received snapshot comes from.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Origin {
    /// The sender.
    pub from: NodeId,
    /// The sender's number for the transfer. It uses none twice, not even after a restart.
    pub transfer: u64,
    /// The position of the snapshot.
    pub meta: SnapshotMeta,
}

/// The progress of a snapshot that is being received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Staged {
    /// Its transfer.
    pub origin: Origin,
    /// The number of the next chunk.
    pub next_chunk: u64,
    /// Whether all chunks were received.
    pub complete: bool,
}

/// A group's clock as of the last applied entry, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct AppliedClock {
    /// The highest stamp of an applied entry. Keys that expire up to its time no longer exist.
    pub stamp: Stamp,
    /// A time before which no further key expires, and no compaction is due. None: never.
    pub next_due_ms: Option<u64>,
    /// The group's version.
    pub version: Version,
}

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
    /// Makes the changes of all earlier jobs durable. After [`StorageDone::Persisting`], this job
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
        /// The position at which the part begins: see [`crate::machine::Machine::digest`].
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
        /// The group's clock.
        clock: AppliedClock,
        /// The members of the cluster, if these entries changed them.
        members: Option<Arc<Members>>,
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
