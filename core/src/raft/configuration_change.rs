//! Changes of a group's configuration: proposing and applying them, and who votes or learns now.

use drey_types::mutation::{Mutation, is_on};
use drey_types::{LogIndex, NodeId};
use raft::StateRole;
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState, Entry};

use super::configuration::Configuration;
use super::node::RaftNode;
use super::protobuf::decode_change;
use crate::membership::reconcile::Change;

impl RaftNode {
    /// Proposes changes of the configuration. Several changes go through a joint configuration,
    /// which [`Self::leave_joint`] must end. Does nothing unless [`Self::is_settled`].
    pub(crate) fn propose_change(&mut self, changes: &[Change]) {
        let single = |change: &Change| {
            let (kind, id) = match change {
                Change::AddLearner(id) | Change::Demote(id) => (ConfChangeType::AddLearnerNode, id),
                Change::Promote(id) => (ConfChangeType::AddNode, id),
                Change::Remove(id) => (ConfChangeType::RemoveNode, id),
            };
            let mut single = ConfChangeSingle { node_id: id.0, ..Default::default() };
            single.set_change_type(kind);
            single
        };
        let mut change = ConfChangeV2 { changes: changes.iter().map(single).collect(), ..Default::default() };
        if changes.len() > 1 {
            // A leader ends it explicitly. raft-rs would forget to end it if the leader changes.
            change.set_transition(ConfChangeTransition::Explicit);
        }
        self.propose_v2(change);
    }

    /// Proposes to end a joint configuration.
    pub(crate) fn leave_joint(&mut self) {
        self.propose_v2(ConfChangeV2::default());
    }

    fn propose_v2(&mut self, change: ConfChangeV2) {
        if self.is_settled() {
            // An error means that Raft cannot do it now. The caller tries again.
            let _ = self.raw.propose_conf_change(Vec::new(), change);
        }
        self.adjust_election();
    }

    /// Whether this leader can propose a change: it has applied every change that its log may hold,
    /// and is not handing over the leadership.
    pub(crate) fn is_settled(&self) -> bool {
        self.is_leader() && !self.is_handing_over() && !self.raw.raft.has_pending_conf()
    }

    /// Returns the index of the last entry that may be an unapplied configuration change, if this is the leader.
    pub(crate) fn index_of_change(&self) -> Option<LogIndex> {
        self.may_hold_change().then_some(LogIndex(self.raw.raft.pending_conf_index))
    }

    /// Whether this leader's log may hold a configuration change that it has not applied.
    pub(crate) fn may_hold_change(&self) -> bool {
        self.is_leader() && self.raw.raft.has_pending_conf()
    }

    /// Whether a leadership transfer is in progress.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.raw.raft.lead_transferee.is_some()
    }

    /// The current configuration.
    pub(crate) fn configuration(&self) -> Configuration {
        Configuration::sorted(self.raw.raft.prs().conf().to_conf_state())
    }

    pub(super) fn apply_configuration_change(&mut self, entry: &Entry) -> Option<ConfState> {
        // The guard and the proposer have checked that these decode. All members skip an invalid
        // change alike.
        let state = self.raw.apply_conf_change(&decode_change(entry.entry_type, &entry.data)?);
        let raft = &mut self.raw.raft;
        let is_outside = !raft.prs().conf().voters().contains(raft.id) && !is_on(Mutation::RemovedLeaderLeads);
        if raft.state != StateRole::Follower && is_outside {
            // This member was elected, or campaigns, with its own removal or demotion in its log, which another
            // leader proposed. raft-rs would keep leading, or would win the election and panic.
            raft.become_follower(raft.term, raft::INVALID_ID);
        }
        state.ok()
    }

    pub(crate) fn voters(&self) -> Vec<NodeId> {
        let mut voters: Vec<NodeId> = self.raw.raft.prs().conf().voters().ids().iter().map(NodeId).collect();
        voters.sort_unstable();
        voters
    }

    /// Whether these members are a quorum. A joint configuration needs a majority of both sets of
    /// voters.
    pub(crate) fn is_quorum(&self, members: &[NodeId]) -> bool {
        self.raw.raft.prs().has_quorum(&members.iter().map(|member| member.0).collect())
    }

    pub(crate) fn learners(&self) -> Vec<NodeId> {
        let mut learners: Vec<NodeId> = self.raw.raft.prs().conf().learners().iter().copied().map(NodeId).collect();
        learners.sort_unstable();
        learners
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::log::{HardState, LogEntry};
    use crate::raft::convert::to_raft;
    use crate::raft::fixtures::config;
    use crate::raft::{Message, RaftConfig, Refused};
    use drey_types::{LogIndex, Term};
    use raft::eraftpb::{self, MessageType};

    fn vote_requests(member: &mut RaftNode) -> usize {
        member.ready().map_or(0, |ready| ready.messages.len() + ready.messages_after_sync.len())
    }

    /// Returns the next entry, as a change of unknown groups that are nested deeper than any stack.
    fn nested_groups(kind: u8) -> LogEntry {
        let data = vec![15 << 3 | 3; 1 << 20].into();
        LogEntry { index: LogIndex(6), term: Term(3), kind, data, context: Default::default() }
    }

    #[test]
    fn a_change_with_nested_groups_is_refused_from_a_peer() {
        for kind in [1, 2] {
            for msg_type in [MessageType::MsgAppend, MessageType::MsgPropose] {
                let entries = vec![to_raft(nested_groups(kind))].into();
                let header = eraftpb::Message { msg_type, from: 2, to: 1, term: 3, ..Default::default() };
                let message = Message(eraftpb::Message { index: 5, log_term: 3, entries, ..header });
                let mut member = RaftNode::new(config(1, &[1, 2, 3])).unwrap();
                assert!(matches!(member.step(NodeId(2), message), Err(Refused::Malformed(_))));
            }
        }
    }

    #[test]
    fn a_change_with_nested_groups_in_the_log_changes_nothing() {
        for kind in [1, 2] {
            let hard_state = HardState { term: Term(3), vote: None, commit: LogIndex(6), lost: None };
            let entries = vec![nested_groups(kind)];
            let mut member = RaftNode::new(RaftConfig { hard_state, entries, ..config(1, &[1, 2, 3]) }).unwrap();
            let ready = member.ready().unwrap();
            assert_eq!((ready.committed.len(), ready.configuration), (1, None));
        }
    }

    #[test]
    fn a_removed_member_requests_no_votes() {
        let mut voter = RaftNode::new(config(1, &[1, 2, 3])).unwrap();
        voter.campaign();
        assert_eq!(vote_requests(&mut voter), 2);
        let mut outsider = RaftNode::new(config(1, &[2, 3, 4])).unwrap();
        outsider.campaign();
        assert_eq!(vote_requests(&mut outsider), 0);
        assert!(!outsider.is_candidate() && outsider.term() == Term(3));
    }
}
