//! An immutable array of changes in the order of their keys, with a filter for point reads.

use std::sync::Arc;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::Key;

/// The filter has one word for this many keys. It then passes about one in a hundred absent keys.
const KEYS_PER_WORD: usize = 4;
/// A key sets up to this many bits of its word.
const BITS_PER_KEY: u32 = 4;

pub(super) type Change = (Key, Option<Bytes>);

#[derive(Clone)]
pub(super) struct SortedArray {
    changes: Vec<Change>,
    /// A Bloom filter in which all bits of a key are in one word, so that a test reads one line of memory.
    filter: Box<[u64]>,
}

/// The place of a key in any filter.
#[derive(Clone, Copy)]
pub(super) struct Probe {
    /// The position of its word, as a fraction of 2^32.
    fraction: u64,
    bits: u64,
}

impl Probe {
    pub(super) fn of(key: &[u8]) -> Probe {
        let hash = xxh3_64(key);
        let bit = |number: u32| 1 << ((hash >> (number * u64::BITS.ilog2())) % u64::from(u64::BITS));
        Probe { fraction: hash >> u32::BITS, bits: (0..BITS_PER_KEY).fold(0, |bits, number| bits | bit(number)) }
    }

    fn word(self, words: usize) -> usize {
        ((self.fraction * words as u64) >> u32::BITS) as usize
    }
}

impl SortedArray {
    /// The keys of `changes` must be ascending.
    pub(super) fn of(changes: Vec<Change>) -> SortedArray {
        let mut filter: Box<[u64]> = vec![0; changes.len() / KEYS_PER_WORD + 1].into();
        for (key, _) in &changes {
            let probe = Probe::of(key);
            filter[probe.word(filter.len())] |= probe.bits;
        }
        SortedArray { changes, filter }
    }

    /// Merges arrays, of which the oldest comes first. Passes each change that a newer one replaces to `dropped`.
    pub(super) fn merge(arrays: Vec<Arc<SortedArray>>, mut dropped: impl FnMut(&[u8], &Option<Bytes>)) -> SortedArray {
        let mut changes = Vec::with_capacity(arrays.iter().map(|array| array.changes.len()).sum());
        for array in arrays.into_iter().rev() {
            changes.append(&mut Arc::unwrap_or_clone(array).changes);
        }
        // This sort is stable, and it merges the sorted stretches that it finds.
        changes.sort_by(|(one, _), (other, _)| one[..].cmp(other));
        changes.dedup_by(|(key, change), (newer_key, _)| {
            let is_replaced = key == newer_key;
            if is_replaced {
                dropped(key, change);
            }
            is_replaced
        });
        changes.shrink_to_fit();
        SortedArray::of(changes)
    }

    pub(super) fn changes(&self) -> &[Change] {
        &self.changes
    }

    pub(super) fn into_changes(self) -> Vec<Change> {
        self.changes
    }

    /// `probe` must be that of `key`.
    pub(super) fn get(&self, key: &[u8], probe: Probe) -> Option<&Option<Bytes>> {
        if self.filter[probe.word(self.filter.len())] & probe.bits != probe.bits {
            return None;
        }
        let position = self.changes.binary_search_by(|(other, _)| other[..].cmp(key)).ok()?;
        Some(&self.changes[position].1)
    }

    /// Returns the changes of the keys from `start`, up to `end` if there is one.
    pub(super) fn range(&self, start: &[u8], end: Option<&[u8]>) -> &[Change] {
        let rest = &self.changes[self.changes.partition_point(|(key, _)| key[..] < *start)..];
        end.map_or(rest, |end| &rest[..rest.partition_point(|(key, _)| key[..] < *end)])
    }
}
