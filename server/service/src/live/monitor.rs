//! The latest calls, for clients on any node that ask for them again and again, as `MONITOR` does. They are kept
//! only while somebody asks.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

use drey_client::proto::{ServedCall, SlowCall};
use drey_io::runtime;

/// For how long calls are kept after the last question.
const WANTED_MS: u64 = 3_000;
/// The most calls that are kept, and that are added within [`BURST_MS`]. Describing more would slow the node down.
const CALLS_MAX: usize = 1_000;
const BURST_MS: u64 = 100;

static IS_WANTED: AtomicBool = AtomicBool::new(false);
static LATEST: Mutex<Latest> =
    Mutex::new(Latest { calls: VecDeque::new(), next: 0, wanted_until_ms: 0, burst: 0, added_in_burst: 0 });

struct Latest {
    calls: VecDeque<SlowCall>,
    /// The number of the next call.
    next: u64,
    wanted_until_ms: u64,
    burst: u64,
    added_in_burst: usize,
}

fn locked() -> MutexGuard<'static, Latest> {
    LATEST.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn is_wanted() -> bool {
    IS_WANTED.load(Relaxed)
}

pub(super) fn add(calls: impl Iterator<Item = ServedCall>) {
    let (now, mut latest) = (runtime::now(), locked());
    if now.mono_ms > latest.wanted_until_ms {
        latest.calls = VecDeque::new();
        return IS_WANTED.store(false, Relaxed);
    }
    if std::mem::replace(&mut latest.burst, now.mono_ms / BURST_MS) != latest.burst {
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
pub(super) fn since(from: Option<u64>, is_wanted: impl Fn(&str) -> bool) -> (Vec<SlowCall>, u64) {
    let mut latest = locked();
    latest.wanted_until_ms = runtime::now().mono_ms + WANTED_MS;
    IS_WANTED.store(true, Relaxed);
    let new = latest.calls.iter().filter(|kept| from.is_some_and(|from| kept.number >= from));
    let wanted = new.filter(|kept| kept.call.as_ref().is_some_and(|call| is_wanted(&call.bucket)));
    (wanted.cloned().collect(), latest.next)
}
