//! The keys of a lock's queue.
//!
//! Each waiter has a **place**: an empty key with a short time to live, which it renews. The name
//! of a place begins with the lock's key and [`MARK`], and continues with a **ticket**, which is the
//! version of the bucket when the waiter arrived. So places sort in the order of arrival, and a
//! waiter whose place has expired during an outage gets the same one again.
//!
//! Programs in other languages build the same names (`docs/locks.md`), and nodes let a grant for the
//! lock's key cover them (`core/types/src/system/access/lock_queues.rs`). So they cannot change.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

/// Separates the lock's key from a ticket. The zero byte keeps places out of the ranges that users
/// grant or list below that key.
const MARK: &[u8] = b"\0waiter/";
/// The first string after all that begin with [`MARK`].
const AFTER_MARK: &[u8] = b"\0waiter0";

/// A place lasts as long as its lock, within these bounds. The upper one limits how long a dead
/// waiter holds up the others, and the lower one how often a waiter writes.
const PLACE_TIME_TO_LIVE_MIN: Duration = Duration::from_secs(1);
const PLACE_TIME_TO_LIVE_MAX: Duration = Duration::from_secs(10);

/// Returns the range of all places of a lock.
pub(crate) fn places(lock: &[u8]) -> Range<Bytes> {
    [lock, MARK].concat().into()..[lock, AFTER_MARK].concat().into()
}

/// Returns the name of a new place. A random number separates waiters that have the same ticket.
pub(crate) fn new_place(lock: &[u8], ticket: u64) -> Bytes {
    let random = RandomState::new().hash_one(ticket);
    [lock, MARK, format!("{ticket:020}-{random:016x}").as_bytes()].concat().into()
}

/// Returns whether a waiter may still renew a place that has this time left. A copy of a bucket can have
/// places without their time to live, which would block the lock for ever.
pub(crate) fn may_be_renewed(ttl_ms: Option<u64>) -> bool {
    // The clock of a node that reads can be a little behind that of the write.
    ttl_ms.is_some_and(|ttl_ms| Duration::from_millis(ttl_ms) <= 2 * PLACE_TIME_TO_LIVE_MAX)
}

/// Returns the time to live of the places of a lock.
pub(crate) fn place_time_to_live(of_lock: Duration) -> Duration {
    of_lock.clamp(PLACE_TIME_TO_LIVE_MIN, PLACE_TIME_TO_LIVE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_sort_by_their_tickets_within_the_queue_of_their_lock() {
        let names = [0, 9, 10, u64::MAX].map(|ticket| new_place(b"job", ticket));
        assert!(names.is_sorted());
        assert!(names.iter().all(|name| places(b"job").contains(name) && !places(b"jo").contains(name)));
        assert!(names[1].starts_with(b"job\0waiter/00000000000000000009-"));
        assert_ne!(new_place(b"job", 9), names[1]);
    }
}
