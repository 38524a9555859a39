//! Counts the keys that reading commands have found and missed in this process, for `INFO`.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

static HITS: AtomicU64 = AtomicU64::new(0);
static MISSES: AtomicU64 = AtomicU64::new(0);

/// Counts the keys that a command has looked up, of which `hits` existed.
pub(crate) fn count(all: usize, hits: usize) {
    for (counter, count) in [(&HITS, hits), (&MISSES, all - hits)].into_iter().filter(|(_, count)| *count > 0) {
        counter.fetch_add(count as u64, Relaxed);
    }
}

pub(crate) fn hits() -> u64 {
    HITS.load(Relaxed)
}

pub(crate) fn misses() -> u64 {
    MISSES.load(Relaxed)
}
