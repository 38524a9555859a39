//! The tables on disk: their present [version](super::version), the views of it, and its changes.
//!
//! A change builds the next version, and makes its list durable. Reads share only the lock under which one pointer is
//! then replaced. A table that no version has any more is deleted in the background.

use std::io;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::machine::keys::is_read_before_format;
use drey_core::store::outline::Detail;
use drey_core::store::{Read, StoreError, Visit};

use super::buffer::Buffer;
use super::compaction::excess_runs;
use super::cpu_budget::CpuBudget;
use super::disk_budget::DiskBudget;
use super::error::{failed, failed_at};
use super::hidden_api::{Entry, Table, TableFiles};
use super::manifest::Manifest;
use super::separation;
use super::throttle::Throttle;
use super::version::{Claim, Edit, Version};
use super::writer::{Output, OutputOptions};
use crate::files::lock::LockedFile;
use crate::store::scan_copies;

/// The size of a table, unless the reserve of the disk is small.
const TABLE_BYTES: u64 = 64 << 20;
/// A smaller store does not spend CPU time on compressing new data.
const COMPRESSED_FROM_BYTES: u64 = 256 << 20;
/// The list of tables has one byte for the number of runs of a level. The rest is for the work in progress.
const RUNS_MAX: usize = 200;
/// A store is quiet if it has flushed no buffer of this size for this long.
pub(super) const BUSY_FLUSH_BYTES: usize = 2 << 20;
const QUIET_AFTER: Duration = Duration::from_secs(10);

/// The data between two flushes. A compaction replaces its version by one with the same data, so a view of the
/// present data keeps no garbage.
type State = Mutex<Arc<Version>>;

/// The data of all handles that is durable.
pub(super) struct Tree {
    files: TableFiles,
    present: Mutex<Arc<State>>,
    /// Each change holds this lock, and no read takes it.
    editor: Mutex<Editor>,
    retired: Mutex<Retired>,
    throttle: Throttle,
    next_seqno: AtomicU64,
    changes: AtomicU64,
    excess_runs: AtomicUsize,
    /// The time of the last large flush.
    busy_at: Mutex<Option<Instant>>,
    is_maintained: AtomicBool,
    /// The data format that the tables have recorded, as far as it is known.
    format: AtomicU16,
    _lock: LockedFile,
}

/// What the changes of a tree share.
pub(super) struct Editor {
    manifest: Manifest,
    /// The claims of the compactions in progress.
    pub claims: Vec<Claim>,
}

/// What reads may still use. The last user of a version deletes files, which must not be a shard.
#[derive(Default)]
struct Retired {
    versions: Vec<Arc<Version>>,
    states: Vec<Weak<State>>,
}

impl Tree {
    /// Opens the tables of a verified list.
    pub(super) fn open(
        files: TableFiles,
        manifest: Manifest,
        space: DiskBudget,
        lock: LockedFile,
    ) -> lsm_tree::Result<Tree> {
        let runs = manifest.runs().map(|run| run.iter().map(|table| files.open(*table)).collect());
        let version = Version::settled(runs.collect::<lsm_tree::Result<_>>()?, &[]);
        let last_seqno = version.tables().map(|(_, table)| table.last_seqno()).max().unwrap_or(0);
        Ok(Tree {
            files,
            excess_runs: excess_runs(&version, space.table_bytes(TABLE_BYTES)).into(),
            present: Mutex::new(Arc::new(State::new(Arc::new(version)))),
            editor: Mutex::new(Editor { manifest, claims: Vec::new() }),
            retired: Mutex::default(),
            throttle: Throttle::new(space),
            next_seqno: AtomicU64::new(last_seqno + 1),
            changes: AtomicU64::new(0),
            busy_at: Mutex::default(),
            is_maintained: AtomicBool::new(false),
            format: AtomicU16::new(0),
            _lock: lock,
        })
    }

    pub(super) fn throttle(&self) -> &Throttle {
        &self.throttle
    }

    pub(super) fn budget(&self) -> &CpuBudget {
        self.throttle.budget()
    }

    pub(super) fn space(&self) -> &DiskBudget {
        self.throttle.space()
    }

    pub(super) fn table_bytes(&self) -> u64 {
        self.space().table_bytes(TABLE_BYTES)
    }

    pub(super) fn version(&self) -> Arc<Version> {
        Arc::clone(&locked(&locked(&self.present)))
    }

    /// Returns a reader of the present data.
    pub(super) fn latest(&self, detail: Detail) -> Reader<'_> {
        Reader { tree: self, version: self.version(), detail }
    }

    /// Returns a view of the present data.
    pub(super) fn view(self: &Arc<Self>) -> TreeView {
        TreeView { state: Arc::clone(&locked(&self.present)), tree: Arc::clone(self) }
    }

    /// Returns whether a view was opened before the last flush. It keeps all tables of that time.
    pub(super) fn has_old_views(&self) -> bool {
        locked(&self.retired).states.iter().any(|state| state.strong_count() > 0)
    }

    /// Returns a number that grows with each change of the tables.
    pub(super) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// Returns about the number of flushes that wait for a compaction.
    pub(super) fn uncompacted_flushes(&self) -> usize {
        self.excess_runs.load(Ordering::Relaxed)
    }

    pub(super) fn is_quiet(&self) -> bool {
        locked(&self.busy_at).is_none_or(|busy_at| busy_at.elapsed() >= QUIET_AFTER)
    }

    /// Notes that a handle begins to flush a buffer.
    pub(super) fn note_flush(&self, buffer: &Buffer) {
        if buffer.charged_bytes() >= BUSY_FLUSH_BYTES {
            *locked(&self.busy_at) = Some(Instant::now());
        }
    }

    /// Notes that the store is in lasting use. The temporary copy of a store keeps its garbage.
    pub(super) fn note_maintained(&self) {
        self.is_maintained.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_maintained(&self) -> bool {
        self.is_maintained.load(Ordering::Relaxed)
    }

    /// Lets all later writes use this format, for example to [separate](super::separation) large values.
    pub(super) fn raise_format(&self, format: u16) {
        self.format.fetch_max(format, Ordering::Relaxed);
    }

    pub(super) fn format(&self) -> u16 {
        self.format.load(Ordering::Relaxed)
    }

    /// Returns the memory of the cached blocks, and that which the open tables take in any case.
    pub(super) fn memory_bytes(&self) -> (usize, usize) {
        (self.files.cached_bytes(), self.version().tables().map(|(_, table)| table.memory_bytes()).sum())
    }

    /// Returns why a buffer cannot be flushed now, if so.
    pub(super) fn check_room_for(&self, buffer: &Buffer) -> Result<(), StoreError> {
        if self.space().allows_flush(buffer.bytes()) && self.version().runs.len() < RUNS_MAX {
            return Ok(());
        }
        Err(failed_at(self.files.tree())(io::ErrorKind::StorageFull.into()))
    }

    /// Adds all changes of a buffer, atomically and durably. Buffers that are flushed at the same time share no key.
    pub(super) fn flush(&self, buffer: &Buffer) -> Result<(), StoreError> {
        self.write_buffer(buffer).and_then(|edit| self.install(edit, None)).map_err(|error| self.failed(error))?;
        self.raise_format(buffer.new_format.unwrap_or_default());
        Ok(())
    }

    fn write_buffer(&self, buffer: &Buffer) -> lsm_tree::Result<Edit> {
        let mut output = self.output(OutputOptions { seqno: self.next_seqno(), ..self.output_options() });
        let mut steps = self.throttle.steps(0);
        // A table from the meta records to the data of one shard would overlap the data of other shards.
        let mut cuts_after_meta = buffer.bytes() >= BUSY_FLUSH_BYTES;
        for (key, change) in buffer.iter() {
            if cuts_after_meta && !is_read_before_format(key) {
                cuts_after_meta = false;
                output.cut()?;
            }
            let entry = Entry::new(key, change.as_deref());
            steps.count(entry.bytes());
            output.add(entry)?;
        }
        Ok(Edit { stacked: <[_; 2]>::from(output.finish()?).into(), ..Edit::default() })
    }

    pub(super) fn output_options(&self) -> OutputOptions {
        let may_compress = self.version().bytes() >= COMPRESSED_FROM_BYTES;
        OutputOptions {
            seqno: 0,
            table_bytes: self.table_bytes(),
            may_compress,
            splits_stretches: true,
            keeps_queue_short: self.is_maintained(),
        }
    }

    pub(super) fn output(&self, options: OutputOptions) -> Output<'_> {
        let format = self.format();
        Output::new(&self.files, options, (format >= separation::FIRST_FORMAT).then(|| self.next_seqno()), format)
    }

    fn next_seqno(&self) -> u64 {
        self.next_seqno.fetch_add(1, Ordering::Relaxed)
    }

    /// Keeps the version as it is until the guard is dropped.
    pub(super) fn editor(&self) -> MutexGuard<'_, Editor> {
        locked(&self.editor)
    }

    /// Makes an edit durable, and then visible. This ends the claim of a compaction. A flush has none.
    pub(super) fn install(&self, edit: Edit, claim: Option<&Claim>) -> lsm_tree::Result<()> {
        let mut editor = self.editor();
        editor.claims.retain(|other| Some(other) != claim);
        let former = self.version();
        let version = Arc::new(former.edited(&edit, &editor.claims));
        let runs = version.runs.iter().map(|run| run.iter().map(Table::listed).collect());
        let draft = editor.manifest.write_next(self.files.tree(), runs)?;
        // After a failure from here on, either list may be the one on disk. So it is final, whatever its kind.
        edit.added().for_each(|table| table.set_obsolete(false));
        draft.commit().map_err(io::Error::other)?;
        edit.removed.iter().for_each(|table| table.set_obsolete(true));
        edit.added().for_each(|table| table.set_obsolete(false));
        self.excess_runs.store(excess_runs(&version, self.table_bytes()), Ordering::Relaxed);

        let mut retired = locked(&self.retired);
        retired.versions.push(former);
        let mut present = locked(&self.present);
        if claim.is_some() {
            *locked(&present) = version;
        } else {
            retired.states.push(Arc::downgrade(&present));
            *present = Arc::new(State::new(version));
        }
        self.changes.fetch_add(1, Ordering::Release);
        Ok(())
    }

    /// Deletes the tables that were compacted, unless a read needs them. Returns whether any former version remains.
    pub(super) fn free_old_versions(&self) -> bool {
        let mut retired = locked(&self.retired);
        retired.states.retain(|state| state.strong_count() > 0);
        let unused: Vec<_> = retired.versions.extract_if(.., |version| Arc::strong_count(version) == 1).collect();
        let remains = !retired.versions.is_empty();
        drop(retired);
        drop(unused);
        remains
    }

    pub(super) fn failed(&self, error: lsm_tree::Error) -> StoreError {
        failed(error).at(self.files.tree().display())
    }
}

pub(super) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Keeps one state of the data readable.
#[derive(Clone)]
pub(super) struct TreeView {
    state: Arc<State>,
    tree: Arc<Tree>,
}

impl TreeView {
    pub(super) fn note_use(&self) {
        self.tree.budget().note_use();
    }

    pub(super) fn reader(&self, detail: Detail) -> Reader<'_> {
        Reader { tree: &self.tree, version: Arc::clone(&locked(&self.state)), detail }
    }
}

/// Reads one version of the tree. With [`Detail::Outlines`], it returns a [stub](super::large_values) in the place of a
/// separated value.
pub(super) struct Reader<'a> {
    tree: &'a Tree,
    version: Arc<Version>,
    detail: Detail,
}

impl Read for Reader<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.version.get(key, self.detail).map_err(|error| self.tree.failed(error))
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
        self.version.scan((start, end), reverse, self.detail, visit).map_err(|error| self.tree.failed(error))
    }
}
