//! Cases in which a group needs fewer messages than raft-rs sends, or needs them later. Each message
//! wakes a thread of another node, which costs more than the read or write that it is for.

use drey_types::NodeId;
use raft::eraftpb::{Message, MessageType};

use super::node::RaftNode;

/// The other voters that have last confirmed reads in time, the latest first.
#[derive(Default)]
pub(super) struct Quickest {
    voters: Vec<NodeId>,
    /// Whether they were a quorum together with the leader.
    is_quorum: bool,
}

impl RaftNode {
    /// Answers a follower's request for a read index at once, if the follower and this leader are a
    /// majority. Returns whether it did.
    ///
    /// A round of heartbeats would show that a majority had no later term when the read began. The
    /// answer shows the same: it has this leader's term, and a follower with a later one drops it.
    pub(super) fn answer_read_index(&mut self, request: &mut Message) -> bool {
        let raft = &self.raw.raft;
        let is_request = request.get_msg_type() == MessageType::MsgReadIndex;
        if !is_request || !self.is_leader() || !raft.commit_to_current_term() {
            return false;
        }
        if !self.is_quorum(&[NodeId(raft.id), NodeId(request.from)]) {
            return false;
        }
        let mut answer = Message {
            to: request.from,
            from: raft.id,
            term: raft.term,
            index: raft.raft_log.committed,
            entries: request.take_entries(),
            ..Message::default()
        };
        answer.set_msg_type(MessageType::MsgReadIndexResp);
        self.raw.raft.msgs.push(answer);
        true
    }

    /// Returns whether no request waits for a message of this member: it only tells the commit
    /// index, or asks a member to confirm a read that quicker ones will confirm.
    pub(crate) fn can_wait(&self, message: &super::Message) -> bool {
        let message = &message.0;
        match message.get_msg_type() {
            MessageType::MsgAppend => message.entries.is_empty(),
            MessageType::MsgHeartbeat if !message.context.is_empty() => {
                self.quickest.is_quorum && !self.quickest.voters.contains(&NodeId(message.to))
            }
            _ => false,
        }
    }

    /// Notes which voters confirm reads first. If one of them slows down, another one answers while
    /// a read still waits, and takes its place.
    pub(super) fn note_confirmation(&mut self, response: &Message) {
        let (from, own) = (NodeId(response.from), NodeId(self.raw.raft.id));
        if response.get_msg_type() != MessageType::MsgHeartbeatResponse
            || self.quickest.voters.contains(&from)
            || !self.raw.raft.read_only.pending_read_index.contains_key(&response.context[..])
            || !self.raw.raft.prs().conf().voters().contains(from.0)
        {
            return;
        }
        let mut members = [&[own, from][..], &self.quickest.voters].concat();
        let needed = (2..=members.len()).find(|&count| self.is_quorum(&members[..count]));
        members.truncate(needed.unwrap_or(usize::MAX));
        self.quickest = Quickest { voters: members.split_off(1), is_quorum: needed.is_some() };
    }

    /// Passes a message to raft-rs, but does not acknowledge an append that only raises the commit
    /// index.
    ///
    /// This member has acknowledged its entries before. If that was lost, the leader repeats the
    /// append after the next heartbeat. It then raises nothing, and gets its answer.
    pub(super) fn step_without_repeated_ack(&mut self, message: Message) {
        let is_empty_append = message.get_msg_type() == MessageType::MsgAppend && message.entries.is_empty();
        let committed = self.committed();
        // An error means that Raft ignores the message.
        let _ = self.raw.step(message);
        if is_empty_append && self.committed() > committed {
            self.raw.raft.msgs.pop_if(|ack| ack.get_msg_type() == MessageType::MsgAppendResponse && !ack.reject);
        }
    }
}
