//! Checks of a peer's message, before Raft sees it. raft-rs trusts its peers: a message from a
//! faulty program, or an old message of another history, can make it panic. A refused message is
//! dropped, as if the network had lost it.

use drey_types::{LogIndex, NodeId};
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use super::configuration;
use super::protobuf::decode_change;

/// Terms and indexes stay below this limit, so that additions to them cannot overflow.
pub(crate) const NUMBER_MAX: u64 = 1 << 48;
/// The contexts of read indexes are 16 bytes long. raft-rs's own contexts for transfers are
/// shorter.
const CONTEXT_BYTES_MAX: usize = 64;

/// Why a message was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// No correct peer sends it. The text says what is wrong.
    Malformed(&'static str),
    /// This disk was rolled back: this member acknowledged the entries up to this one, and no
    /// longer has them.
    RolledBack(LogIndex),
}

/// The state of the receiving member, for the checks.
pub(super) struct Receiver {
    pub id: NodeId,
    pub term: u64,
    /// The highest accepted term.
    pub term_max: u64,
    pub leader: u64,
    pub last_index: u64,
    pub entry_bytes_max: usize,
}

/// Checks one message from the peer `from`.
pub(super) fn check(to: &Receiver, from: NodeId, m: &Message) -> Result<(), Refused> {
    check_shape(to, from, m).map_err(Refused::Malformed)
}

fn check_shape(to: &Receiver, from: NodeId, m: &Message) -> Result<(), &'static str> {
    if m.to != to.id.0 || m.from != from.0 || m.from == to.id.0 || m.from == 0 {
        return Err("wrong recipient or sender");
    }
    let numbers = [
        m.term,
        m.log_term,
        m.index,
        m.commit,
        m.commit_term,
        m.reject_hint,
        m.request_snapshot,
        m.deprecated_priority,
    ];
    if numbers.iter().any(|&number| number >= NUMBER_MAX) || m.priority != 0 || m.deprecated_priority != 0 {
        return Err("a number out of range");
    }
    if m.term > to.term_max {
        return Err("a term far in the future: the sender, or this node, has a wrong state");
    }
    if m.context.len() > CONTEXT_BYTES_MAX {
        return Err("a context that is too long");
    }
    let kind = m.msg_type;
    if (m.term == 0) != (kind == MessageType::MsgReadIndex) {
        return Err("a term where there is none, or none where one must be");
    }
    if m.has_snapshot() && kind != MessageType::MsgSnapshot {
        return Err("a snapshot in another message");
    }
    let is_leaders = matches!(kind, MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot);
    let is_another = m.term == to.term && to.leader != 0 && m.from != to.leader;
    if is_leaders && is_another {
        return Err("a second leader of the same term");
    }
    match kind {
        MessageType::MsgAppend => check_append(to, m),
        MessageType::MsgSnapshot => check_snapshot(m),
        MessageType::MsgReadIndex | MessageType::MsgReadIndexResp => check_read_index(m),
        MessageType::MsgAppendResponse => {
            no_entries(m)?;
            let within = [m.index, m.reject_hint, m.request_snapshot].iter().all(|&index| index <= to.last_index);
            // In another term, Raft itself ignores the answer or steps down first.
            if within || m.term != to.term { Ok(()) } else { Err("an answer about entries that were never sent") }
        }
        MessageType::MsgTimeoutNow => {
            no_entries(m)?;
            if m.from == to.leader { Ok(()) } else { Err("a transfer by another than the leader") }
        }
        MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
            no_entries(m)?;
            if m.log_term <= m.term { Ok(()) } else { Err("a candidate with entries of a later term than its own") }
        }
        MessageType::MsgRequestVoteResponse
        | MessageType::MsgRequestPreVoteResponse
        | MessageType::MsgHeartbeat
        | MessageType::MsgHeartbeatResponse => no_entries(m),
        // Proposals arrive as forwarded requests, which are tracked. All other types are local to a
        // node.
        _ => Err("a type that peers do not send"),
    }
}

fn no_entries(m: &Message) -> Result<(), &'static str> {
    if m.entries.is_empty() { Ok(()) } else { Err("entries in a message that has none") }
}

fn check_append(to: &Receiver, m: &Message) -> Result<(), &'static str> {
    if (m.index == 0) != (m.log_term == 0) || m.log_term > m.term {
        return Err("an append behind an impossible entry");
    }
    let (mut index, mut term) = (m.index, m.log_term);
    for entry in &m.entries {
        if entry.index != index + 1 || entry.term < term || entry.term > m.term {
            return Err("entries out of order");
        }
        (index, term) = (entry.index, entry.term);
        if entry.data.len() + entry.context.len() > to.entry_bytes_max {
            return Err("an entry that is too large for the log");
        }
        check_entry(entry)?;
    }
    Ok(())
}

fn check_entry(entry: &Entry) -> Result<(), &'static str> {
    let decodes = entry.entry_type == EntryType::EntryNormal || decode_change(entry.entry_type, &entry.data).is_some();
    if decodes { Ok(()) } else { Err("a configuration change that is no protobuf") }
}

fn check_snapshot(m: &Message) -> Result<(), &'static str> {
    no_entries(m)?;
    let meta = m.get_snapshot().get_metadata();
    if meta.index == 0 || meta.index >= NUMBER_MAX || meta.term == 0 || meta.term > m.term {
        return Err("a snapshot of an impossible entry");
    }
    configuration::check(meta.get_conf_state())
}

fn check_read_index(m: &Message) -> Result<(), &'static str> {
    match m.entries.as_slice() {
        [only] if !only.data.is_empty() && only.data.len() <= CONTEXT_BYTES_MAX => Ok(()),
        _ => Err("a read index without its context"),
    }
}
