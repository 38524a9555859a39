//! The changes of one handle that are in no table yet.
//!
//! A buffer shares its values with the write sets. A clone of it is cheap, and later changes do not affect the clone.
//!
//! Small batches go into a persistent B-tree. Each insertion there misses the CPU's caches several times, and copies
//! nodes while a view exists. A large batch is sorted already, so it is kept as an immutable [`SortedArray`]. Arrays of
//! similar sizes are merged, which reads and writes memory in order.

mod array;
mod newest;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use bytes::Bytes;
use drey_core::store::{Read, StoreError, Visit, scan_borrowed_with_changes};
use imbl::OrdMap;
use smallvec::SmallVec;

use super::prefetch::prefetch;
use crate::store::scan_copies;
use array::{Probe, SortedArray};
use newest::Newest;

/// Most keys lie in the nodes of the tree and in the arrays, so that a search follows no pointers to them.
pub(super) type Key = SmallVec<u8, 40>;

/// About the memory that a change needs in addition to its key and value.
const CHANGE_OVERHEAD_BYTES: usize = 120;
/// A delete counts as this much more. Deletes come in order, which leaves the map's nodes half
/// empty, and they cannot reuse the memory that the allocator keeps for values.
const DELETE_SURCHARGE_BYTES: usize = 512;
/// While a view shares the tree, a change copies the nodes on the way to its key. They have about this size, and
/// this many keys.
const COPIED_PATH_BYTES: usize = 8 << 10;
const COPIED_KEYS: usize = 32;
/// A flush announces its values so far ahead.
const PREFETCHED_VALUES: usize = 4;
/// A batch with at least this many changes becomes an array.
const ARRAY_CHANGES_MIN: usize = 128;
/// An array is merged with all newer ones once these have this many times its changes.
const MERGE_RATIO: usize = 3;
/// A merge takes at most this many changes, so that it delays its batch only by milliseconds.
const MERGED_CHANGES_MAX: usize = 64 << 10;

/// Changed keys, each with its new value. None removes the key.
#[derive(Clone, Default)]
pub(super) struct Buffer {
    /// The changes since the newest array.
    recent: OrdMap<Key, Option<Bytes>>,
    /// The earlier changes, the oldest first. A newer change hides an older one of its key, until a merge drops that.
    arrays: Vec<Arc<SortedArray>>,
    /// The size of all changes, including the hidden ones.
    size: Size,
    /// The data format that these changes record. Once they are durable, programs for earlier ones refuse the store.
    pub new_format: Option<u16>,
}

#[derive(Clone, Copy, Default)]
struct Size {
    bytes: usize,
    deletes: usize,
}

impl Size {
    fn add(&mut self, key: &[u8], change: &Option<Bytes>) {
        self.bytes += change_bytes(key, change);
        self.deletes += usize::from(change.is_none());
    }

    fn subtract(&mut self, key: &[u8], change: &Option<Bytes>) {
        self.bytes -= change_bytes(key, change);
        self.deletes -= usize::from(change.is_none());
    }
}

fn change_bytes(key: &[u8], change: &Option<Bytes>) -> usize {
    CHANGE_OVERHEAD_BYTES + key.len() + change.as_ref().map_or(0, Bytes::len)
}

impl Buffer {
    /// Adds a change, which replaces an earlier one of this key.
    pub(super) fn insert(&mut self, key: &[u8], change: Option<Bytes>) {
        self.size.add(key, &change);
        if let Some(replaced) = self.recent.insert(Key::from(key), change) {
            self.size.subtract(key, &replaced);
        }
    }

    /// Adds the changes of a batch. Returns an upper bound of the memory that this allocates while a view exists.
    pub(super) fn add_batch(&mut self, batch: BTreeMap<Bytes, Option<Bytes>>) -> usize {
        let mut allocated_bytes = 0;
        // The tree becomes an array first, which must not take longer than a merge.
        if batch.len() < ARRAY_CHANGES_MIN || self.recent.len() > MERGED_CHANGES_MAX {
            for (key, change) in batch {
                allocated_bytes += change_bytes(&key, &change) + COPIED_PATH_BYTES + COPIED_KEYS * key.len();
                self.insert(&key, change);
            }
            return allocated_bytes;
        }
        if !self.recent.is_empty() {
            let recent = std::mem::take(&mut self.recent);
            allocated_bytes += self.push(SortedArray::of(recent.into_iter().collect()));
        }
        let bytes_before = self.size.bytes;
        let changes = batch.into_iter().inspect(|(key, change)| self.size.add(key, change));
        let array = SortedArray::of(changes.map(|(key, change)| (Key::from(&key[..]), change)).collect());
        allocated_bytes += self.size.bytes - bytes_before;
        allocated_bytes += self.push(array);
        if let Some(first) = self.first_to_merge() {
            let merged =
                SortedArray::merge(self.arrays.split_off(first), |key, change| self.size.subtract(key, change));
            allocated_bytes += self.push(merged);
        }
        allocated_bytes
    }

    /// Adds the newest array, and returns its memory without the values.
    fn push(&mut self, array: SortedArray) -> usize {
        let bytes = array.changes().iter().map(|(key, _)| change_bytes(key, &None)).sum();
        self.arrays.push(Arc::new(array));
        bytes
    }

    /// Returns the position of the oldest array that is due for a merge with all newer ones.
    fn first_to_merge(&self) -> Option<usize> {
        let mut first = None;
        let mut newer_changes = 0;
        for (position, array) in self.arrays.iter().enumerate().rev() {
            let changes = array.changes().len();
            if newer_changes + changes > MERGED_CHANGES_MAX {
                break;
            }
            if newer_changes >= MERGE_RATIO * changes {
                first = Some(position);
            }
            newer_changes += changes;
        }
        first
    }

    /// Returns the change of a key, if there is one.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        let recent = self.recent.get(key);
        if recent.is_some() || self.arrays.is_empty() {
            return recent.cloned();
        }
        let probe = Probe::of(key);
        self.arrays.iter().rev().find_map(|array| array.get(key, probe)).cloned()
    }

    /// Returns the approximate memory of all changes.
    pub(super) fn bytes(&self) -> usize {
        self.size.bytes
    }

    /// Returns by how much the buffer may grow the node's memory.
    pub(super) fn charged_bytes(&self) -> usize {
        self.size.bytes + self.size.deletes * DELETE_SURCHARGE_BYTES
    }

    /// Returns the latest changes of the keys from `start`, up to `end` if there is one.
    pub(super) fn range<'a>(&'a self, start: &[u8], end: Option<&[u8]>, reverse: bool) -> Newest<'a> {
        let end = end.map(|end| end.max(start));
        let recent =
            self.recent.range::<_, [u8]>((Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded)));
        Newest::of(recent, self.arrays.iter().map(|array| array.range(start, end)), reverse)
    }

    /// Returns the latest change of each key, in the order of the keys.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &Option<Bytes>)> {
        let mut changes =
            self.range(&[], None, false).inspect(|(_, change)| change.iter().for_each(|value| prefetch(value)));
        let mut ahead: VecDeque<_> = changes.by_ref().take(PREFETCHED_VALUES).collect();
        std::iter::from_fn(move || {
            ahead.extend(changes.next());
            ahead.pop_front()
        })
    }

    /// Drops the buffer, and calls `freed` after each change.
    pub(super) fn free(self, mut freed: impl FnMut()) {
        let arrays = self.arrays.into_iter().filter_map(Arc::into_inner).flat_map(SortedArray::into_changes);
        self.recent.into_iter().chain(arrays).for_each(|_| freed());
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
        let Some(buffer) = buffer.filter(|buffer| start < end && buffer.bytes() > 0) else {
            return below.scan_borrowed(start, end, reverse, visit);
        };
        scan_borrowed_with_changes(below, buffer.range(start, Some(end), reverse), (start, end), reverse, visit)
    }
}
