//! The default engine `lsm`: an LSM tree on disk, made of the tables of fjall's lsm-tree.
//!
//! All shards of a node share the tree, and each has its own handle. A handle collects its writes
//! in a buffer. A flush turns the buffer into tables of the tree, all at once. fjall's journal and
//! memtable are not used, because the Raft log has all data that is in no table yet.
//!
//! | file | content |
//! | --- | --- |
//! | [`buffer`] | the changes in memory |
//! | [`cache`] | the values that were read |
//! | [`prefetch`] | loads values into the CPU's cache |
//! | [`gaps`] | the ranges of deleted keys that scans skip |
//! | [`large_values`] | the parts of very large values |
//! | [`view`] | reads of one state, from any thread |
//! | [`tree`] | the tables on disk, and views of them |
//! | [`version`] | one state of the tables |
//! | [`separation`] | stores large values apart from their keys |
//! | [`open`] | creates and opens the files |
//! | [`layout`] | their names; leftovers, and the files of other programs |
//! | [`verify`] | verifies them first |
//! | [`manifest`] | the list of tables |
//! | [`journal`] | checks and clears the journals that earlier versions wrote |
//! | [`background`] | the threads that flush buffers and compact tables |
//! | [`flush`] | a flush in progress |
//! | [`writer`] | writes tables, and decides where they end |
//! | [`compaction`] | merges tables, and removes deleted and overwritten data |
//! | [`disk_budget`] | the disk space that this work may take |
//! | [`hidden_api`] | the undocumented items of fjall and lsm-tree |
//! | [`throttle`] | divides the work into small steps |
//! | [`cpu_budget`] | the pauses between the steps |

mod background;
mod buffer;
mod cache;
mod compaction;
mod cpu_budget;
mod disk_budget;
mod error;
mod flush;
mod gaps;
mod hidden_api;
mod journal;
mod large_values;
mod layout;
mod manifest;
mod open;
mod prefetch;
mod separation;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod throttle;
mod tree;
mod verify;
mod version;
mod view;
mod writer;

use std::cell::Cell;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::budget::Budget;
use drey_core::store::outline::{Detail, Outline, StoreMemory, VisitOutline};
use drey_core::store::{Read, Store, StoreError, Visit, WriteSet};

use background::Background;
use buffer::{Buffer, Layered};
use cache::ValueCache;
use disk_budget::DiskBudget;
use flush::Flush;
use gaps::Gaps;
pub(crate) use journal::{cut_behind_damage, cut_broken_tail};
use large_values::{LargeValues, Records, is_reserved, is_stub};
pub(crate) use layout::is_own;
pub(crate) use open::remove_leftovers;
use tree::Tree;
pub(crate) use verify::Verify;
use view::Learned;
pub use view::LsmView;

use super::scan_copies;

/// The maximum length of a key in fjall. It panics on longer keys, and on empty ones.
const KEY_BYTES_MAX: usize = u16::MAX as usize;
/// The log needs up to a block for a batch, in addition to its changes.
const BATCH_BYTES: usize = drey_core::log::BLOCK_BYTES;
/// A get that takes longer has not found its blocks in the page cache.
const DISK_WAIT_MIN: Duration = Duration::from_micros(60);
/// A flush with pauses cannot keep up with a buffer that fills faster than this.
const PACED_FLUSH_BYTES_PER_SECOND: f64 = 64e6;

/// The limits of the engine's memory and open files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LsmOptions {
    /// The memory of a handle's buffer at which it is flushed. Meanwhile, a second one is filled.
    pub buffer_bytes: usize,
    /// The age at which a buffer is flushed, so that the log is not the only copy for long.
    pub buffer_age: Duration,
    /// The disk space that compactions leave free. Flushes, and the work that frees the space of
    /// deleted data, may use a part of it. A small reserve makes buffers and tables smaller.
    pub reserve_bytes: u64,
    /// The maximum size of the blocks that are cached for reading, in bytes.
    pub cache_bytes: u64,
    /// The memory for the values that were read. All handles share it.
    pub value_cache_bytes: usize,
    /// The maximum number of tables that stay open between two reads.
    pub open_files: usize,
}

impl Default for LsmOptions {
    fn default() -> LsmOptions {
        LsmOptions {
            buffer_bytes: 16 << 20,
            buffer_age: Duration::from_secs(30),
            reserve_bytes: 0,
            cache_bytes: 16 << 20,
            value_cache_bytes: 48 << 20,
            open_files: 900,
        }
    }
}

impl LsmOptions {
    /// Returns the defaults. They are the same for any number of handles, because these share the caches.
    pub fn for_handles(_handles: u32) -> LsmOptions {
        LsmOptions::default()
    }
}

/// A handle of the engine. Dropping it loses the writes since its last persist, as a crash does.
pub struct LsmStore {
    background: Arc<Background>,
    tree: Arc<Tree>,
    options: LsmOptions,
    /// The latest changes.
    buffer: Buffer,
    /// The memory of the buffer at which it is flushed. It is less than usual on a low disk.
    buffer_bytes_max: usize,
    /// The memory that the buffers of all handles share, and what this one may take of it.
    budget: Budget,
    allowed_bytes: usize,
    /// The time of the first change in the buffer.
    buffer_since: Option<Instant>,
    /// The size of all batches in the buffer, including the changes that were replaced.
    written_bytes: usize,
    /// The previous buffer, until it is in the tree.
    flush: Option<Flush>,
    /// The number of flushes that must end before the last persist is complete.
    flushes_awaited: u8,
    learned: Arc<Learned>,
    /// The first write loads them.
    large_values: Option<LargeValues>,
    /// The number of batches so far.
    batch: u64,
    /// An upper bound of the memory that all changes so far have allocated in buffers.
    churn_bytes: u64,
    waits_for_disk: Cell<u64>,
}

impl LsmStore {
    /// Opens the store in `directory`. Creates it if the directory is missing or empty. Only one
    /// process can have it open.
    ///
    /// After an error, the files cannot be used: the state must come from the log or from other
    /// members.
    pub fn open(directory: &Path, options: LsmOptions) -> Result<LsmStore, StoreError> {
        LsmStore::open_verified(directory, options, Verify::Files)
    }

    /// Like [`LsmStore::open`], and verifies more or less of the files.
    pub(crate) fn open_verified(directory: &Path, options: LsmOptions, depth: Verify) -> Result<LsmStore, StoreError> {
        LsmStore::start(
            open::tree(directory, options, depth, DiskBudget::of_directory(directory, options.reserve_bytes))?,
            options,
        )
    }

    fn start(tree: Tree, options: LsmOptions) -> Result<LsmStore, StoreError> {
        let tree = Arc::new(tree);
        let background = Background::start(&tree).map_err(error::failed)?;
        Ok(LsmStore::new(Arc::new(background), tree, ValueCache::new(options.value_cache_bytes), options))
    }

    /// Returns another handle of the same store, which sees all that is persisted by now. A handle
    /// must not use a key that another one writes later.
    pub fn handle(&self) -> LsmStore {
        LsmStore::new(Arc::clone(&self.background), Arc::clone(&self.tree), self.learned.values.share(), self.options)
    }

    /// Like [`LsmStore::handle`], with a buffer that takes only what the other handles leave of `budget`.
    pub(crate) fn handle_within(&self, budget: Budget) -> LsmStore {
        let mut handle = self.handle();
        handle.budget = budget;
        handle.adapt_buffer();
        handle
    }

    fn new(background: Arc<Background>, tree: Arc<Tree>, values: ValueCache, options: LsmOptions) -> LsmStore {
        let buffer = Buffer::default();
        LsmStore {
            buffer_bytes_max: tree.space().buffer_bytes(options.buffer_bytes, Arc::strong_count(&background)),
            budget: Budget::of_one(options.buffer_bytes),
            allowed_bytes: options.buffer_bytes,
            background,
            tree,
            options,
            buffer,
            buffer_since: None,
            written_bytes: 0,
            flush: None,
            flushes_awaited: 0,
            learned: Arc::new(Learned { values, gaps: Gaps::default() }),
            large_values: None,
            batch: 0,
            churn_bytes: 0,
            waits_for_disk: Cell::new(0),
        }
    }

    /// Returns the approximate memory of this handle's changes that are in no table yet.
    pub fn buffered_bytes(&self) -> usize {
        self.buffer.bytes() + self.flush.as_ref().map_or(0, |flush| flush.buffer().bytes())
    }

    fn record_in_memory(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.tree.budget().note_use();
        let buffered = || self.buffer.get(key).or_else(|| self.flush.as_ref()?.buffer().get(key));
        self.learned.values.get(key, self.batch).or_else(buffered)
    }

    fn record(&self, key: &[u8], detail: Detail) -> Result<Option<Bytes>, StoreError> {
        if let Some(known) = self.record_in_memory(key) {
            return Ok(known);
        }
        let began = Instant::now();
        let record = self.tree.latest(detail).get(key)?;
        self.waits_for_disk.update(|waits| waits + u64::from(began.elapsed() >= DISK_WAIT_MIN));
        self.learned.note(key, &record, detail, self.batch);
        Ok(record)
    }

    /// Begins to flush the buffer, unless it is empty. Waits for the previous flush first.
    fn begin_flush(&mut self) -> Result<(), StoreError> {
        self.wait_for_flush()?;
        if let Some(since) = self.buffer_since.take() {
            let paced_bytes = (PACED_FLUSH_BYTES_PER_SECOND * since.elapsed().as_secs_f64()) as usize;
            let would_fall_behind = self.buffer.bytes() > paced_bytes.max(tree::BUSY_FLUSH_BYTES);
            self.written_bytes = 0;
            self.budget.announce(0);
            self.adapt_buffer();
            self.tree.note_flush(&self.buffer);
            let flush = self.flush.insert(self.background.flush(std::mem::take(&mut self.buffer)));
            if would_fall_behind {
                flush.unthrottle(self.tree.budget());
            }
        }
        Ok(())
    }

    /// Adapts the size of the buffer to what the other handles leave, and to the free space as it was last measured.
    fn adapt_buffer(&mut self) {
        self.allowed_bytes = self.options.buffer_bytes.min(self.budget.free_bytes());
        let handles = Arc::strong_count(&self.background);
        self.buffer_bytes_max = self.tree.space().buffer_bytes(self.allowed_bytes, handles);
    }

    /// Waits until the flush in progress has ended, and frees its buffer.
    fn wait_for_flush(&mut self) -> Result<(), StoreError> {
        // After a failure, the flush stays, and fails all later ones.
        self.flush.as_mut().map_or(Ok(()), |flush| flush.wait(self.tree.budget()))?;
        if self.flush.take().is_some() {
            self.flushes_awaited = self.flushes_awaited.saturating_sub(1);
        }
        Ok(())
    }

    /// Takes the results of the background threads. Never waits.
    fn poll(&mut self) -> Result<(), StoreError> {
        if self.flush.as_ref().is_some_and(Flush::has_ended) {
            self.wait_for_flush()?;
        }
        self.background.failure()
    }

    /// Returns whether the buffer is halfway to a limit at which writes wait for the last flush.
    fn is_half_full(&self) -> bool {
        self.is_filled_to(2) || self.written_bytes >= self.allowed_bytes
    }

    /// Returns whether the buffer has this part of its maximum: 1 for all, 2 for a half.
    fn is_filled_to(&self, part: usize) -> bool {
        part * self.buffer.bytes() >= self.buffer_bytes_max || part * self.buffer.charged_bytes() >= self.allowed_bytes
    }
}

impl Records for LsmStore {
    fn scan_stored(
        &self,
        range: (&[u8], &[u8]),
        reverse: bool,
        detail: Detail,
        visit: Visit<'_>,
    ) -> Result<(), StoreError> {
        self.tree.budget().note_use();
        let layers =
            Layered(Some(&self.buffer), Layered(self.flush.as_ref().map(Flush::buffer), self.tree.latest(detail)));
        self.learned.gaps.scan((&layers, self.batch), range, reverse, visit)
    }
}

impl Read for LsmStore {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.whole(key, self.record(key, Detail::Values)?)
    }

    fn get_outline(&self, key: &[u8]) -> Result<Option<Outline>, StoreError> {
        self.outline(key, self.record(key, Detail::Outlines)?)
    }

    fn scan_outlines(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: VisitOutline<'_>,
    ) -> Result<(), StoreError> {
        self.scan_in((start, end), reverse, Detail::Outlines, visit)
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
        self.scan_whole(start, end, reverse, visit)
    }

    fn get_from_memory(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.record_in_memory(key).filter(|known| !known.as_deref().is_some_and(is_stub))
    }
}

impl Store for LsmStore {
    type View = LsmView;

    fn view(&self) -> LsmView {
        LsmView {
            buffer: self.buffer.clone(),
            flushing: self.flush.as_ref().map(Flush::share),
            tree: self.tree.view(),
            learned: Arc::clone(&self.learned),
            batch: self.batch,
            churn_bytes: Some(self.churn_bytes),
        }
    }

    fn write(&mut self, mut writes: WriteSet) -> Result<(), StoreError> {
        self.poll()?;
        if let Some(key) =
            writes.changes.keys().find(|key| key.is_empty() || key.len() > KEY_BYTES_MAX || is_reserved(key))
        {
            return Err(StoreError::Failed(format!("a key of {} bytes cannot be kept", key.len())));
        }
        let large_values = self.large_values.take().map_or_else(|| LargeValues::load(self), Ok)?;
        self.large_values.insert(large_values).split(&mut writes, self.tree.format());
        self.written_bytes += BATCH_BYTES;
        self.batch += 1;
        self.learned.gaps.note(&writes, self.batch);
        for (key, change) in &writes.changes {
            self.written_bytes += key.len() + change.as_ref().map_or(0, Bytes::len);
            self.learned.values.change(key, change.as_ref(), self.batch);
            self.buffer_since.get_or_insert_with(Instant::now);
        }
        self.churn_bytes += self.buffer.add_batch(writes.changes) as u64;
        self.budget.announce(self.buffer.bytes());
        // Other handles may have filled their buffers since this one's last flush.
        if self.buffer.bytes() > self.budget.equal_share_bytes() {
            self.adapt_buffer();
        }
        self.tree.budget().note_use();
        if self.is_half_full() {
            self.flush.iter_mut().for_each(|flush| flush.unthrottle(self.tree.budget()));
        }
        // Writes to a few keys never fill the buffer, but the log grows while a flush hangs.
        if self.written_bytes >= 2 * self.allowed_bytes {
            self.wait_for_flush()?;
        }
        if self.is_filled_to(1) { self.begin_flush() } else { Ok(()) }
    }

    fn writes_at_once(&self) -> bool {
        self.flush.is_none() || !self.is_half_full()
    }

    fn is_congested_for(&mut self, batch: &WriteSet) -> Result<bool, StoreError> {
        self.poll()?;
        let is_half_full = self.is_half_full();
        let Some(flush) = &mut self.flush else { return Ok(false) };
        let values = || batch.changes.values().flatten().map(Bytes::len).sum::<usize>();
        let is_congested = is_half_full || 2 * (self.buffer.bytes() + values()) >= self.buffer_bytes_max;
        if is_congested {
            flush.unthrottle(self.tree.budget());
        }
        Ok(is_congested)
    }

    fn waits_for_disk(&self) -> u64 {
        self.waits_for_disk.get()
    }

    fn persist(&mut self) -> Result<(), StoreError> {
        self.begin_flush()?;
        self.wait_for_flush()
    }

    fn begin_persist(&mut self) -> Result<(), StoreError> {
        self.flushes_awaited = u8::from(self.flush.is_some()) + u8::from(self.buffer_since.is_some());
        self.is_persisting().map(drop)
    }

    fn is_persisting(&mut self) -> Result<bool, StoreError> {
        self.poll()?;
        if self.flushes_awaited > 0 && self.flush.is_none() {
            self.begin_flush()?;
        }
        Ok(self.flushes_awaited > 0)
    }

    fn note_format(&mut self, format: u16) {
        if format < separation::FIRST_FORMAT || format <= self.tree.format() {
            return;
        }
        if self.buffer_since.is_some() {
            self.buffer.new_format = Some(format);
        } else if self.flush.is_none() {
            self.tree.raise_format(format);
        }
    }

    fn memory(&self) -> StoreMemory {
        let (block_bytes, table_bytes) = self.tree.memory_bytes();
        StoreMemory {
            own_bytes: self.buffered_bytes() + self.large_values.as_ref().map_or(0, LargeValues::memory_bytes),
            cache_bytes: block_bytes + self.learned.values.bytes(),
            index_bytes: table_bytes + self.background.sample_bytes(),
        }
    }

    fn maintain(&mut self) -> Result<(), StoreError> {
        self.poll()?;
        self.tree.note_maintained();
        self.learned.gaps.age();
        // The indexes grow with the data, and take their memory from the cache.
        self.learned.values.leave_room_for(self.memory().index_bytes);
        // This deletes the tables of views that have closed, and looks for garbage.
        self.background.compact();
        // A delete frees space only after its flush, and other handles wait for a new format.
        let is_urgent = self.tree.space().is_low() || self.buffer.new_format.is_some();
        let age_max = if is_urgent { Duration::ZERO } else { self.options.buffer_age };
        self.adapt_buffer();
        let is_due = self.flush.is_none() && self.buffer_since.is_some_and(|since| since.elapsed() >= age_max);
        if is_due && self.tree.space().allows_early_flush(self.buffer.bytes()) { self.begin_flush() } else { Ok(()) }
    }
}
