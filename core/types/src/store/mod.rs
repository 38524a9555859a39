//! The interface of a storage engine: ordered keys and values, atomic batches without a sync, a
//! sync of all earlier batches, and views.
//!
//! One store serves all replicas of a node, in the layout that `machine::keys` describes. Each
//! shard has its own handle and keys. After a crash, these keys must have the state after one of
//! the handle's batches: the last one before its last [`Store::persist`], or a later one.

use std::ops::ControlFlow;

use bytes::Bytes;
use thiserror::Error;

#[cfg(any(test, feature = "contract"))]
pub mod contract;
mod memory;
pub mod outline;
mod overlay;

pub use memory::{MemoryStore, MemoryView};
pub use outline::{Detail, Outline, Pinned, StoreMemory, VisitOutline};
pub use overlay::scan_outlines_with_changes;
pub use overlay::{scan_borrowed_with_changes, scan_with_changes};

/// A failure of the storage engine. It is never retried: the shard stops.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Error)]
pub enum StoreError {
    /// The disk or the engine failed.
    #[error("the store failed: {0}")]
    Failed(String),
    /// The data on disk is not the data that was written. It must be copied from another member.
    #[error("the store is damaged: {0}")]
    Damaged(String),
    /// A newer program seems to have written the data. Nothing is lost.
    #[error("this version of drey cannot read its own data: {0}; start a newer version")]
    Unreadable(String),
}

impl StoreError {
    /// Returns the same error with the place at which it occurred.
    pub fn at(self, place: impl std::fmt::Display) -> StoreError {
        match self {
            StoreError::Failed(why) => StoreError::Failed(format!("{place}: {why}")),
            StoreError::Damaged(why) => StoreError::Damaged(format!("{place}: {why}")),
            StoreError::Unreadable(why) => StoreError::Unreadable(format!("{place}: {why}")),
        }
    }
}

/// A batch of changes, of which all or none are applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteSet {
    /// The changed keys, each with its new value. None removes the key.
    pub changes: std::collections::BTreeMap<Bytes, Option<Bytes>>,
}

/// Reads from a store or from a view.
pub trait Read {
    /// Returns the value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError>;

    /// Like [`Read::get`], but returns only the length of a value above `bytes_max`. An engine need not load that.
    fn get_up_to(&self, key: &[u8], bytes_max: usize) -> Result<Result<Option<Bytes>, usize>, StoreError> {
        Ok(match self.get(key)? {
            Some(value) if value.len() > bytes_max => Err(value.len()),
            found => Ok(found),
        })
    }

    /// Visits the keys in `[start, end)` with their values, in ascending or descending order, until
    /// `visit` breaks.
    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError>;

    /// Like [`Read::scan`], for a visitor that keeps nothing. An engine need not copy the pairs.
    fn scan_borrowed(&self, start: &[u8], end: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), StoreError> {
        self.scan(start, end, reverse, &mut |key, value| visit(&key, &value))
    }

    /// Like [`Read::get`], for a caller that needs only the header and the length of the value.
    fn get_outline(&self, key: &[u8]) -> Result<Option<Outline>, StoreError> {
        Ok(self.get(key)?.map(Outline::whole))
    }

    /// Like [`Read::scan_borrowed`], for a visitor that needs only the headers and the lengths of the values.
    fn scan_outlines(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: VisitOutline<'_>,
    ) -> Result<(), StoreError> {
        self.scan_borrowed(start, end, reverse, &mut |key, value| visit(key, Outline::whole(value)))
    }

    /// Returns the memory that this view keeps from being freed.
    fn pinned(&self) -> Pinned {
        Pinned::default()
    }

    /// Returns a view that keeps only the memory for the keys in `[start, end)`, if that is cheap to make. No other key
    /// may be read from it.
    fn narrowed(&self, _start: &[u8], _end: &[u8]) -> Option<Self>
    where
        Self: Sized,
    {
        None
    }

    /// Returns the result of [`Read::get`], if the engine has it in its own memory. Never waits for
    /// a disk.
    fn get_from_memory(&self, _key: &[u8]) -> Option<Option<Bytes>> {
        None
    }

    /// Returns whether [`Read::get_from_memory`] knows a key. This does not count as reading its value.
    fn is_in_memory(&self, key: &[u8]) -> bool {
        self.get_from_memory(key).is_some()
    }
}

/// The visitor of [`Read::scan_borrowed`].
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

/// A storage engine.
pub trait Store: Read + Send + 'static {
    /// A consistent view that later writes do not change.
    type View: Read + Send + 'static;

    /// Returns a view of the present state.
    fn view(&self) -> Self::View;

    /// Applies a batch atomically. It is not durable until [`Store::persist`].
    fn write(&mut self, batch: WriteSet) -> Result<(), StoreError>;

    /// Returns whether a small batch can be written now without waiting for the disk.
    fn writes_at_once(&self) -> bool {
        false
    }

    /// Returns whether a large batch should wait for the engine's background work, so that small ones need not.
    fn is_congested_for(&mut self, _batch: &WriteSet) -> Result<bool, StoreError> {
        Ok(false)
    }

    /// The former name of [`Read::get_from_memory`].
    fn peek(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.get_from_memory(key)
    }

    /// Returns how often a [`Read::get`] of this handle has waited for the disk, as far as the
    /// engine knows.
    fn waits_for_disk(&self) -> u64 {
        0
    }

    /// Makes all earlier batches durable. A failure is final.
    fn persist(&mut self) -> Result<(), StoreError>;

    /// Begins to make all earlier batches durable. An engine may continue in the background: they
    /// are durable once [`Store::is_persisting`] returns false.
    fn begin_persist(&mut self) -> Result<(), StoreError> {
        self.persist()
    }

    /// Returns whether the last [`Store::begin_persist`] is still in progress.
    fn is_persisting(&mut self) -> Result<bool, StoreError> {
        Ok(false)
    }

    /// Tells the engine that the batches so far have stored this format of the cluster. Once they are durable, it may
    /// write files that programs for earlier formats cannot read. Its owner repeats this every few seconds.
    fn note_format(&mut self, _format: u16) {}

    /// Returns the memory that the engine takes, as far as it knows.
    fn memory(&self) -> StoreMemory {
        StoreMemory::default()
    }

    /// Lets the engine do work that is due by time. Its owner calls this every few seconds.
    fn maintain(&mut self) -> Result<(), StoreError> {
        Ok(())
    }
}
