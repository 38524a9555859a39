//! Appends of committed entries that a leader's log no longer has. raft-rs would send a snapshot
//! instead. Here they are sent in its name, so that it still follows the member's progress, and
//! takes over where its log begins.

use drey_types::{LogIndex, NodeId, Term};
use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};

use super::convert::to_raft;
use super::node::RaftNode;
use crate::log::LogEntry;

/// How far a member that takes entries is, as its leader sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    /// The member has the entries up to this one, or is assumed to until it rejects an append.
    pub has: LogIndex,
    /// The next append follows this entry.
    pub sent: LogIndex,
    /// Whether the next append must wait for an answer.
    pub is_paused: bool,
}

impl RaftNode {
    /// As leader: returns the position of a member, unless it receives or requests a snapshot.
    pub(crate) fn position_of(&self, peer: NodeId) -> Option<Position> {
        let progress = self.raw.raft.prs().get(peer.0).filter(|_| self.is_leader())?;
        let sent = LogIndex(progress.next_idx.saturating_sub(1));
        let has = match progress.state {
            _ if progress.pending_request_snapshot != raft::INVALID_INDEX => return None,
            ProgressState::Snapshot => return None,
            ProgressState::Probe => sent,
            ProgressState::Replicate => LogIndex(progress.matched),
        };
        Some(Position { has, sent, is_paused: progress.is_paused() })
    }

    /// As leader: the other members that have sent something lately, in order.
    pub(crate) fn active_peers(&self) -> impl Iterator<Item = NodeId> {
        self.heard.keys().copied().filter(|peer| self.is_heard(peer.0))
    }

    /// Sends the committed entries that follow the entry `after`. If there are any, they must
    /// continue at the member's [`Position::sent`], which must not be paused.
    pub(crate) fn send_truncated(&mut self, peer: NodeId, after: (LogIndex, Term), entries: &[LogEntry]) {
        let raft = &mut self.raw.raft;
        if let Some((last, progress)) = entries.last().zip(raft.mut_prs().get_mut(peer.0)) {
            assert_eq!(progress.next_idx, after.0.0 + 1, "entries are sent in order");
            progress.update_state(last.index.0);
        }
        let mut append = Message {
            to: peer.0,
            from: raft.id,
            term: raft.term,
            index: after.0.0,
            log_term: after.1.0,
            commit: raft.raft_log.committed,
            entries: entries.iter().cloned().map(to_raft).collect(),
            ..Message::default()
        };
        append.set_msg_type(MessageType::MsgAppend);
        raft.msgs.push(append);
    }

    /// The term of an entry in the log, or of the last truncated one.
    pub(crate) fn term_at(&self, index: LogIndex) -> Term {
        Term(self.raw.raft.raft_log.term(index.0).unwrap_or_default())
    }
}
