//! The two threads of the engine. One flushes buffers, and one merges tables, so that a persist
//! does not wait for a long merge. Both sleep while they have no work.

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use drey_core::store::StoreError;

use super::buffer::Buffer;
use super::compactor::Compactor;
use super::flush::{Flush, Progress};
use super::tree::Tree;
use crate::store::without_panic;
use crate::threads;

/// Above this many unmerged flushes, each flush waits for merges, one for each flush too many. This
/// slows the writers down until the merges keep up.
const UNMERGED_MAX: usize = 16;
/// How often a flush that waits for disk space looks again.
const ROOM_CHECK_EVERY: Duration = Duration::from_millis(100);

/// A job of the thread that flushes. Each handle has at most one of each kind in the queue.
enum Job {
    Flush(Buffer, Arc<Progress>),
    Free(Buffer),
}

/// Owns the threads. Dropping it ends them, and waits for that.
pub(super) struct Background {
    shared: Arc<Shared>,
    jobs: Option<mpsc::Sender<Job>>,
    threads: Vec<JoinHandle<()>>,
}

impl Background {
    pub fn start(tree: &Arc<Tree>) -> io::Result<Background> {
        let (sender, jobs) = mpsc::channel();
        // The last process may have left merges undone.
        tree.budget().note_unmerged(tree.unmerged_flushes());
        let merges = Mutex::new(Merges { is_wanted: true, ..Merges::default() });
        let shared = Shared { tree: Arc::clone(tree), merges, changed: Condvar::new(), failure: OnceLock::new() };
        let mut background = Background { shared: Arc::new(shared), jobs: Some(sender), threads: Vec::new() };
        background.spawn("drey-flush", move |shared| shared.run_flushes(jobs))?;
        background.spawn("drey-merge", Shared::run_merges)?;
        Ok(background)
    }

    fn spawn(&mut self, name: &str, run: impl FnOnce(&Shared) + Send + 'static) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        self.threads.push(threads::spawn(name, move || run(&shared))?);
        Ok(())
    }

    /// Begins to flush a buffer.
    pub fn flush(&self, buffer: Buffer) -> Flush {
        let progress = Arc::default();
        self.send(Job::Flush(buffer.clone(), Arc::clone(&progress)));
        Flush::new(buffer, progress)
    }

    /// Frees the buffer of a flush in the background, because that takes milliseconds.
    pub fn free(&self, flush: Flush) {
        self.send(Job::Free(flush.into_buffer()));
    }

    /// Lets the thread that merges look for work.
    pub fn merge(&self) {
        self.shared.update(|merges| merges.is_wanted = true);
    }

    /// Returns the first failure of a flush or a merge.
    pub fn failure(&self) -> Result<(), StoreError> {
        self.shared.failure()
    }

    fn send(&self, job: Job) {
        // The thread survives panics, and ends only when the sender is dropped.
        let _ = self.jobs.as_ref().map(|jobs| jobs.send(job));
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.jobs = None;
        self.shared.update(|merges| merges.has_ended = true);
        self.shared.tree.pace().stop_merges();
        let _hurry = self.shared.tree.budget().hurry();
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

struct Shared {
    tree: Arc<Tree>,
    merges: Mutex<Merges>,
    changed: Condvar,
    failure: OnceLock<StoreError>,
}

/// The state of the thread that merges.
#[derive(Default)]
struct Merges {
    /// A merge may be due.
    is_wanted: bool,
    is_running: bool,
    count: usize,
    /// The store is being closed, or has failed.
    has_ended: bool,
}

impl Shared {
    fn run_flushes(&self, jobs: mpsc::Receiver<Job>) {
        for job in jobs {
            match job {
                Job::Flush(buffer, progress) => {
                    let flushed = self.work(|tree| {
                        self.wait_for_merges(tree.unmerged_flushes().saturating_sub(UNMERGED_MAX));
                        self.wait_for_room(&buffer, &progress)?;
                        tree.flush(&buffer)
                    });
                    progress.end(flushed);
                    self.update(|merges| merges.is_wanted = true);
                }
                Job::Free(buffer) => {
                    let mut steps = self.tree.pace().steps();
                    buffer.free(|| steps.count(0));
                }
            }
        }
    }

    fn run_merges(&self) {
        let mut compactor = Compactor::new();
        loop {
            let mut merges = self.wait_until(|merges| merges.is_wanted || merges.has_ended);
            if merges.has_ended {
                return;
            }
            (merges.is_wanted, merges.is_running) = (false, true);
            drop(merges);
            let merged = self.work(|tree| compactor.work(tree));
            self.update(|merges| {
                merges.is_running = false;
                merges.count += 1;
                merges.is_wanted |= merged == Ok(true);
                merges.has_ended |= merged.is_err();
            });
        }
    }

    /// Waits until `count` more merges have ended, or none is due.
    fn wait_for_merges(&self, count: usize) {
        let count = self.merges().count + count;
        let is_idle = |merges: &Merges| merges.has_ended || !(merges.is_wanted || merges.is_running);
        drop(self.wait_until(|merges| merges.count >= count || is_idle(merges)));
    }

    /// Waits until a buffer fits on the disk, because a failed flush would end reads, too. Fails if
    /// the flush blocks its handle, which then serves no reads either.
    fn wait_for_room(&self, buffer: &Buffer, progress: &Progress) -> Result<(), StoreError> {
        loop {
            let room = self.tree.check_room_for(buffer);
            if room.is_ok() || progress.is_awaited() || self.merges().has_ended {
                return room;
            }
            thread::sleep(ROOM_CHECK_EVERY);
        }
    }

    /// Changes the tree, unless an earlier change has failed. A failure is final.
    fn work<T>(&self, work: impl FnOnce(&Tree) -> Result<T, StoreError>) -> Result<T, StoreError> {
        self.failure()?;
        let done = without_panic(|| {
            let done = work(&self.tree)?;
            self.tree.budget().note_unmerged(self.tree.unmerged_flushes());
            Ok(done)
        });
        done.flatten().map_err(|error| self.failure.get_or_init(|| error).clone())
    }

    fn failure(&self) -> Result<(), StoreError> {
        self.failure.get().cloned().map_or(Ok(()), Err)
    }

    fn update(&self, change: impl FnOnce(&mut Merges)) {
        change(&mut self.merges());
        self.changed.notify_all();
    }

    fn wait_until(&self, holds: impl Fn(&Merges) -> bool) -> MutexGuard<'_, Merges> {
        self.changed.wait_while(self.merges(), |merges| !holds(merges)).unwrap_or_else(PoisonError::into_inner)
    }

    fn merges(&self) -> MutexGuard<'_, Merges> {
        self.merges.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
