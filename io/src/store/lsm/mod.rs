//! The default engine `lsm`: an LSM tree on disk, by fjall.
//!
//! All shards of a node share the tree, and each has its own handle. A handle collects its writes
//! in a buffer. A flush turns the buffer into tables of the tree, all at once. fjall's journal and
//! memtable are not used, because the Raft log has all data that is in no table yet.
//!
//! | file | content |
//! | --- | --- |
//! | [`buffer`] | the changes in memory |
//! | [`tree`] | the tables on disk, and views of them |
//! | [`open`] | opens fjall's files, after checking them |
//! | [`journal`] | checks and clears the journals that earlier versions wrote |
//! | [`background`] | the threads that flush buffers and merge tables |
//! | [`pace`] | keeps these threads from delaying requests |

mod background;
mod buffer;
mod error;
mod journal;
mod open;
mod pace;
mod tree;

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::store::{Read, Store, StoreError, WriteSet};

use background::{Background, Flush};
use buffer::{Buffer, Layered};
pub(crate) use journal::{cut_behind_damage, cut_broken_tail};
use tree::{Tree, TreeView};

use crate::disk_space::free_bytes;

/// The maximum length of a key in fjall. It panics on longer keys, and on empty ones.
const KEY_BYTES_MAX: usize = u16::MAX as usize;
/// The buffer of each of many handles. Smaller ones would cause too many merges.
const BUFFER_BYTES_MIN: usize = 16 << 20;
/// The log needs up to a block for a batch, in addition to its changes.
const BATCH_BYTES: usize = drey_core::log::BLOCK_BYTES;

/// The limits of the engine's memory and open files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LsmOptions {
    /// The memory of a handle's buffer at which it is flushed. Meanwhile, a second one is filled.
    pub buffer_bytes: usize,
    /// The age at which a buffer is flushed, so that the log is not the only copy for long.
    pub buffer_age: Duration,
    /// The disk space that such a flush must leave free. A failed flush would end reads, too.
    pub reserve_bytes: u64,
    /// The maximum size of the blocks that are cached for reading, in bytes.
    pub cache_bytes: u64,
    /// The maximum number of tables that stay open between two reads.
    pub open_files: usize,
}

impl Default for LsmOptions {
    fn default() -> LsmOptions {
        LsmOptions {
            buffer_bytes: 32 << 20,
            buffer_age: Duration::from_secs(30),
            reserve_bytes: 0,
            cache_bytes: 32 << 20,
            open_files: 900,
        }
    }
}

impl LsmOptions {
    /// Returns the defaults for a store whose handles share the memory for buffers.
    pub fn for_handles(handles: u32) -> LsmOptions {
        let options = LsmOptions::default();
        LsmOptions { buffer_bytes: (options.buffer_bytes / handles.max(1) as usize).max(BUFFER_BYTES_MIN), ..options }
    }
}

/// A handle of the engine. Dropping it loses the writes since its last persist, as a crash does.
pub struct LsmStore {
    background: Arc<Background>,
    tree: Arc<Tree>,
    options: LsmOptions,
    /// The latest changes.
    buffer: Buffer,
    /// The time of the first change in the buffer.
    buffer_since: Option<Instant>,
    /// The size of all batches in the buffer, including the changes that were replaced.
    written_bytes: usize,
    /// The previous buffer, until it is in the tree.
    flush: Option<Flush>,
    /// The number of flushes that must end before the last persist is complete.
    flushes_awaited: u8,
}

impl LsmStore {
    /// Opens the store in `directory`. Creates it if the directory is missing or empty. Only one
    /// process can have it open.
    ///
    /// After an error, the files cannot be used: the state must come from the log or from other
    /// members.
    pub fn open(directory: &Path, options: LsmOptions) -> Result<LsmStore, StoreError> {
        let tree = Arc::new(open::tree(directory, options)?);
        let background = Background::start(&tree).map_err(error::failed)?;
        Ok(LsmStore::new(Arc::new(background), tree, options))
    }

    /// Returns another handle of the same store. Two handles must not write the same key. Each sees
    /// the writes of the other at the latest when these are persisted.
    pub fn handle(&self) -> LsmStore {
        LsmStore::new(Arc::clone(&self.background), Arc::clone(&self.tree), self.options)
    }

    fn new(background: Arc<Background>, tree: Arc<Tree>, options: LsmOptions) -> LsmStore {
        let buffer = Buffer::default();
        LsmStore {
            background,
            tree,
            options,
            buffer,
            buffer_since: None,
            written_bytes: 0,
            flush: None,
            flushes_awaited: 0,
        }
    }

    /// Returns the approximate memory of this handle's changes that are in no table yet.
    pub fn buffered_bytes(&self) -> usize {
        self.buffer.bytes() + self.flush.as_ref().map_or(0, |flush| flush.buffer().bytes())
    }

    /// Begins to flush the buffer, unless it is empty. Waits for the previous flush first.
    fn begin_flush(&mut self) -> Result<(), StoreError> {
        self.wait_for_flush()?;
        if self.buffer_since.take().is_some() {
            self.written_bytes = 0;
            self.flush = Some(self.background.flush(std::mem::take(&mut self.buffer)));
        }
        Ok(())
    }

    /// Waits until the flush in progress has ended, and frees its buffer.
    fn wait_for_flush(&mut self) -> Result<(), StoreError> {
        // After a failure, the flush stays, and fails all later ones.
        self.flush.as_ref().map_or(Ok(()), Flush::wait)?;
        if let Some(flush) = self.flush.take() {
            self.background.free(flush);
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

    fn layers(&self) -> impl Read {
        Layered(Some(&self.buffer), Layered(self.flush.as_ref().map(Flush::buffer), self.tree.latest()))
    }
}

impl Read for LsmStore {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.layers().get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.layers().scan(start, end, reverse, visit)
    }
}

impl Store for LsmStore {
    type View = LsmView;

    fn view(&self) -> LsmView {
        let flushing = self.flush.as_ref().map(|flush| flush.buffer().clone());
        LsmView { buffer: self.buffer.clone(), flushing, tree: self.tree.view() }
    }

    fn write(&mut self, writes: WriteSet) -> Result<(), StoreError> {
        self.poll()?;
        if let Some(key) = writes.changes.keys().find(|key| key.is_empty() || key.len() > KEY_BYTES_MAX) {
            return Err(StoreError::Failed(format!("a key of {} bytes cannot be kept", key.len())));
        }
        self.written_bytes += BATCH_BYTES;
        for (key, change) in writes.changes {
            self.written_bytes += key.len() + change.as_ref().map_or(0, Bytes::len);
            self.buffer.insert(&key, change);
            self.buffer_since.get_or_insert_with(Instant::now);
        }
        // Writes to a few keys never fill the buffer, but the log grows while a flush hangs.
        if self.written_bytes >= 2 * self.options.buffer_bytes {
            self.wait_for_flush()?;
        }
        if self.buffer.bytes() >= self.options.buffer_bytes { self.begin_flush() } else { Ok(()) }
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

    fn maintain(&mut self) -> Result<(), StoreError> {
        self.poll()?;
        // This deletes the tables of views that have closed.
        self.background.merge();
        let is_old = self.buffer_since.is_some_and(|since| since.elapsed() >= self.options.buffer_age);
        let needed = self.options.reserve_bytes.saturating_add(self.buffer.bytes() as u64);
        let has_space = || free_bytes(self.tree.path()).is_none_or(|free| free > needed);
        if is_old && self.flush.is_none() && has_space() { self.begin_flush() } else { Ok(()) }
    }
}

/// A view of the store, which later writes do not change.
pub struct LsmView {
    buffer: Buffer,
    flushing: Option<Buffer>,
    tree: TreeView,
}

impl LsmView {
    fn layers(&self) -> impl Read {
        Layered(Some(&self.buffer), Layered(self.flushing.as_ref(), self.tree.reader()))
    }
}

impl Read for LsmView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.layers().get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.layers().scan(start, end, reverse, visit)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn a_flush_that_hangs_stops_the_writes_to_a_single_key() {
        const BATCHES_MAX: usize = 20;
        let directory = tempfile::tempdir().unwrap();
        let options = LsmOptions { buffer_bytes: BATCHES_MAX * BATCH_BYTES / 2, ..LsmOptions::default() };
        let mut store = LsmStore::open(directory.path(), options).unwrap();
        let batch = || WriteSet { changes: [("k".into(), Some("v".into()))].into() };
        let tree = Arc::clone(&store.tree);
        let written = AtomicUsize::new(0);
        std::thread::scope(|scope| {
            let _hang = tree.block_flushes();
            store.write(batch()).unwrap();
            store.begin_persist().unwrap();
            assert!(store.is_persisting().unwrap());
            scope.spawn(|| {
                while written.fetch_add(1, Ordering::Relaxed) < 10 * BATCHES_MAX {
                    store.write(batch()).unwrap();
                }
            });
            while written.load(Ordering::Relaxed) < BATCHES_MAX {
                std::thread::yield_now();
            }
            // A writer that is not stopped gets further in this time. A busy machine can only hide
            // that; it cannot fail the test.
            std::thread::sleep(Duration::from_millis(50));
            assert_eq!(written.load(Ordering::Relaxed), BATCHES_MAX);
        });
        assert!(!store.is_persisting().unwrap());
    }
}
