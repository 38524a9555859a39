//! The changes of one handle that are in no table yet.
//!
//! A buffer keeps only the latest change of each key, and shares its value with the write set. Its
//! map is a persistent B-tree, so a clone costs nothing, and later changes do not affect it.

use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use drey_core::store::{Read, StoreError, Visit, scan_borrowed_with_changes};
use imbl::OrdMap;
use smallvec::SmallVec;

use crate::store::scan_copies;

use super::prefetch::prefetch;

/// Most keys lie in the nodes of the tree, so that a search follows no pointers to them.
pub(super) type Key = SmallVec<[u8; 40]>;

/// About the memory that a change needs in addition to its key and value.
const CHANGE_OVERHEAD_BYTES: usize = 120;
/// A delete counts as this much more. Deletes come in order, which leaves the map's nodes half
/// empty, and they cannot reuse the memory that the allocator keeps for values.
const DELETE_SURCHARGE_BYTES: usize = 512;
/// A flush announces its values so far ahead.
const PREFETCHED_VALUES: usize = 4;

/// Changed keys in order, each with its new value. None removes the key.
#[derive(Clone, Default)]
pub(super) struct Buffer {
    changes: OrdMap<Key, Option<Bytes>>,
    bytes: usize,
    deletes: usize,
    /// The data format that these changes record. Once they are durable, programs for earlier ones refuse the store.
    pub new_format: Option<u16>,
}

impl Buffer {
    /// Adds a change, which replaces an earlier one of this key.
    pub(super) fn insert(&mut self, key: &[u8], change: Option<Bytes>) {
        let key_bytes = CHANGE_OVERHEAD_BYTES + key.len();
        let bytes = |change: &Option<Bytes>| key_bytes + change.as_ref().map_or(0, Bytes::len);
        self.bytes += bytes(&change);
        self.deletes += usize::from(change.is_none());
        let replaced = self.changes.insert(Key::from_slice(key), change);
        self.bytes -= replaced.as_ref().map_or(0, bytes);
        self.deletes -= usize::from(replaced == Some(None));
    }

    /// Returns the change of a key, if there is one.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.changes.get(key).cloned()
    }

    /// Returns the approximate memory of all changes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns by how much the buffer may grow the node's memory.
    pub(super) fn charged_bytes(&self) -> usize {
        self.bytes + self.deletes * DELETE_SURCHARGE_BYTES
    }

    /// Returns the changes of the keys in `[start, end)`.
    pub(super) fn range(&self, start: &[u8], end: &[u8]) -> impl DoubleEndedIterator<Item = (&[u8], &Option<Bytes>)> {
        let changes = self.changes.range::<_, [u8]>((Bound::Included(start), Bound::Excluded(end.max(start))));
        changes.map(|(key, change)| (&key[..], change))
    }

    /// Returns all changes in the order of their keys.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &Option<Bytes>)> {
        let mut ahead = self.changes.values().skip(PREFETCHED_VALUES);
        self.changes.iter().map(move |(key, change)| {
            ahead.next().into_iter().flatten().for_each(|value| prefetch(value));
            (&key[..], change)
        })
    }

    /// Drops the buffer, and calls `freed` after each change.
    pub(super) fn free(self, mut freed: impl FnMut()) {
        self.changes.into_iter().for_each(|_| freed());
    }
}

/// Reads a buffer, if there is one, on top of older data.
pub(super) struct Layered<'a, R>(pub Option<&'a Buffer>, pub R);

impl<R: Read> Read for Layered<'_, R> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.0.and_then(|buffer| buffer.get(key)).map_or_else(|| self.1.get(key), Ok)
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
        let Layered(buffer, below) = self;
        let Some(buffer) = buffer.filter(|buffer| start < end && !buffer.changes.is_empty()) else {
            return below.scan_borrowed(start, end, reverse, visit);
        };
        let changes = buffer.range(start, end);
        match reverse {
            true => scan_borrowed_with_changes(below, changes.rev(), (start, end), reverse, visit),
            false => scan_borrowed_with_changes(below, changes, (start, end), reverse, visit),
        }
    }
}
