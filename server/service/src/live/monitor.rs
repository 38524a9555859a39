//! The latest calls, for clients on any node that ask for them again and again, as `MONITOR` does. They are kept
//! only while somebody asks.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

use drey_client::proto::{ServedCall, SlowCall};
use drey_node::runtime;

/// For how long calls are kept after the last question.
const WANTED_MS: u64 = 3_000;
/// The most calls that are kept, and that are added within [`BURST_MS`]. Describing more would slow the node down.
const CALLS_MAX: usize = 1_000;
const BURST_MS: u64 = 100;

/// The calls that are kept for monitors.
#[derive(Debug, Default)]
pub(super) struct Monitor {
    is_wanted: AtomicBool,
    latest: Mutex<Latest>,
}

#[derive(Debug, Default)]
struct Latest {
    calls: VecDeque<SlowCall>,
    /// The number of the next call.
    next: u64,
    wanted_until_ms: u64,
    burst: u64,
    added_in_burst: usize,
}

impl Monitor {
    fn locked(&self) -> MutexGuard<'_, Latest> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.is_wanted.load(Relaxed)
    }

    pub(super) fn add(&self, calls: impl Iterator<Item = ServedCall>) {
        let now = runtime::now();
        let mut latest = self.locked();
        if now.mono_ms > latest.wanted_until_ms {
            latest.calls = VecDeque::new();
            return self.is_wanted.store(false, Relaxed);
        }
        let burst = now.mono_ms / BURST_MS;
        if burst != latest.burst {
            latest.burst = burst;
            latest.added_in_burst = 0;
        }
        for call in calls.take(CALLS_MAX - latest.added_in_burst) {
            if latest.calls.len() == CALLS_MAX {
                latest.calls.pop_front();
            }
            let number = latest.next;
            latest.calls.push_back(SlowCall { member: String::new(), at_ms: now.wall_ms, call: Some(call), number });
            latest.next += 1;
            latest.added_in_burst += 1;
        }
    }

    /// Returns the calls from a number on whose buckets pass a test, and the number for the next question. The first
    /// question has no number, and gets no calls.
    pub(super) fn since(&self, from: Option<u64>, is_wanted: impl Fn(&str) -> bool) -> (Vec<SlowCall>, u64) {
        let mut latest = self.locked();
        latest.wanted_until_ms = runtime::now().mono_ms + WANTED_MS;
        self.is_wanted.store(true, Relaxed);
        let new = latest.calls.iter().filter(|kept| from.is_some_and(|from| kept.number >= from));
        let wanted = new.filter(|kept| kept.call.as_ref().is_some_and(|call| is_wanted(&call.bucket)));
        (wanted.cloned().collect(), latest.next)
    }
}
