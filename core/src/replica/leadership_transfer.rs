//! How a replica transfers its leadership, and to which member.

use std::collections::{BTreeMap, BTreeSet};

use drey_types::NodeId;
use drey_types::mutation::{Mutation, is_on};

use crate::raft::LeaderRank;
use crate::replica::lag::Lag;
use crate::replica::{Replica, Turn};

/// After this many election timeouts without a sync of its log, a leader that found no transferee
/// steps down.
const STALL_PATIENCE: u64 = 3;

/// A member that is elected within this time after an operator asked for it counts as chosen.
const CHOSEN_WITHIN_MS: u64 = 5_000;

/// What a replica knows about who should lead its group.
#[derive(Debug, Default)]
pub(super) struct Succession {
    /// The ranks that the followers have reported in this leader's term.
    pub(super) ranks: BTreeMap<NodeId, LeaderRank>,
    /// When an operator last asked for this member as the leader.
    chosen_ms: Option<u64>,
}

impl Replica {
    /// Returns the rank of this replica on a node with this rank.
    pub(crate) fn own_rank(&self, of_node: LeaderRank) -> LeaderRank {
        let is_stalled = self.lag.lag == Lag::Stalled && !is_on(Mutation::HangingDiskLeads);
        // A leader keeps its rank, because busy followers can be the cause of its gaps.
        let is_unsteady = self.reachability.gaps.is_unsteady() && !self.raft.is_leader();
        LeaderRank { is_healthy: of_node.is_healthy && !is_stalled && !is_unsteady, ..of_node }
    }

    /// As a leader: returns the rank of a follower, if it has answered a heartbeat.
    pub(crate) fn rank_of(&self, follower: NodeId) -> Option<LeaderRank> {
        self.succession.ranks.get(&follower).copied()
    }

    pub(super) fn hear_rank(&mut self, follower: NodeId, rank: LeaderRank) {
        if self.succession.ranks.insert(follower, rank).is_none() {
            self.succession.ranks.retain(|member, _| self.raft.has_peer(*member));
        }
    }

    /// Takes an operator's request that a member leads. Both the leader and that member get it.
    pub(crate) fn choose_leader(&mut self, chosen: NodeId, now_ms: u64) {
        if chosen == self.node {
            self.succession.chosen_ms = Some(now_ms);
        } else if self.raft.is_leader() {
            self.transfer_leadership_to(chosen);
        }
    }

    /// Returns whether this member leads because an operator has chosen it. That ends with its term.
    pub(crate) fn is_chosen_leader(&self) -> bool {
        let times = self.led_since_ms().zip(self.succession.chosen_ms);
        times.is_some_and(|(led_since_ms, chosen_ms)| led_since_ms <= chosen_ms + CHOSEN_WITHIN_MS)
    }

    /// Transfers the leadership to the best linked voter among those that `may_lead`: the one with
    /// the highest rank that has caught up, or else the one that has most of the log.
    pub(crate) fn transfer_leadership(&mut self, peers_up: &BTreeSet<NodeId>, may_lead: impl Fn(NodeId) -> bool) {
        let voters = self.raft.configuration().voters();
        let able = self.raft.matched().into_iter();
        let able = able.filter(|(peer, _)| peers_up.contains(peer) && voters.contains(peer) && may_lead(*peer));
        let able = able.filter(|(peer, _)| !self.health.is_stateless(*peer));
        let rank = |peer| self.raft.has_caught_up(peer).then(|| self.rank_of(peer).unwrap_or_default());
        if let Some((transferee, _)) = able.max_by_key(|&(peer, matched)| (rank(peer), matched)) {
            self.raft.transfer_leadership(transferee);
        }
    }

    /// Transfers the leadership to this member, if it votes, has a state and is not behind.
    pub(crate) fn transfer_leadership_to(&mut self, transferee: NodeId) {
        let may_lead = transferee != self.node && self.raft.configuration().voters().contains(&transferee);
        let has_state = !self.health.is_stateless(transferee);
        if may_lead && has_state && !self.raft.is_handing_over() && self.raft.has_caught_up(transferee) {
            self.raft.transfer_leadership(transferee);
        }
    }

    /// Transfers the leadership to the next linked voter in a fixed order. If that member cannot
    /// lead either, it does the same, so that each member has its turn. `attempt` is the number of
    /// members that did not take it.
    pub(super) fn transfer_leadership_in_turn(&mut self, is_linked: impl Fn(NodeId) -> bool, attempt: u64) {
        let mut able: Vec<NodeId> = self.raft.voters().into_iter().filter(|voter| is_linked(*voter)).collect();
        able.sort_by_key(|voter| (*voter <= self.node, *voter));
        let transferee = (attempt as usize).checked_rem(able.len()).map(|turn| able[turn]);
        transferee.into_iter().for_each(|transferee| self.raft.transfer_leadership(transferee));
    }

    /// Gives up the leadership while the disk of this node's log is stalled. A leader cannot apply
    /// entries before they are on its own disk, so all clients would wait for it. It transfers the
    /// leadership, or steps down if that fails for long, so that the others elect a leader.
    ///
    /// If no majority of the others is faster, nothing changes.
    pub(crate) fn yield_leadership(&mut self, may_lead: impl Fn(NodeId) -> bool, turn: &Turn) {
        if !self.raft.holds_up_others() || is_on(Mutation::HangingDiskLeads) {
            return;
        }
        if turn.log_sync_wait_ms >= STALL_PATIENCE * turn.config.timing.election_ms() {
            self.raft.step_down();
        } else if !self.raft.is_handing_over() {
            self.transfer_leadership(turn.peers_up, may_lead);
        }
    }
}
