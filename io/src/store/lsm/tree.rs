//! The tables on disk: reading, adding and compacting them.
//!
//! Each flush and each compaction makes a new version of the tree. A view reads the version of its
//! sequence number. An old version keeps its files until no view needs it.

use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, RwLockWriteGuard, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::store::{Read, StoreError, Visit};
use lsm_tree::compaction::Leveled;
use lsm_tree::{AbstractTree, AnyTree, Guard, SeqNo};

use super::buffer::Buffer;
use super::cpu_budget::CpuBudget;
use super::disk_budget::DiskBudget;
use super::error::{failed, failed_at, is_lack_of_space};
use super::hidden_api::{self, Run, Table};
use super::layout;
use super::manifest::Manifest;
use super::open::Opener;
use super::rewrite::{Edit, Rewrite};
use super::throttle::Throttle;
use crate::store::scan_copies;

/// The size of the first level below the flushed tables.
const FIRST_LEVEL_BYTES: u64 = 256 << 20;
/// The flushed tables are compacted when there are this many. Each of them slows reads down.
const FLUSHES_PER_COMPACTION: u8 = 4;
/// The same for a tree with a full first level. Each compaction writes that level again.
const FLUSHES_PER_LARGE_COMPACTION: u8 = 8;
/// Flushed tables of less than this size together are compacted only with each other.
///
/// Otherwise, a quiet node would rewrite the whole first level every few minutes.
const SMALL_FLUSHES_BYTES: u64 = 8 << 20;
/// The list of tables has one byte for the number of runs of a level, and lsm-tree does not check.
const RUNS_MAX: usize = u8::MAX as usize;
/// A store is quiet if no buffer has filled up for this long.
const QUIET_AFTER: Duration = Duration::from_secs(10);
/// How long new reads wait for those in progress, before the tree is opened again.
const READS_END_WITHIN: Duration = Duration::from_millis(50);

/// The data of all handles that is durable.
pub(super) struct Tree {
    /// Each use has a clone, so that the tree is only opened again between uses.
    files: RwLock<Arc<AnyTree>>,
    opener: Opener,
    /// The sequence numbers of the views.
    views: Mutex<Vec<Weak<SeqNo>>>,
    /// A flush holds this, and so does work that needs all files of the tree to be known.
    flushing: Mutex<()>,
    /// The ids of the latest tables that flushes have written.
    flushed: Mutex<BTreeSet<u64>>,
    /// The sequence number of a view that has all flushes.
    flushed_seqno: AtomicU64,
    /// The number of times that the tree was opened again.
    edits: AtomicU64,
    /// The time at which a full buffer was last flushed.
    filled_at: Mutex<Option<Instant>>,
    is_maintained: AtomicBool,
    /// Why the tree could not be edited and opened again.
    broken: OnceLock<StoreError>,
}

/// The result of [`Tree::compact`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Compacted {
    Changed,
    NoneDue,
    /// It has not begun, because the disk has too little space.
    TooLarge,
    /// It ran out of space, and its files are deleted.
    GivenUp,
}

/// The result of [`Tree::install`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Installed {
    Done,
    /// Its tables were changed meanwhile. Its files are deleted.
    Outdated,
    /// Old views still need the present files, or the disk is full.
    NotYet,
}

impl Tree {
    pub(super) fn open(opener: Opener) -> Result<Tree, StoreError> {
        let files = opener.open()?;
        let seqno = files.get_highest_persisted_seqno().map_or(0, |seqno| seqno + 1);
        opener.next_seqno.set(seqno);
        opener.visible_seqno.set(seqno);
        Ok(Tree {
            files: RwLock::new(Arc::new(files)),
            opener,
            views: Mutex::default(),
            flushing: Mutex::default(),
            flushed: Mutex::default(),
            flushed_seqno: AtomicU64::new(seqno),
            edits: AtomicU64::new(0),
            filled_at: Mutex::default(),
            is_maintained: AtomicBool::new(false),
            broken: OnceLock::new(),
        })
    }

    pub(super) fn throttle(&self) -> &Arc<Throttle> {
        &self.opener.throttle
    }

    pub(super) fn budget(&self) -> &CpuBudget {
        self.throttle().budget()
    }

    pub(super) fn space(&self) -> &DiskBudget {
        self.throttle().space()
    }

    /// Returns a reader for which each call uses the latest version.
    pub(super) fn latest(&self) -> Reader<'_> {
        Reader { tree: self, seqno: SeqNo::MAX }
    }

    /// Returns a view of the present version.
    pub(super) fn view(self: &Arc<Self>) -> TreeView {
        let mut views = self.views();
        let seqno = Arc::new(self.opener.visible_seqno.get());
        views.push(Arc::downgrade(&seqno));
        TreeView { tree: Arc::clone(self), seqno }
    }

    /// Returns whether a view was opened before the last flush. It may read what is garbage by now.
    pub(super) fn has_old_views(&self) -> bool {
        self.oldest_needed() < self.flushed_seqno.load(Ordering::Acquire)
    }

    /// Returns the runs of each level.
    pub(super) fn levels(&self) -> Vec<Vec<Run>> {
        hidden_api::levels(&self.files())
    }

    /// Returns a number that grows with each change of the tables.
    pub(super) fn changes(&self) -> u64 {
        self.opener.visible_seqno.get() + self.edits.load(Ordering::Relaxed)
    }

    /// Returns the number of flushes that wait for a compaction.
    pub(super) fn uncompacted_flushes(&self) -> usize {
        self.files().l0_run_count()
    }

    /// Notes that a buffer is flushed because it is full.
    pub(super) fn note_full_buffer(&self) {
        *locked(&self.filled_at) = Some(Instant::now());
    }

    pub(super) fn is_quiet(&self) -> bool {
        locked(&self.filled_at).is_none_or(|filled_at| filled_at.elapsed() >= QUIET_AFTER)
    }

    /// Notes that the store is in lasting use. The temporary copy of a store keeps its garbage.
    pub(super) fn note_maintained(&self) {
        self.is_maintained.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_maintained(&self) -> bool {
        self.is_maintained.load(Ordering::Relaxed)
    }

    /// Returns why a buffer cannot be flushed now, if so.
    pub(super) fn check_room_for(&self, buffer: &Buffer) -> Result<(), StoreError> {
        if self.space().allows_flush(buffer.bytes()) && self.uncompacted_flushes() < RUNS_MAX {
            return Ok(());
        }
        Err(failed_at(&self.opener.path)(io::ErrorKind::StorageFull.into()))
    }

    /// Adds all changes of a buffer, atomically and durably. Only one thread may call this.
    pub(super) fn flush(&self, buffer: &Buffer) -> Result<(), StoreError> {
        let _flushing = locked(&self.flushing);
        // The list on disk is newer than this tree, and a flush would overwrite it.
        if let Some(error) = self.broken.get() {
            return Err(error.clone());
        }
        let files = self.files();
        self.ingest(&files, buffer).map_err(|error| self.failed(error))?;
        self.flushed_seqno.store(self.opener.visible_seqno.get(), Ordering::Release);
        let tables = self.note_flushed_tables(&files);
        // The result of this compaction counts as the latest flush, so no flush may run meanwhile.
        let (count, bytes) = (tables.len(), tables.iter().map(Table::bytes).sum::<u64>());
        drop(tables);
        if count >= FLUSHES_PER_COMPACTION.into() && bytes < SMALL_FLUSHES_BYTES.min(self.space().for_rewrite()) {
            files
                .compact(hidden_api::compaction_of_level_zero(), self.oldest_needed())
                .map_err(|error| self.failed(error))?;
            self.note_flushed_tables(&files);
        }
        self.free_old_versions()
    }

    fn ingest(&self, files: &AnyTree, buffer: &Buffer) -> lsm_tree::Result<()> {
        let mut tables = files.ingestion()?;
        let mut steps = self.throttle().steps();
        for (key, change) in buffer.iter() {
            match change {
                Some(value) => tables.write(key, &value[..])?,
                None => tables.write_tombstone(key)?,
            }
            steps.count(key.len() + change.as_ref().map_or(0, Bytes::len));
        }
        tables.finish()
    }

    /// Notes the tables of level 0 as written by flushes, and returns them.
    fn note_flushed_tables(&self, files: &AnyTree) -> Vec<Table> {
        let tables = hidden_api::levels(files).first().map_or_else(Vec::new, |level| level.concat());
        locked(&self.flushed).extend(tables.iter().map(Table::id));
        tables
    }

    /// Keeps flushes from ending until the guard is dropped.
    #[cfg(test)]
    pub(super) fn block_flushes(&self) -> MutexGuard<'_, ()> {
        locked(&self.flushing)
    }

    /// Does the most urgent compaction, if the disk has space for it.
    pub(super) fn compact(&self) -> Result<Compacted, StoreError> {
        let files = self.files();
        let flushes =
            if files.disk_space() >= FIRST_LEVEL_BYTES { FLUSHES_PER_LARGE_COMPACTION } else { FLUSHES_PER_COMPACTION };
        // lsm-tree takes the product of both as the size of the first level.
        let table_bytes = self.space().table_bytes(FIRST_LEVEL_BYTES / u64::from(flushes));
        let strategy = Leveled::default().with_l0_threshold(flushes).with_table_target_size(table_bytes);
        if hidden_api::bytes_to_compact(&files, &strategy) > self.space().for_compaction() {
            return Ok(Compacted::TooLarge);
        }
        let before = self.changes();
        let compaction = || files.compact(Arc::new(strategy), self.oldest_needed());
        let compacted = self.write_tables(&files, self.space().compaction_floor(), compaction)?;
        self.free_old_versions()?;
        Ok(compacted.map_or(Compacted::GivenUp, |()| {
            if self.changes() > before { Compacted::Changed } else { Compacted::NoneDue }
        }))
    }

    /// Lets `write` write the tables of an edit. Returns `None` if it ran out of space.
    pub(super) fn rewrite<T>(
        &self,
        runs: &[Run],
        write: impl FnOnce(&mut Rewrite<'_>) -> lsm_tree::Result<T>,
    ) -> Result<Option<T>, StoreError> {
        let files = self.files();
        let floor_bytes = self.space().free_bytes().saturating_sub(self.space().for_rewrite());
        self.write_tables(&files, floor_bytes, || {
            write(&mut Rewrite { tree: &files, runs, steps: self.throttle().steps() })
        })
    }

    /// Runs work that writes tables until only `floor_bytes` are free. Deletes its files if it
    /// fails, which lsm-tree does not. Returns `None` if it ran out of space.
    fn write_tables<T>(
        &self,
        files: &AnyTree,
        floor_bytes: u64,
        work: impl FnOnce() -> lsm_tree::Result<T>,
    ) -> Result<Option<T>, StoreError> {
        let first_id = hidden_api::table_ids(files).get();
        locked(&self.flushed).retain(|id| *id >= first_id);
        let error = match self.throttle().with_floor(floor_bytes, work) {
            Ok(done) => return Ok(Some(done)),
            Err(error) => error,
        };
        let _flushing = locked(&self.flushing);
        let path = &self.opener.path;
        // Otherwise, the failure came after the list on disk was replaced.
        if Manifest::read(path)?.number == hidden_api::list_number(files) {
            // A compaction can also fail after the tree has taken its tables.
            let listed: BTreeSet<u64> = hidden_api::levels(files).concat().concat().iter().map(Table::id).collect();
            let flushed = locked(&self.flushed);
            layout::remove_tables(path, |id| id >= first_id && !flushed.contains(&id) && !listed.contains(&id))?;
            if is_lack_of_space(&error) {
                tracing::warn!("gave up compacting the store's files, because the disk has too little space");
                return Ok(None);
            }
        }
        Err(self.failed(error))
    }

    /// Writes the edited list of tables, and opens the tree again, which deletes the replaced ones.
    pub(super) fn install(&self, edit: &Edit) -> Result<Installed, StoreError> {
        let full_speed = self.budget().full_speed();
        let _flushing = locked(&self.flushing);
        drop(full_speed);
        let path = &self.opener.path;
        let mut manifest = Manifest::read(path)?;
        if !edit.apply(&mut manifest) {
            layout::remove_tables(path, |id| edit.has_written(id))?;
            return Ok(Installed::Outdated);
        }
        // The other views see the same data in the edited tree.
        if self.has_old_views() || !self.space().allows_flush(0) {
            return Ok(Installed::NotYet);
        }
        let note_broken = |error: &StoreError| drop(self.broken.set(error.clone()));
        manifest.write_next(path).map_err(failed_at(path)).inspect_err(note_broken)?;
        let mut files = self.unused_files();
        // If this fails, the former tree may lack files. Reads must not report that as damage.
        let opened = self.opener.open().inspect_err(note_broken)?;
        hidden_api::table_ids(&opened).fetch_max(hidden_api::table_ids(&files).get());
        let former = std::mem::replace(&mut *files, Arc::new(opened));
        drop(files);
        drop(former);
        self.edits.fetch_add(1, Ordering::Relaxed);
        Ok(Installed::Done)
    }

    /// Deletes the tables that were compacted, unless a view needs them.
    pub(super) fn free_old_versions(&self) -> Result<(), StoreError> {
        hidden_api::free_old_versions(&self.files(), self.oldest_needed()).map_err(|error| self.failed(error))
    }

    /// Waits for a moment at which nothing uses the tree, and holds back new uses.
    fn unused_files(&self) -> RwLockWriteGuard<'_, Arc<AnyTree>> {
        loop {
            let files = self.files.write().unwrap_or_else(PoisonError::into_inner);
            let began = Instant::now();
            while began.elapsed() < READS_END_WITHIN {
                if Arc::strong_count(&files) == 1 {
                    return files;
                }
                std::thread::sleep(Duration::from_micros(100));
            }
            // A scan may be waiting for a get that it has begun.
            drop(files);
            std::thread::sleep(READS_END_WITHIN);
        }
    }

    fn files(&self) -> Arc<AnyTree> {
        Arc::clone(&self.files.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn failed(&self, error: lsm_tree::Error) -> StoreError {
        self.broken.get().cloned().unwrap_or_else(|| failed(error).at(self.opener.path.display()))
    }

    /// Returns the lowest sequence number of any present or future view.
    fn oldest_needed(&self) -> SeqNo {
        let views = self.views();
        views.iter().filter_map(Weak::upgrade).fold(self.opener.visible_seqno.get(), |oldest, seqno| oldest.min(*seqno))
    }

    /// Locks the list of views, and removes the closed ones.
    fn views(&self) -> MutexGuard<'_, Vec<Weak<SeqNo>>> {
        let mut views = locked(&self.views);
        views.retain(|view| view.strong_count() > 0);
        views
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Keeps one version of the tree readable.
pub(super) struct TreeView {
    tree: Arc<Tree>,
    seqno: Arc<SeqNo>,
}

impl TreeView {
    pub(super) fn note_use(&self) {
        self.tree.budget().note_use();
    }

    pub(super) fn reader(&self) -> Reader<'_> {
        Reader { seqno: *self.seqno, ..self.tree.latest() }
    }
}

/// Reads the tree as it was before a sequence number.
pub(super) struct Reader<'a> {
    tree: &'a Tree,
    seqno: SeqNo,
}

impl Read for Reader<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self
            .tree
            .files()
            .get(key, self.seqno)
            .map_err(|error| self.tree.failed(error))?
            .map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        scan_copies(self, start, end, reverse, visit)
    }

    fn scan_borrowed(&self, start: &[u8], end: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), StoreError> {
        if start >= end {
            return Ok(());
        }
        // The tree is not opened again while this exists.
        let files = self.tree.files();
        let mut pairs = files.range(start..end, self.seqno, None);
        while let Some(pair) = if reverse { pairs.next_back() } else { pairs.next() } {
            let (key, value) = pair.into_inner().map_err(|error| self.tree.failed(error))?;
            if visit(&key, &value).is_break() {
                break;
            }
        }
        Ok(())
    }
}
