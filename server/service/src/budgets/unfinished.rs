//! Finds stalled clients, by the data that they have yet to send or to receive.
//!
//! A busy client always has unfinished transfers, and can make small calls while it neglects large
//! ones. So unfinished data is counted in two generations. When the older generation is complete,
//! the next check makes the younger one the older. All that remains in the older generation has
//! been unfinished since that check, whatever else the client did.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use super::counts::add;

/// A client that transfers nothing for this long is stalled.
pub(super) const STALLED_MS_MAX: u64 = 5_000;

/// The time within which a client must transfer all its unfinished data. A client that has
/// transferred a part of the data gets that part of this time before it counts as stalled.
const FINISHED_WITHIN_MS: u64 = 60_000;

/// The minimum transfer rate, in bytes per second. A slower client gets less time, because
/// otherwise a few bytes would earn all of it.
const BYTES_PER_SECOND_MIN: u64 = 16 << 10;

/// The bytes that a client has yet to send or to receive. The client's executor counts them, and
/// the checks change the generation.
#[derive(Debug, Default)]
pub(super) struct Unfinished {
    /// The bytes of all transfers that were started and not cancelled, by generation.
    started: [AtomicU64; 2],
    /// The bytes of them that were sent or received.
    transferred: [AtomicU64; 2],
    younger: AtomicUsize,
}

impl Unfinished {
    /// Counts a transfer that starts now. Returns its generation.
    pub(super) fn begin(&self, bytes: usize) -> usize {
        let generation = self.younger.load(Relaxed);
        add(&self.started[generation], bytes as i64);
        generation
    }

    /// Counts bytes that were sent or received.
    pub(super) fn advance(&self, generation: usize, bytes: usize) {
        add(&self.transferred[generation], bytes as i64);
    }

    /// Removes bytes that will not be sent or received any more. They are not progress, so a client
    /// gains nothing by cancelling its calls.
    pub(super) fn cancel(&self, generation: usize, bytes: usize) {
        add(&self.started[generation], -(bytes as i64));
    }
}

/// The time at which a generation became the older one, and the bytes transferred until then.
#[derive(Debug, Default)]
pub(super) struct StallCheck {
    since_ms: u64,
    transferred: [u64; 2],
}

impl StallCheck {
    /// Returns whether the client has made too little progress since the older generation began.
    pub(super) fn is_stalled(&mut self, unfinished: &Unfinished, now_ms: u64) -> bool {
        let younger = unfinished.younger.load(Relaxed);
        let older = 1 - younger;
        let transferred = unfinished.transferred.each_ref().map(|transferred| transferred.load(Relaxed));
        let left = [0, 1].map(|at| unfinished.started[at].load(Relaxed).saturating_sub(transferred[at]));
        if left[older] == 0 {
            unfinished.younger.store(older, Relaxed);
            *self = StallCheck { since_ms: now_ms, transferred };
            return false;
        }
        let transferred = [0, 1].map(|at| transferred[at] - self.transferred[at]);
        let all_transferred = transferred[0] + transferred[1];
        let part_of_time = |transferred, left| FINISHED_WITHIN_MS * transferred / (transferred + left);
        // A small transfer in one generation must not excuse large ones in the other.
        let earned_ms = part_of_time(transferred[older], left[older])
            .min(part_of_time(all_transferred, left[0] + left[1]))
            .min(1_000 * all_transferred / BYTES_PER_SECOND_MIN);
        now_ms >= self.since_ms + STALLED_MS_MAX + earned_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: usize = 1 << 20;

    /// Returns the second in which a client is found to be stalled, if it does the same each
    /// second.
    fn stalled_after(mut each_second: impl FnMut(&Unfinished, usize)) -> Option<u64> {
        let (unfinished, mut check) = (Unfinished::default(), StallCheck::default());
        // The client has been idle for a long time.
        assert!(!check.is_stalled(&unfinished, 0));
        let large = unfinished.begin(LARGE);
        (3_600..3_800).find(|second| {
            each_second(&unfinished, large);
            check.is_stalled(&unfinished, second * 1_000)
        })
    }

    #[test]
    fn a_client_that_neglects_large_transfers_is_stalled() {
        let small_call = |unfinished: &Unfinished, _| {
            let generation = unfinished.begin(10);
            unfinished.advance(generation, 10);
        };
        let trickle = |unfinished: &Unfinished, large| unfinished.advance(large, LARGE / 300);
        for stalled in [stalled_after(small_call), stalled_after(trickle)] {
            assert!(stalled.is_some_and(|second| (3_605..3_610).contains(&second)), "{stalled:?}");
        }
    }

    #[test]
    fn a_client_that_makes_progress_is_not_stalled() {
        let mut left = LARGE;
        let slow = |unfinished: &Unfinished, large| {
            let part = left.min(LARGE / 50);
            left -= part;
            unfinished.advance(large, part);
        };
        assert_eq!(stalled_after(slow), None);
        let mut last = None;
        let busy = |unfinished: &Unfinished, large| {
            if last.is_none() {
                unfinished.advance(large, LARGE);
            }
            let next = unfinished.begin(10);
            if let Some(before) = last.replace(next) {
                unfinished.advance(before, 10);
            }
        };
        assert_eq!(stalled_after(busy), None);
    }

    #[test]
    fn small_and_cancelled_transfers_earn_no_time_for_large_ones() {
        let (unfinished, mut check) = (Unfinished::default(), StallCheck::default());
        let small = unfinished.begin(100);
        assert!(!check.is_stalled(&unfinished, 0));
        unfinished.begin(LARGE);
        unfinished.advance(small, 99);
        let cancelled = unfinished.begin(LARGE);
        unfinished.cancel(cancelled, LARGE);
        assert!(!check.is_stalled(&unfinished, STALLED_MS_MAX));
        assert!(check.is_stalled(&unfinished, STALLED_MS_MAX + 10));
    }

    #[test]
    fn many_transfers_are_not_stalled_while_all_of_them_make_progress() {
        const CALLS: usize = 32;
        let (unfinished, mut check) = (Unfinished::default(), StallCheck::default());
        // A check comes between the first call and the others.
        let first = unfinished.begin(LARGE);
        assert!(!check.is_stalled(&unfinished, 0));
        let others = unfinished.begin((CALLS - 1) * LARGE);
        for second in 1..50 {
            unfinished.advance(first, LARGE / 50);
            unfinished.advance(others, (CALLS - 1) * LARGE / 50);
            assert!(!check.is_stalled(&unfinished, second * 1_000), "after {second} seconds");
        }
    }
}
