//! Elects a new leader quickly when the old one is known to be gone: its process has ended, its
//! links [keep failing](super::gaps), or it has lost its majority and asks for pre-votes itself.
//!
//! The members campaign one after the other, so that votes are not split. Each group has another
//! order, so that the groups of a lost leader go to different members. Pre-votes keep a member with
//! wrong information from disturbing a leader that works.

use drey_types::{GroupId, NodeId};

use crate::replica::{Replica, Turn};

/// How many turns a member has. After that, it waits for its election timeout as usual.
const TURNS_MAX: usize = 3;
/// When a member campaigns within its turn, in tenths of a tick. It tries more than once because
/// the others refuse their votes until they know of the loss, too.
///
/// The shard asks to be woken for these times, because a finer tick would cost CPU time on idle
/// nodes.
const TRIES: [u64; 3] = [0, 1, 3];

/// When this member campaigns after the loss of its leader.
#[derive(Debug)]
pub(super) struct LeaderLoss {
    since_ms: u64,
    /// This member's position in the order of the candidates. Each turn takes a tick.
    rank: u64,
    /// The number of candidates.
    candidates: u64,
    /// The number of tries so far, in all turns.
    tried: usize,
}

impl LeaderLoss {
    /// Starts when this member learns of the loss. Returns `None` if this member has no vote.
    pub(super) fn new(group: GroupId, own: NodeId, gone: NodeId, voters: &[NodeId], now_ms: u64) -> Option<LeaderLoss> {
        let candidates: Vec<NodeId> = voters.iter().copied().filter(|voter| *voter != gone).collect();
        let place = candidates.iter().position(|candidate| *candidate == own)?;
        let rank = (place + group.0 as usize) % candidates.len();
        Some(LeaderLoss { since_ms: now_ms, rank: rank as u64, candidates: candidates.len() as u64, tried: 0 })
    }

    /// Returns whether to campaign now.
    pub(super) fn is_due(&mut self, now_ms: u64, tick_ms: u64) -> bool {
        let before = self.tried;
        // Several missed tries count as one.
        while self.next_ms(tick_ms).is_some_and(|at_ms| now_ms >= at_ms) {
            self.tried += 1;
        }
        self.tried > before
    }

    /// The time of the next try, if there is one.
    pub(super) fn next_ms(&self, tick_ms: u64) -> Option<u64> {
        let (turn, within) = (self.tried / TRIES.len(), self.tried % TRIES.len());
        let ticks = self.rank + turn as u64 * self.candidates;
        (turn < TURNS_MAX).then_some(self.since_ms + ticks * tick_ms + TRIES[within] * tick_ms / 10)
    }
}

impl Replica {
    /// A peer is gone, or no longer leads. If it was the leader, or may have been about to win an
    /// election, the other members elect a new leader soon.
    pub(crate) fn peer_gone(&mut self, peer: NodeId, now_ms: u64) {
        if self.raft.leader().is_none_or(|leader| leader == peer) {
            self.raft.forget_leader();
            self.leader_loss = LeaderLoss::new(self.group, self.node, peer, &self.raft.voters(), now_ms);
        }
    }

    /// Campaigns if the leader is lost and it is this member's turn.
    pub(super) fn replace_lost_leader(&mut self, turn: &mut Turn) {
        let tick_ms = turn.config.timing.tick_ms;
        if let Some(leader) = self.reachability.gaps.take_given_up_leader() {
            self.peer_gone(leader, turn.now.mono_ms);
        }
        let Some(leader_loss) = &mut self.leader_loss else { return };
        if self.raft.leader().is_some() {
            self.leader_loss = None;
            return;
        }
        let is_due = leader_loss.is_due(turn.now.mono_ms, tick_ms);
        if let Some(at_ms) = leader_loss.next_ms(tick_ms) {
            turn.wake_at(at_ms);
        }
        if is_due && !self.is_installing() && !self.raft.is_candidate() && !turn.is_log_stalled() {
            self.raft.campaign();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidates_take_turns_and_each_group_has_another_order() {
        let voters = [1, 2, 3, 4, 5].map(NodeId);
        for group in (0..8).map(GroupId) {
            let mut first = Vec::new();
            for own in [1, 2, 4, 5].map(NodeId) {
                let mut leader_loss = LeaderLoss::new(group, own, NodeId(3), &voters, 1_000).expect("a voter");
                let due: Vec<u64> = (1_000..3_000).filter(|&now_ms| leader_loss.is_due(now_ms, 100)).collect();
                let begun = 1_000 + (due[0] - 1_000) / 100 * 100;
                let turns = [0, 0, 0, 4, 4, 4, 8, 8, 8].map(|ticks| begun + ticks * 100);
                let tries = [0, 10, 30].into_iter().cycle();
                assert_eq!(due, turns.iter().zip(tries).map(|(turn, within)| turn + within).collect::<Vec<_>>());
                first.push(due[0]);
            }
            let expected: Vec<u64> = (0..4).map(|place| 1_000 + (place + u64::from(group.0)) % 4 * 100).collect();
            assert_eq!(first, expected);
        }
        assert!(LeaderLoss::new(GroupId(1), NodeId(9), NodeId(3), &voters, 0).is_none(), "a learner does not campaign");
    }
}
