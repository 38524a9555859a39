//! The threads of the engine. Some flush buffers, and others compact tables, so that a persist
//! does not wait for a long compaction. All sleep while they have no work.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use drey_core::store::StoreError;

use super::buffer::Buffer;
use super::compaction::Compactor;
use super::flush::{Flush, Progress};
use super::tree::Tree;
use crate::memory::MemoryPlan;
use crate::store::without_panic;
use crate::threads;

/// Above this many uncompacted flushes, each flush waits for a part of the compactions' work. This slows the
/// writers down until the compactions keep up. A whole compaction can take longer than a write may wait.
const UNCOMPACTED_SLOWDOWN: usize = 16;
/// The first such part. It is no less for small buffers, because a compaction holds a block of each flush.
const FIRST_WAIT_BYTES: u64 = 16 << 20;
/// The part doubles after this many further flushes.
const FLUSHES_PER_DOUBLING: usize = 6;
/// How often a flush that waits for compactions looks at their progress.
const PROGRESS_CHECK_EVERY: Duration = Duration::from_millis(10);
/// How often a flush that waits for disk space looks again.
const ROOM_CHECK_EVERY: Duration = Duration::from_millis(100);
/// With less space than this above the reserve, one flush runs at a time, so that each knows whether it fits.
const PARALLEL_FLUSHES_BYTES: u64 = 2 << 30;
/// How often the tables that only old views need are looked at again.
const VIEWS_CHECK_EVERY: Duration = Duration::from_millis(100);

/// A job of the threads that flush. Each handle has at most one flush in the queue.
enum Job {
    Flush(Buffer, Arc<Progress>),
    Free(Buffer),
}

/// Frees buffers on the threads that flush, as long as these run.
pub(super) struct Freeing(Weak<flume::Sender<Job>>);

impl Freeing {
    pub(super) fn free(&self, buffer: Buffer) {
        let _ = self.0.upgrade().map(|jobs| jobs.send(Job::Free(buffer)));
    }
}

/// Owns the threads. Dropping it ends them, and waits for that.
pub(super) struct Background {
    shared: Arc<Shared>,
    jobs: Option<Arc<flume::Sender<Job>>>,
    threads: Vec<JoinHandle<()>>,
}

impl Background {
    pub(super) fn start(tree: &Arc<Tree>) -> io::Result<Background> {
        let (sender, jobs) = flume::unbounded();
        // The last process may have left compactions undone.
        tree.budget().note_uncompacted(tree.uncompacted_flushes());
        let shared = Shared::new(Arc::clone(tree), Compactions { is_wanted: true, ..Compactions::default() });
        let mut background = Background { shared: Arc::new(shared), jobs: Some(Arc::new(sender)), threads: Vec::new() };
        let cores = thread::available_parallelism().map_or(1, usize::from);
        for _ in 0..MemoryPlan::current().store_threads(cores) {
            let jobs = jobs.clone();
            background.spawn("drey-flush", move |shared| shared.run_flushes(jobs))?;
            background.spawn("drey-compact", Shared::run_compactions)?;
        }
        Ok(background)
    }

    fn spawn(&mut self, name: &str, run: impl FnOnce(&Shared) + Send + 'static) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        self.threads.push(threads::spawn_small(name, move || run(&shared))?);
        Ok(())
    }

    /// Begins to flush a buffer.
    pub(super) fn flush(&self, buffer: Buffer) -> Flush {
        let progress = Arc::default();
        self.send(Job::Flush(buffer.clone(), Arc::clone(&progress)));
        Flush::new(buffer, Freeing(self.jobs.as_ref().map_or_else(Weak::new, Arc::downgrade)), progress)
    }

    /// Lets a compaction thread look for work.
    pub(super) fn compact(&self) {
        self.shared.update(|compactions| compactions.is_wanted = true);
    }

    /// Returns the memory of the samples by which garbage is found.
    pub(super) fn sample_bytes(&self) -> usize {
        self.shared.compactor.sample_bytes.load(Ordering::Relaxed)
    }

    /// Returns the first failure of a flush or a compaction.
    pub(super) fn failure(&self) -> Result<(), StoreError> {
        self.shared.failure()
    }

    fn send(&self, job: Job) {
        // The threads survive panics, and end only when the sender is dropped.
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
    compactor: Compactor,
    /// Flushes share this lock while there is enough space for all of them.
    flushing: RwLock<()>,
    compactions: Mutex<Compactions>,
    changed: Condvar,
    failure: OnceLock<StoreError>,
}

/// The state of the compaction threads.
#[derive(Default)]
struct Compactions {
    /// A compaction may be due.
    is_wanted: bool,
    /// The number of threads at work.
    running: usize,
    count: usize,
    /// The store is being closed, or has failed.
    has_ended: bool,
}

impl Compactions {
    fn wakes_threads(&self) -> bool {
        self.is_wanted || self.has_ended
    }

    fn is_busy(&self) -> bool {
        !self.has_ended && (self.is_wanted || self.running > 0)
    }
}

/// The work of the compaction threads since their start.
#[derive(Clone, Copy)]
struct Work {
    compactions: usize,
    bytes: u64,
}

impl Work {
    /// Returns the work that a flush waits for, if any. Small compactions end that wait earlier: one
    /// for each flush too many is enough.
    fn before_flush(self, uncompacted: usize) -> Option<Work> {
        let too_many = uncompacted.saturating_sub(UNCOMPACTED_SLOWDOWN);
        let factor = 2u64.saturating_pow((too_many / FLUSHES_PER_DOUBLING) as u32);
        let bytes = factor.saturating_mul(FIRST_WAIT_BYTES).saturating_add(self.bytes);
        (too_many > 0).then_some(Work { compactions: self.compactions + too_many, bytes })
    }

    /// Returns whether one of the two measures is reached.
    fn reaches(self, enough: Work) -> bool {
        self.compactions >= enough.compactions || self.bytes >= enough.bytes
    }
}

impl Shared {
    fn new(tree: Arc<Tree>, compactions: Compactions) -> Shared {
        Shared {
            tree,
            compactor: Compactor::default(),
            flushing: RwLock::default(),
            compactions: Mutex::new(compactions),
            changed: Condvar::new(),
            failure: OnceLock::new(),
        }
    }

    fn run_flushes(&self, jobs: flume::Receiver<Job>) {
        for job in jobs {
            match job {
                Job::Flush(buffer, progress) => {
                    let flushed = self.work(|tree| {
                        self.wait_for_compactions(tree.uncompacted_flushes());
                        self.flush_when_it_fits(&buffer, &progress)
                    });
                    progress.end(flushed);
                    self.update(|compactions| compactions.is_wanted = true);
                }
                Job::Free(buffer) => {
                    let mut steps = self.tree.throttle().steps(0);
                    buffer.free(|| steps.count(0));
                }
            }
        }
    }

    fn run_compactions(&self) {
        loop {
            let mut compactions = self.wait_until(Compactions::wakes_threads);
            if compactions.has_ended {
                return;
            }
            compactions.is_wanted = false;
            compactions.running += 1;
            drop(compactions);
            let had_old_views = self.tree.has_old_views();
            let wake_another = || self.update(|compactions| compactions.is_wanted = true);
            let compacted = self.work(|tree| self.compactor.work(tree, wake_another));
            self.update(|compactions| {
                compactions.running -= 1;
                compactions.count += usize::from(compacted == Ok(true));
                compactions.is_wanted |= compacted == Ok(true);
                compactions.has_ended |= compacted.is_err();
            });
            if had_old_views || self.tree.free_old_versions() {
                self.wait_for_old_versions();
            }
        }
    }

    /// Frees former versions as their reads end, until there is other work. The freed space may allow more.
    fn wait_for_old_versions(&self) {
        loop {
            let is_idle = |compactions: &mut Compactions| !compactions.wakes_threads();
            let waited = self.changed.wait_timeout_while(self.compactions(), VIEWS_CHECK_EVERY, is_idle);
            if waited.unwrap_or_else(PoisonError::into_inner).0.wakes_threads() {
                return;
            }
            if !self.tree.free_old_versions() {
                return self.update(|compactions| compactions.is_wanted = true);
            }
        }
    }

    /// Delays a flush until the compactions have done enough work, or none is due.
    fn wait_for_compactions(&self, uncompacted: usize) {
        let done = |compactions: &Compactions| Work {
            compactions: compactions.count,
            bytes: self.tree.throttle().compacted_bytes(),
        };
        let (began, mut compactions) = (Instant::now(), self.compactions());
        let Some(enough) = done(&compactions).before_flush(uncompacted) else { return };
        while compactions.is_busy() && !done(&compactions).reaches(enough) {
            let waited = self.changed.wait_timeout(compactions, PROGRESS_CHECK_EVERY);
            compactions = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        drop(compactions);
        tracing::debug!(uncompacted, waited = ?began.elapsed(), "a flush has waited for compactions");
    }

    /// Waits until a buffer fits on the disk, because a failed flush would end reads, too. Fails if
    /// the flush blocks its handle, which then serves no reads either.
    fn flush_when_it_fits(&self, buffer: &Buffer, progress: &Progress) -> Result<(), StoreError> {
        loop {
            let is_parallel = self.tree.space().for_compaction() >= PARALLEL_FLUSHES_BYTES;
            let turn = (is_parallel.then(|| self.flushing.read()), (!is_parallel).then(|| self.flushing.write()));
            let room = self.tree.check_room_for(buffer);
            if room.is_ok() || progress.is_awaited() || self.compactions().has_ended {
                return room.and_then(|()| self.tree.flush(buffer));
            }
            drop(turn);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::lsm::{LsmOptions, LsmStore};

    #[test]
    fn a_flush_waits_longer_as_uncompacted_ones_pile_up() {
        let wait = |uncompacted| {
            let enough = Work { compactions: 0, bytes: 0 }.before_flush(uncompacted)?;
            Some((enough.compactions, enough.bytes))
        };
        assert_eq!(wait(16), None);
        assert_eq!(wait(17), Some((1, 16 << 20)));
        assert_eq!(wait(22), Some((6, 32 << 20)));
        assert_eq!(wait(40), Some((24, 256 << 20)));
        assert_eq!(wait(255), Some((239, 1 << 63)));
    }

    #[test]
    fn a_flush_goes_on_in_the_middle_of_a_compaction() {
        let directory = tempfile::tempdir().unwrap();
        let store = LsmStore::open(directory.path(), LsmOptions::default()).unwrap();
        let shared = Shared::new(Arc::clone(&store.tree), Compactions { running: 1, ..Compactions::default() });
        thread::scope(|scope| {
            let flush = scope.spawn(|| {
                shared.wait_for_compactions(UNCOMPACTED_SLOWDOWN + 1);
                shared.tree.throttle().compacted_bytes()
            });
            let deadline = Instant::now() + Duration::from_secs(60);
            while !flush.is_finished() && Instant::now() < deadline {
                shared.tree.throttle().note_compacted(1 << 20);
                thread::sleep(Duration::from_millis(1));
            }
            let has_gone_on = flush.is_finished();
            shared.update(|compactions| compactions.has_ended = true);
            assert!(has_gone_on);
            assert!(flush.join().unwrap() >= FIRST_WAIT_BYTES);
        });
    }
}
