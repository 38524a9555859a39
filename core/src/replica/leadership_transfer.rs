//! How a replica transfers its leadership, and to which member.

use std::collections::BTreeSet;

use crate::mutation::{Mutation, is_on};
use crate::replica::{Replica, Turn};
use crate::types::NodeId;

/// After this many election timeouts without a sync of its log, a leader that found no transferee
/// steps down.
const STALL_PATIENCE: u64 = 3;

impl Replica {
    /// Transfers the leadership to the linked voter that has most of the log, among those that
    /// `may_lead`.
    pub(crate) fn transfer_leadership(&mut self, peers_up: &BTreeSet<NodeId>, may_lead: impl Fn(NodeId) -> bool) {
        let voters = self.raft.configuration().voters();
        let able = self.raft.matched().into_iter();
        let able = able.filter(|(peer, _)| peers_up.contains(peer) && voters.contains(peer) && may_lead(*peer));
        let able = able.filter(|(peer, _)| !self.health.is_stateless(*peer));
        if let Some((transferee, _)) = able.max_by_key(|(_, matched)| *matched) {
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
