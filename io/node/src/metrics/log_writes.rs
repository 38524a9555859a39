//! The writes to a shard's log: how much they hold, and whether one hangs. The histogram of syncs shows neither.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use super::Counter;

/// The writes of one shard. Only its executor changes the numbers.
#[derive(Debug, Default)]
pub(crate) struct LogWrites {
    begun: Counter,
    ended: Counter,
    bytes: Counter,
    last_us: AtomicU64,
}

/// The writes of one shard since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogProgress {
    /// The number of writes that have begun.
    pub begun: u64,
    /// The number of writes that are synced.
    pub ended: u64,
    /// The size of those.
    pub bytes: u64,
    /// How long the last of them took.
    pub last: Duration,
}

impl LogWrites {
    pub(crate) fn begin(&self) {
        self.begun.add(1);
    }

    pub(crate) fn end(&self, bytes: usize, took: Duration) {
        self.ended.add(1);
        self.bytes.add(bytes as u64);
        self.last_us.store(took.as_micros() as u64, Relaxed);
    }

    pub(crate) fn progress(&self) -> LogProgress {
        // In this order, a write cannot seem to be pending for longer than it is.
        let begun = self.begun.get();
        let last = Duration::from_micros(self.last_us.load(Relaxed));
        LogProgress { begun, ended: self.ended.get(), bytes: self.bytes.get(), last }
    }
}
