//! The blocked clients of a bucket, in the order in which they began to wait.
//!
//! A waiter holds no task here, so nothing is taken for a client that is gone. The executor keeps
//! elements for the first waiters, and wakes them. Each then sends its task again. Waiters also
//! return every [`Waiter::POLL_MS`], which makes them known to a new leader.

use std::collections::{BTreeMap, BTreeSet};

use drey_types::collection::Kind;
use drey_types::limits::WAITERS_MAX;
use drey_types::name::Key;

/// A waiter is forgotten if it does not return within this time, or within the shorter one after it
/// was woken.
const KEPT_MS: u64 = 5 * Waiter::POLL_MS / 2;
const KEPT_WOKEN_MS: u64 = Waiter::POLL_MS / 2;
const SWEEP_MS: u64 = 100;

/// Names a blocking command. The lower one is served first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Waiter {
    /// When it arrived, in microseconds on the wall clock of its node.
    pub since_us: u64,
    /// A number that distinguishes it from others.
    pub number: u64,
}

impl Waiter {
    /// The longest time between two tasks of a waiter.
    pub const POLL_MS: u64 = 1_000;
}

/// A key, and the type that its waiters need there.
pub(super) type Queue = (Key, Kind);

#[derive(Debug, Default)]
pub struct Waiters {
    queues: BTreeMap<Queue, BTreeSet<Waiter>>,
    all: BTreeMap<Waiter, Waiting>,
    /// The total length of the queues.
    count: usize,
    now_ms: u64,
    sweep_ms: u64,
    /// The queues whose waiters may have to be woken after this round.
    pub(super) touched: BTreeSet<Queue>,
}

#[derive(Debug)]
struct Waiting {
    queues: Vec<Queue>,
    until_ms: u64,
    is_woken: bool,
}

impl Waiters {
    pub fn is_empty(&self) -> bool {
        let Waiters { queues, all, count, touched: _, now_ms: _, sweep_ms: _ } = self;
        // The others follow from `all`. If they did not, the executor would stay, and the simulator would notice.
        all.is_empty() && queues.is_empty() && *count == 0
    }

    /// Forgets the waiters that have not returned in time.
    pub fn advance(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        if now_ms >= self.sweep_ms {
            self.sweep_ms = now_ms + SWEEP_MS;
            let late = self.all.iter().filter(|(_, waiting)| waiting.until_ms <= now_ms).map(|(waiter, _)| *waiter);
            late.collect::<Vec<_>>().into_iter().for_each(|waiter| self.remove(waiter));
        }
    }

    pub(super) fn add(&mut self, waiter: Waiter, queues: Vec<Queue>) {
        self.remove(waiter);
        if self.count + queues.len() <= WAITERS_MAX {
            self.count += queues.len();
            queues.iter().for_each(|queue| _ = self.queues.entry(queue.clone()).or_default().insert(waiter));
            self.all.insert(waiter, Waiting { queues, until_ms: self.now_ms + KEPT_MS, is_woken: false });
        }
    }

    pub(super) fn remove(&mut self, waiter: Waiter) {
        for queue in self.all.remove(&waiter).into_iter().flat_map(|waiting| waiting.queues) {
            self.count -= 1;
            if self.queues.get_mut(&queue).is_some_and(|waiters| waiters.remove(&waiter) && waiters.is_empty()) {
                self.queues.remove(&queue);
            } else if queue.1 != Kind::Stream {
                // An element may have been kept for it.
                self.touch(queue);
            }
        }
    }

    pub(super) fn touch(&mut self, queue: Queue) {
        if self.queues.contains_key(&queue) {
            self.touched.insert(queue);
        }
    }

    /// Returns whether fewer than `count` waiters are in front of this one.
    pub(super) fn is_among_first(&self, queue: &Queue, waiter: Waiter, count: usize) -> bool {
        self.queues
            .get(queue)
            .is_none_or(|waiters| waiters.len() < count || waiters.range(..waiter).take(count).count() < count)
    }

    /// Lists those of the first `count` waiters that were not woken before.
    pub(super) fn wake(&mut self, queue: &Queue, count: usize, woken: &mut Vec<Waiter>) {
        for waiter in self.queues.get(queue).into_iter().flatten().take(count) {
            if let Some(waiting) = self.all.get_mut(waiter).filter(|waiting| !waiting.is_woken) {
                (waiting.is_woken, waiting.until_ms) = (true, self.now_ms + KEPT_WOKEN_MS);
                woken.push(*waiter);
            }
        }
    }
}
