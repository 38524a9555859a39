//! Measures as a time how far the replica of a standby member is behind its group.
//!
//! The replica regularly requests a read index. Once it has applied that index, it has every write that was acknowledged
//! before the request. So the age of that request is an upper bound of what a forced promotion would lose. It needs no
//! clock of another machine, and it keeps growing while the replica is cut off.

use std::collections::VecDeque;

use drey_types::LogIndex;
use drey_types::mutation::{Mutation, is_on};
use drey_types::system::Members;

use crate::replica::{Replica, Turn};

const PROBE_EVERY_MS: u64 = 1_000;
const PROBES_MAX: usize = 32;

/// The requests for read indexes that a replica has not reached yet.
#[derive(Debug, Default)]
pub(super) struct StandbyLag {
    /// The oldest comes first.
    probes: VecDeque<Probe>,
    next_probe_ms: u64,
    /// The replica has all writes that were acknowledged before this time of the node's monotonic clock.
    pub(super) complete_until_ms: Option<u64>,
}

#[derive(Debug)]
struct Probe {
    context: u128,
    asked_ms: u64,
    index: Option<LogIndex>,
}

impl StandbyLag {
    /// Takes a read index, if it is the answer to a probe.
    pub(super) fn confirm(&mut self, context: u128, index: LogIndex) {
        if let Some(probe) = self.probes.iter_mut().find(|probe| probe.context == context) {
            probe.index = Some(index);
        }
    }

    fn add(&mut self, context: u128, now_ms: u64) {
        if self.probes.len() == PROBES_MAX {
            // A replica that is far behind reaches its oldest answers first, so those stay.
            let unanswered = self.probes.iter().position(|probe| probe.index.is_none());
            self.probes.remove(unanswered.unwrap_or(PROBES_MAX - 1));
        }
        self.probes.push_back(Probe { context, asked_ms: now_ms, index: None });
        self.next_probe_ms = now_ms + PROBE_EVERY_MS;
    }

    fn reach(&mut self, applied: LogIndex) {
        let is_reached =
            |probe: &Probe| probe.index.is_some_and(|index| index <= applied) || is_on(Mutation::LagIgnoresAnswers);
        if let Some(newest) = self.probes.iter().rposition(is_reached) {
            self.complete_until_ms = self.probes.drain(..=newest).next_back().map(|probe| probe.asked_ms);
        }
    }
}

impl Replica {
    /// Renews the lag, while this member or one of the group's voters is outside of the primary region. Called once per tick.
    pub(crate) fn measure_standby_lag(&mut self, members: &Members, turn: &Turn) {
        let is_standby = |id| members.is_standby(id);
        if is_on(Mutation::LeaderNeedsStandby)
            && self.raft.is_leader()
            && members.iter().any(|it| is_standby(it.id) && self.reachability.is_silent(it.id, &turn.config.timing))
        {
            self.raft.step_down();
        }
        let is_wanted = members.regions().primary.is_some()
            && (is_standby(self.node) || self.raft.voters().into_iter().any(is_standby));
        if !is_wanted || self.lacks_state() {
            self.standby_lag = StandbyLag::default();
            return;
        }
        self.standby_lag.reach(self.applied_index());
        let has_leader = self.raft.leader().is_some() && self.raft.may_get_read_index();
        if has_leader && turn.now.mono_ms >= self.standby_lag.next_probe_ms {
            let context = self.reads.take_context();
            self.raft.read_index(context);
            self.standby_lag.add(context, turn.now.mono_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_applied_answer_counts() {
        let mut lag = StandbyLag::default();
        (1..=3).for_each(|second| lag.add(second.into(), 1_000 * second));
        lag.confirm(2, LogIndex(7));
        lag.confirm(3, LogIndex(9));
        for (applied, expected) in [(6, None), (8, Some(2_000)), (8, Some(2_000)), (9, Some(3_000))] {
            lag.reach(LogIndex(applied));
            assert_eq!(lag.complete_until_ms, expected);
        }
    }

    #[test]
    fn a_replica_that_is_far_behind_still_shows_its_progress() {
        let mut lag = StandbyLag::default();
        for second in 1..=10 * PROBES_MAX as u64 {
            lag.add(second.into(), 1_000 * second);
            lag.confirm(second.into(), LogIndex(second));
        }
        assert_eq!(lag.probes.len(), PROBES_MAX);
        lag.reach(LogIndex(2));
        assert_eq!(lag.complete_until_ms, Some(2_000));
    }
}
