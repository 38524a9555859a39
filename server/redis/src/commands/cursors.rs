//! The cursors of `SCAN`. A cursor is a number, but a scan continues after the last key that it
//! returned. So the process remembers these keys. They are shared by all connections of an owner,
//! because clients can take the next step on any of them. Another node asks for the key. If no node knows a
//! cursor, the scan begins again: it may repeat keys, as in Redis, but never skips one.

use std::hash::{BuildHasher, RandomState};
use std::sync::{LazyLock, Mutex, PoisonError};

use bytes::Bytes;
use drey_core::name::BucketName;
use drey_node::memory::MemoryPlan;

use crate::shared_cache::SharedCache;

/// The maximum number of remembered cursors.
const CURSORS_MAX: usize = 16 << 10;

/// The maximum total size of the remembered keys.
const KEY_BYTES_MAX: usize = 8 << 20;

/// The highest cursor. It is limited because some clients store cursors as floating-point numbers.
const CURSOR_MAX: u64 = (1 << 53) - 1;

/// Returns the cursor for a position in a scan. The same position always has the same cursor.
pub(crate) fn remember(owner: u64, bucket: &BucketName, last_key: &[u8]) -> u64 {
    CURSORS.lock().unwrap_or_else(PoisonError::into_inner).remember(owner, bucket, last_key)
}

/// Returns the last key before a cursor, if it is still known.
pub(crate) fn last_key(owner: u64, bucket: &BucketName, cursor: u64) -> Option<Bytes> {
    CURSORS.lock().unwrap_or_else(PoisonError::into_inner).last_key(owner, bucket, cursor)
}

static CURSORS: LazyLock<Mutex<Cursors>> = LazyLock::new(|| Mutex::new(Cursors::new()));

#[derive(Debug)]
struct Cursors {
    hasher: RandomState,
    positions: SharedCache<u64, (BucketName, Bytes)>,
}

impl Cursors {
    fn new() -> Cursors {
        let bytes_max = KEY_BYTES_MAX.min(MemoryPlan::current().protocol_cache_bytes());
        Cursors { hasher: RandomState::new(), positions: SharedCache::new(CURSORS_MAX, bytes_max) }
    }

    fn remember(&mut self, owner: u64, bucket: &BucketName, last_key: &[u8]) -> u64 {
        let hash = self.hasher.hash_one((bucket, last_key));
        let mut cursor = hash % CURSOR_MAX + 1;
        while self.positions.get(owner, &cursor).is_some_and(|known| known.0 != *bucket || known.1 != last_key) {
            cursor = cursor % CURSOR_MAX + 1;
        }
        let position = || (bucket.clone(), Bytes::copy_from_slice(last_key));
        self.positions.insert_with(owner, &cursor, last_key.len(), position);
        cursor
    }

    fn last_key(&self, owner: u64, bucket: &BucketName, cursor: u64) -> Option<Bytes> {
        self.positions.get(owner, &cursor).filter(|(known, _)| known == bucket).map(|(_, key)| key.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_cursors_are_forgotten() {
        let (mut cursors, owner, bucket) = (Cursors::new(), 2, BucketName::DEFAULT);
        let first = cursors.remember(owner, &bucket, b"first");
        assert_eq!(cursors.remember(owner, &bucket, b"first"), first);
        assert_eq!(cursors.last_key(owner, &bucket, first).unwrap(), "first");
        assert_eq!(cursors.last_key(owner, &BucketName::new("other").unwrap(), first), None);
        let later: Vec<u64> =
            (0..CURSORS_MAX).map(|key| cursors.remember(owner, &bucket, &key.to_be_bytes())).collect();
        assert_eq!(cursors.last_key(owner, &bucket, first), None);
        assert!(later.iter().all(|cursor| cursors.last_key(owner, &bucket, *cursor).is_some()));
    }
}
