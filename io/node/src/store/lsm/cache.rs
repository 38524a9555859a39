//! The values that were read, shared by all handles and their views.
//!
//! lsm-tree caches blocks, but cannot tell whether a read will need the disk. A value in this cache
//! needs none, and no search in several tables either. The records of histories are left to the cache of blocks, because
//! most changes are theirs, and each change of a key that may be cached costs a lookup.
//!
//! The cache only has current values, because the handle's own reads decide what replicas store.
//! Each reader names its state by the number of its handle's batches. A reader of an old state gets no
//! value that may be newer, and adds none that may have changed since.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use drey_core::machine::keys::is_history;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use xxhash_rust::xxh3::xxh3_64;

use super::buffer::Key;
use super::prefetch::prefetch;
use super::tree::locked;

/// About the memory that a pair needs in addition to its key and value.
const PAIR_OVERHEAD_BYTES: usize = 150;
/// The cache has parts of at least this size, each with its own lock.
const PART_BYTES_MIN: usize = 4 << 20;
const PARTS_MAX: usize = 512;
/// The cache keeps this fraction of its maximum, however much room it leaves.
const CAPACITY_PER_MINIMUM: usize = 16;
/// A larger value of a new key is cached only once it is read, so that a bulk load does not fill the cache.
const NEW_VALUE_BYTES_MAX: usize = 2 << 10;
/// The keys of one stripe count as changed together. They are all in one part.
const STRIPES: usize = 8_192;

/// One handle's access to the cache. That keeps the values that are read most often, and that keys are absent.
pub(super) struct ValueCache {
    shared: Arc<Shared>,
    handle: u64,
    /// The last batch that has changed a key of each stripe. The lock of the stripe's part guards it.
    changed: Box<[AtomicU64]>,
}

struct Shared {
    parts: Box<[Mutex<Part>]>,
    bytes_max: usize,
    handles: AtomicU64,
}

type Part = Cache<Key, Cached, MemoryWeighter>;

struct Cached {
    value: Option<Bytes>,
    /// Other handles do not see this one's buffer, so they must not see the value either.
    handle: u64,
    /// The key has not changed since this batch.
    since: u64,
}

impl ValueCache {
    pub(super) fn new(bytes_max: usize) -> ValueCache {
        let parts = (bytes_max / PART_BYTES_MIN).clamp(1, PARTS_MAX);
        let part_bytes = bytes_max / parts;
        let part = |_| Mutex::new(Part::with_weighter(part_bytes as u64, MemoryWeighter));
        ValueCache::of(Arc::new(Shared {
            parts: (0..parts).map(part).collect(),
            bytes_max,
            handles: AtomicU64::new(0),
        }))
    }

    /// Returns the access of another handle.
    pub(super) fn share(&self) -> ValueCache {
        ValueCache::of(Arc::clone(&self.shared))
    }

    fn of(shared: Arc<Shared>) -> ValueCache {
        let changed = (0..STRIPES).map(|_| AtomicU64::new(0)).collect();
        ValueCache { handle: shared.handles.fetch_add(1, Relaxed), shared, changed }
    }

    /// Returns the value of a key after `batch`, if it is known.
    pub(super) fn get(&self, key: &[u8], batch: u64) -> Option<Option<Bytes>> {
        let (part, _) = self.part_and_stripe(key);
        let cached = part.get(key).filter(|cached| cached.handle == self.handle && cached.since <= batch)?;
        // The clone waits for the count of references, which is in another place.
        cached.value.iter().for_each(|value| prefetch(value));
        Some(cached.value.clone())
    }

    /// Keeps the value that a key had after `batch`, unless it may have changed since.
    pub(super) fn insert(&self, key: &[u8], value: Option<Bytes>, batch: u64) {
        let (mut part, changed) = self.part_and_stripe(key);
        let since = changed.load(Relaxed);
        if since <= batch && !is_history(key) {
            part.insert(Key::from(key), Cached { value, handle: self.handle, since });
        }
    }

    /// Notes that `batch` changes a key. No view of that batch may exist yet. A cached key stays
    /// cached unless it is deleted, because the next write may have to read it.
    pub(super) fn change(&self, key: &[u8], value: Option<&Bytes>, batch: u64) {
        if is_history(key) {
            return;
        }
        let (mut part, changed) = self.part_and_stripe(key);
        changed.store(batch, Relaxed);
        if part.is_empty() {
            return;
        }
        let Some(was_absent) = part.peek(key).map(|cached| cached.value.is_none()) else { return };
        match value {
            Some(value) if !was_absent || value.len() <= NEW_VALUE_BYTES_MAX => {
                part.insert(Key::from(key), Cached { value: Some(value.clone()), handle: self.handle, since: batch });
            }
            _ => drop(part.remove(key)),
        }
    }

    /// Returns the memory of all cached pairs.
    pub(super) fn bytes(&self) -> usize {
        self.shared.parts.iter().map(|part| locked(part).weight() as usize).sum()
    }

    /// Lets the cache take so much less than its maximum, or at least a small part of that.
    pub(super) fn leave_room_for(&self, bytes: usize) {
        let Shared { parts, bytes_max, .. } = &*self.shared;
        let capacity = bytes_max.saturating_sub(bytes).max(bytes_max / CAPACITY_PER_MINIMUM);
        parts.iter().for_each(|part| locked(part).set_capacity((capacity / parts.len()) as u64));
    }

    fn part_and_stripe(&self, key: &[u8]) -> (MutexGuard<'_, Part>, &AtomicU64) {
        let stripe = xxh3_64(key) as usize % STRIPES;
        let part = &self.shared.parts[stripe % self.shared.parts.len()];
        (locked(part), &self.changed[stripe])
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
        cache.insert(b"too large", Some(Bytes::new()), 0);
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
