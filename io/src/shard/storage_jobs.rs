//! Passes the storage jobs of a turn to the storage thread, unless the shard can do them inline.
//!
//! A handover wakes two threads, which takes longer than a few puts or gets. So the shard does the
//! jobs of a turn if they are small and need no disk, and if the thread has none that come first.
//! Under a high load, the thread gets all jobs, and works on another core.

use std::cell::Cell;
use std::sync::{Arc, mpsc};

use drey_core::storage_jobs::{StorageDone, StorageJob};

/// The estimated time of all jobs in a turn up to which the shard does them.
const INLINE_US_MAX: usize = 300;

/// A storage worker of any engine, which its thread may be using.
pub(crate) trait InlineWorker: Send + Sync {
    /// Does a job if that needs neither the disk nor a wait for the thread. Otherwise, returns it.
    fn run_inline(&self, job: StorageJob) -> Result<StorageDone, StorageJob>;
}

/// The shard's side of its storage thread.
pub(crate) struct StorageJobs {
    /// This is dropped before `thread`, so that the thread closes the store.
    worker: Arc<dyn InlineWorker>,
    thread: mpsc::Sender<StorageJob>,
    of_turn: Vec<StorageJob>,
}

impl StorageJobs {
    pub fn new(worker: Arc<dyn InlineWorker>, thread: mpsc::Sender<StorageJob>) -> StorageJobs {
        StorageJobs { worker, thread, of_turn: Vec::new() }
    }

    /// Adds a job of this turn.
    pub fn push(&mut self, job: StorageJob) {
        self.of_turn.push(job);
    }

    /// Starts the jobs of the turn that has ended. Reports those that are done inline, and
    /// counts the others in `in_thread`.
    pub fn flush(&mut self, in_thread: &Cell<usize>, mut report: impl FnMut(StorageDone)) {
        let cost_us = || self.of_turn.iter().map(StorageJob::cost_us).sum::<Option<usize>>();
        let are_small = in_thread.get() == 0 && cost_us().is_some_and(|cost_us| cost_us <= INLINE_US_MAX);
        for job in self.of_turn.drain(..) {
            let done = if are_small && in_thread.get() == 0 { self.worker.run_inline(job) } else { Err(job) };
            match done {
                Ok(done) => report(done),
                Err(job) => {
                    in_thread.set(in_thread.get() + 1);
                    // The storage thread ends before the executor only when the node stops.
                    let _ = self.thread.send(job);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use drey_core::name::{BucketName, Key};
    use drey_core::operation::ReadOp;
    use drey_core::{GroupId, Ticket};

    use super::*;

    /// Does all jobs except those of this group.
    struct Refusing(GroupId);

    impl InlineWorker for Refusing {
        fn run_inline(&self, job: StorageJob) -> Result<StorageDone, StorageJob> {
            match job {
                StorageJob::Read { group, .. } if group == self.0 => Err(job),
                _ => Ok(StorageDone::SnapshotClosed),
            }
        }
    }

    fn gets(group: u32, count: usize) -> StorageJob {
        let get = ReadOp::Get { bucket: BucketName::DEFAULT, key: Key::new("k").expect("a valid key") };
        StorageJob::Read { group: GroupId(group), reads: vec![(Ticket(1), get); count], now_ms: 0, clock_ms: 0 }
    }

    /// Returns how many jobs of a turn are done inline. The thread must get the rest, in order.
    fn done_inline(earlier: usize, turn: &[StorageJob]) -> usize {
        let (sender, thread) = mpsc::channel();
        let mut jobs = StorageJobs::new(Arc::new(Refusing(GroupId(2))), sender);
        turn.iter().for_each(|job| jobs.push(job.clone()));
        let (in_thread, mut done) = (Cell::new(earlier), 0);
        jobs.flush(&in_thread, |_| done += 1);
        assert_eq!(thread.try_iter().collect::<Vec<_>>(), turn[done..]);
        assert_eq!(in_thread.get(), earlier + turn.len() - done);
        done
    }

    #[test]
    fn no_job_overtakes_one_of_the_thread() {
        assert_eq!(done_inline(0, &[gets(1, 1), gets(2, 1), gets(1, 1)]), 1);
        assert_eq!(done_inline(1, &[gets(1, 1)]), 0);
    }

    #[test]
    fn the_thread_gets_all_jobs_of_a_large_turn() {
        assert_eq!(done_inline(0, &[gets(1, INLINE_US_MAX - 1), gets(1, 1)]), 2);
        assert_eq!(done_inline(0, &[gets(1, INLINE_US_MAX), gets(1, 1)]), 0);
        assert_eq!(done_inline(0, &[gets(1, 1), StorageJob::Persist]), 0);
    }
}
