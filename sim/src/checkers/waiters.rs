//! Blocked clients: an executor serves them in their order, wakes those whose turn it is, and keeps
//! none waiting for a client that has left.
//!
//! This follows what the tasks of one executor have told it.

use std::collections::{BTreeMap, BTreeSet};

use drey_core::executor::Waiter;

use super::{Violation, ensure};

const IN_TURN: &str = "blocked clients are served in their order";
const WOKEN: &str = "a push wakes the first blocked client";
const SERVED: &str = "a blocked client waits only for those before it";

/// How long an executor knows a waiter that does not return, and one that it has woken.
const KEPT_MS: u64 = 5 * Waiter::POLL_MS / 2;
const KEPT_WOKEN_MS: u64 = Waiter::POLL_MS / 2;
/// How much later it may forget one.
const LATE_MS: u64 = 200;

/// The number of a queue.
pub(crate) type Queue = usize;

/// The clients that one executor has told to wait.
#[derive(Debug, Default)]
pub(crate) struct Blocked {
    waiters: BTreeMap<Waiter, Waiting>,
    now_ms: u64,
    /// The length of each list, after the running round's tasks so far.
    lens: BTreeMap<Queue, u64>,
    /// The queues that have grown in this round, or whose waiters have left.
    touched: BTreeSet<Queue>,
    /// The readers of a stream that has grown in this round, while they waited.
    readers: BTreeSet<Waiter>,
    violation: Option<Violation>,
}

#[derive(Debug)]
struct Waiting {
    queues: Vec<Queue>,
    until_ms: u64,
    is_woken: bool,
}

impl Blocked {
    pub(crate) fn begin_round(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        self.waiters.retain(|_, waiting| now_ms < waiting.until_ms + LATE_MS);
    }

    /// A task of a waiter begins.
    pub(crate) fn returns(&mut self, waiter: Waiter) {
        self.readers.remove(&waiter);
        self.touched.extend(self.waiters.remove(&waiter).into_iter().flat_map(|waiting| waiting.queues));
    }

    pub(crate) fn waits(&mut self, waiter: Waiter, queues: Vec<Queue>) {
        self.waiters.insert(waiter, Waiting { queues, until_ms: self.now_ms + KEPT_MS, is_woken: false });
    }

    /// The executor has decided whether a waiter may take one of `len` elements.
    pub(crate) fn decided(&mut self, waiter: Waiter, queue: Queue, len: u64, may_take: bool) {
        let earlier = || self.of(queue).take_while(|(other, _)| **other < waiter);
        let known = earlier().filter(|(_, waiting)| self.now_ms < waiting.until_ms).count() as u64;
        let seen = || format!("{waiter:?} finds {len} in queue {queue} at {} ms: {:?}", self.now_ms, self.waiters);
        let result = match may_take {
            true => ensure(known < len, IN_TURN, seen),
            false => ensure(earlier().count() as u64 >= len, SERVED, seen),
        };
        self.violation = self.violation.take().or(result.err());
    }

    /// A task leaves a list with so many elements.
    pub(crate) fn leaves(&mut self, queue: Queue, len: u64, has_grown: bool) {
        self.lens.insert(queue, len);
        self.touched.extend(has_grown.then_some(queue));
    }

    /// A task has added to a stream, which concerns all its readers.
    pub(crate) fn extends(&mut self, stream: Queue) {
        let known = self.of(stream).filter(|(_, waiting)| self.now_ms < waiting.until_ms);
        self.readers = known.map(|(waiter, _)| *waiter).collect();
    }

    /// A task has failed, so the lengths that it has left do not count.
    pub(crate) fn forget_lens(&mut self) {
        self.lens.clear();
        self.readers.clear();
    }

    pub(crate) fn end_round(&mut self, woken: &[Waiter]) -> Result<(), Violation> {
        for waiter in woken {
            if let Some(waiting) = self.waiters.get_mut(waiter) {
                (waiting.is_woken, waiting.until_ms) = (true, self.now_ms + KEPT_WOKEN_MS);
            }
        }
        let sleeper = std::mem::take(&mut self.readers).into_iter().find(|reader| !self.waiters[reader].is_woken);
        ensure(sleeper.is_none(), WOKEN, || format!("{sleeper:?} sleeps beside a new entry of its stream"))?;
        let (lens, touched) = (std::mem::take(&mut self.lens), std::mem::take(&mut self.touched));
        for (queue, len) in lens.into_iter().filter(|(queue, _)| touched.contains(queue)) {
            let sleeps = |(_, waiting): &(_, &Waiting)| !waiting.is_woken && self.now_ms < waiting.until_ms;
            let sleeper = self.of(queue).take(len as usize).find(sleeps);
            ensure(sleeper.is_none(), WOKEN, || format!("{sleeper:?} sleeps beside {len} in queue {queue}"))?;
        }
        self.violation.take().map_or(Ok(()), Err)
    }

    fn of(&self, queue: Queue) -> impl Iterator<Item = (&Waiter, &Waiting)> {
        self.waiters.iter().filter(move |(_, waiting)| waiting.queues.contains(&queue))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_must_not_wait_for_one_that_has_left() {
        let waiter = |since_us| Waiter { since_us, number: 0 };
        for (later_ms, broken) in [(KEPT_MS, None), (KEPT_MS + LATE_MS, Some(SERVED))] {
            let mut blocked = Blocked::default();
            blocked.waits(waiter(1), vec![0]);
            blocked.begin_round(later_ms);
            blocked.decided(waiter(2), 0, 1, false);
            assert_eq!(blocked.end_round(&[]).err().map(|violation| violation.law), broken);
        }
    }
}
