//! Divides flushes and merges into small steps, so that requests do not wait long for them.
//!
//! After each step, the thread pauses as its [`Budget`] says. After several steps, it starts to
//! send its table to the disk. fjall syncs a table only at its end, and the small syncs of the log
//! would wait behind all of it. The thread does not wait for the disk here, and sees no errors:
//! fjall's sync does both.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use fjall::compaction::filter::{CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict};
use fjall::{AnyTree, Keyspace};
use lsm_tree::SequenceNumberCounter;

use super::budget::Budget;

/// The keys and values of one step. It takes about a fifth of a millisecond.
const STEP_BYTES: usize = 64 << 10;
/// A pair takes as long as this many further bytes.
const PAIR_BYTES: usize = 100;
/// The work after which the new part of a table is sent to the disk.
const WRITEBACK_BYTES: usize = 1 << 20;
/// The number of newest tables that are sent. fjall does not tell which of them a thread writes.
const TABLES_WRITTEN_BACK: u64 = 4;

/// The state that all flushes and merges of a tree share.
#[derive(Default)]
pub(super) struct Pace {
    /// The directory of the tables, and the number of the next one.
    tables: OnceLock<(PathBuf, SequenceNumberCounter)>,
    budget: Budget,
    is_stopped: AtomicBool,
}

impl Pace {
    /// Names the keyspace whose tables are sent to the disk.
    pub fn follow(&self, keyspace: &Keyspace) {
        if let AnyTree::Standard(tree) = &keyspace.tree {
            self.tables.get_or_init(|| (keyspace.path().join("tables"), tree.table_id_counter.clone()));
        }
    }

    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Makes merges fail, so that the store closes quickly. The next start deletes their files.
    pub fn stop_merges(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Returns the steps of one flush or merge.
    pub fn steps(self: &Arc<Self>) -> Steps {
        Steps { pace: Arc::clone(self), began: Instant::now(), bytes: 0, unsent_bytes: 0 }
    }

    /// Returns a filter that keeps all pairs. It is the only code that fjall calls during a merge.
    pub fn of_merges(self: &Arc<Self>) -> Arc<dyn Factory> {
        Arc::new(Merges(Arc::clone(self)))
    }

    fn write_back(&self) {
        let Some((directory, next)) = self.tables.get() else { return };
        let numbers = next.get().saturating_sub(TABLES_WRITTEN_BACK)..next.get();
        let tables = numbers.filter_map(|number| File::open(directory.join(number.to_string())).ok());
        tables.for_each(|table| start_writeback(&table));
    }
}

/// Counts the work of one flush or merge.
pub(super) struct Steps {
    pace: Arc<Pace>,
    /// The start of the present step.
    began: Instant,
    /// The work of the present step.
    bytes: usize,
    /// The work of the steps since the last writeback.
    unsent_bytes: usize,
}

impl Steps {
    /// Counts a pair of this size, and ends the step if it is complete.
    pub fn count(&mut self, bytes: usize) {
        self.bytes += PAIR_BYTES + bytes;
        if self.bytes < STEP_BYTES {
            return;
        }
        self.unsent_bytes += std::mem::take(&mut self.bytes);
        if self.unsent_bytes >= WRITEBACK_BYTES {
            self.unsent_bytes = 0;
            self.pace.write_back();
        }
        std::thread::sleep(self.pace.budget.pause(self.began, Instant::now()));
        self.began = Instant::now();
    }
}

impl CompactionFilter for Steps {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        if self.pace.is_stopped.load(Ordering::Relaxed) {
            return Err(io::Error::from(ErrorKind::Interrupted).into());
        }
        self.count(item.key().len() + item.value()?.len());
        Ok(Verdict::Keep)
    }
}

struct Merges(Arc<Pace>);

impl Factory for Merges {
    fn name(&self) -> &str {
        "pace"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(self.0.steps())
    }
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code)]
fn start_writeback(file: &File) {
    use std::os::fd::AsRawFd;
    // SAFETY: the call takes no pointer, and the descriptor is open. A length of 0 means all.
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}

/// Does nothing. A sync could take an error away from fjall, which must see it.
#[cfg(not(target_os = "linux"))]
fn start_writeback(_: &File) {}
