//! The protobuf encoding of raft-rs's messages and configurations.
//!
//! raft-rs brings rust-protobuf 2, which drey does not use for bytes that cross a network or reach a
//! disk. Its parser recurses without a limit on nested groups (RUSTSEC-2024-0437), and its writer
//! gives other bytes than drey's formats have. In those, fields are in the order of their numbers,
//! lists of numbers are packed, and default values are left out.
//!
//! The decoder recurses only as deep as the known types nest. It skips unknown fields, and refuses
//! groups, which no proto3 message has.

use bytes::Bytes;
use drey_types::codec::protobuf::{put_varint, take_varint, varint_len};
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState, Entry, EntryType, Message,
    MessageType, Snapshot, SnapshotMetadata,
};

// The wire types, which are the lowest three bits of a field's key.
const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const DELIMITED: u64 = 2;
const FIXED_32: u64 = 5;

// The variants of each enumeration, in the order of their numbers.
const ENTRY_TYPES: [EntryType; 3] = [EntryType::EntryNormal, EntryType::EntryConfChange, EntryType::EntryConfChangeV2];
const CHANGE_TYPES: [ConfChangeType; 3] =
    [ConfChangeType::AddNode, ConfChangeType::RemoveNode, ConfChangeType::AddLearnerNode];
const TRANSITIONS: [ConfChangeTransition; 3] =
    [ConfChangeTransition::Auto, ConfChangeTransition::Implicit, ConfChangeTransition::Explicit];
const MESSAGE_TYPES: [MessageType; 19] = [
    MessageType::MsgHup,
    MessageType::MsgBeat,
    MessageType::MsgPropose,
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgUnreachable,
    MessageType::MsgSnapStatus,
    MessageType::MsgCheckQuorum,
    MessageType::MsgTransferLeader,
    MessageType::MsgTimeoutNow,
    MessageType::MsgReadIndex,
    MessageType::MsgReadIndexResp,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
];

/// Stands for a type of message or entry that this version does not know. No peer sends this type,
/// so the guard drops that one message, and the others of its frame still arrive.
const FOREIGN: MessageType = MessageType::MsgHup;

fn variant<T: Copy>(variants: &[T], number: u64) -> Option<T> {
    variants.get(usize::try_from(number).ok()?).copied()
}

/// Returns the type of entry that has this number in the log.
pub(super) fn entry_type(number: u8) -> Option<EntryType> {
    variant(&ENTRY_TYPES, number.into())
}

/// Takes an encoding, or only counts its bytes.
pub(super) trait Sink: Sized {
    fn varint(&mut self, value: u64);

    fn slice(&mut self, bytes: &[u8]);

    /// Takes the fields of a message whose encoding has `length` bytes.
    fn fields(&mut self, message: &impl Encode, length: usize);

    #[inline]
    fn number(&mut self, field: u64, value: u64) {
        if value != 0 {
            self.varint(field << 3 | VARINT);
            self.varint(value);
        }
    }

    #[inline]
    fn delimit(&mut self, field: u64, length: usize) {
        self.varint(field << 3 | DELIMITED);
        self.varint(length as u64);
    }

    #[inline]
    fn bytes(&mut self, field: u64, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.delimit(field, bytes.len());
            self.slice(bytes);
        }
    }

    fn numbers(&mut self, field: u64, values: &[u64]) {
        if !values.is_empty() {
            self.delimit(field, values.iter().copied().map(varint_len).sum());
            values.iter().for_each(|value| self.varint(*value));
        }
    }

    fn message(&mut self, field: u64, message: &impl Encode) {
        let length = message.encoded_len();
        self.delimit(field, length);
        self.fields(message, length);
    }
}

impl Sink for Vec<u8> {
    #[inline]
    fn varint(&mut self, value: u64) {
        put_varint(self, value);
    }

    fn slice(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }

    fn fields(&mut self, message: &impl Encode, _: usize) {
        message.encode(self);
    }
}

/// The number of bytes of an encoding.
struct Length(usize);

impl Sink for Length {
    #[inline]
    fn varint(&mut self, value: u64) {
        self.0 += varint_len(value);
    }

    fn slice(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }

    fn fields(&mut self, _: &impl Encode, length: usize) {
        self.0 += length;
    }
}

/// A type of raft-rs that drey sends or stores.
pub(super) trait Encode {
    /// Appends the encoding.
    fn encode(&self, out: &mut impl Sink);

    /// Returns the size of the encoding, in bytes.
    fn encoded_len(&self) -> usize {
        let mut length = Length(0);
        self.encode(&mut length);
        length.0
    }
}

impl Encode for Message {
    fn encode(&self, out: &mut impl Sink) {
        out.number(1, self.msg_type as u64);
        out.number(2, self.to);
        out.number(3, self.from);
        out.number(4, self.term);
        out.number(5, self.log_term);
        out.number(6, self.index);
        self.entries.iter().for_each(|entry| out.message(7, entry));
        out.number(8, self.commit);
        if let Some(snapshot) = self.snapshot.as_ref() {
            out.message(9, snapshot);
        }
        out.number(10, self.reject.into());
        out.number(11, self.reject_hint);
        out.bytes(12, &self.context);
        out.number(13, self.request_snapshot);
        out.number(14, self.deprecated_priority);
        out.number(15, self.commit_term);
        out.number(16, self.priority.cast_unsigned());
    }
}

impl Encode for Entry {
    fn encode(&self, out: &mut impl Sink) {
        out.number(1, self.entry_type as u64);
        out.number(2, self.term);
        out.number(3, self.index);
        out.bytes(4, &self.data);
        out.number(5, self.sync_log.into());
        out.bytes(6, &self.context);
    }
}

impl Encode for Snapshot {
    fn encode(&self, out: &mut impl Sink) {
        out.bytes(1, &self.data);
        if let Some(metadata) = self.metadata.as_ref() {
            out.message(2, metadata);
        }
    }
}

impl Encode for SnapshotMetadata {
    fn encode(&self, out: &mut impl Sink) {
        if let Some(state) = self.conf_state.as_ref() {
            out.message(1, state);
        }
        out.number(2, self.index);
        out.number(3, self.term);
    }
}

impl Encode for ConfState {
    fn encode(&self, out: &mut impl Sink) {
        out.numbers(1, &self.voters);
        out.numbers(2, &self.learners);
        out.numbers(3, &self.voters_outgoing);
        out.numbers(4, &self.learners_next);
        out.number(5, self.auto_leave.into());
    }
}

/// The content of a field, by its wire type.
#[derive(Clone, Copy)]
enum Field<'a> {
    Varint(u64),
    Delimited(&'a [u8]),
    /// A number of a fixed size, which no known field is.
    Fixed,
}

impl<'a> Field<'a> {
    fn number(self) -> Option<u64> {
        if let Field::Varint(number) = self { Some(number) } else { None }
    }

    fn bytes(self) -> Option<&'a [u8]> {
        if let Field::Delimited(bytes) = self { Some(bytes) } else { None }
    }

    /// Appends the numbers of a list, which may be packed.
    fn append_to(self, list: &mut Vec<u64>) -> Option<()> {
        match self {
            Field::Varint(number) => list.push(number),
            Field::Delimited(mut packed) => {
                while !packed.is_empty() {
                    list.push(take_varint(&mut packed)?);
                }
            }
            Field::Fixed => return None,
        }
        Some(())
    }
}

/// Calls `visit` with each field and its number. Like all decoders here, it returns `None` for
/// bytes that are not the expected message.
#[inline]
fn visit_fields<'a>(mut bytes: &'a [u8], mut visit: impl FnMut(u64, Field<'a>) -> Option<()>) -> Option<()> {
    while !bytes.is_empty() {
        let key = take_varint(&mut bytes)?;
        let field = match key & 7 {
            VARINT => Field::Varint(take_varint(&mut bytes)?),
            DELIMITED => {
                let length = usize::try_from(take_varint(&mut bytes)?).ok()?;
                Field::Delimited(bytes.split_off(..length)?)
            }
            FIXED_64 => bytes.split_off(..8).map(|_| Field::Fixed)?,
            FIXED_32 => bytes.split_off(..4).map(|_| Field::Fixed)?,
            _ => return None,
        };
        match key >> 3 {
            0 => return None,
            number => visit(number, field)?,
        }
    }
    Some(())
}

/// Decodes a message. Its payloads are shared with `bytes`, not copied.
pub(super) fn decode_message(bytes: &Bytes) -> Option<Message> {
    let mut message = Message::default();
    let mut has_foreign_entry = false;
    visit_fields(bytes, |number, field| {
        match number {
            1 => message.msg_type = variant(&MESSAGE_TYPES, field.number()?).unwrap_or(FOREIGN),
            2 => message.to = field.number()?,
            3 => message.from = field.number()?,
            4 => message.term = field.number()?,
            5 => message.log_term = field.number()?,
            6 => message.index = field.number()?,
            7 => message.entries.push(decode_entry(bytes, field.bytes()?, &mut has_foreign_entry)?),
            8 => message.commit = field.number()?,
            9 => merge_snapshot(message.mut_snapshot(), bytes, field.bytes()?)?,
            10 => message.reject = field.number()? != 0,
            11 => message.reject_hint = field.number()?,
            12 => message.context = bytes.slice_ref(field.bytes()?),
            13 => message.request_snapshot = field.number()?,
            14 => message.deprecated_priority = field.number()?,
            15 => message.commit_term = field.number()?,
            16 => message.priority = field.number()?.cast_signed(),
            _ => {}
        }
        Some(())
    })?;
    if has_foreign_entry {
        message.msg_type = FOREIGN;
    }
    Some(message)
}

/// Decodes an entry from a part of `whole`. Sets `is_foreign` if its type is unknown.
fn decode_entry(whole: &Bytes, part: &[u8], is_foreign: &mut bool) -> Option<Entry> {
    let mut entry = Entry::default();
    visit_fields(part, |number, field| {
        match number {
            1 => match variant(&ENTRY_TYPES, field.number()?) {
                Some(entry_type) => entry.entry_type = entry_type,
                None => *is_foreign = true,
            },
            2 => entry.term = field.number()?,
            3 => entry.index = field.number()?,
            4 => entry.data = whole.slice_ref(field.bytes()?),
            5 => entry.sync_log = field.number()? != 0,
            6 => entry.context = whole.slice_ref(field.bytes()?),
            _ => {}
        }
        Some(())
    })?;
    Some(entry)
}

fn merge_snapshot(snapshot: &mut Snapshot, whole: &Bytes, part: &[u8]) -> Option<()> {
    visit_fields(part, |number, field| {
        match number {
            1 => snapshot.data = whole.slice_ref(field.bytes()?),
            2 => merge_metadata(snapshot.mut_metadata(), field.bytes()?)?,
            _ => {}
        }
        Some(())
    })
}

fn merge_metadata(metadata: &mut SnapshotMetadata, bytes: &[u8]) -> Option<()> {
    visit_fields(bytes, |number, field| {
        match number {
            1 => merge_configuration(metadata.mut_conf_state(), field.bytes()?)?,
            2 => metadata.index = field.number()?,
            3 => metadata.term = field.number()?,
            _ => {}
        }
        Some(())
    })
}

/// Adds the fields in `bytes` to a configuration.
pub(super) fn merge_configuration(state: &mut ConfState, bytes: &[u8]) -> Option<()> {
    visit_fields(bytes, |number, field| {
        match number {
            1 => field.append_to(&mut state.voters)?,
            2 => field.append_to(&mut state.learners)?,
            3 => field.append_to(&mut state.voters_outgoing)?,
            4 => field.append_to(&mut state.learners_next)?,
            5 => state.auto_leave = field.number()? != 0,
            _ => {}
        }
        Some(())
    })
}

/// Decodes the configuration change in an entry of this type. The change has no context, because
/// drey uses none.
pub(super) fn decode_change(entry_type: EntryType, bytes: &[u8]) -> Option<ConfChangeV2> {
    let mut change = ConfChangeV2::default();
    match entry_type {
        EntryType::EntryNormal => return None,
        // Raft's older type is a single change, whose fields come after an id.
        EntryType::EntryConfChange => change.changes.push(decode_single_change(bytes, 2)?),
        EntryType::EntryConfChangeV2 => visit_fields(bytes, |number, field| {
            match number {
                1 => change.transition = variant(&TRANSITIONS, field.number()?)?,
                2 => change.changes.push(decode_single_change(field.bytes()?, 1)?),
                _ => {}
            }
            Some(())
        })?,
    }
    Some(change)
}

/// Decodes the type of a change from the field `type_field`, and its member from the next one.
fn decode_single_change(bytes: &[u8], type_field: u64) -> Option<ConfChangeSingle> {
    let mut single = ConfChangeSingle::default();
    visit_fields(bytes, |number, field| {
        if number == type_field {
            single.change_type = variant(&CHANGE_TYPES, field.number()?)?;
        } else if number == type_field + 1 {
            single.node_id = field.number()?;
        }
        Some(())
    })?;
    Some(single)
}
