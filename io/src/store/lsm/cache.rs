//! The values that were read, shared by a handle and its views.
//!
//! fjall caches blocks, but cannot tell whether a read will need the disk. A value in this cache
//! needs none, and no search in several tables either.
//!
//! The cache only has current values, because the handle's own reads decide what replicas store.
//! Each reader names its state by the number of batches in it. A reader of an old state gets no
//! value that may be newer, and adds none that may have changed since.

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use xxhash_rust::xxh3::xxh3_64;

use super::buffer::Key;

/// About the memory that a pair needs in addition to its key and value.
const PAIR_OVERHEAD_BYTES: usize = 150;
/// The size of a typical pair, by which the cache estimates how many it will have.
const PAIR_BYTES_TYPICAL: usize = 512;
/// The cache has parts of at least this size, each with its own lock.
const PART_BYTES_MIN: usize = 4 << 20;
/// The number of stripes of a part. Keys of one stripe count as changed together.
const STRIPES: usize = 512;

/// Keeps the values that are read most often, and that keys are absent.
pub(super) struct ValueCache(Box<[Mutex<Part>]>);

struct Part {
    values: Cache<Key, Cached, MemoryWeighter>,
    /// The last batch that has changed a key of each stripe.
    changed: [u64; STRIPES],
}

struct Cached {
    value: Option<Bytes>,
    /// The key has not changed since this batch.
    since: u64,
}

impl ValueCache {
    pub(super) fn new(bytes_max: usize) -> ValueCache {
        let parts = (bytes_max / PART_BYTES_MIN).max(1);
        let values =
            || Cache::with_weighter(bytes_max / parts / PAIR_BYTES_TYPICAL, (bytes_max / parts) as u64, MemoryWeighter);
        ValueCache((0..parts).map(|_| Mutex::new(Part { values: values(), changed: [0; STRIPES] })).collect())
    }

    /// Returns the value of a key after `batch`, if it is known.
    pub(super) fn get(&self, key: &[u8], batch: u64) -> Option<Option<Bytes>> {
        let (part, _) = self.part_and_stripe(key);
        part.values.get(key).filter(|cached| cached.since <= batch).map(|cached| cached.value.clone())
    }

    /// Keeps the value that a key had after `batch`, unless it may have changed since.
    pub(super) fn insert(&self, key: &[u8], value: Option<Bytes>, batch: u64) {
        let (mut part, stripe) = self.part_and_stripe(key);
        let since = part.changed[stripe];
        if since <= batch {
            part.values.insert(Key::from_slice(key), Cached { value, since });
        }
    }

    /// Notes that `batch` changes a key. No view of that batch may exist yet. A cached key stays
    /// cached unless it is deleted, because the next write may have to read it.
    pub(super) fn change(&self, key: &[u8], value: Option<&Bytes>, batch: u64) {
        let (mut part, stripe) = self.part_and_stripe(key);
        part.changed[stripe] = batch;
        if part.values.is_empty() {
            return;
        }
        if value.is_none() {
            part.values.remove(key);
        } else if part.values.contains_key(key) {
            part.values.insert(Key::from_slice(key), Cached { value: value.cloned(), since: batch });
        }
    }

    fn part_and_stripe(&self, key: &[u8]) -> (MutexGuard<'_, Part>, usize) {
        let hash = xxh3_64(key) as usize;
        let part = &self.0[hash / STRIPES % self.0.len()];
        (part.lock().unwrap_or_else(PoisonError::into_inner), hash % STRIPES)
    }
}

#[derive(Clone)]
struct MemoryWeighter;

impl Weighter<Key, Cached> for MemoryWeighter {
    fn weight(&self, key: &Key, cached: &Cached) -> u64 {
        (PAIR_OVERHEAD_BYTES + key.len() + cached.value.as_ref().map_or(0, Bytes::len)) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_values_stay_within_the_limit() {
        const BYTES_MAX: usize = 100 << 10;
        let cache = ValueCache::new(BYTES_MAX);
        let keys = || (0..1_000_usize).map(usize::to_be_bytes);
        keys().for_each(|key| cache.insert(&key, Some(vec![0; 1 << 10].into()), 0));
        keys().for_each(|key| cache.change(&key, Some(&vec![0; 2 << 10].into()), 0));
        cache.insert(b"too large", None, 0);
        cache.change(b"too large", Some(&vec![0; 2 * BYTES_MAX].into()), 0);
        assert_eq!(cache.get(b"too large", 0), None);
        let bytes: usize = keys().filter_map(|key| cache.get(&key, 0)?).map(|value| value.len()).sum();
        assert!((BYTES_MAX / 2..BYTES_MAX).contains(&bytes), "{bytes} bytes");
    }

    #[test]
    fn a_reader_of_an_old_state_neither_adds_nor_gets_another_value() {
        let cache = ValueCache::new(1 << 20);
        cache.insert(b"k", Some("old".into()), 4);
        cache.change(b"k", Some(&"new".into()), 5);
        cache.insert(b"k", Some("old".into()), 4);
        assert_eq!(cache.get(b"k", 4), None);
        assert_eq!(cache.get(b"k", 5), Some(Some("new".into())));
        cache.change(b"k", None, 6);
        cache.insert(b"k", Some("new".into()), 5);
        assert_eq!(cache.get(b"k", 6), None);
    }
}
