//! A grant for the key of a lock also lets its holder wait in that lock's queue.
//!
//! The places in a queue are keys that begin with the lock's key and [`MARK`], as
//! `io/locks/src/queue.rs` describes. A grant for a single key does not cover them. So these rules
//! allow what a waiter does there, and no more: the places that it writes are empty, and soon expire.

use super::BucketRights;
use crate::name::{KeyRange, after_prefix};
use crate::operation::key_uses::{Effect, KeyUse, Keys};

const MARK: &[u8] = b"\0waiter/";

/// The length of the ticket and the random number with which a place ends.
const PLACE_SUFFIX_BYTES: usize = 37;

/// The longest time to live of a place.
const PLACE_TTL_MS_MAX: u64 = 10_000;

/// Returns the lock whose queue has this place.
fn lock_of(place: &[u8]) -> Option<&[u8]> {
    place[..place.len().checked_sub(PLACE_SUFFIX_BYTES)?].strip_suffix(MARK)
}

/// Returns whether a key is a place in the queue of a lock.
pub fn is_place(key: &[u8]) -> bool {
    lock_of(key).is_some()
}

impl BucketRights {
    /// Returns whether a range lies within the queue of a lock that the user may take.
    pub(super) fn reads_queue(&self, range: &KeyRange) -> bool {
        let (Some(start), Some(end)) = (&range.start, &range.end) else { return false };
        let Some(lock) = start.strip_suffix(MARK).or_else(|| lock_of(start)) else { return false };
        let queue_end = after_prefix(&start[..lock.len() + MARK.len()]);
        self.takes_lock(lock) && queue_end.is_some_and(|queue_end| *end <= queue_end)
    }

    /// Returns whether a write takes or leaves a place in the queue of a lock that the user may take.
    pub(super) fn allows_place(&self, key_use: KeyUse) -> bool {
        match (key_use.keys, key_use.effect) {
            (Keys::One(key), Effect::Put { value, ttl_ms, .. }) => self.takes_place(key, value, ttl_ms),
            (Keys::One(key), Effect::Remove) => self.leaves_place(key),
            _ => false,
        }
    }

    fn takes_place(&self, key: &[u8], value: &[u8], ttl_ms: Option<u64>) -> bool {
        self.leaves_place(key) && value.is_empty() && ttl_ms.is_some_and(|ttl_ms| ttl_ms <= PLACE_TTL_MS_MAX)
    }

    fn leaves_place(&self, key: &[u8]) -> bool {
        lock_of(key).is_some_and(|lock| self.takes_lock(lock))
    }

    fn takes_lock(&self, lock: &[u8]) -> bool {
        !lock.is_empty() && self.read.contains(lock) && self.write.contains(lock)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::system::access::KeySet;

    fn rights(read: &[&'static str], write: &[&'static str]) -> BucketRights {
        let keys =
            |keys: &[&'static str]| keys.iter().map(|key| KeyRange::of_key(Bytes::from(*key))).collect::<KeySet>();
        BucketRights { read: keys(read), write: keys(write), ..BucketRights::default() }
    }

    fn place(lock: &str) -> String {
        format!("{lock}\0waiter/{:020}-{:016x}", 7, 9)
    }

    #[test]
    fn a_grant_for_a_lock_allows_only_empty_places_that_expire() {
        let takes = |rights: &BucketRights, key: String, value: &[u8], ttl_ms| {
            rights.takes_place(key.as_bytes(), value, ttl_ms)
        };
        let job = rights(&["job"], &["job"]);
        assert!(takes(&job, place("job"), b"", Some(10_000)));
        assert!(!takes(&job, place("job"), b"data", Some(10_000)));
        assert!(!takes(&job, place("job"), b"", Some(10_001)));
        assert!(!takes(&job, place("job"), b"", None));
        assert!(!takes(&job, place("job") + "x", b"", Some(1)));
        assert!(!takes(&job, place("job2"), b"", Some(1)));
        assert!(!takes(&job, "job\0".to_owned(), b"", Some(1)));
        assert!(!takes(&rights(&["job"], &[]), place("job"), b"", Some(1)));
        assert!(!takes(&rights(&[], &["job"]), place("job"), b"", Some(1)));
    }

    #[test]
    fn a_grant_for_a_lock_allows_only_reads_within_its_queue() {
        let reads = |start: &str, end: Option<&str>| {
            let bound = |text: &str| Bytes::from(text.to_owned());
            rights(&["job"], &["job"]).reads_queue(&KeyRange { start: Some(bound(start)), end: end.map(bound) })
        };
        assert!(reads("job\0waiter/", Some("job\0waiter0")));
        assert!(reads("job\0waiter/", Some(&place("job"))));
        assert!(reads(&place("job"), Some(&(place("job") + "\0"))));
        assert!(!reads("job\0waiter/", Some("job\0waiter0\0")));
        assert!(!reads("job\0waiter/", None));
        assert!(!reads("job\0", Some("job\0waiter0")));
        assert!(!reads("jo\0waiter/", Some("jo\0waiter0")));
    }
}
