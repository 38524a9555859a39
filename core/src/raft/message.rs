//! A Raft message. Outside of this folder, it can only be sent, traced and counted.

use std::fmt;

use bytes::Bytes;
use drey_machine::entry::{ENTRY_HEADER_BYTES, format_of};
use drey_types::mutation::{Mutation, is_on};
use drey_types::{LogIndex, NodeId, Term};
use raft::eraftpb;
use raft::eraftpb::{EntryType, MessageType};

use super::convert::meta_of;
use super::protobuf::{Encode, decode_message};
use crate::storage_jobs::SnapshotMeta;

/// A message between two replicas. The guard checks it before Raft sees it.
#[derive(Clone, PartialEq)]
pub struct Message(pub(super) eraftpb::Message);

/// The kinds of messages that peers send.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MessageKind {
    /// Entries, or only a new commit index.
    Append,
    /// How far the follower's log matches the leader's.
    AppendResponse,
    /// The leader is alive.
    Heartbeat,
    /// The follower is alive. Also answers a read index round.
    HeartbeatResponse,
    /// Asks whether the receiver would vote for the sender.
    RequestPreVote,
    /// The answer.
    RequestPreVoteResponse,
    /// Asks for a vote.
    RequestVote,
    /// The answer.
    RequestVoteResponse,
    /// Announces a snapshot.
    Snapshot,
    /// The leader wants the receiver to take over now.
    TimeoutNow,
    /// Asks a leader for a read index.
    ReadIndex,
    /// The answer.
    ReadIndexResponse,
    /// A kind that no peer sends. The guard refuses it.
    Foreign,
}

impl Message {
    /// Reads a message as [`Self::encode`] wrote it. Payloads are shared with `bytes`, not copied.
    pub fn decode(bytes: Bytes) -> Result<Message, &'static str> {
        decode_message(&bytes).map(Message).ok_or("a Raft message that is no protobuf")
    }

    /// Replaces the payloads that [`Self::decode`] has shared.
    pub(crate) fn map_payloads(mut self, replace: impl Fn(Bytes) -> Bytes) -> Message {
        let of_entries = self.0.entries.iter_mut().flat_map(|entry| [&mut entry.data, &mut entry.context]);
        let of_snapshot = self.0.snapshot.as_mut().map(|snapshot| &mut snapshot.data);
        for payload in of_entries.chain(of_snapshot).chain([&mut self.0.context]) {
            *payload = replace(std::mem::take(payload));
        }
        self
    }

    /// Returns at least the number of elements in the lists of an encoded message.
    pub(crate) fn count_elements(bytes: &[u8]) -> usize {
        // The numbers of these fields in Raft's `Message`.
        const ENTRIES: u64 = 7;
        const SNAPSHOT: u64 = 9;
        let elements = drey_types::codec::protobuf::Fields(bytes).map(|(number, content)| match number {
            ENTRIES => 1,
            SNAPSHOT => content.bytes().len(),
            _ => 0,
        });
        elements.sum()
    }

    /// Appends the message's protobuf encoding.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    /// The size of the encoding, in bytes.
    pub fn encoded_len(&self) -> usize {
        self.0.encoded_len()
    }

    /// The sender.
    pub fn from(&self) -> NodeId {
        NodeId(self.0.from)
    }

    /// The recipient.
    pub fn to(&self) -> NodeId {
        NodeId(self.0.to)
    }

    /// The sender's term; 0 for a forwarded read index.
    pub fn term(&self) -> Term {
        Term(self.0.term)
    }

    /// The kind of message.
    pub fn kind(&self) -> MessageKind {
        match self.0.get_msg_type() {
            MessageType::MsgAppend => MessageKind::Append,
            MessageType::MsgAppendResponse => MessageKind::AppendResponse,
            MessageType::MsgHeartbeat => MessageKind::Heartbeat,
            MessageType::MsgHeartbeatResponse => MessageKind::HeartbeatResponse,
            MessageType::MsgRequestPreVote => MessageKind::RequestPreVote,
            MessageType::MsgRequestPreVoteResponse => MessageKind::RequestPreVoteResponse,
            MessageType::MsgRequestVote => MessageKind::RequestVote,
            MessageType::MsgRequestVoteResponse => MessageKind::RequestVoteResponse,
            MessageType::MsgSnapshot => MessageKind::Snapshot,
            MessageType::MsgTimeoutNow => MessageKind::TimeoutNow,
            MessageType::MsgReadIndex => MessageKind::ReadIndex,
            MessageType::MsgReadIndexResp => MessageKind::ReadIndexResponse,
            MessageType::MsgHup
            | MessageType::MsgBeat
            | MessageType::MsgPropose
            | MessageType::MsgUnreachable
            | MessageType::MsgSnapStatus
            | MessageType::MsgCheckQuorum
            | MessageType::MsgTransferLeader => MessageKind::Foreign,
        }
    }

    /// Whether it is an append, with or without entries.
    pub(super) fn is_append(&self) -> bool {
        self.0.get_msg_type() == MessageType::MsgAppend
    }

    /// Whether it carries entries.
    pub(crate) fn has_entries(&self) -> bool {
        !self.0.entries.is_empty() && self.is_append()
    }

    /// Whether it must not overtake the appends before it: it is one, or announces a snapshot.
    pub(crate) fn continues_log(&self) -> bool {
        self.is_append() || self.is_snapshot()
    }

    /// Returns the entry that its entries follow, and their number, if it has any.
    pub(crate) fn appended(&self) -> Option<(LogIndex, usize)> {
        self.has_entries().then_some((LogIndex(self.0.index), self.0.entries.len()))
    }

    /// Whether it carries entries with more than a header. Those of a new term or of the clock have no more.
    pub(crate) fn has_commands(&self) -> bool {
        self.is_append() && self.0.entries.iter().any(|entry| entry.data.len() > ENTRY_HEADER_BYTES)
    }

    /// The cluster's format that its entries need; 0 if every version reads them.
    pub(crate) fn format(&self) -> u16 {
        let normal = self.0.entries.iter().filter(|entry| entry.get_entry_type() == EntryType::EntryNormal);
        let formats = normal.map(|entry| format_of(&entry.data));
        if self.has_entries() { formats.max().unwrap_or_default() } else { 0 }
    }

    /// Whether it answers a vote request.
    pub(super) fn is_vote(&self) -> bool {
        self.0.get_msg_type() == MessageType::MsgRequestVoteResponse
    }

    /// Whether it answers an append.
    pub(super) fn is_append_response(&self) -> bool {
        self.0.get_msg_type() == MessageType::MsgAppendResponse
    }

    /// Whether its sender asks for a snapshot.
    pub(crate) fn requests_snapshot(&self) -> bool {
        self.is_append_response() && self.0.request_snapshot != raft::INVALID_INDEX
    }

    /// Whether the leader wants the receiver to take over now.
    pub(crate) fn is_timeout_now(&self) -> bool {
        self.0.get_msg_type() == MessageType::MsgTimeoutNow
    }

    /// Whether its sender asks for pre-votes for a term after this one.
    pub(crate) fn is_pre_vote_after(&self, term: Term) -> bool {
        self.0.get_msg_type() == MessageType::MsgRequestPreVote && self.0.term > term.0
    }

    /// Whether it announces a snapshot.
    pub(crate) fn is_snapshot(&self) -> bool {
        self.0.get_msg_type() == MessageType::MsgSnapshot
    }

    /// Whether it makes no promise that a crash could break, provided that its term is on disk: an
    /// answer to a heartbeat, or a request for a read index.
    pub(super) fn promises_nothing(&self) -> bool {
        matches!(self.0.get_msg_type(), MessageType::MsgHeartbeatResponse | MessageType::MsgReadIndex)
    }

    /// The metadata of an announced snapshot.
    pub(crate) fn snapshot_meta(&self) -> Option<SnapshotMeta> {
        self.is_snapshot().then(|| meta_of(self.0.get_snapshot()))
    }

    /// Whether its term is on disk, so that the sender cannot forget it. `durable` is the highest
    /// such term.
    pub(crate) fn is_of_a_term_up_to(&self, durable: Term) -> bool {
        Term(self.0.term) <= durable
    }

    /// Whether it may be sent before the records of its [`Ready`](super::Ready) are on disk.
    /// `durable` is the highest term on disk.
    pub(crate) fn may_leave_before_sync(&self, durable: Term) -> bool {
        let is_early = (is_on(Mutation::VoteBeforeSync) && self.is_vote())
            || (is_on(Mutation::ReplyBeforeSync) && self.is_append_response());
        is_early || (self.promises_nothing() && (self.0.term == 0 || Term(self.0.term) == durable))
    }
}

/// Wraps a message of raft-rs, so that the simulator can forge one.
pub fn forged_message(message: eraftpb::Message) -> Message {
    Message(message)
}

/// A short form for traces.
impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (m, kind) = (&self.0, self.kind());
        write!(f, "{kind:?}")?;
        match kind {
            MessageKind::Append => match (m.entries.first(), m.entries.last()) {
                (Some(first), Some(last)) if first.index < last.index => write!(f, " {}..{}", first.index, last.index)?,
                (Some(only), _) => write!(f, " {}", only.index)?,
                _ => write!(f, " commit {}", m.commit)?,
            },
            MessageKind::AppendResponse => write!(f, " {}", m.index)?,
            MessageKind::Snapshot => write!(f, " {}", m.get_snapshot().get_metadata().index)?,
            MessageKind::RequestPreVote
            | MessageKind::RequestPreVoteResponse
            | MessageKind::RequestVote
            | MessageKind::RequestVoteResponse
            | MessageKind::TimeoutNow => write!(f, " t{}", m.term)?,
            _ => {}
        }
        if m.reject { f.write_str(" no") } else { Ok(()) }
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let m = &self.0;
        write!(f, "{:?} {}->{} term {}", m.get_msg_type(), m.from, m.to, m.term)?;
        if m.index > 0 || m.log_term > 0 {
            write!(f, " at {}/{}", m.index, m.log_term)?;
        }
        if m.commit > 0 {
            write!(f, " commit {}", m.commit)?;
        }
        if let (Some(first), Some(last)) = (m.entries.first(), m.entries.last()) {
            write!(f, " entries {}..={}", first.index, last.index)?;
        }
        if m.reject {
            write!(f, " reject hint {}", m.reject_hint)?;
        }
        if m.has_snapshot() {
            write!(f, " snapshot {}", m.get_snapshot().get_metadata().index)?;
        }
        Ok(())
    }
}
