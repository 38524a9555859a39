//! Notices a leader whose links fail again and again, each time for less than an election timeout.
//!
//! Such a leader hardly commits anything, but Raft keeps it. So after one gap, its followers replace it as soon as the
//! next one begins. They need no message from the leader for that, and the pre-vote ensures that a quorum agrees.
//!
//! A gap counts only if the leader has noticed it too, which its heartbeats say. Time is counted in ticks, so a process
//! that was kept from running notices none. A busy machine therefore costs no leader. Neither does a full network: a
//! node whose links carry a heavy load reports no gap, and believes no such report.

use drey_types::NodeId;
use drey_types::mutation::{Mutation, is_on};

use crate::config::Timing;

/// A gap begins when so many heartbeats are missing.
const GAP_HEARTBEATS: u64 = 3;
/// For how many election timeouts a leader is distrusted after a gap.
const DISTRUST_TIMEOUTS: u64 = 3;
/// For how many election timeouts a follower with repeated gaps is not chosen as a leader.
const UNSTEADY_TIMEOUTS: u64 = 10;

/// The recent gaps in a follower's contact with its leader, or in a leader's contact with its quorum.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    ticks: u64,
    leader: Option<NodeId>,
    is_in_gap: bool,
    /// The last tick of the latest gap.
    gap_tick: Option<u64>,
    distrusted_until: u64,
    unsteady_until: u64,
    is_leader_given_up: bool,
}

impl Gaps {
    /// Lets a tick pass. The last contact was `silent_ticks` ago.
    pub(super) fn tick(&mut self, leader: Option<NodeId>, silent_ticks: u64, timing: &Timing) {
        self.ticks += 1;
        if leader.is_some() && leader != self.leader {
            // The silence before an election says nothing about the new leader.
            *self = Gaps { ticks: self.ticks, leader, unsteady_until: self.unsteady_until, ..Gaps::default() };
            return;
        }
        let was_in_gap = self.is_in_gap;
        self.is_in_gap = silent_ticks > GAP_HEARTBEATS * timing.heartbeat_ticks as u64;
        if self.is_in_gap && !was_in_gap {
            self.is_leader_given_up = self.ticks < self.distrusted_until && !is_on(Mutation::UnsteadyLeaderStays);
            if self.has_gap_within(DISTRUST_TIMEOUTS * timing.election_ticks as u64) {
                self.unsteady_until = self.ticks + UNSTEADY_TIMEOUTS * timing.election_ticks as u64;
            }
        }
        if self.is_in_gap {
            self.gap_tick = Some(self.ticks);
        }
    }

    fn has_gap_within(&self, ticks: u64) -> bool {
        self.gap_tick.is_some_and(|gap_tick| self.ticks - gap_tick <= ticks)
    }

    /// Returns whether a gap lasts, or has just ended.
    pub(super) fn has_recent_gap(&self, timing: &Timing) -> bool {
        self.has_gap_within(GAP_HEARTBEATS * timing.heartbeat_ticks as u64)
    }

    /// Takes the leader's report of a recent gap.
    pub(super) fn leader_had_gap(&mut self, timing: &Timing) {
        if self.has_recent_gap(timing) {
            self.distrusted_until = self.ticks + DISTRUST_TIMEOUTS * timing.election_ticks as u64;
        }
    }

    /// Returns the leader once, if a gap has begun while it was distrusted.
    pub(super) fn take_given_up_leader(&mut self) -> Option<NodeId> {
        if std::mem::take(&mut self.is_leader_given_up) { self.leader } else { None }
    }

    /// Returns whether this replica has lately had repeated gaps.
    pub(super) fn is_unsteady(&self) -> bool {
        self.ticks < self.unsteady_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: Option<NodeId> = Some(NodeId(1));

    /// Lets a follower miss four ticks of heartbeats. Returns the leader, if it gives up on it.
    fn miss_heartbeats(gaps: &mut Gaps, does_leader_notice: bool) -> Option<NodeId> {
        let timing = Timing::default();
        [1, 1, 1, 2, 3, 4].into_iter().for_each(|silent_ticks| gaps.tick(LEADER, silent_ticks, &timing));
        if does_leader_notice {
            gaps.leader_had_gap(&timing);
        }
        gaps.take_given_up_leader()
    }

    #[test]
    fn a_leader_is_given_up_in_its_second_gap() {
        let mut gaps = Gaps::default();
        assert_eq!([(); 2].map(|()| miss_heartbeats(&mut gaps, true)), [None, LEADER]);
        assert!(gaps.is_unsteady());
    }

    #[test]
    fn a_leader_that_was_only_kept_from_running_stays() {
        let mut gaps = Gaps::default();
        assert_eq!([(); 3].map(|()| miss_heartbeats(&mut gaps, false)), [None; 3]);
    }

    #[test]
    fn a_gap_is_forgotten() {
        let mut gaps = Gaps::default();
        miss_heartbeats(&mut gaps, true);
        (0..40).for_each(|_| gaps.tick(LEADER, 1, &Timing::default()));
        assert_eq!(miss_heartbeats(&mut gaps, true), None);
        assert!(!gaps.is_unsteady());
    }
}
