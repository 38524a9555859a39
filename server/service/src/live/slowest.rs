//! The slowest calls of each minute of the last hour. So one bad minute does not hide the others.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use drey_client::proto::{ServedCall, SlowCall};
use drey_node::runtime;

/// A faster call is not kept.
pub const SLOW_CALL: Duration = Duration::from_millis(10);

const MINUTES: u64 = 60;
const CALLS_PER_MINUTE: usize = 32;

/// The slowest calls of a node.
#[derive(Debug, Default)]
pub(super) struct SlowCalls {
    slowest: Mutex<Slowest>,
    /// The minute that is full. On an overloaded node all calls are slow, and most must not take the lock.
    full_minute: AtomicU64,
    /// The duration that a call must exceed in that minute.
    threshold_us: AtomicU64,
}

#[derive(Debug, Default)]
struct Slowest {
    /// The oldest first. The calls of each are sorted, the slowest first.
    minutes: VecDeque<(u64, Vec<SlowCall>)>,
    count: u64,
}

pub(super) fn duration_us(slow: &SlowCall) -> u64 {
    slow.call.as_ref().map_or(0, |call| call.duration_us)
}

impl Slowest {
    /// Returns the shortest duration in the minute, if that is full.
    fn add(&mut self, minute: u64, at_ms: u64, call: ServedCall) -> Option<u64> {
        self.forget_before(minute);
        if self.minutes.back().is_none_or(|(last, _)| *last < minute) {
            self.minutes.push_back((minute, Vec::new()));
        }
        let (_, calls) = self.minutes.back_mut()?;
        let place = calls.partition_point(|known| duration_us(known) >= call.duration_us);
        calls.insert(place, SlowCall { member: String::new(), at_ms, call: Some(call), number: self.count });
        calls.truncate(CALLS_PER_MINUTE);
        self.count += 1;
        calls.get(CALLS_PER_MINUTE - 1).map(duration_us)
    }

    fn forget_before(&mut self, minute: u64) {
        self.minutes.retain(|(then, _)| then + MINUTES > minute);
    }
}

impl SlowCalls {
    fn locked(&self) -> MutexGuard<'_, Slowest> {
        self.slowest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps a call if it is among the slowest of this minute.
    pub(super) fn offer(&self, took: Duration, describe: impl FnOnce() -> ServedCall) {
        let now = runtime::now();
        let minute = now.mono_ms / 60_000;
        if self.full_minute.load(Relaxed) == minute && took.as_micros() as u64 <= self.threshold_us.load(Relaxed) {
            return;
        }
        let call = describe();
        let mut slowest = self.locked();
        if let Some(threshold_us) = slowest.add(minute, now.wall_ms, call) {
            self.threshold_us.store(threshold_us, Relaxed);
            self.full_minute.store(minute, Relaxed);
        }
    }

    /// Returns the calls whose buckets pass a test, in no order.
    pub(super) fn calls(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<SlowCall> {
        let mut slowest = self.locked();
        slowest.forget_before(runtime::now().mono_ms / 60_000);
        let all = slowest.minutes.iter().flat_map(|(_, calls)| calls);
        all.filter(|slow| slow.call.as_ref().is_some_and(|call| is_wanted(&call.bucket))).cloned().collect()
    }

    /// Forgets the calls whose buckets pass a test.
    pub(super) fn forget(&self, is_wanted: impl Fn(&str) -> bool) {
        let mut slowest = self.locked();
        for (_, calls) in &mut slowest.minutes {
            calls.retain(|slow| !slow.call.as_ref().is_some_and(|call| is_wanted(&call.bucket)));
        }
        self.full_minute.store(u64::MAX, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_minute_of_the_last_hour_keeps_its_slowest_calls() {
        let mut slowest = Slowest::default();
        for minute in 0..100 {
            for duration_us in 0..100 {
                slowest.add(minute, 0, ServedCall { duration_us: (duration_us * 37) % 100, ..ServedCall::default() });
            }
        }
        assert!(slowest.minutes.iter().map(|(minute, _)| *minute).eq(40..100));
        assert!(slowest.minutes.iter().all(|(_, calls)| calls.iter().map(duration_us).eq((68..100).rev())));
    }
}
