//! Refuses candidates with an outdated configuration.
//!
//! raft-rs uses the configuration that a member has applied. A member that does not know the last
//! change yet campaigns with the configuration before it. That alone is safe, since the majorities
//! of two successive configurations share a member. Two changes behind, it is not: if three voters
//! have become five, two of them could elect one leader, and the other three another one in the
//! same term. Two rules prevent that:
//! - A change waits until a majority has on disk that the previous one is committed (see
//!   `replica::membership`).
//! - A member that knows a change to be committed does not vote for a candidate that does not. It
//!   tells the candidate instead, which applies the change and campaigns again.
//!
//! After a disk was rolled back, the candidate's log may not have the change at all. Then it could
//! not learn of the change this way, and would be refused for ever. So if the candidate's history
//! is known to differ, only Raft's own comparison of logs decides.

use raft::eraftpb::{EntryType, Message, MessageType};
use raft::storage::GetEntriesContext;

use super::node::RaftNode;

impl RaftNode {
    /// Returns the refusal, if `message` requests a vote for a candidate that does not know the
    /// last configuration change.
    pub(super) fn refuse_outdated(&self, message: &Message) -> Option<Message> {
        let kind = message.get_msg_type();
        let raft = &self.raw.raft;
        // A pre-vote names the term after the candidate's own.
        let (answer, term) = match kind {
            MessageType::MsgRequestVote => (MessageType::MsgRequestVoteResponse, message.term),
            MessageType::MsgRequestPreVote => (MessageType::MsgRequestPreVoteResponse, message.term.saturating_sub(1)),
            _ => return None,
        };
        let change = self.last_known_change();
        if message.term < raft.term || message.commit >= change || self.has_another_history(message, change) {
            return None;
        }
        let (commit, commit_term) = raft.raft_log.commit_info();
        let mut refusal =
            Message { to: message.from, from: raft.id, term, reject: true, commit, commit_term, ..Message::default() };
        refusal.set_msg_type(answer);
        Some(refusal)
    }

    /// Whether a candidate's log cannot have the committed `change`, though it may be the newer
    /// log. Raft can decide about such a candidate safely: unless a disk was rolled back, it elects
    /// no candidate that lacks a committed entry.
    fn has_another_history(&self, message: &Message, change: u64) -> bool {
        let lacks_change = message.index < change && message.log_term > self.raw.raft.raft_log.last_term();
        lacks_change || self.contradicts_committed(message.commit, message.commit_term)
    }

    /// The index of the last configuration change that is known to be committed. After a start, its
    /// place in the store is unknown, and this is the applied index.
    fn last_known_change(&self) -> u64 {
        let log = &self.raw.raft.raft_log;
        let unseen = log.slice(self.last_handed_out.0 + 1, log.committed + 1, None, GetEntriesContext::empty(false));
        let unseen = unseen.unwrap_or_default();
        let change = unseen.iter().rev().find(|entry| entry.get_entry_type() != EntryType::EntryNormal);
        change.map_or(self.last_change.0, |entry| entry.index)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {

    use super::*;
    use crate::log::{HardState, LogEntry};
    use crate::raft::fixtures::{config, with_log};
    use crate::raft::message::Message as Wrapped;
    use crate::raft::node::RaftConfig;
    use drey_types::{LogIndex, NodeId, Term};

    /// A member with five entries of term 3. The fourth adds a voter.
    fn member(id: u64, commit: u64) -> RaftNode {
        // A `ConfChangeV2` with one change, whose member is 4.
        const ADD_VOTER: &[u8] = &[0x12, 2, 0x10, 4];
        let entry = |index| LogEntry {
            index: LogIndex(index),
            term: Term(3),
            kind: if index == 4 { 2 } else { 0 },
            context: Default::default(),
            data: if index == 4 { ADD_VOTER.into() } else { Default::default() },
        };
        let mut member = RaftNode::new(RaftConfig {
            hard_state: HardState { term: Term(3), vote: None, commit: LogIndex(commit), lost: None },
            truncated: (LogIndex(1), Term(3)),
            entries: (2..=5).map(entry).collect(),
            applied: LogIndex(1),
            ..config(id, &[1, 2, 3])
        })
        .unwrap();
        sent(&mut member);
        member
    }

    fn sent(member: &mut RaftNode) -> Vec<Wrapped> {
        let mut sent = Vec::new();
        while let Some(ready) = member.ready() {
            sent.extend(ready.messages);
            sent.extend(ready.messages_after_sync);
            member.persisted(ready.number);
            if let Some(last) = ready.committed.last() {
                member.applied(last.index);
            }
        }
        sent
    }

    /// The candidate requests a vote, and gets the voter's answer.
    fn campaign_at(candidate: &mut RaftNode, voter: &mut RaftNode) {
        candidate.campaign();
        deliver(voter, candidate);
    }

    /// Delivers the candidate's messages to the voter, and the answers to the candidate.
    fn deliver(voter: &mut RaftNode, candidate: &mut RaftNode) {
        let to_voter = |message: &Wrapped| message.to() == NodeId(2);
        for question in sent(candidate).into_iter().filter(to_voter) {
            voter.step(NodeId(1), question).unwrap();
        }
        for answer in sent(voter) {
            candidate.step(NodeId(2), answer).unwrap();
        }
    }

    #[test]
    fn a_refused_candidate_learns_the_change_that_it_lacked() {
        let (mut candidate, mut voter) = (member(1, 3), member(2, 5));
        assert_eq!((candidate.voters().len(), voter.voters().len()), (3, 4));
        campaign_at(&mut candidate, &mut voter);
        sent(&mut candidate);
        assert!(!candidate.is_candidate(), "it has no vote");
        assert_eq!((candidate.term(), voter.term()), (Term(3), Term(3)), "no term was raised");
        assert_eq!(candidate.voters().len(), 4, "it has learned the change");
        assert!(candidate.refuse_outdated(&Message::default()).is_none());
    }

    #[test]
    fn a_candidate_needs_the_last_change_but_no_later_commit_index() {
        let (mut candidate, mut voter) = (member(1, 4), member(2, 5));
        let mut third = member(3, 5);
        candidate.campaign();
        for question in sent(&mut candidate) {
            let voter = match question.to() {
                NodeId(2) => &mut voter,
                NodeId(3) => &mut third,
                _ => continue,
            };
            voter.step(NodeId(1), question).unwrap();
        }
        for (from, voter) in [(2, &mut voter), (3, &mut third)] {
            for answer in sent(voter) {
                candidate.step(NodeId(from), answer).unwrap();
            }
        }
        assert!(candidate.is_candidate(), "three of four would vote for it");
    }

    #[test]
    fn a_candidate_with_a_newer_history_gets_the_vote_of_a_member_with_the_former_one() {
        // The voter has entries up to 20, which a majority has lost. The others continued behind
        // 10, and know as committed:
        for commit in [10, 12] {
            let (mut candidate, mut voter) = (with_log(1, &[(10, 3), (2, 4)], commit), with_log(2, &[(20, 3)], 20));
            campaign_at(&mut candidate, &mut voter);
            deliver(&mut voter, &mut candidate);
            assert!(candidate.is_leader(), "commit {commit}");
        }
    }

    #[test]
    fn a_commit_index_that_covers_a_change_is_written_before_any_answer() {
        let append = |commit| {
            let mut message = Message { from: 1, to: 2, term: 3, index: 5, log_term: 3, commit, ..Message::default() };
            message.set_msg_type(MessageType::MsgAppend);
            Wrapped(message)
        };
        let written = |commit| {
            let mut voter = member(2, 3);
            voter.step(NodeId(1), append(commit)).unwrap();
            let ready = voter.ready().unwrap();
            assert!(ready.messages.is_empty(), "nothing leaves before the sync");
            ready.hard_state_behind.map(|hard_state| hard_state.commit)
        };
        assert_eq!(written(4), Some(LogIndex(4)));
        assert_eq!(written(5), Some(LogIndex(5)));
        assert_eq!(written(3), None, "nothing new");
    }
}
