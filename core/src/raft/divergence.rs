//! A member whose committed entries differ from its leader's.
//!
//! This happens only after a disk was rolled back: a quorum that lost entries elects a leader
//! without them, and a member that still has them returns. The leader's history wins. Until the
//! member has that history, it must not count towards a commit, and its state must not be read.
//!
//! raft-rs does not notice the difference. It answers an append below the receiver's commit index
//! with that commit index, and so claims a match that was never checked. Here, such an append is
//! compared entry by entry:
//! - If all entries agree, the answer names the last compared entry, and Raft gets only the entries
//!   behind the commit index.
//! - If an entry differs, ordinary rejections lead the leader back to the last common entry. Then
//!   the member requests a snapshot, in answer to each append and heartbeat, since a request may be
//!   lost or ignored. [`RaftNode::take_replacement`] returns the snapshot when it has arrived.
//!
//! No term has two leaders (see `terms`), so index and term identify an entry, and all entries
//! before it. Terms never decrease along a log. So the member can tell that even truncated entries
//! differ, though not where the difference begins.

use drey_types::mutation::{Mutation, is_on};
use drey_types::{LogIndex, NodeId};
use raft::eraftpb::{Message, MessageType};
use raft::storage::GetEntriesContext;
use raft::{INVALID_INDEX, StateRole};

use super::convert::meta_of;
use super::node::RaftNode;
use crate::storage_jobs::SnapshotMeta;

/// The known difference from a leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Divergence {
    /// The leader's term. Another leader may agree with this member.
    term: u64,
    /// The lowest entry that is known to differ.
    differs: u64,
    common: LastCommon,
    is_reported: bool,
}

impl Divergence {
    /// The entry that a snapshot must reach. It includes the common entries, because a quorum may
    /// rely on this member for them.
    fn needed_index(self) -> u64 {
        match self.common {
            LastCommon::At(index) => index.max(1),
            _ => self.differs,
        }
    }
}

/// The last entry that this member and its leader have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LastCommon {
    /// Not found yet: rejections are leading the leader back to it.
    Searching,
    At(u64),
    /// It is truncated from this log, or cannot be found for another reason.
    Truncated,
}

/// A committed entry that differs from the leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Contradiction {
    index: u64,
    /// The entry before it was compared, and agrees.
    is_first: bool,
}

/// A report for the operator: the leader's state must replace this member's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Diverged {
    pub leader: NodeId,
    /// The last common entry. None: it is truncated from this log.
    pub common: Option<LogIndex>,
    pub committed: LogIndex,
}

impl RaftNode {
    /// Whether this member has committed entries that differ from its leader's.
    pub(crate) fn is_diverged(&self) -> bool {
        self.present_divergence().is_some()
    }

    /// Returns a report once for each leader from which this member has diverged, as soon as the
    /// last common entry is known.
    pub(crate) fn take_news_of_divergence(&mut self) -> Option<Diverged> {
        let leader = self.leader()?;
        let (committed, term) = (self.committed(), self.raw.raft.term);
        let found = self.divergence.as_mut().filter(|found| found.term == term && !found.is_reported)?;
        let common = match found.common {
            LastCommon::Searching => return None,
            LastCommon::At(index) => Some(LogIndex(index)),
            LastCommon::Truncated => None,
        };
        found.is_reported = true;
        Some(Diverged { leader, common, committed })
    }

    /// Returns the last entry that this member and its leader have in common, if that is known.
    pub(crate) fn last_common(&self) -> Option<LogIndex> {
        match self.present_divergence()?.common {
            LastCommon::At(index) => Some(LogIndex(index)),
            _ => None,
        }
    }

    /// Returns the snapshot that must replace this member's log and state. All of it has arrived.
    pub(crate) fn take_replacement(&mut self) -> Option<SnapshotMeta> {
        self.replacement.take()
    }

    fn present_divergence(&self) -> Option<Divergence> {
        self.divergence.filter(|found| found.term == self.raw.raft.term)
    }

    /// Compares a leader's message with the entries committed here. Returns whether Raft should see
    /// the message. If not, it has been answered.
    pub(super) fn agrees_with(&mut self, message: &mut Message) -> bool {
        let kind = message.get_msg_type();
        let is_leaders = matches!(kind, MessageType::MsgAppend | MessageType::MsgSnapshot | MessageType::MsgHeartbeat);
        let raft = &self.raw.raft;
        let is_heard = message.term > raft.term || (message.term == raft.term && raft.state != StateRole::Leader);
        if !is_leaders || !is_heard || is_on(Mutation::CommittedNotCompared) {
            return true;
        }
        if kind == MessageType::MsgHeartbeat {
            self.repeat_request(message);
            return true;
        }
        let contradiction = self.contradiction(message);
        if let Some(found) = contradiction {
            self.follow(message);
            self.record_contradiction(found);
        }
        let awaits_snapshot =
            self.divergence.is_some_and(|found| found.term == message.term && found.common != LastCommon::Searching);
        match kind {
            MessageType::MsgSnapshot => self.check_snapshot(message),
            _ if contradiction.is_some() || awaits_snapshot => {
                self.follow(message);
                self.reject_append(message);
                false
            }
            _ => self.skip_committed(message),
        }
    }

    /// Whether a read index belongs to this member's history. A read index of another history may
    /// arrive before any append reveals that history, and this member may have applied that many
    /// entries. The reader repeats a request that gets no answer.
    ///
    /// A leader answers only if the entry at the read index is of its own term.
    pub(super) fn has_read_index(&self, message: &Message) -> bool {
        message.get_msg_type() != MessageType::MsgReadIndexResp
            || !self.contradicts_committed(message.index, message.term)
    }

    /// Returns the first committed entry that a leader's message is known to contradict.
    fn contradiction(&self, message: &Message) -> Option<Contradiction> {
        let log = &self.raw.raft.raft_log;
        let (truncated, committed) = (log.first_index() - 1, log.committed);
        let (first, first_term) = match message.get_msg_type() {
            MessageType::MsgSnapshot => {
                let meta = message.get_snapshot().get_metadata();
                (meta.index, meta.term)
            }
            _ => (message.index, message.log_term),
        };
        let mut is_compared = false;
        for (index, theirs) in
            std::iter::once((first, first_term)).chain(message.entries.iter().map(|entry| (entry.index, entry.term)))
        {
            let differs = self.contradicts_committed(index, theirs);
            if index > committed {
                return differs.then_some(Contradiction { index: committed, is_first: false });
            }
            if differs || self.has_other_content(index, message) {
                return Some(Contradiction { index, is_first: is_compared });
            }
            is_compared = index >= truncated;
        }
        None
    }

    /// Whether a log with an entry of term `theirs` at `index` must lack an entry that is committed
    /// here.
    pub(super) fn contradicts_committed(&self, index: u64, theirs: u64) -> bool {
        let log = &self.raw.raft.raft_log;
        let (truncated, committed) = (log.first_index() - 1, log.committed);
        let term = |index| log.term(index).unwrap_or_default();
        match index {
            // Terms never decrease along a log.
            _ if index > committed => theirs < term(committed),
            _ if index >= truncated => theirs != term(index),
            _ => theirs > term(truncated),
        }
    }

    /// Whether this log has other content than the message for the entry at `index`. That can
    /// happen if a wrong wall clock let two leaders have one term.
    fn has_other_content(&self, index: u64, message: &Message) -> bool {
        let place = index.checked_sub(message.index + 1).map(|place| place as usize);
        let Some(theirs) = place.and_then(|place| message.entries.get(place)) else { return false };
        let own = self.raw.raft.raft_log.slice(index, index + 1, None, GetEntriesContext::empty(false));
        let own = own.ok().and_then(|own| own.into_iter().next());
        own.is_some_and(|own| own.data != theirs.data || own.entry_type != theirs.entry_type)
    }

    /// Follows the sender of a leader's message that Raft does not get to see.
    pub(super) fn follow(&mut self, message: &Message) {
        let raft = &mut self.raw.raft;
        if message.term > raft.term || raft.state != StateRole::Follower {
            raft.become_follower(message.term, message.from);
        }
        (raft.leader_id, raft.election_elapsed) = (message.from, 0);
    }

    fn record_contradiction(&mut self, contradiction: Contradiction) {
        let common =
            if contradiction.is_first { LastCommon::At(contradiction.index - 1) } else { LastCommon::Searching };
        let term = self.raw.raft.term;
        match self.divergence.as_mut().filter(|known| known.term == term) {
            Some(known) if known.common == LastCommon::Searching => {
                (known.differs, known.common) = (known.differs.min(contradiction.index), common);
            }
            Some(_) => {}
            None => {
                self.divergence = Some(Divergence { term, differs: contradiction.index, common, is_reported: false })
            }
        }
    }

    /// Rejects an append, so that the leader tries an earlier one. Once the last common entry is
    /// known, or is known to be truncated, the rejection requests a snapshot.
    fn reject_append(&mut self, message: &Message) {
        let log = &self.raw.raft.raft_log;
        let truncated = log.first_index() - 1;
        let Some(mut found) = self.present_divergence() else { return };
        let mut answer = self.append_response_to(message);
        (answer.index, answer.reject) = (message.index, true);
        if found.common == LastCommon::Searching {
            let mut hint = message.index.min(log.last_index());
            while hint > truncated && log.term(hint).unwrap_or_default() > message.log_term {
                hint -= 1;
            }
            if hint > truncated {
                (answer.reject_hint, answer.log_term) = (hint, log.term(hint).unwrap_or_default());
                return self.raw.raft.msgs.push(answer);
            }
            found.common = LastCommon::Truncated;
            self.divergence = Some(found);
        }
        answer.request_snapshot = found.needed_index();
        self.raw.raft.msgs.push(answer);
    }

    /// Requests the snapshot again, in answer to a heartbeat. A leader that takes this member to be
    /// up to date sends nothing else.
    fn repeat_request(&mut self, heartbeat: &Message) {
        let Some(found) = self.divergence.as_mut().filter(|found| found.term == heartbeat.term) else { return };
        if found.common == LastCommon::Searching {
            if heartbeat.commit < found.differs {
                return;
            }
            // The leader counts the entry as acknowledged, so it will not go back before it.
            found.common = LastCommon::Truncated;
        }
        let request_snapshot = found.needed_index();
        // raft-rs ignores the rejection of an entry before the last acknowledged one. A heartbeat
        // names that entry as soon as it is committed.
        let answer = self.append_response_to(heartbeat);
        self.raw.raft.msgs.push(Message { index: heartbeat.commit, reject: true, request_snapshot, ..answer });
    }

    /// Acknowledges the entries that are committed here already, and leaves only those behind them
    /// to Raft. Returns whether Raft should see the message.
    fn skip_committed(&mut self, message: &mut Message) -> bool {
        let log = &self.raw.raft.raft_log;
        let (truncated, committed) = (log.first_index() - 1, log.committed);
        if message.index >= committed || self.raw.raft.pending_request_snapshot != INVALID_INDEX {
            return true;
        }
        let last = message.index + message.entries.len() as u64;
        if last > committed {
            let mut entries = message.take_entries().into_vec();
            entries.drain(..(committed - message.index) as usize);
            message.entries = entries.into();
            (message.index, message.log_term) = (committed, log.term(committed).unwrap_or_default());
            return true;
        }
        // Truncated entries cannot be compared, but acknowledging them does no harm. They are of
        // earlier terms than the leader's, which commits only by counting entries of its own term.
        // If they are of its own term, then so is the last truncated one.
        let is_leaders_own = log.term(truncated).is_ok_and(|term| term == message.term);
        let held = if last < truncated && is_leaders_own { truncated } else { last };
        self.follow(message);
        let mut answer = self.append_response_to(message);
        answer.index = held;
        self.raw.raft.msgs.push(answer);
        false
    }

    /// Keeps a snapshot from Raft if it must replace a diverged history, or if it is older than the
    /// committed entries here. Returns whether Raft should see the message.
    fn check_snapshot(&mut self, message: &Message) -> bool {
        let meta = meta_of(message.get_snapshot());
        if let Some(found) = self.present_divergence().filter(|found| found.term == message.term) {
            let reaches = match found.common {
                LastCommon::At(index) => meta.index.0 >= index,
                _ => true,
            };
            let own = self.raw.raft.id;
            let state = message.get_snapshot().get_metadata().get_conf_state();
            if reaches && (state.voters.contains(&own) || state.learners.contains(&own)) {
                self.follow(message);
                self.replacement = Some(meta);
            }
            return false;
        }
        if meta.index.0 >= self.raw.raft.raft_log.committed {
            return true;
        }
        self.follow(message);
        let mut answer = self.append_response_to(message);
        answer.index = meta.index.0;
        self.raw.raft.msgs.push(answer);
        false
    }

    pub(super) fn append_response_to(&self, message: &Message) -> Message {
        let raft = &self.raw.raft;
        let (to, from, term, commit) = (message.from, raft.id, raft.term, raft.raft_log.committed);
        let mut answer = Message { to, from, term, commit, ..Message::default() };
        answer.set_msg_type(MessageType::MsgAppendResponse);
        answer
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use raft::eraftpb::Entry;

    use super::*;
    use crate::raft::fixtures::with_log;
    use crate::raft::message::Message as Wrapped;

    #[test]
    fn a_read_index_of_another_history_is_ignored() {
        // Its entry 5 is of term 3, and committed.
        let mut member = with_log(2, &[(5, 3)], 5);
        let mut read_indexes = |term| {
            let entries = vec![Entry { data: vec![7; 16].into(), ..Entry::default() }].into();
            let mut answer = Message { from: 1, to: 2, term, index: 5, entries, ..Message::default() };
            answer.set_msg_type(MessageType::MsgReadIndexResp);
            member.step(NodeId(1), Wrapped(answer)).unwrap();
            member.ready().map_or(0, |ready| {
                member.persisted(ready.number);
                ready.read_indexes.len()
            })
        };
        assert_eq!(read_indexes(3), 1);
        assert_eq!(read_indexes(4), 0);
    }
}
