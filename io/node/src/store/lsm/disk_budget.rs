//! Decides how much of the disk each kind of background work may take.
//!
//! | work | must leave free |
//! | --- | --- |
//! | a merge | more than the reserve, so that it never makes the node refuse writes |
//! | a rewrite, which frees space or is small | enough for deletes; if hardly more is free, a quarter of it |
//! | a flush that can wait | an eighth of the reserve |
//! | any other flush | a mebibyte |

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::files::disk_space::{enough_to_start, free_bytes};

/// Compactions and rewrites take this as the reserve, if that is smaller.
const RESERVE_BYTES_MIN: u64 = 8 << 20;
/// The space for lists of tables, and for the small files of a node.
const LAST_BYTES: u64 = 1 << 20;
/// A small reserve makes tables and buffers small, down to this size.
const TABLE_BYTES_MIN: u64 = 1 << 20;

/// The disk of a store.
pub(super) struct DiskBudget {
    measure: Box<dyn Fn() -> u64 + Send + Sync>,
    reserve_bytes: u64,
    /// The result of the last measurement.
    last_free_bytes: AtomicU64,
}

impl DiskBudget {
    pub(super) fn of_directory(directory: &Path, reserve_bytes: u64) -> DiskBudget {
        let directory = directory.to_owned();
        DiskBudget::new(move || free_bytes(&directory).unwrap_or(u64::MAX), reserve_bytes)
    }

    /// `measure` returns the free space.
    pub(super) fn new(measure: impl Fn() -> u64 + Send + Sync + 'static, reserve_bytes: u64) -> DiskBudget {
        DiskBudget { last_free_bytes: AtomicU64::new(measure()), measure: Box::new(measure), reserve_bytes }
    }

    pub(super) fn free_bytes(&self) -> u64 {
        let free = (self.measure)();
        self.last_free_bytes.store(free, Ordering::Relaxed);
        free
    }

    /// Returns whether the node refuses writes, or is about to.
    pub(super) fn is_low(&self) -> bool {
        self.free_bytes() < enough_to_start(self.reserve_bytes)
    }

    /// Returns the size of the tables that a compaction may begin to write.
    pub(super) fn for_compaction(&self) -> u64 {
        self.free_bytes().saturating_sub(enough_to_start(self.compaction_floor()))
    }

    /// Returns the free space at which a compaction is given up.
    pub(super) fn compaction_floor(&self) -> u64 {
        self.reserve_bytes.max(RESERVE_BYTES_MIN)
    }

    /// Returns the size of the tables that a rewrite may write.
    pub(super) fn for_rewrite(&self) -> u64 {
        let free = self.free_bytes().saturating_sub(LAST_BYTES);
        // Below a quarter of the reserve, the node refuses deletes until half of it is free again.
        let reserve = self.compaction_floor();
        if free > reserve / 2 { free - reserve / 16 * 5 } else { free / 4 * 3 }
    }

    /// Returns whether a flush of this size may begin although it could wait.
    pub(super) fn allows_early_flush(&self, bytes: usize) -> bool {
        self.free_bytes() > (self.reserve_bytes / 8).max(LAST_BYTES) + bytes as u64
    }

    /// Returns whether a flush of this size fits.
    pub(super) fn allows_flush(&self, bytes: usize) -> bool {
        self.free_bytes() > LAST_BYTES + bytes as u64
    }

    /// Limits the size of a table, so that it can be rewritten within the reserve.
    pub(super) fn table_bytes(&self, wanted: u64) -> u64 {
        if self.reserve_bytes == 0 { wanted } else { wanted.min((self.reserve_bytes / 4).max(TABLE_BYTES_MIN)) }
    }

    /// Limits the size of a buffer. When writes are refused, each handle may still have to flush
    /// two buffers, so these shrink as that moment nears. Does not use the disk.
    pub(super) fn buffer_bytes(&self, wanted: usize, handles: usize) -> usize {
        let (bytes, handles) = (self.table_bytes(wanted as u64), handles as u64);
        let above_reserve = self.last_free_bytes.load(Ordering::Relaxed).saturating_sub(self.reserve_bytes);
        let share = (above_reserve / 4).max(self.reserve_bytes / 16) / handles;
        bytes.min(share.max(TABLE_BYTES_MIN)) as usize
    }
}
