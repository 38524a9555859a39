//! The changes that the applier has made and not committed, in bounded memory.
//!
//! A small entry can change any amount of data: a new time to live writes the whole value again. So
//! the applier *spills*: when its changes exceed a size, it writes them to the store, in the middle
//! of an entry or a command, together with an undo log. No write knows of this, and no result
//! depends on it.
//!
//! - `spill` has the applier's part, and the rollback of a refused command.
//! - `undo_log` takes spilled changes back, also after a crash.
//! - `sorted_reads` finds the former values of many keys.
//! - `footprint` lets only one shard of a node apply an entry that reads much.

mod footprint;
pub(super) mod reply_sizes;
mod sorted_reads;
mod spill;
mod undo_log;

use std::collections::btree_map::Range;
use std::ops::Bound;

use bytes::Bytes;
use drey_types::store::WriteSet;
pub(super) use footprint::Footprint;
pub use footprint::MemoryBounds;
pub(super) use sorted_reads::SortedReads;
pub(super) use spill::{Access, Undo};
pub(super) use undo_log::UndoLog;
pub use undo_log::Writable;

/// About the memory that a change needs in addition to its key and value.
const CHANGE_OVERHEAD_BYTES: usize = 128;

/// A write set that knows its size.
#[derive(Clone, Default)]
pub(super) struct PendingWrites {
    set: WriteSet,
    bytes: usize,
}

impl PendingWrites {
    /// Adds a change, and returns the one that it replaces. None removes the key.
    pub(super) fn insert(&mut self, key: Bytes, change: Option<Bytes>) -> Option<Option<Bytes>> {
        let key_bytes = key.len();
        self.bytes += change_bytes(key_bytes, change.as_ref());
        let replaced = self.set.changes.insert(key, change);
        self.bytes -= replaced.as_ref().map_or(0, |change| change_bytes(key_bytes, change.as_ref()));
        replaced
    }

    /// Takes the change of a key back, and returns it.
    fn remove(&mut self, key: &[u8]) -> Option<Option<Bytes>> {
        let removed = self.set.changes.remove(key);
        self.bytes -= removed.as_ref().map_or(0, |change| change_bytes(key.len(), change.as_ref()));
        removed
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        self.set.changes.get(key)
    }

    /// Returns the changes of the keys in `[start, end)`.
    pub(super) fn range(&self, start: &[u8], end: &[u8]) -> Range<'_, Bytes, Option<Bytes>> {
        self.set.changes.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end)))
    }

    /// Returns the approximate memory of all changes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns all changes, and leaves none.
    pub(super) fn take(&mut self) -> WriteSet {
        std::mem::take(self).set
    }
}

fn change_bytes(key_bytes: usize, value: Option<&Bytes>) -> usize {
    CHANGE_OVERHEAD_BYTES + key_bytes + value.map_or(0, Bytes::len)
}
