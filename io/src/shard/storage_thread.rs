//! The thread of a shard's store, so that the executor never waits for a disk.
//!
//! The jobs run in order. All jobs that are completed while the executor is busy are reported in
//! one message, because waking the executor costs more than a small job.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use drey_core::recovery::lost_store::Positions;
use drey_core::storage_jobs::{StorageDone, StorageJob, StorageWorker};
use drey_core::store::{Store, StoreError};

use super::mail::Mail;
use super::storage_jobs::{InlineWorker, StorageJobs};
use crate::files::positions::PositionsFile;
use crate::metrics::ExecutorMetrics;
use crate::runtime;
use crate::store::without_panic;
use crate::threads;
use crate::threads::mailbox::Sender;

/// The maximum number of completed jobs in one message.
const DONE_PER_MESSAGE_MAX: usize = 64;
/// How often the store can do work that is due by time.
const MAINTAIN_EVERY: Duration = Duration::from_secs(5);

/// Starts the thread. When its [`StorageJobs`] are dropped, the thread syncs the store and ends.
pub(crate) fn start<S: Store>(
    name: &str,
    worker: StorageWorker<S>,
    done: Sender<Mail>,
    metrics: Arc<ExecutorMetrics>,
    positions: Option<Arc<PositionsFile>>,
) -> std::io::Result<(StorageJobs, JoinHandle<()>)> {
    let storage = Arc::new(Storage { worker: Mutex::new(worker), metrics, positions });
    let (sender, jobs) = mpsc::channel();
    let of_shard = StorageJobs::new(Arc::clone(&storage) as _, sender);
    let thread = threads::spawn(name, move || storage.serve(&jobs, &done))?;
    Ok((of_shard, thread))
}

/// The state that the thread shares with its shard.
struct Storage<S: Store> {
    /// The shard never waits for this lock.
    worker: Mutex<StorageWorker<S>>,
    metrics: Arc<ExecutorMetrics>,
    positions: Option<Arc<PositionsFile>>,
}

impl<S: Store> Storage<S> {
    fn serve(&self, jobs: &mpsc::Receiver<StorageJob>, done: &Sender<Mail>) {
        let mut maintain_at = Instant::now() + MAINTAIN_EVERY;
        loop {
            let mail = match maintain_at.checked_duration_since(Instant::now()).map(|left| jobs.recv_timeout(left)) {
                Some(Ok(first)) => {
                    let jobs = std::iter::once(first).chain(jobs.try_iter()).take(DONE_PER_MESSAGE_MAX);
                    Some(Mail::Stored(jobs.map(|job| self.run(job)).collect()))
                }
                Some(Err(RecvTimeoutError::Disconnected)) => break,
                Some(Err(RecvTimeoutError::Timeout)) | None => {
                    maintain_at = Instant::now() + MAINTAIN_EVERY;
                    let failure = without_panic(|| self.maintain()).flatten().err();
                    failure.map(|error| Mail::Stored(vec![StorageDone::Failed(error)]))
                }
            };
            if mail.is_some_and(|mail| done.send_blocking(mail).is_err()) {
                break;
            }
        }
        // The next start is faster with a synced store, because it applies fewer entries of the
        // log.
        let persisted = without_panic(|| self.worker().persist_and_wait()).unwrap_or_else(StorageDone::Failed);
        if let StorageDone::Failed(error) = self.keep_positions(persisted) {
            tracing::warn!(%error, "cannot sync the store at shutdown");
        }
    }

    fn maintain(&self) -> Result<(), StoreError> {
        let mut worker = self.worker();
        worker.close_idle_views(runtime::now().mono_ms);
        worker.maintain()
    }

    fn run(&self, job: StorageJob) -> StorageDone {
        let began = Instant::now();
        let done = without_panic(|| self.worker().run(job));
        self.keep_positions(self.finish(done, began))
    }

    /// Measures a job that has applied entries. A panic of the store is returned as a failure,
    /// which ends the shard. A leader that only waited for its store would block its groups.
    fn finish(&self, done: Result<StorageDone, StoreError>, began: Instant) -> StorageDone {
        if let Ok(StorageDone::Applied { .. }) = done {
            self.metrics.applies.record(began.elapsed());
        }
        done.unwrap_or_else(StorageDone::Failed)
    }

    /// Updates the file of positions before the job is reported as done, because the log may be
    /// truncated after that.
    fn keep_positions(&self, done: StorageDone) -> StorageDone {
        let Some(file) = &self.positions else { return done };
        match &done {
            StorageDone::Persisted { applied } => file.persisted(applied),
            StorageDone::SnapshotInstalled { group, meta, .. } => file.persisted(&[(*group, meta.index)]),
            _ => {}
        }
        match Positions::are_due(&done).then(|| file.update(self.worker().positions())) {
            Some(Err(error)) => StorageDone::Failed(StoreError::Failed(error.to_string())),
            _ => done,
        }
    }

    /// After a panic in the middle of a change, the worker itself refuses all jobs.
    fn worker(&self) -> MutexGuard<'_, StorageWorker<S>> {
        self.worker.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S: Store> InlineWorker for Storage<S> {
    fn run_inline(&self, job: StorageJob) -> Result<StorageDone, StorageJob> {
        let Ok(mut worker) = self.worker.try_lock() else { return Err(job) };
        let began = Instant::now();
        let done = match without_panic(|| worker.run_inline(job)) {
            Ok(done) => Ok(done?),
            Err(panic) => Err(panic),
        };
        Ok(self.finish(done, began))
    }
}
