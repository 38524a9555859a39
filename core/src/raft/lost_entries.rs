//! Recovery of a member that lost acknowledged entries because its disk was rolled back.
//!
//! The member cannot detect the loss by itself. But a leader never sends a member a commit index
//! beyond the entries that the member has acknowledged. So a heartbeat reveals a loss if its commit
//! index lies beyond the end of the log, or belongs to an entry of another term. The member then
//! fetches the lost entries like any follower that is behind. Until it has them, it neither
//! campaigns nor votes for a candidate that may lack them too: a quorum may rely on its copy.
//!
//! That knowledge is part of the hard state, so it outlasts a restart. If no member that has the
//! entries returns, only an operator's recovery lets the group continue.
//!
//! A faulty peer may send such a heartbeat about entries that never existed. So the member also
//! stops abstaining when a leader's append shows that nothing is missing.

use drey_types::{LogIndex, Term};
use raft::eraftpb::{Message, MessageType};
use raft::{ProgressState, StateRole};

use super::node::RaftNode;

impl RaftNode {
    /// Handles a heartbeat that reveals lost entries. Returns the last of them if the loss was not
    /// known yet.
    pub(super) fn notice_lost_entries(&mut self, message: &Message) -> Option<LogIndex> {
        self.follow(message);
        let is_news = !self.abstains();
        // A leader that has truncated the entry does not know its term, which is at most its own.
        let term = if message.commit_term == 0 { message.term } else { message.commit_term };
        self.lost = self.lost.max(Some((LogIndex(message.commit), Term(term))));
        let mut answer = self.append_response_to(message);
        (answer.index, answer.reject) = (message.commit, true);
        // Entries behind the last committed one may be another leader's.
        (answer.reject_hint, answer.log_term) = self.raw.raft.raft_log.commit_info();
        self.raw.raft.msgs.push(answer);
        is_news.then_some(LogIndex(message.commit))
    }

    /// Whether a heartbeat shows that acknowledged entries are missing here.
    pub(super) fn reveals_lost_entries(&self, message: &Message) -> bool {
        let raft = &self.raw.raft;
        let is_heard = message.term > raft.term || (message.term == raft.term && raft.state != StateRole::Leader);
        let is_heartbeat = message.get_msg_type() == MessageType::MsgHeartbeat;
        let (log, commit) = (&raft.raft_log, message.commit);
        // Older versions do not send the commit term.
        let is_another = || message.commit_term != 0 && log.term(commit).ok() != Some(message.commit_term);
        is_heartbeat && is_heard && commit > log.committed && (commit > log.last_index() || is_another())
    }

    /// Adds the term of the commit index to a leader's heartbeats. raft-rs leaves it out.
    pub(super) fn add_commit_terms(&self, messages: &mut [Message]) {
        for heartbeat in messages.iter_mut().filter(|message| message.get_msg_type() == MessageType::MsgHeartbeat) {
            heartbeat.commit_term = self.raw.raft.raft_log.term(heartbeat.commit).unwrap_or_default();
        }
    }

    /// Compares this log with the commit index of an append that Raft has just taken. If the leader
    /// has committed an entry of its own term, it knows everything that was committed before. If
    /// that entry is here too, nothing is missing.
    pub(super) fn compare_with_committed(&mut self, term: u64, commit: u64) {
        let (raft, log) = (&self.raw.raft, &self.raw.raft.raft_log);
        if self.lost.is_some() && term == raft.term && commit <= log.committed && log.term(commit) == Ok(term) {
            self.lost = None;
        }
    }

    /// Returns the last of the entries that this member once acknowledged, and still lacks.
    pub(super) fn still_lost(&self) -> Option<(LogIndex, Term)> {
        self.lost.filter(|(index, _)| index.0 > self.raw.raft.raft_log.committed)
    }

    /// Whether this member lacks entries that it once acknowledged.
    pub(super) fn abstains(&self) -> bool {
        self.still_lost().is_some()
    }

    /// Whether to ignore a message, because this member may not lead yet
    /// ([`RaftNode::must_sync_first`]), or because the answer could elect a leader without the lost
    /// entries: this member itself, or a candidate whose log ends before them, or in an earlier
    /// term than theirs.
    pub(super) fn abstains_from(&self, message: &Message) -> bool {
        let may_lack = |(index, term): (LogIndex, Term)| message.index < index.0 || message.log_term < term.0;
        match message.get_msg_type() {
            MessageType::MsgTimeoutNow => self.abstains() || self.must_sync_first(),
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => self.still_lost().is_some_and(may_lack),
            _ => false,
        }
    }

    /// Handles a rejection by a follower that has lost acknowledged entries. They no longer count
    /// as replicated. A heartbeat tells the follower what it had acknowledged, since no later
    /// heartbeat reveals it.
    pub(super) fn reset_rolled_back_follower(&mut self, message: &Message) {
        let is_rejection = message.get_msg_type() == MessageType::MsgAppendResponse && message.reject;
        let raft = &mut self.raw.raft;
        let is_leader = raft.state == StateRole::Leader;
        if !is_rejection || message.request_snapshot != 0 || message.term != raft.term || !is_leader {
            return;
        }
        let (term, committed) = (raft.term, raft.raft_log.committed);
        if let Some(progress) = raft.mut_prs().get_mut(message.from)
            && message.reject_hint < progress.matched
            && progress.state != ProgressState::Snapshot
        {
            let commit = progress.matched.min(committed);
            progress.become_probe();
            (progress.matched, progress.next_idx) = (0, message.index + 1);
            let mut heartbeat = Message { to: message.from, from: raft.id, term, commit, ..Message::default() };
            heartbeat.set_msg_type(MessageType::MsgHeartbeat);
            raft.msgs.push(heartbeat);
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use raft::eraftpb::Entry;

    use super::*;
    use crate::raft::fixtures::with_log;
    use crate::raft::message::Message as Wrapped;
    use crate::raft::validation::Refused;
    use drey_types::NodeId;

    fn message(kind: MessageType, message: Message) -> Wrapped {
        let mut message = Message { from: 1, to: 2, ..message };
        message.set_msg_type(kind);
        Wrapped(message)
    }

    /// A heartbeat from the leader, node 1.
    fn heartbeat(term: u64, commit: u64, commit_term: u64) -> Wrapped {
        message(MessageType::MsgHeartbeat, Message { term, commit, commit_term, ..Message::default() })
    }

    /// An append of `count` entries of `term` behind the entry at `index`, which is of term 3.
    fn append(term: u64, index: u64, count: u64, commit: u64) -> Wrapped {
        let entry = |place| Entry { index: index + place, term, ..Entry::default() };
        let entries = (1..=count).map(entry).collect();
        message(MessageType::MsgAppend, Message { term, index, log_term: 3, commit, entries, ..Message::default() })
    }

    fn sent(member: &mut RaftNode) -> Vec<Message> {
        let mut sent = Vec::new();
        while let Some(ready) = member.ready() {
            sent.extend(ready.messages.into_iter().chain(ready.messages_after_sync).map(|message| message.0));
            member.persisted(ready.number);
        }
        sent
    }

    /// Whether node 3 would get a vote if its log ended with this entry.
    fn would_vote(member: &mut RaftNode, index: u64, log_term: u64) -> bool {
        sent(member);
        let term = member.term().0 + 1;
        let mut question = message(
            MessageType::MsgRequestPreVote,
            Message { term, index, log_term, commit: 5, commit_term: 3, ..Message::default() },
        );
        question.0.from = 3;
        member.forget_leader();
        member.step(NodeId(3), question).unwrap();
        sent(member)
            .iter()
            .any(|answer| answer.get_msg_type() == MessageType::MsgRequestPreVoteResponse && !answer.reject)
    }

    /// Node 2 with five entries, after it acknowledged ten in term 4.
    fn rolled_back() -> RaftNode {
        let mut member = with_log(2, &[(5, 3)], 5);
        assert_eq!(member.step(NodeId(1), heartbeat(4, 10, 4)), Err(Refused::RolledBack(LogIndex(10))));
        member
    }

    #[test]
    fn abstains_however_long_it_has_no_leader() {
        let mut member = rolled_back();
        (0..2_000).for_each(|_| member.tick());
        assert!(!member.is_candidate() && !would_vote(&mut member, 9, 4));
    }

    #[test]
    fn the_loss_is_in_the_hard_state_until_the_entries_are_in_the_log() {
        let mut member = rolled_back();
        let noticed = member.ready().unwrap();
        assert_eq!(noticed.hard_state.unwrap().lost, Some((LogIndex(10), Term(4))));
        member.step(NodeId(1), append(5, 5, 5, 10)).unwrap();
        let copied = member.ready().unwrap();
        assert!(copied.hard_state.unwrap().lost.is_some(), "a crash can separate this record from the entries");
        assert_eq!(copied.hard_state_behind.unwrap().lost, None);
    }

    #[test]
    fn votes_for_a_candidate_that_has_the_lost_entries() {
        assert!(would_vote(&mut rolled_back(), 10, 4));
        assert!(!would_vote(&mut rolled_back(), 300, 3), "these entries may never have been committed");
    }

    #[test]
    fn refuses_a_leadership_transfer() {
        let mut member = rolled_back();
        member.step(NodeId(1), message(MessageType::MsgTimeoutNow, Message { term: 4, ..Message::default() })).unwrap();
        assert_eq!((member.term(), member.is_candidate()), (Term(4), false));
    }

    #[test]
    fn votes_again_when_all_committed_entries_are_back() {
        let mut member = rolled_back();
        member.step(NodeId(1), append(4, 5, 2, 9)).unwrap();
        assert!(!would_vote(&mut member, 8, 4), "two committed entries are still missing");
        // The heartbeat was wrong: only seven entries were committed.
        let mut member = rolled_back();
        member.step(NodeId(1), append(4, 5, 2, 7)).unwrap();
        assert!(would_vote(&mut member, 8, 4));
    }

    #[test]
    fn uncommitted_entries_of_an_older_leader_do_not_replace_lost_ones() {
        let mut member = with_log(2, &[(5, 3), (15, 4)], 5);
        assert_eq!(member.step(NodeId(1), heartbeat(5, 10, 5)), Err(Refused::RolledBack(LogIndex(10))));
        assert_eq!(member.committed(), LogIndex(5));
        assert!(sent(&mut member).iter().any(|answer| answer.reject && answer.reject_hint == 5));
    }

    #[test]
    fn a_leader_tells_a_rolled_back_follower_what_it_had_acknowledged() {
        let mut leader = with_log(2, &[(5, 3)], 5);
        leader.campaign();
        for kind in [MessageType::MsgRequestPreVoteResponse, MessageType::MsgRequestVoteResponse] {
            sent(&mut leader);
            leader.step(NodeId(1), message(kind, Message { term: 4, ..Message::default() })).unwrap();
        }
        let answer = |answer| message(MessageType::MsgAppendResponse, Message { term: 4, ..answer });
        sent(&mut leader);
        leader.step(NodeId(1), answer(Message { index: 6, ..Message::default() })).unwrap();
        assert_eq!((leader.is_leader(), leader.committed()), (true, LogIndex(6)));
        sent(&mut leader);
        let rejection = Message { index: 6, reject: true, reject_hint: 4, log_term: 3, ..Message::default() };
        leader.step(NodeId(1), answer(rejection)).unwrap();
        let heartbeats = sent(&mut leader).into_iter().filter(|sent| sent.get_msg_type() == MessageType::MsgHeartbeat);
        assert!(heartbeats.map(|sent| (sent.to, sent.commit, sent.commit_term)).eq([(1, 6, 4)]));
        assert_eq!(leader.matched_by(NodeId(1)), LogIndex(0));
    }
}
