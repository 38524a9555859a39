//! The tables on disk: reading, adding and merging them.
//!
//! Each flush and each merge makes a new version of the tree. A view reads the version of its
//! sequence number. An old version keeps its files until no view needs it.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use drey_core::store::{Read, StoreError};
use fjall::{Database, Keyspace};
use lsm_tree::compaction::{CompactionStrategy, Leveled, PullDown};
use lsm_tree::{AbstractTree, AnyTree, Guard, SeqNo};

use super::budget::Budget;
use super::buffer::Buffer;
use super::error::failed;
use super::pace::Pace;

/// The size of the first level below the flushed tables.
const FIRST_LEVEL_BYTES: u64 = 256 << 20;
/// The flushed tables are merged when there are this many. Each of them slows reads down.
const FLUSHES_PER_MERGE: u8 = 4;
/// The same for a tree with a full first level. Each merge writes that level again.
const FLUSHES_PER_LARGE_MERGE: u8 = 8;
/// Flushed tables of less than this size together are merged only with each other.
const SMALL_FLUSHES_BYTES: u64 = 8 << 20;

/// The data of all handles that is durable.
pub(super) struct Tree {
    keyspace: Keyspace,
    database: Database,
    pace: Arc<Pace>,
    /// The sequence numbers of the views.
    views: Mutex<Vec<Weak<SeqNo>>>,
}

impl Tree {
    pub fn new(database: Database, keyspace: Keyspace, pace: Arc<Pace>) -> Tree {
        Tree { keyspace, database, pace, views: Mutex::default() }
    }

    pub fn path(&self) -> &Path {
        self.keyspace.path()
    }

    pub fn pace(&self) -> &Arc<Pace> {
        &self.pace
    }

    pub fn budget(&self) -> &Budget {
        self.pace.budget()
    }

    /// Returns a reader for which each call uses the latest version.
    pub fn latest(&self) -> Reader<'_> {
        Reader { tree: &self.keyspace.tree, seqno: SeqNo::MAX }
    }

    /// Returns a view of the present version.
    pub fn view(self: &Arc<Self>) -> TreeView {
        let mut views = self.views();
        let seqno = Arc::new(self.database.visible_seqno());
        views.push(Arc::downgrade(&seqno));
        TreeView { tree: Arc::clone(self), seqno }
    }

    /// Returns the number of flushes that wait for a merge.
    pub fn unmerged_flushes(&self) -> usize {
        self.keyspace.tree.l0_run_count()
    }

    /// Adds all changes of a buffer, atomically and durably. Only one thread may call this.
    pub fn flush(&self, buffer: &Buffer) -> fjall::Result<()> {
        let mut tables = self.keyspace.start_ingestion()?;
        let mut steps = self.pace.steps();
        for (key, change) in buffer.iter() {
            match change {
                Some(value) => tables.write(key, &value[..])?,
                None => tables.write_tombstone(key)?,
            }
            steps.count(key.len() + change.as_ref().map_or(0, Bytes::len));
        }
        tables.finish()?;
        self.free_old_versions()?;
        // The result of this merge counts as the latest flush, so no flush may run meanwhile.
        let version = self.keyspace.tree.current_version();
        let (count, bytes) = (version.l0().table_count(), version.l0().size());
        drop(version);
        if count >= FLUSHES_PER_MERGE.into() && bytes < SMALL_FLUSHES_BYTES {
            self.merge_by(PullDown(0, 0))?;
        }
        Ok(())
    }

    /// Keeps flushes from ending until the guard is dropped.
    #[cfg(test)]
    pub fn block_flushes(&self) -> MutexGuard<'_, ()> {
        self.keyspace.tree.get_flush_lock()
    }

    /// Does the most urgent merge. Returns false if there was none.
    pub fn merge(&self) -> fjall::Result<bool> {
        let is_large = self.keyspace.disk_space() >= FIRST_LEVEL_BYTES;
        let flushes = if is_large { FLUSHES_PER_LARGE_MERGE } else { FLUSHES_PER_MERGE };
        // fjall takes the product of both as the size of the first level.
        let table_bytes = FIRST_LEVEL_BYTES / u64::from(flushes);
        self.merge_by(Leveled::default().with_l0_threshold(flushes).with_table_target_size(table_bytes))
    }

    /// Returns whether the tree has changed.
    fn merge_by(&self, strategy: impl CompactionStrategy + 'static) -> fjall::Result<bool> {
        let before = self.database.visible_seqno();
        self.keyspace.tree.compact(Arc::new(strategy), self.oldest_needed())?;
        self.free_old_versions()?;
        Ok(self.database.visible_seqno() > before)
    }

    /// Deletes the tables that were merged, unless a view needs them.
    fn free_old_versions(&self) -> fjall::Result<()> {
        let needed = self.oldest_needed();
        let mut versions = self.keyspace.tree.get_version_history_lock();
        // The last reference deletes the files. That is slow, and all reads need the lock.
        let _oldest = versions.get_version_for_snapshot(0);
        let freed = versions.maintenance(self.path(), needed);
        drop(versions);
        Ok(freed?)
    }

    /// Returns the lowest sequence number of any present or future view.
    fn oldest_needed(&self) -> SeqNo {
        let views = self.views();
        views.iter().filter_map(Weak::upgrade).fold(self.database.visible_seqno(), |oldest, seqno| oldest.min(*seqno))
    }

    /// Locks the list of views, and removes the closed ones.
    fn views(&self) -> MutexGuard<'_, Vec<Weak<SeqNo>>> {
        let mut views = self.views.lock().unwrap_or_else(PoisonError::into_inner);
        views.retain(|view| view.strong_count() > 0);
        views
    }
}

/// Keeps one version of the tree readable.
pub(super) struct TreeView {
    tree: Arc<Tree>,
    seqno: Arc<SeqNo>,
}

impl TreeView {
    pub fn reader(&self) -> Reader<'_> {
        Reader { seqno: *self.seqno, ..self.tree.latest() }
    }
}

/// Reads the tree as it was before a sequence number.
pub(super) struct Reader<'a> {
    tree: &'a AnyTree,
    seqno: SeqNo,
}

impl Read for Reader<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.tree.get(key, self.seqno).map_err(failed)?.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        if start >= end {
            return Ok(());
        }
        let mut pairs = self.tree.range(start..end, self.seqno, None);
        while let Some(pair) = if reverse { pairs.next_back() } else { pairs.next() } {
            let (key, value) = pair.into_inner().map_err(failed)?;
            if visit(Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value)).is_break() {
                break;
            }
        }
        Ok(())
    }
}
