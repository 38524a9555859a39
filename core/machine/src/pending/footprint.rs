//! Lets only one shard of a node apply an entry that reads much.
//!
//! Besides its changes, the applier holds the keys of ranges, pages of collections, replies and
//! changes for watchers. Each has a limit, but their sum times the number of shards is too much.
//! Whatever exceeds the size of the entry was read first, so the bytes that were read bound it all.

use std::cell::{Cell, RefCell};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use drey_types::knobs::Knob;
use drey_types::limits::CHANGES_APPLIED_BYTES_MAX;
use drey_types::operation::cost::Cost;

/// The bounds of the memory for applying entries. They change no result.
#[derive(Clone, Debug)]
pub struct MemoryBounds {
    /// The size of the changes above which they are spilled. At half of it, they are committed at
    /// the end of an entry.
    pub pending_bytes_max: usize,
    /// See [`CHANGES_APPLIED_BYTES_MAX`].
    pub changes_bytes_max: usize,
    /// The shards of a node share this lock.
    pub large_entries: Arc<Mutex<()>>,
}

impl Default for MemoryBounds {
    fn default() -> MemoryBounds {
        MemoryBounds {
            pending_bytes_max: Knob::PendingBytes.or(8 << 20),
            changes_bytes_max: Knob::AppliedChangesBytes.or(CHANGES_APPLIED_BYTES_MAX),
            large_entries: Arc::default(),
        }
    }
}

/// How much an applier may hold without the lock.
const UNLOCKED_BYTES_MAX: usize = 8 << 20;

/// An upper bound of what an applier holds of the data that it has read.
pub(crate) struct Footprint<'a> {
    bytes: Cell<usize>,
    /// The size of all that it has read, and some bytes for each key.
    work: Cell<usize>,
    lock: &'a Mutex<()>,
    guard: RefCell<Option<MutexGuard<'a, ()>>>,
}

impl<'a> Footprint<'a> {
    pub(crate) fn new(lock: &'a Mutex<()>) -> Footprint<'a> {
        Footprint { bytes: Cell::new(0), work: Cell::new(0), lock, guard: RefCell::new(None) }
    }

    pub(crate) fn work(&self) -> usize {
        self.work.get()
    }

    /// Counts the bytes of a key that was read. If they are too many, waits for the large entry of
    /// another shard.
    pub(crate) fn add(&self, bytes: usize) {
        self.bytes.update(|sum| sum.saturating_add(bytes));
        self.work.update(|sum| sum + bytes + Cost::ITEM_BYTES);
        if self.bytes.get() > UNLOCKED_BYTES_MAX {
            self.guard.borrow_mut().get_or_insert_with(|| self.lock.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }

    /// Ends an entry, after which the applier still holds so many bytes.
    pub(crate) fn end_entry(&mut self, held_bytes: usize) {
        self.bytes.set(held_bytes.min(self.bytes.get()));
        if self.bytes.get() <= UNLOCKED_BYTES_MAX {
            *self.guard.get_mut() = None;
        }
    }
}
