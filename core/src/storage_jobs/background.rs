//! The jobs that read much and change nothing: the chunks of snapshots, and scrubs. The worker only
//! takes their view. Another thread can do the rest while later jobs run.

use std::sync::{Arc, PoisonError};

use bytes::Bytes;
use drey_types::store::{Store, StoreError};
use drey_types::{GroupId, LogIndex, Ticket};

use crate::copies::ChunkStart;
use crate::storage_jobs::StorageWorker;
use crate::storage_jobs::job::{StorageDone, StorageJob};

/// The rest of a job. It can run on any thread, and its result may follow those of later jobs.
pub struct BackgroundRead(Box<dyn FnOnce() -> Result<StorageDone, StoreError> + Send>);

impl BackgroundRead {
    /// Returns the result of the job.
    pub fn perform(self) -> StorageDone {
        self.try_run().unwrap_or_else(StorageDone::Failed)
    }

    pub(super) fn try_run(self) -> Result<StorageDone, StoreError> {
        (self.0)()
    }
}

impl<S: Store> StorageWorker<S> {
    /// Begins a job in its turn, if it can end in the background. Any other job is for
    /// [`StorageWorker::perform`].
    pub fn background_read(&self, job: &StorageJob) -> Option<BackgroundRead> {
        match job {
            _ if self.is_broken => None,
            StorageJob::SnapshotRead { ticket, bytes_max } => self.snapshot_read(*ticket, *bytes_max).ok(),
            StorageJob::Scrub { group, index, position, bytes_max } => {
                self.scrub(*group, *index, position.clone(), *bytes_max).ok()
            }
            _ => None,
        }
    }

    /// Performs [`Effects::seek_snapshot`](crate::Effects::seek_snapshot).
    pub fn seek_snapshot(&self, ticket: Ticket, start: ChunkStart) {
        if let Some(snapshot) = self.snapshots.get(&ticket) {
            snapshot.lock().unwrap_or_else(PoisonError::into_inner).seek(&start);
        }
    }

    pub(super) fn snapshot_read(&self, ticket: Ticket, bytes_max: usize) -> Result<BackgroundRead, StoreError> {
        let Some(snapshot) = self.snapshots.get(&ticket).map(Arc::clone) else {
            return Err(StoreError::Failed(format!("no snapshot is open under ticket {ticket}")));
        };
        Ok(BackgroundRead(Box::new(move || {
            let (data, last) = snapshot.lock().unwrap_or_else(PoisonError::into_inner).read(bytes_max)?;
            Ok(StorageDone::SnapshotChunk { ticket, data, last })
        })))
    }

    pub(super) fn scrub(
        &self,
        group: GroupId,
        index: LogIndex,
        position: Bytes,
        bytes_max: u64,
    ) -> Result<BackgroundRead, StoreError> {
        let machine = self.machine(group)?;
        let is_there = machine.applied() == index && !machine.is_lost();
        let state = is_there.then(|| (machine.agreed_state(), self.store.view()));
        Ok(BackgroundRead(Box::new(move || {
            let digest = state.map(|(state, view)| state.digest(&view, &position, bytes_max)).transpose()?;
            Ok(StorageDone::Scrubbed { group, index, digest })
        })))
    }
}
