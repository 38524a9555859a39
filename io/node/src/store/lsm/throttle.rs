//! Divides flushes and compactions into small steps, so that requests do not wait long for them.
//!
//! After each step, the thread pauses as its [`CpuBudget`] says. After several steps, a compaction looks at the free
//! space, and ends if it is too little.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Instant;

use super::cpu_budget::CpuBudget;
use super::disk_budget::DiskBudget;

/// The keys and values of one step. It takes about a fifth of a millisecond.
const STEP_BYTES: usize = 64 << 10;
/// A pair takes as long as this many further bytes.
pub(super) const PAIR_BYTES: usize = 100;
/// The work after which the free space is measured.
const SPACE_CHECK_BYTES: usize = 256 << 10;
/// A table is sent to the disk in parts of this size.
const WRITEBACK_BYTES: u64 = 512 << 10;

/// The state that all flushes and compactions of a tree share.
pub(super) struct Throttle {
    budget: CpuBudget,
    space: DiskBudget,
    is_stopped: AtomicBool,
    compacted_bytes: AtomicU64,
}

impl Throttle {
    pub(super) fn new(space: DiskBudget) -> Throttle {
        Throttle { budget: CpuBudget::default(), space, is_stopped: false.into(), compacted_bytes: 0.into() }
    }

    pub(super) fn space(&self) -> &DiskBudget {
        &self.space
    }

    pub(super) fn budget(&self) -> &CpuBudget {
        &self.budget
    }

    /// Returns the work of all merges so far, also of those in progress.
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

    /// Returns the steps of one flush or compaction, which must leave `floor_bytes` free.
    pub(super) fn steps(&self, floor_bytes: u64) -> Steps<'_> {
        Steps { throttle: self, began: Instant::now(), bytes: 0, unchecked_bytes: 0, floor_bytes }
    }
}

/// Counts the work of one flush or compaction.
pub(super) struct Steps<'a> {
    throttle: &'a Throttle,
    /// The start of the present step.
    began: Instant,
    /// The work of the present step.
    bytes: usize,
    /// The work of the steps since the free space was measured.
    unchecked_bytes: usize,
    floor_bytes: u64,
}

impl Steps<'_> {
    /// Counts a pair of this size, and ends the step if it is complete.
    pub(super) fn count(&mut self, bytes: usize) {
        self.bytes += PAIR_BYTES + bytes;
        if self.bytes >= STEP_BYTES {
            self.unchecked_bytes += std::mem::take(&mut self.bytes);
            thread::sleep(self.throttle.budget.pause(self.began, Instant::now()));
            self.began = Instant::now();
        }
    }

    /// Like [`Steps::count`], for work that can be given up. Fails if the store closes, or if the
    /// disk has too little space.
    pub(super) fn count_or_stop(&mut self, bytes: usize) -> io::Result<()> {
        if self.throttle.is_stopped.load(Ordering::Relaxed) {
            return Err(ErrorKind::Interrupted.into());
        }
        self.count(bytes);
        if self.unchecked_bytes < SPACE_CHECK_BYTES {
            return Ok(());
        }
        self.unchecked_bytes = 0;
        if self.throttle.space.free_bytes() < self.floor_bytes { Err(ErrorKind::StorageFull.into()) } else { Ok(()) }
    }
}

/// Starts to send the complete parts of a table to the disk, after it has `grown`.
///
/// lsm-tree syncs a table only at its end, and the small syncs of the log would wait behind all of it. With `waits`, this first waits
/// for the parts that were sent before, so the disk's queue stays short. It ignores errors, which the writer's
/// descriptor gets, too.
pub(super) fn write_back(table: &File, grown: Range<u64>, waits: bool) {
    let end = grown.end - grown.end % WRITEBACK_BYTES;
    if end > grown.start {
        start_writeback(table, end, waits);
    }
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code)]
fn start_writeback(file: &File, bytes: u64, waits: bool) {
    use std::os::fd::AsRawFd;

    let flags = libc::SYNC_FILE_RANGE_WRITE | if waits { libc::SYNC_FILE_RANGE_WAIT_BEFORE } else { 0 };
    // SAFETY: the call takes no pointer, and the descriptor is open.
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, bytes.cast_signed(), flags) };
}

/// Does nothing. A sync could take an error away from the writer, which must see it.
#[cfg(not(target_os = "linux"))]
fn start_writeback(_: &File, _: u64, _: bool) {}
