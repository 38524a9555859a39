//! The values that one handle has read from the tables.
//!
//! fjall caches blocks, but cannot tell whether a read will need the disk. A value in this cache
//! needs none, and no search in several tables either.

use std::cell::RefCell;

use bytes::Bytes;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;

use super::buffer::Key;

/// About the memory that a pair needs in addition to its key and value.
const PAIR_OVERHEAD_BYTES: usize = 140;
/// The size of a typical pair, by which the cache estimates how many it will have.
const PAIR_BYTES_TYPICAL: usize = 512;

/// Keeps the values that are read most often.
pub(super) struct ValueCache(Box<RefCell<Cache<Key, Bytes, MemoryWeighter>>>);

impl ValueCache {
    pub fn new(bytes_max: usize) -> ValueCache {
        let cache = Cache::with_weighter(bytes_max / PAIR_BYTES_TYPICAL, bytes_max as u64, MemoryWeighter);
        ValueCache(Box::new(RefCell::new(cache)))
    }

    pub fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.0.borrow().get(key).cloned()
    }

    pub fn insert(&self, key: &[u8], value: Bytes) {
        self.0.borrow_mut().insert(Key::from_slice(key), value);
    }

    /// Forgets the value of a key that changes.
    pub fn remove(&mut self, key: &[u8]) {
        let cache = self.0.get_mut();
        if !cache.is_empty() {
            cache.remove(key);
        }
    }
}

#[derive(Clone)]
struct MemoryWeighter;

impl Weighter<Key, Bytes> for MemoryWeighter {
    fn weight(&self, key: &Key, value: &Bytes) -> u64 {
        (PAIR_OVERHEAD_BYTES + key.len() + value.len()) as u64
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
        keys().for_each(|key| cache.insert(&key, vec![0; 1 << 10].into()));
        cache.insert(b"too large", vec![0; 2 * BYTES_MAX].into());
        assert_eq!(cache.get(b"too large"), None);
        let bytes: usize = keys().filter_map(|key| cache.get(&key)).map(|value| value.len()).sum();
        assert!((BYTES_MAX / 2..BYTES_MAX).contains(&bytes), "{bytes} bytes");
    }
}
