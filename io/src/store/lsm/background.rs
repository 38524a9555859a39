//! The two threads of the engine. One flushes buffers, and one compacts tables, so that a persist
//! does not wait for a long compaction. Both sleep while they have no work.

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, Weak, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use drey_core::store::StoreError;

use super::buffer::Buffer;
use super::compactor::Compactor;
use super::flush::{Flush, Progress};
use super::tree::Tree;
use crate::store::without_panic;
use crate::threads;

/// Above this many uncompacted flushes, each flush waits for compactions, one for each flush too
/// many. This slows the writers down until the compactions keep up.
const UNCOMPACTED_MAX: usize = 16;
/// How often a flush that waits for disk space looks again.
const ROOM_CHECK_EVERY: Duration = Duration::from_millis(100);
/// How often a rewrite that waits for the views from before a flush looks again.
const VIEWS_CHECK_EVERY: Duration = Duration::from_millis(100);

/// A job of the thread that flushes. Each handle has at most one flush in the queue.
enum Job {
    Flush(Buffer, Arc<Progress>),
    Free(Buffer),
}

/// Frees buffers on the thread that flushes, as long as that runs.
pub(super) struct Freeing(Weak<mpsc::Sender<Job>>);

impl Freeing {
    pub(super) fn free(&self, buffer: Buffer) {
        let _ = self.0.upgrade().map(|jobs| jobs.send(Job::Free(buffer)));
    }
}

/// Owns the threads. Dropping it ends them, and waits for that.
pub(super) struct Background {
    shared: Arc<Shared>,
    jobs: Option<Arc<mpsc::Sender<Job>>>,
    threads: Vec<JoinHandle<()>>,
}

impl Background {
    pub(super) fn start(tree: &Arc<Tree>) -> io::Result<Background> {
        let (sender, jobs) = mpsc::channel();
        // The last process may have left compactions undone.
        tree.budget().note_uncompacted(tree.uncompacted_flushes());
        let compactions = Mutex::new(Compactions { is_wanted: true, ..Compactions::default() });
        let shared = Shared { tree: Arc::clone(tree), compactions, changed: Condvar::new(), failure: OnceLock::new() };
        let mut background = Background { shared: Arc::new(shared), jobs: Some(Arc::new(sender)), threads: Vec::new() };
        background.spawn("drey-flush", move |shared| shared.run_flushes(jobs))?;
        background.spawn("drey-compact", Shared::run_compactions)?;
        Ok(background)
    }

    fn spawn(&mut self, name: &str, run: impl FnOnce(&Shared) + Send + 'static) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        self.threads.push(threads::spawn(name, move || run(&shared))?);
        Ok(())
    }

    /// Begins to flush a buffer.
    pub(super) fn flush(&self, buffer: Buffer) -> Flush {
        let progress = Arc::default();
        self.send(Job::Flush(buffer.clone(), Arc::clone(&progress)));
        Flush::new(buffer, Freeing(self.jobs.as_ref().map_or_else(Weak::new, Arc::downgrade)), progress)
    }

    /// Lets the compaction thread look for work.
    pub(super) fn compact(&self) {
        self.shared.update(|compactions| compactions.is_wanted = true);
    }

    /// Returns the first failure of a flush or a compaction.
    pub(super) fn failure(&self) -> Result<(), StoreError> {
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
        self.shared.update(|compactions| compactions.has_ended = true);
        self.shared.tree.throttle().stop_compactions();
        let _full_speed = self.shared.tree.budget().full_speed();
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

struct Shared {
    tree: Arc<Tree>,
    compactions: Mutex<Compactions>,
    changed: Condvar,
    failure: OnceLock<StoreError>,
}

/// The state of the compaction thread.
#[derive(Default)]
struct Compactions {
    /// A compaction may be due.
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
                        self.wait_for_compactions(tree.uncompacted_flushes().saturating_sub(UNCOMPACTED_MAX));
                        self.wait_for_room(&buffer, &progress)?;
                        tree.flush(&buffer)
                    });
                    progress.end(flushed);
                    self.update(|compactions| compactions.is_wanted = true);
                }
                Job::Free(buffer) => {
                    let mut steps = self.tree.throttle().steps();
                    buffer.free(|| steps.count(0));
                }
            }
        }
    }

    fn run_compactions(&self) {
        let mut compactor = Compactor::new();
        loop {
            let mut compactions = self.wait_until(|compactions| compactions.is_wanted || compactions.has_ended);
            if compactions.has_ended {
                return;
            }
            (compactions.is_wanted, compactions.is_running) = (false, true);
            drop(compactions);
            let had_old_views = self.tree.has_old_views();
            let compacted = self.work(|tree| compactor.work(tree));
            self.update(|compactions| {
                compactions.is_running = false;
                compactions.count += 1;
                compactions.is_wanted |= compacted == Ok(true);
                compactions.has_ended |= compacted.is_err();
            });
            if had_old_views || self.tree.has_old_views() {
                let is_idle = |compactions: &mut Compactions| !(compactions.is_wanted || compactions.has_ended);
                let waited = self.changed.wait_timeout_while(self.compactions(), VIEWS_CHECK_EVERY, is_idle);
                waited.unwrap_or_else(PoisonError::into_inner).0.is_wanted = true;
            }
        }
    }

    /// Waits until `count` more compactions have ended, or none is due.
    fn wait_for_compactions(&self, count: usize) {
        let count = self.compactions().count + count;
        let is_idle =
            |compactions: &Compactions| compactions.has_ended || !(compactions.is_wanted || compactions.is_running);
        drop(self.wait_until(|compactions| compactions.count >= count || is_idle(compactions)));
    }

    /// Waits until a buffer fits on the disk, because a failed flush would end reads, too. Fails if
    /// the flush blocks its handle, which then serves no reads either.
    fn wait_for_room(&self, buffer: &Buffer, progress: &Progress) -> Result<(), StoreError> {
        loop {
            let room = self.tree.check_room_for(buffer);
            if room.is_ok() || progress.is_awaited() || self.compactions().has_ended {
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
            self.tree.budget().note_uncompacted(self.tree.uncompacted_flushes());
            Ok(done)
        });
        done.flatten().map_err(|error| self.failure.get_or_init(|| error).clone())
    }

    fn failure(&self) -> Result<(), StoreError> {
        self.failure.get().cloned().map_or(Ok(()), Err)
    }

    fn update(&self, change: impl FnOnce(&mut Compactions)) {
        change(&mut self.compactions());
        self.changed.notify_all();
    }

    fn wait_until(&self, holds: impl Fn(&Compactions) -> bool) -> MutexGuard<'_, Compactions> {
        self.changed
            .wait_while(self.compactions(), |compactions| !holds(compactions))
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn compactions(&self) -> MutexGuard<'_, Compactions> {
        self.compactions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
