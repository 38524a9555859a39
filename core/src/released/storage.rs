//! The jobs of the storage thread, and their results.

#![allow(missing_docs, reason = "the types to which these convert describe each variant")]

use std::sync::Arc;

use bytes::Bytes;

use super::convert::{Convert, mirror};
use super::{ReadOp, Reply};
use crate::error::Error;
use crate::internal as typed;
use crate::machine::{BucketBounds, Digest};
use crate::recovery::lost_store::Positions;
use crate::storage_jobs::{
    AppliedClock, BackgroundRead, Committed, DivergentData, FinishedRead, Origin, Reader, SlowRead, SnapshotMeta,
    StateView, StorageWorker,
};
use crate::store::{Store, StoreError};
use crate::system::Members;
use crate::types::{GroupId, LogIndex, Ticket};

/// A read and the ticket under which its reply is returned.
pub type TicketedRead = (Ticket, ReadOp);

/// A job for the storage thread.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum StorageJob {
    Apply { group: GroupId, entries: Vec<Committed> },
    Read { group: GroupId, reads: Vec<TicketedRead>, now_ms: u64, clock_ms: u64 },
    Persist,
    Purge { group: GroupId, limit: usize },
    SnapshotOpen { group: GroupId, ticket: Ticket },
    SnapshotRead { ticket: Ticket, bytes_max: usize },
    SnapshotClose { ticket: Ticket },
    Scrub { group: GroupId, index: LogIndex, position: Bytes, bytes_max: u64 },
    SnapshotStage { group: GroupId, origin: Origin, chunk: u64, data: Bytes },
    SnapshotForget { group: GroupId },
    KeepDivergentData { group: GroupId, tail: Vec<Committed>, writes: Option<u64> },
    SnapshotInstall { group: GroupId, meta: SnapshotMeta },
}

/// The result of a [`StorageJob`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum StorageDone {
    Applied {
        group: GroupId,
        index: LogIndex,
        replies: Vec<(LogIndex, Vec<Result<Reply, Error>>)>,
        watched: Vec<(Ticket, Reply)>,
        purge: bool,
        bounds: Option<Arc<BucketBounds>>,
        clock: AppliedClock,
        members: Option<Arc<Members>>,
    },
    Read {
        results: Vec<(Ticket, Result<Reply, Error>)>,
        views: (u64, u64),
    },
    Persisted {
        applied: Vec<(GroupId, LogIndex)>,
    },
    Persisting,
    Purged {
        group: GroupId,
        more: bool,
        bounds: Option<Arc<BucketBounds>>,
    },
    SnapshotOpened {
        group: GroupId,
        ticket: Ticket,
        meta: SnapshotMeta,
    },
    SnapshotChunk {
        ticket: Ticket,
        data: Bytes,
        last: bool,
    },
    SnapshotClosed,
    Scrubbed {
        group: GroupId,
        index: LogIndex,
        digest: Option<Digest>,
    },
    SnapshotStaged {
        group: GroupId,
        chunk: u64,
        refused: Option<String>,
    },
    SnapshotForgotten {
        group: GroupId,
    },
    DivergentDataKept {
        group: GroupId,
        more: bool,
        sum: DivergentData,
    },
    SnapshotInstalled {
        group: GroupId,
        meta: SnapshotMeta,
        clock: AppliedClock,
        members: Option<Arc<Members>>,
    },
    Failed(StoreError),
}

/// The result of [`Reader::start`].
#[non_exhaustive]
#[derive(Default)]
pub struct Started {
    pub results: Vec<(Ticket, Result<Reply, Error>)>,
    pub slow: Vec<SlowRead>,
}

mirror! {
    enum StorageJob {
        Apply { group, entries },
        Read { group, reads.convert(), now_ms, clock_ms },
        Persist,
        Purge { group, limit },
        SnapshotOpen { group, ticket },
        SnapshotRead { ticket, bytes_max },
        SnapshotClose { ticket },
        Scrub { group, index, position, bytes_max },
        SnapshotStage { group, origin, chunk, data },
        SnapshotForget { group },
        KeepDivergentData { group, tail, writes },
        SnapshotInstall { group, meta },
    }
}
mirror! {
    enum StorageDone {
        Applied { group, index, replies.convert(), watched.convert(), purge, bounds, clock, members; long_work, evictions, nearly_full },
        Read { results.convert(), views },
        Persisted { applied },
        Persisting,
        Purged { group, more, bounds; evictions, nearly_full },
        SnapshotOpened { group, ticket, meta },
        SnapshotChunk { ticket, data, last },
        SnapshotClosed,
        Scrubbed { group, index, digest },
        SnapshotStaged { group, chunk, refused },
        SnapshotForgotten { group },
        DivergentDataKept { group, more, sum },
        SnapshotInstalled { group, meta, clock, members },
        Failed(error),
    }
}

impl StorageJob {
    /// Estimates the microseconds that the job takes without a disk. None if it always needs the
    /// storage thread.
    pub fn cost_us(&self) -> Option<usize> {
        typed::StorageJob::from(self.clone()).cost_us()
    }
}

impl StorageDone {
    /// Returns whether its job has changed what reads must see. Then the caller must replace its
    /// [`StateView`] before it passes this result to the shard.
    pub fn outdates_views(&self) -> bool {
        !matches!(self, StorageDone::Read { .. }) && typed::StorageDone::from(self.clone()).outdates_views()
    }
}

impl<S: Store> StorageWorker<S> {
    /// Does one job. Returns the job's own result or [`StorageDone::Failed`].
    pub fn run(&mut self, job: StorageJob) -> StorageDone {
        self.perform(job.into()).into()
    }

    /// Does a small job with the same result as [`StorageWorker::run`], if that needs no disk.
    /// Otherwise, returns the job, and has changed nothing.
    pub fn run_inline(&mut self, job: StorageJob) -> Result<StorageDone, StorageJob> {
        self.perform_inline(job.into()).map(StorageDone::from).map_err(StorageJob::from)
    }

    /// The former name of [`StorageWorker::run_inline`].
    #[doc(hidden)]
    pub fn run_at_once(&mut self, job: StorageJob) -> Result<StorageDone, StorageJob> {
        self.run_inline(job)
    }

    /// Like the job [`StorageJob::Persist`], but waits until all changes so far are durable.
    pub fn persist_and_wait(&mut self) -> StorageDone {
        self.persist_all().into()
    }

    /// Begins a job in its turn, if it can end in the background. Any other job is for
    /// [`StorageWorker::run`].
    pub fn begin_in_background(&self, job: &StorageJob) -> Option<BackgroundRead> {
        let may_be = matches!(job, StorageJob::SnapshotRead { .. } | StorageJob::Scrub { .. });
        may_be.then(|| self.background_read(&job.clone().into()))?
    }
}

impl BackgroundRead {
    /// Returns the result of the job.
    pub fn run(self) -> StorageDone {
        self.perform().into()
    }
}

impl Reader {
    /// Starts the reads of a [`StorageJob::Read`], of which none may
    /// [need the worker](ReadOp::needs_worker). Never waits for a disk.
    pub fn start(
        &mut self,
        view: &StateView,
        group: GroupId,
        reads: Vec<TicketedRead>,
        (now_ms, clock_ms): (u64, u64),
    ) -> Result<Started, StoreError> {
        let typed::Started { results, slow } = self.begin(view, group, reads.convert(), (now_ms, clock_ms))?;
        Ok(Started { results: results.convert(), slow })
    }

    /// Returns the reply to a slow read.
    pub fn finish(&mut self, read: FinishedRead, now_ms: u64) -> Result<(Ticket, Result<Reply, Error>), StoreError> {
        self.complete(read, now_ms).map(Convert::convert)
    }

    /// Returns the shard's input for these replies.
    pub fn done(&self, results: Vec<(Ticket, Result<Reply, Error>)>) -> StorageDone {
        self.report(results.convert()).into()
    }

    /// Must see each result of the worker before the shard does. Ends the scans of a state that
    /// was replaced.
    pub fn follow(&mut self, done: &mut StorageDone) {
        let mut typed = std::mem::replace(done, StorageDone::Persisting).into();
        self.observe(&mut typed);
        *done = typed.into();
    }
}

impl Positions {
    /// Whether they may have changed, and a log may be truncated next.
    pub fn are_due(done: &StorageDone) -> bool {
        let may_be = !matches!(done, StorageDone::Applied { .. } | StorageDone::Read { .. });
        may_be && Positions::are_due_after(&done.clone().into())
    }
}
