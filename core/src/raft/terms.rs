//! The terms that candidates take, and the terms of peers that a member accepts.
//!
//! Raft relies on members that never forget a vote. A disk that was rolled back has forgotten some,
//! and may help to elect a second leader in a term that already had one. Both would write different
//! entries under the same index and term, and no comparison of terms could distinguish their logs.
//! So a candidate's term is at least the current time, in seconds since 1970: by the time a disk is
//! restored, the terms that it has forgotten have passed. If wall clocks are wrong, terms still
//! grow by one with each election, as in any Raft.
//!
//! Terms only grow, so a single message with an absurd term could leave a group without a leader
//! for ever. Therefore there is a highest accepted term. It is the same for all members: if it
//! depended on a member's own term, a faulty peer could lead one member, step by step, to a term
//! that the others refuse, and cut it off from them. It rises with the clock. So the next election
//! always finds a higher term, even if a faulty peer has used up all terms before.

use drey_types::{Term, Tick};
use raft::StateRole;
use raft::eraftpb::MessageType;

use super::node::RaftNode;

/// Terms up to this one are accepted, whatever the clock shows. Healthy clusters stay far below.
const ALWAYS_ACCEPTED: u64 = 1 << 46;
/// The clock adds at most this much, so that the sum stays below `validation::NUMBER_MAX`.
const CLOCK_ADDS_MAX: u64 = 1 << 46;

/// Returns the highest term that a member accepts now.
pub(crate) fn highest_term(now: Tick) -> Term {
    Term(ALWAYS_ACCEPTED + now.wall_ms.min(CLOCK_ADDS_MAX))
}

impl RaftNode {
    /// Sets the lowest term in which this member campaigns from now on, and the highest one that it
    /// accepts.
    pub(crate) fn see_time(&mut self, earliest: Term, highest: Term) {
        (self.earliest_term, self.highest_term) = (earliest.0, highest.0);
    }

    /// Raises the term of a member that has just become a candidate. No message with the lower term
    /// has been sent yet.
    pub(super) fn raise_candidates_term(&mut self) {
        let earliest = self.earliest_term;
        let raft = &mut self.raw.raft;
        let has_begun = raft.state == StateRole::Candidate && raft.term != self.timeout.term();
        if !has_begun || raft.term >= earliest {
            return;
        }
        let lower = std::mem::replace(&mut raft.term, earliest);
        let questions = raft.msgs.iter_mut().filter(|message| message.get_msg_type() == MessageType::MsgRequestVote);
        questions.filter(|message| message.term == lower).for_each(|message| message.term = earliest);
    }

    /// Whether this member would lead before its log is synced. Other members ask for votes only after
    /// that, but a single voter becomes the leader at once. raft-rs panics then.
    pub(super) fn must_sync_first(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        self.raw.raft.prs().is_singleton() && log.persisted < log.last_index()
    }

    /// Raises the term of a single voter that is about to campaign, since it becomes the leader at
    /// once.
    pub(super) fn raise_lone_voters_term(&mut self) {
        let raft = &mut self.raw.raft;
        let is_alone = raft.prs().is_singleton() && raft.promotable() && raft.state != StateRole::Leader;
        if is_alone && raft.term + 1 < self.earliest_term {
            (raft.term, raft.vote) = (self.earliest_term - 1, raft::INVALID_ID);
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use raft::eraftpb::{Entry, Message};

    use super::*;
    use crate::log::HardState;
    use crate::raft::NUMBER_MAX;
    use crate::raft::fixtures::config;
    use crate::raft::message::Message as Wrapped;
    use crate::raft::node::RaftConfig;
    use drey_types::{LogIndex, NodeId};

    const SECOND: u64 = 1_700_000_000;

    fn member(last: u64, voters: &[u64]) -> RaftNode {
        RaftNode::new(RaftConfig {
            earliest_term: Term(SECOND),
            highest_term: highest_term(Tick { mono_ms: 0, wall_ms: SECOND * 1000 }),
            hard_state: HardState { term: Term(last.min(1)), vote: None, commit: LogIndex(last), lost: None },
            truncated: (LogIndex(last), Term(last.min(1))),
            applied: LogIndex(last),
            ..config(1, voters)
        })
        .unwrap()
    }

    fn message(kind: MessageType, term: u64) -> Wrapped {
        let mut message = Message { from: 2, to: 1, term, ..Message::default() };
        message.set_msg_type(kind);
        Wrapped(message)
    }

    #[test]
    fn a_candidate_takes_the_current_second_as_its_term_and_then_counts() {
        let mut candidate = member(5, &[1, 2, 3]);
        for expected in [SECOND, SECOND + 1] {
            candidate.campaign();
            let pre_vote = message(MessageType::MsgRequestPreVoteResponse, candidate.term().0 + 1);
            candidate.step(NodeId(2), pre_vote).unwrap();
            assert_eq!(candidate.term(), Term(expected));
            let ready = candidate.ready().unwrap();
            assert_eq!(ready.hard_state.unwrap().term, Term(expected));
            let questions = ready.messages.iter().chain(&ready.messages_after_sync);
            let votes = questions.filter(|message| message.0.get_msg_type() == MessageType::MsgRequestVote);
            assert!(votes.map(|message| message.term()).eq([Term(expected); 2]));
        }
        let mut alone = member(5, &[1]);
        alone.campaign();
        assert_eq!((alone.term(), alone.is_leader()), (Term(SECOND), true));
    }

    #[test]
    fn a_single_voter_leads_only_after_its_log_is_synced() {
        let mut alone = member(5, &[1]);
        // The leader has removed itself, and sends its last entry.
        let mut append = message(MessageType::MsgAppend, SECOND);
        (append.0.index, append.0.log_term, append.0.commit) = (5, 1, 5);
        append.0.entries = vec![Entry { index: 6, term: SECOND, ..Entry::default() }].into();
        alone.step(NodeId(2), append).unwrap();
        let ready = alone.ready().unwrap();
        alone.step(NodeId(2), message(MessageType::MsgTimeoutNow, SECOND)).unwrap();
        alone.forget_leader();
        alone.campaign();
        (0..100).for_each(|_| alone.tick());
        assert!(!alone.is_leader());
        alone.persisted(ready.number);
        alone.campaign();
        assert!(alone.is_leader());
    }

    #[test]
    fn rising_terms_do_not_cut_a_member_off() {
        let (mut victim, mut other) = (member(5, &[1, 2, 3]), member(5, &[1, 2, 3]));
        let highest = highest_term(Tick { mono_ms: 0, wall_ms: SECOND * 1000 }).0;
        for term in [1 << 32, 1 << 33, highest] {
            victim.step(NodeId(2), message(MessageType::MsgHeartbeat, term)).unwrap();
        }
        for term in [highest + 1, highest + (1 << 16), NUMBER_MAX - 1] {
            assert!(victim.step(NodeId(2), message(MessageType::MsgHeartbeat, term)).is_err());
        }
        assert_eq!(victim.term(), Term(highest), "refused terms have no effect");
        other.step(NodeId(2), message(MessageType::MsgHeartbeat, highest)).unwrap();
        assert_eq!(other.term(), victim.term());
        // The next election finds a higher term as soon as the clock has advanced.
        let later = highest_term(Tick { mono_ms: 1, wall_ms: SECOND * 1000 + 1 });
        other.see_time(Term(SECOND), later);
        other.step(NodeId(2), message(MessageType::MsgHeartbeat, highest + 1)).unwrap();
        assert_eq!(other.term(), Term(highest + 1));
    }

    #[test]
    fn an_empty_member_accepts_no_higher_terms_than_others() {
        let mut member = member(0, &[2, 3]);
        assert!(member.step(NodeId(2), message(MessageType::MsgHeartbeat, NUMBER_MAX - 1)).is_err());
        member.step(NodeId(2), message(MessageType::MsgHeartbeat, SECOND)).unwrap();
        assert_eq!(member.term(), Term(SECOND));
    }

    #[test]
    fn no_clock_moves_terms_out_of_range() {
        assert!(highest_term(Tick { mono_ms: 0, wall_ms: u64::MAX }).0 < NUMBER_MAX);
        assert!(highest_term(Tick::default()).0 > u64::from(u32::MAX));
    }
}
