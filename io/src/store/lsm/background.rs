//! The two threads of the engine. One flushes buffers, and one compacts tables, so that a persist
//! does not wait for a long compaction. Both sleep while they have no work.

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, Weak, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use drey_core::store::StoreError;

use super::buffer::Buffer;
use super::compactor::Compactor;
use super::flush::{Flush, Progress};
use super::tree::Tree;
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

impl Compactions {
    fn is_busy(&self) -> bool {
        !self.has_ended && (self.is_wanted || self.is_running)
    }
}

/// The work of the compaction thread since its start.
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
    fn run_flushes(&self, jobs: mpsc::Receiver<Job>) {
        for job in jobs {
            match job {
                Job::Flush(buffer, progress) => {
                    let flushed = self.work(|tree| {
                        self.wait_for_compactions(tree.uncompacted_flushes());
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
        let compactions = Mutex::new(Compactions { is_running: true, ..Compactions::default() });
        let tree = Arc::clone(&store.tree);
        let shared = Shared { tree, compactions, changed: Condvar::new(), failure: OnceLock::new() };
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
