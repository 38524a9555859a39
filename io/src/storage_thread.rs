//! The thread of a shard's store, so that the executor never waits for a disk.
//!
//! The jobs run in order. All jobs that are completed while the executor is busy are reported in
//! one message, because waking the executor costs more than a small job.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use drey_core::recovery::lost_store::Positions;
use drey_core::storage::{StorageDone, StorageJob, StorageWorker};
use drey_core::store::{Store, StoreError};

use crate::mail::Mail;
use crate::mailbox::Sender;
use crate::metrics::ExecutorMetrics;
use crate::positions::PositionsFile;
use crate::store::without_panic;

/// The maximum number of completed jobs in one message.
const DONE_AT_ONCE_MAX: usize = 64;
/// How often the store can do work that is due by time.
const MAINTAIN_EVERY: Duration = Duration::from_secs(5);

/// Starts the thread. When the sender of `jobs` is dropped, the thread syncs the store and ends.
pub(crate) fn start<S: Store>(
    name: &str,
    mut worker: StorageWorker<S>,
    jobs: mpsc::Receiver<StorageJob>,
    done: Sender<Mail>,
    metrics: Arc<ExecutorMetrics>,
    positions: Option<Arc<PositionsFile>>,
) -> std::io::Result<JoinHandle<()>> {
    thread::Builder::new().name(name.to_owned()).spawn(move || {
        let mut maintain_at = Instant::now() + MAINTAIN_EVERY;
        loop {
            let mut finished = Vec::new();
            match maintain_at.checked_duration_since(Instant::now()).map(|left| jobs.recv_timeout(left)) {
                Some(Ok(first)) => {
                    let run = |job| {
                        let done = timed(&mut worker, job, &metrics);
                        keep_positions(positions.as_deref(), &worker, done)
                    };
                    finished.extend(std::iter::once(first).chain(jobs.try_iter()).take(DONE_AT_ONCE_MAX).map(run));
                }
                Some(Err(RecvTimeoutError::Disconnected)) => break,
                Some(Err(RecvTimeoutError::Timeout)) | None => {
                    maintain_at = Instant::now() + MAINTAIN_EVERY;
                    finished.extend(without_panic(|| worker.maintain()).flatten().err().map(StorageDone::Failed));
                }
            }
            if !finished.is_empty() && done.send_blocking(Mail::Stored(finished)).is_err() {
                break;
            }
        }
        // The next start is faster with a synced store, because it applies fewer entries of the
        // log.
        let persisted = without_panic(|| worker.persist_and_wait()).unwrap_or_else(StorageDone::Failed);
        if let StorageDone::Failed(error) = keep_positions(positions.as_deref(), &worker, persisted) {
            tracing::warn!(%error, "cannot sync the store at shutdown");
        }
    })
}

/// Updates the file of positions before the job is reported as done, because the log may be
/// truncated after that.
fn keep_positions<S: Store>(file: Option<&PositionsFile>, worker: &StorageWorker<S>, done: StorageDone) -> StorageDone {
    if let Some(file) = file {
        match &done {
            StorageDone::Persisted { applied } => file.persisted(applied),
            StorageDone::SnapshotInstalled { group, meta, .. } => file.persisted(&[(*group, meta.index)]),
            _ => {}
        }
    }
    match file.filter(|_| Positions::are_due(&done)).map(|file| file.update(worker.positions())) {
        Some(Err(error)) => StorageDone::Failed(StoreError::Failed(error.to_string())),
        _ => done,
    }
}

/// Runs a job, and measures it if it applies entries.
fn timed<S: Store>(worker: &mut StorageWorker<S>, job: StorageJob, metrics: &ExecutorMetrics) -> StorageDone {
    if !matches!(job, StorageJob::Apply { .. }) {
        return run(worker, job);
    }
    let began = Instant::now();
    let done = run(worker, job);
    metrics.applies.record(began.elapsed());
    done
}

/// Runs a job. A panic of the store is returned as a failure, which ends the shard. A leader that
/// only waited for its store would block its groups.
fn run<S: Store>(worker: &mut StorageWorker<S>, job: StorageJob) -> StorageDone {
    without_panic(|| worker.run(job)).unwrap_or_else(StorageDone::Failed)
}
