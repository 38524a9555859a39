//! A leader's measurement of how far the voters' wall clocks are ahead of the group's clock.
//!
//! A survey uses only the answers to one round of requests. Answers from different times could show
//! two wrong wall clocks, although only one was wrong at a time.

use std::collections::BTreeMap;

use drey_types::{NodeId, Term, Tick};

use super::{ahead_ms, medians};

/// The time between two surveys if no member reports a change. They find clocks that drift apart,
/// and the changes at members of older versions, which report none.
const SURVEY_EVERY_MS: u64 = 60_000;

/// The first survey of a leader has the term as its round. Later ones have this bit, which no term
/// has, and the time of the group's clock. Members of all versions return a round unchanged.
const LATER_ROUND: u64 = 1 << 63;

/// The latest survey of a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Survey {
    round: Term,
    /// The monotonic time when the requests were sent.
    since_ms: u64,
    /// The maximum time by which each member's wall clock is ahead of the group's clock.
    answers: BTreeMap<NodeId, i64>,
    /// It waits for answers. Meanwhile, the result of the previous survey applies.
    is_open: bool,
    /// The result, for the stamps.
    walls_ahead_ms: i64,
    /// The lower median of the last survey that has ended.
    least_ahead_ms: i64,
}

impl Survey {
    /// The survey with which a leadership starts.
    pub(super) fn first(term: Term, since_ms: u64, answers: BTreeMap<NodeId, i64>) -> Survey {
        let (least_ahead_ms, walls_ahead_ms) = medians(answers.values().copied());
        Survey { round: term, since_ms, answers, is_open: false, walls_ahead_ms, least_ahead_ms }
    }

    pub(super) fn walls_ahead_ms(&self) -> i64 {
        self.walls_ahead_ms
    }

    pub(super) fn least_ahead_ms(&self) -> i64 {
        self.least_ahead_ms
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    /// Returns whether the next survey is due without a reported change.
    pub(super) fn is_old(&self, now: Tick) -> bool {
        now.mono_ms >= self.since_ms + SURVEY_EVERY_MS
    }

    /// Begins the next survey, and returns its round.
    pub(super) fn begin(&mut self, own: NodeId, clock_ms: u64, now: Tick) -> Term {
        (self.round, self.since_ms, self.is_open) = (Term(LATER_ROUND | clock_ms), now.mono_ms, true);
        self.answers = [(own, ahead_ms(now.wall_ms, clock_ms, 0))].into();
        self.round
    }

    /// The leader's own wall clock was set, and the others may have been set with it. A result that
    /// is too high expires no key, so it rises without waiting for them.
    pub(super) fn own_wall_was_set(&mut self, clock_ms: u64, now: Tick) {
        self.walls_ahead_ms = self.walls_ahead_ms.max(ahead_ms(now.wall_ms, clock_ms, 0));
    }

    /// Takes a member's answer. A late one still helps to find out which wall clocks are wrong.
    pub(super) fn take(&mut self, from: NodeId, round: Term, wall_ms: u64, clock_ms: u64, now: Tick) {
        if round != self.round {
            return;
        }
        self.answers.insert(from, ahead_ms(wall_ms, clock_ms, now.mono_ms - self.since_ms));
        if !self.is_open {
            (self.least_ahead_ms, self.walls_ahead_ms) = medians(self.answers.values().copied());
        }
    }

    /// Ends the survey once all `voters` have answered, or a quorum has after `patience_ms`. If it
    /// `is_outdated`, a wall clock was set meanwhile, and the result may only rise.
    pub(super) fn end(
        &mut self,
        now: Tick,
        voters: &[NodeId],
        patience_ms: u64,
        is_outdated: bool,
        is_quorum: impl FnOnce(&[NodeId]) -> bool,
    ) {
        let have_all_answered = voters.iter().all(|voter| self.answers.contains_key(voter));
        let waits = !have_all_answered && !self.has_lasted(patience_ms, now);
        if waits || !is_quorum(&self.answers.keys().copied().collect::<Vec<_>>()) {
            return;
        }
        let (lower_ms, upper_ms) = medians(self.answers.values().copied());
        self.least_ahead_ms = lower_ms;
        self.walls_ahead_ms = if is_outdated { self.walls_ahead_ms.max(upper_ms) } else { upper_ms };
        self.is_open = false;
    }

    /// Returns whether the requests were sent at least this long ago.
    pub(super) fn has_lasted(&self, length_ms: u64, now: Tick) -> bool {
        now.mono_ms >= self.since_ms + length_ms
    }
}
