//! Divides flushes and compactions into small steps, so that requests do not wait long for them.
//!
//! After each step, the thread pauses as its [`CpuBudget`] says. After several steps, it starts to
//! send its table to the disk. fjall syncs a table only at its end, and the small syncs of the log
//! would wait behind all of it. The thread first waits for the part that it sent before, so the disk's
//! queue stays short. It ignores errors, which fjall's descriptor gets, too. A compaction also looks
//! at the free space then, and ends if it is too little.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, ThreadId};
use std::time::Instant;

use lsm_tree::SequenceNumberCounter;
use lsm_tree::compaction::filter::{CompactionFilter, Context, Factory, ItemAccessor, Verdict};

use super::cpu_budget::CpuBudget;
use super::disk_budget::DiskBudget;
use super::layout;

/// The keys and values of one step. It takes about a fifth of a millisecond.
const STEP_BYTES: usize = 64 << 10;
/// A pair takes as long as this many further bytes.
const PAIR_BYTES: usize = 100;
/// The work after which the new part of a table is sent to the disk.
const WRITEBACK_BYTES: usize = 512 << 10;
/// The number of newest tables that are sent. fjall does not tell which of them a thread writes.
const TABLES_WRITTEN_BACK: u64 = 4;

/// The state that all flushes and compactions of a tree share.
pub(super) struct Throttle {
    /// The directory of the tree, and the id of its next table.
    tables: Mutex<Option<(PathBuf, SequenceNumberCounter)>>,
    budget: CpuBudget,
    space: DiskBudget,
    /// The compaction thread, and the free space at which it stops.
    floor: Mutex<Option<(ThreadId, u64)>>,
    is_stopped: AtomicBool,
    compacted_bytes: AtomicU64,
}

impl Throttle {
    pub(super) fn new(space: DiskBudget) -> Throttle {
        let (tables, budget, floor, is_stopped, compacted_bytes) = Default::default();
        Throttle { tables, budget, space, floor, is_stopped, compacted_bytes }
    }

    /// Names the tree whose tables are sent to the disk.
    pub(super) fn follow(&self, tree: &Path, table_ids: SequenceNumberCounter) {
        *self.tables.lock().unwrap_or_else(PoisonError::into_inner) = Some((tree.to_owned(), table_ids));
    }

    pub(super) fn space(&self) -> &DiskBudget {
        &self.space
    }

    /// Runs work whose steps fail when less than `floor_bytes` are free.
    pub(super) fn with_floor<T>(&self, floor_bytes: u64, work: impl FnOnce() -> T) -> T {
        let set = |floor| *self.floor.lock().unwrap_or_else(PoisonError::into_inner) = floor;
        set(Some((thread::current().id(), floor_bytes)));
        let done = work();
        set(None);
        done
    }

    pub(super) fn budget(&self) -> &CpuBudget {
        &self.budget
    }

    /// Returns the work of all compactions so far, also of one in progress. Rewrites do not count,
    /// because a flush can make them useless.
    pub(super) fn compacted_bytes(&self) -> u64 {
        self.compacted_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn note_compacted(&self, bytes: usize) {
        self.compacted_bytes.fetch_add((PAIR_BYTES + bytes) as u64, Ordering::Relaxed);
    }

    /// Makes compactions fail, so that the store closes quickly.
    pub(super) fn stop_compactions(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Returns the steps of one flush or compaction.
    pub(super) fn steps(self: &Arc<Self>) -> Steps {
        let floor = *self.floor.lock().unwrap_or_else(PoisonError::into_inner);
        let floor_bytes = floor.filter(|(thread, _)| *thread == thread::current().id()).map(|(_, bytes)| bytes);
        Steps {
            throttle: Arc::clone(self),
            began: Instant::now(),
            bytes: 0,
            unsent_bytes: 0,
            floor_bytes,
            lacks_space: false,
        }
    }

    /// Returns a filter that keeps all pairs. It is the only code that fjall calls during a
    /// compaction.
    pub(super) fn of_compactions(self: &Arc<Self>) -> Arc<dyn Factory> {
        Arc::new(CompactionFilters(Arc::clone(self)))
    }

    fn write_back(&self) {
        let Some((directory, next)) = self.tables.lock().unwrap_or_else(PoisonError::into_inner).clone() else {
            return;
        };
        let numbers = next.get().saturating_sub(TABLES_WRITTEN_BACK)..next.get();
        let tables = numbers.filter_map(|number| File::open(layout::table_path(&directory, number)).ok());
        tables.for_each(|table| start_writeback(&table));
    }
}

/// Counts the work of one flush or compaction.
pub(super) struct Steps {
    throttle: Arc<Throttle>,
    /// The start of the present step.
    began: Instant,
    /// The work of the present step.
    bytes: usize,
    /// The work of the steps since the last writeback.
    unsent_bytes: usize,
    floor_bytes: Option<u64>,
    lacks_space: bool,
}

impl Steps {
    /// Counts a pair of this size, and ends the step if it is complete.
    pub(super) fn count(&mut self, bytes: usize) {
        self.bytes += PAIR_BYTES + bytes;
        if self.bytes < STEP_BYTES {
            return;
        }
        self.unsent_bytes += std::mem::take(&mut self.bytes);
        if self.unsent_bytes >= WRITEBACK_BYTES {
            self.unsent_bytes = 0;
            self.throttle.write_back();
            self.lacks_space = self.floor_bytes.is_some_and(|floor| self.throttle.space.free_bytes() < floor);
        }
        thread::sleep(self.throttle.budget.pause(self.began, Instant::now()));
        self.began = Instant::now();
    }

    /// Like [`Steps::count`], for work that can be given up. Fails if the store closes, or if the
    /// disk has too little space.
    pub(super) fn count_or_stop(&mut self, bytes: usize) -> io::Result<()> {
        if self.throttle.is_stopped.load(Ordering::Relaxed) {
            return Err(ErrorKind::Interrupted.into());
        }
        self.count(bytes);
        if self.lacks_space { Err(ErrorKind::StorageFull.into()) } else { Ok(()) }
    }
}

impl CompactionFilter for Steps {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        let bytes = item.key().len() + item.value()?.len();
        self.throttle.note_compacted(bytes);
        self.count_or_stop(bytes)?;
        Ok(Verdict::Keep)
    }
}

struct CompactionFilters(Arc<Throttle>);

impl std::panic::RefUnwindSafe for CompactionFilters {}

impl Factory for CompactionFilters {
    fn name(&self) -> &str {
        "throttle"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(self.0.steps())
    }
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code)]
fn start_writeback(file: &File) {
    use std::os::fd::AsRawFd;

    use libc::{SYNC_FILE_RANGE_WAIT_BEFORE, SYNC_FILE_RANGE_WRITE};
    // SAFETY: the call takes no pointer, and the descriptor is open. A length of 0 means all.
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE) };
}

/// Does nothing. A sync could take an error away from fjall, which must see it.
#[cfg(not(target_os = "linux"))]
fn start_writeback(_: &File) {}
