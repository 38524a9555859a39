//! Returns the unused pages of the B-tree's file to the file system.
//!
//! redb reuses free pages, but only shrinks its file in a compaction. That stops all reads and
//! writes, and walks the whole tree. So it only runs if it frees much, or if the disk is low.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

use redb::{CompactionError, CompactionMode, Database, ReadableDatabase, ReadableTableMetadata};

use super::TABLE;
use crate::files::disk_space::{enough_to_start, free_bytes};

/// Less unused space than this stays.
const UNUSED_BYTES_MIN: u64 = 4 << 20;
/// A compaction is due if one in this many bytes of the file is unused.
const UNUSED_ONE_IN: u64 = 3;
/// Pages are half empty at times, so new data may take this many times its size.
const GROWTH_FACTOR: u64 = 3;
/// How long a compaction waits for the views of reads in progress. It holds back new ones.
const READS_END_WITHIN: Duration = Duration::from_millis(20);

/// Estimates how much of the file is unused, without reading it.
pub(super) struct UnusedSpace {
    file: PathBuf,
    /// The size of all keys and values.
    stored_bytes: AtomicU64,
    estimate: Mutex<Estimate>,
}

#[derive(Default)]
struct Estimate {
    /// The size of all keys and values at some time, and the size of the file that they needed.
    known: Option<(u64, u64)>,
    /// The size of all keys and values at the last look.
    last_stored_bytes: u64,
}

impl UnusedSpace {
    pub(super) fn of(file: PathBuf) -> UnusedSpace {
        UnusedSpace { file, stored_bytes: AtomicU64::new(0), estimate: Mutex::default() }
    }

    pub(super) fn file(&self) -> &Path {
        &self.file
    }

    pub(super) fn note_added(&self, bytes: usize) {
        self.stored_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Before the first measurement, the count may wrap around.
    pub(super) fn note_removed(&self, bytes: usize) {
        self.stored_bytes.fetch_sub(bytes as u64, Ordering::Relaxed);
    }

    /// Walks the tree to learn its size. Nothing may write meanwhile.
    pub(super) fn measure(&self, database: &Database) -> Result<(), redb::Error> {
        let tree = database.begin_read()?.open_table(TABLE)?.stats()?;
        self.know(tree.stored_bytes(), tree.stored_bytes() + tree.metadata_bytes() + tree.fragmented_bytes());
        Ok(())
    }

    /// Compacts the file if that is worth the pause. An open view prevents it.
    pub(super) fn free_if_due(&self, database: &RwLock<Database>, reserve_bytes: u64) -> Result<(), redb::Error> {
        let exclusive = || database.write().unwrap_or_else(PoisonError::into_inner);
        if self.estimate().known.is_none() {
            self.measure(&exclusive())?;
        }
        if !self.is_due(reserve_bytes) {
            return Ok(());
        }
        let mut database = exclusive();
        // Another handle may have been faster.
        if self.unused_bytes() < UNUSED_BYTES_MIN {
            return Ok(());
        }
        let began = Instant::now();
        loop {
            match database.compact(CompactionMode::Balanced) {
                Err(CompactionError::TransactionInProgress) if began.elapsed() >= READS_END_WITHIN => return Ok(()),
                Err(CompactionError::TransactionInProgress) => std::thread::sleep(READS_END_WITHIN / 20),
                Err(error) => return Err(error.into()),
                Ok(_) => break,
            }
        }
        self.know(self.stored_bytes.load(Ordering::Relaxed), self.file_bytes());
        Ok(())
    }

    fn is_due(&self, reserve_bytes: u64) -> bool {
        let (unused, stored) = (self.unused_bytes(), self.stored_bytes.load(Ordering::Relaxed));
        // While the data grows, it reuses the pages. While it shrinks, a later compaction frees
        // more.
        let is_steady =
            std::mem::replace(&mut self.estimate().last_stored_bytes, stored).abs_diff(stored) < unused / 64;
        let free = free_bytes(&self.file).unwrap_or(u64::MAX);
        let is_needed = free < enough_to_start(reserve_bytes) && unused >= reserve_bytes / 16;
        // A compaction may write into holes of the file.
        let has_space = free > (reserve_bytes / 16).max(UNUSED_BYTES_MIN);
        unused >= UNUSED_BYTES_MIN
            && has_space
            && (is_needed || (is_steady && unused * UNUSED_ONE_IN >= self.file_bytes()))
    }

    fn unused_bytes(&self) -> u64 {
        let (stored, file_bytes) = (self.stored_bytes.load(Ordering::Relaxed), self.file_bytes());
        let mut estimate = self.estimate();
        let Some((stored_then, needed_then)) = estimate.known else { return 0 };
        let needed = match stored.checked_sub(stored_then) {
            Some(added) => file_bytes.min(needed_then + added * GROWTH_FACTOR).max(needed_then),
            None => (u128::from(needed_then) * u128::from(stored) / u128::from(stored_then)) as u64,
        };
        if stored > stored_then {
            estimate.known = Some((stored, needed));
        }
        file_bytes.saturating_sub(needed)
    }

    fn know(&self, stored_bytes: u64, needed_bytes: u64) {
        self.stored_bytes.store(stored_bytes, Ordering::Relaxed);
        self.estimate().known = Some((stored_bytes, needed_bytes));
    }

    /// Returns the disk space of the file, which has holes.
    fn file_bytes(&self) -> u64 {
        fs::metadata(&self.file).map_or(0, |file| file.blocks() * 512)
    }

    fn estimate(&self) -> std::sync::MutexGuard<'_, Estimate> {
        self.estimate.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
