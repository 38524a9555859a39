//! The new clients that wait for a place on a full node, in the order of their arrival.
//!
//! A connection takes the place of a client before it shows its identity. So a burst of one identity
//! can fill the places that are kept for others, until its surplus is closed. New clients wait for
//! that. A node that is full of older connections refuses them at once.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

/// A burst takes one in so many places: half of those that one identity must leave to the others.
const BURST_DIVISOR: usize = 16;

/// The time in which a burst takes its places.
const BURST_WITHIN: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct WaitingLine {
    /// The numbers of the connections that wait.
    waiting: BTreeSet<u64>,
    /// When the newest clients took their places, the oldest first.
    admitted: VecDeque<Instant>,
    burst: usize,
}

impl WaitingLine {
    /// Creates the line of a node with so many places for clients.
    pub(super) fn new(places: usize) -> WaitingLine {
        WaitingLine { waiting: BTreeSet::new(), admitted: VecDeque::new(), burst: (places / BURST_DIVISOR).max(1) }
    }

    pub(super) fn note_admission(&mut self, now: Instant) {
        if self.admitted.len() == self.burst {
            self.admitted.pop_front();
        }
        self.admitted.push_back(now);
    }

    /// Adds a connection, if the node has just admitted a burst. Returns whether it did.
    pub(super) fn join(&mut self, number: u64, now: Instant) -> bool {
        let is_recent = |first: &Instant| now.duration_since(*first) < BURST_WITHIN;
        self.admitted.len() == self.burst && self.admitted.front().is_some_and(is_recent) && self.waiting.insert(number)
    }

    pub(super) fn leave(&mut self, number: u64) {
        self.waiting.remove(&number);
    }

    /// Returns whether one of the `free` places is for this connection.
    pub(super) fn has_place(&self, number: u64, free: usize) -> bool {
        self.waiting.iter().take(free).any(|waiting| *waiting == number)
    }

    pub(super) fn contains(&self, number: u64) -> bool {
        self.waiting.contains(&number)
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_wait_only_just_after_a_burst() {
        let (mut line, start) = (WaitingLine::new(32), Instant::now());
        line.note_admission(start);
        assert!(!line.join(1, start), "one of 32 places is no burst");
        line.note_admission(start + BURST_WITHIN / 2);
        assert!(line.join(2, start + BURST_WITHIN / 2));
        assert!(!line.join(3, start + BURST_WITHIN), "the first of the two is too old");
        line.note_admission(start + BURST_WITHIN);
        assert!(line.join(4, start + BURST_WITHIN));
    }

    #[test]
    fn free_places_go_to_those_that_arrived_first() {
        let (mut line, now) = (WaitingLine::new(1), Instant::now());
        line.note_admission(now);
        assert!([9, 5, 7].into_iter().all(|number| line.join(number, now)));
        assert_eq!([5, 7, 9].map(|number| line.has_place(number, 0)), [false; 3]);
        assert_eq!([5, 7, 9].map(|number| line.has_place(number, 2)), [true, true, false]);
        line.leave(5);
        assert_eq!([7, 9].map(|number| line.has_place(number, 1)), [true, false]);
    }
}
