//! The waiting reads of one group. The reads of a turn share one read index round, and at most one
//! round is under way.
//!
//! Raft may drop a question without an answer: before the leader's first commit, or if a message is
//! lost. So an unanswered round is repeated under a new context. An answer to the old context counts only for the
//! reads that had begun before it, because it says nothing about writes that were acknowledged since. It must count for
//! those, or no read would end on a link whose round trip is longer than the time between two questions.

use std::collections::{BTreeMap, VecDeque};

use drey_types::mutation::{Mutation, is_on};
use drey_types::operation::AwaitedExpiry;
use drey_types::operation::ReadOp;
use drey_types::{GroupId, LogIndex, RequestId, Term};

/// The most questions of a round whose answers still count.
const QUESTIONS_MAX: usize = 16;

/// A linearizable read that waits for its answer.
#[derive(Debug, PartialEq)]
pub(crate) struct WaitingRead {
    pub id: RequestId,
    pub op: ReadOp,
    /// Whether the leader did not answer it. Then it waits here for as long as it takes.
    pub stays: bool,
}

/// A read that a replica leaves to its leader.
pub(crate) struct ReadForLeader {
    pub group: GroupId,
    pub read: WaitingRead,
}

/// A read that has met something that has expired, and waits for a further entry.
pub(crate) struct ExpiringRead {
    pub id: RequestId,
    pub awaited: AwaitedExpiry,
    pub since_ms: u64,
    pub impatience: Impatience,
}

/// What an [`ExpiringRead`] does if no leader sends that entry.
#[derive(Clone, Copy)]
pub(crate) enum Impatience {
    /// A local read may be stale.
    ReadsAnyway,
    /// A linearizable read begins again: see [`WaitingRead::stays`].
    AsksAgain { stays: bool },
}

/// The waiting reads of one group.
pub(super) struct Reads {
    /// Reads that accept a stale answer. They wait only for the end of the turn.
    stale: Vec<(RequestId, ReadOp)>,
    /// Linearizable reads that are not part of a round yet.
    new: Vec<WaitingRead>,
    /// The questions of the round that is under way, the oldest first.
    round: VecDeque<Question>,
    /// Reads that wait until the entry at their read index is applied.
    confirmed: BTreeMap<LogIndex, Confirmed>,
    pub(super) expiring: Vec<ExpiringRead>,
    next_context: u128,
}

/// The reads with the same read index.
struct Confirmed {
    /// When the first of them got its index.
    since_ms: u64,
    reads: Vec<WaitingRead>,
}

/// A question for the read index. Its answer is also for the reads of earlier questions.
struct Question {
    context: u128,
    term: Term,
    asked_ms: u64,
    reads: Vec<WaitingRead>,
}

impl Reads {
    /// `boot` must be different at each start of the node. Otherwise, an answer to a question from
    /// before a crash could match a new one.
    pub(super) fn new(node: u64, boot: u64) -> Reads {
        // Rounds count in the low half. 2^32 rounds a second for a century do not reach the high
        // half.
        let next_context = (u128::from(node.rotate_left(32) ^ boot) << 64) | 1;
        Reads {
            stale: Vec::new(),
            new: Vec::new(),
            round: VecDeque::new(),
            confirmed: BTreeMap::new(),
            expiring: Vec::new(),
            next_context,
        }
    }

    /// Returns whether no linearizable read waits.
    pub(super) fn is_idle(&self) -> bool {
        self.new.is_empty() && self.round.is_empty() && self.confirmed.is_empty() && self.expiring.is_empty()
    }

    /// Returns whether no read of any kind waits.
    pub(super) fn is_empty(&self) -> bool {
        self.is_idle() && self.stale.is_empty()
    }

    pub(super) fn push_stale(&mut self, id: RequestId, op: ReadOp) {
        self.stale.push((id, op));
    }

    pub(super) fn take_stale(&mut self) -> Vec<(RequestId, ReadOp)> {
        std::mem::take(&mut self.stale)
    }

    pub(super) fn push(&mut self, read: WaitingRead) {
        self.new.push(read);
    }

    /// Returns the context for a question to Raft, if one is due: for a new round, or for the
    /// current one again.
    pub(super) fn ask(&mut self, now_ms: u64, term: Term, retry_ms: u64) -> Option<u128> {
        match self.round.back_mut() {
            Some(last) if last.term == term && now_ms < last.asked_ms + retry_ms => return None,
            Some(last) if is_on(Mutation::ReadIndexKept) => {
                last.reads.append(&mut self.new);
                (last.term, last.asked_ms) = (term, now_ms);
                return Some(last.context);
            }
            None if self.new.is_empty() => return None,
            _ => {}
        }
        let mut reads = std::mem::take(&mut self.new);
        if self.round.len() == QUESTIONS_MAX {
            reads.extend(self.round.pop_front().into_iter().flat_map(|oldest| oldest.reads));
        }
        let context = self.take_context();
        self.round.push_back(Question { context, term, asked_ms: now_ms, reads });
        Some(context)
    }

    /// Returns a context that no other question has.
    pub(super) fn take_context(&mut self) -> u128 {
        self.next_context += 1;
        self.next_context
    }

    /// Returns whether a round is under way.
    pub(super) fn is_asking(&self) -> bool {
        !self.round.is_empty()
    }

    /// Takes Raft's answer: everything that was committed when it was asked is at or before
    /// `index`. Returns whether it was the answer to one of the questions.
    pub(super) fn confirm(&mut self, context: u128, index: LogIndex, now_ms: u64) -> bool {
        let Some(answered) = self.round.iter().position(|question| question.context == context) else { return false };
        let mut reads = self.round.drain(..=answered).flat_map(|question| question.reads).peekable();
        if reads.peek().is_some() {
            self.confirmed
                .entry(index)
                .or_insert(Confirmed { since_ms: now_ms, reads: Vec::new() })
                .reads
                .extend(reads);
        } else {
            drop(reads);
        }
        self.end_empty_round();
        true
    }

    fn end_empty_round(&mut self) {
        if self.round.iter().all(|question| question.reads.is_empty()) {
            self.round.clear();
        }
    }

    /// Forgets reads that were answered at their deadline. Otherwise, the store would have to
    /// execute them all at once when there is a leader again. `late` is sorted.
    pub(super) fn forget(&mut self, late: &[RequestId]) {
        let is_waited_for = |read: &WaitingRead| late.binary_search(&read.id).is_err();
        self.new.retain(is_waited_for);
        self.expiring.retain(|read| late.binary_search(&read.id).is_err());
        self.round.iter_mut().for_each(|question| question.reads.retain(is_waited_for));
        self.end_empty_round();
        self.confirmed.retain(|_, confirmed| {
            confirmed.reads.retain(is_waited_for);
            !confirmed.reads.is_empty()
        });
    }

    /// Takes the reads that need a leader: those without a read index, and those whose index is not
    /// known to be committed.
    pub(super) fn take_leaderless(&mut self, committed: LogIndex) -> Vec<WaitingRead> {
        let mut leaderless = std::mem::take(&mut self.new);
        leaderless.extend(self.round.drain(..).flat_map(|question| question.reads));
        leaderless.append(&mut self.take_behind(committed));
        leaderless
    }

    /// Takes the reads that wait for entries after `last`.
    pub(super) fn take_behind(&mut self, last: LogIndex) -> Vec<WaitingRead> {
        let behind = self.confirmed.extract_if(.., |index, _| *index > last).collect::<Vec<_>>();
        behind.into_iter().flat_map(|(_, confirmed)| confirmed.reads).collect()
    }

    /// Takes the reads that have had their index since `since_ms` or longer, except those that stay
    /// here.
    pub(super) fn take_late(&mut self, since_ms: u64) -> Vec<WaitingRead> {
        let (mut late, mut emptied) = (Vec::new(), Vec::new());
        // Rounds end one after the other, so a higher index is known later.
        let known_long = self.confirmed.iter_mut().take_while(|(_, confirmed)| confirmed.since_ms <= since_ms);
        for (index, confirmed) in known_long {
            late.extend(confirmed.reads.extract_if(.., |read| !read.stays));
            if confirmed.reads.is_empty() {
                emptied.push(*index);
            }
        }
        emptied.iter().for_each(|index| drop(self.confirmed.remove(index)));
        late
    }

    /// Takes the reads that the store can answer now.
    pub(super) fn ready(&mut self, applied: LogIndex) -> Vec<WaitingRead> {
        let mut ready = Vec::new();
        while let Some(first) = self.confirmed.first_entry()
            && (*first.key() <= applied || (is_on(Mutation::ServedOneEarly) && first.key().0 == applied.0 + 1))
        {
            ready.append(&mut first.remove().reads);
        }
        ready
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(id: u64) -> WaitingRead {
        WaitingRead { id: RequestId(id), op: ReadOp::ListBuckets { prefix: String::new() }, stays: false }
    }

    #[test]
    fn one_round_at_a_time_and_reads_wait_for_apply() {
        let mut reads = Reads::new(1, 2);
        reads.push(read(1));
        let first = reads.ask(0, Term(1), 100).expect("a round");
        reads.push(read(2));
        assert_eq!(reads.ask(1, Term(1), 100), None, "a round is under way");
        reads.confirm(first, LogIndex(5), 0);
        assert!(reads.ready(LogIndex(4)).is_empty());
        assert_eq!(reads.ready(LogIndex(5)).len(), 1);
        assert!(reads.ask(2, Term(1), 100).is_some());
    }

    #[test]
    fn late_reads_are_forgotten_wherever_they_wait() {
        let mut reads = Reads::new(1, 2);
        reads.push(read(1));
        reads.push(read(2));
        let first = reads.ask(0, Term(1), 100).expect("a round");
        reads.confirm(first, LogIndex(5), 0);
        reads.push(read(3));
        let second = reads.ask(1, Term(1), 100).expect("a round");
        reads.push(read(4));
        reads.forget(&[1, 3, 4].map(RequestId));
        reads.confirm(second, LogIndex(5), 0);
        assert_eq!(reads.ask(2, Term(1), 100), None, "no read needs a round");
        assert_eq!(reads.ready(LogIndex(5)), [read(2)]);
        assert!(reads.confirmed.is_empty());
    }

    #[test]
    fn reads_behind_an_index_can_be_taken() {
        let mut reads = Reads::new(1, 2);
        for (id, index) in [(1, 5), (2, 6), (3, 7)] {
            reads.push(read(id));
            let context = reads.ask(id, Term(1), 100).expect("a round");
            reads.confirm(context, LogIndex(index), 0);
        }
        assert_eq!(reads.take_behind(LogIndex(5)), [read(2), read(3)]);
        assert_eq!(reads.ready(LogIndex(9)), [read(1)]);
    }

    #[test]
    fn reads_that_wait_for_long_can_be_taken() {
        let mut reads = Reads::new(1, 2);
        for (id, index, now_ms) in [(1, 5, 100), (2, 6, 200), (3, 6, 300), (4, 7, 300)] {
            reads.push(read(id));
            let context = reads.ask(now_ms, Term(1), 100).expect("a round");
            reads.confirm(context, LogIndex(index), now_ms);
        }
        assert_eq!(reads.take_late(99), []);
        assert_eq!(reads.take_late(200), [1, 2, 3].map(read), "3 has the same index as 2");
        assert_eq!(reads.ready(LogIndex(9)), [read(4)]);

        reads.push(WaitingRead { stays: true, ..read(5) });
        reads.push(read(6));
        let context = reads.ask(400, Term(1), 100).expect("a round");
        reads.confirm(context, LogIndex(10), 400);
        assert_eq!(reads.take_late(400), [read(6)]);
        reads.push(read(7));
        let context = reads.ask(500, Term(1), 100).expect("a round");
        reads.confirm(context, LogIndex(11), 500);
        assert_eq!(reads.take_late(499), []);
        assert_eq!(reads.take_late(500), [read(7)]);
        assert_eq!(
            reads.confirmed.len(),
            1,
            "an empty list is removed, so that the next read at this index starts a new one"
        );
        assert_eq!(reads.ready(LogIndex(10)), [WaitingRead { stays: true, ..read(5) }]);
    }

    #[test]
    fn an_answer_to_an_old_context_does_not_count_for_a_later_read() {
        let mut reads = Reads::new(1, 2);
        reads.push(read(1));
        let old = reads.ask(0, Term(1), 100).expect("a round");
        let again = reads.ask(0, Term(2), 100).expect("a new term repeats the question");
        reads.push(read(2));
        let late = reads.ask(100, Term(2), 100).expect("it is repeated after a while");
        for context in [old, again] {
            reads.confirm(context, LogIndex(1), 0);
        }
        assert_eq!(reads.ready(LogIndex(9)), [read(1)]);
        reads.confirm(late, LogIndex(1), 0);
        assert_eq!(reads.ready(LogIndex(9)), [read(2)]);
        assert!(reads.is_idle());
    }
}
