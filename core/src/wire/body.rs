//! The byte format of an envelope's body.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use drey_machine::keys::SUFFIX_BYTES_MAX;
use drey_types::codec::DecodeError;
use drey_types::disk_space::DiskSpaceLevel;
use drey_types::encoding::reply;
use drey_types::format::{
    FORMAT_OLDEST, FORMAT_WITH_BOUNDS, FORMAT_WITH_FLOW_CONTROL, FORMAT_WITH_FORKS, FORMAT_WITH_TASKS,
};
use drey_types::limits::SCRUB_PART_BYTES_MAX;
use drey_types::operation::Reply;
use drey_types::system::Members;
use drey_types::{LogIndex, NodeId, Term};

use super::fragments::Lane;
use super::{Notice, read};
use crate::clock_report::{ClockReading, ClockReport};
use crate::raft::{Message, NUMBER_MAX};
use crate::storage_jobs::SnapshotMeta;
use crate::wire::envelope::Body;

const RAFT: u8 = 1;
pub(super) const FORWARD: u8 = 2;
pub(super) const FORWARD_REPLY: u8 = 3;
const SNAPSHOT_CHUNK: u8 = 4;
const SNAPSHOT_ACK: u8 = 5;
const CLOCK_REQUEST: u8 = 6;
const CLOCK_REPORT: u8 = 7;
const DISK_SPACE: u8 = 8;
const SCRUB: u8 = 9;
const SCRUBBED: u8 = 10;
const DIFFERS: u8 = 11;
const READ: u8 = 12;
const TRANSFER: u8 = 16;
const MEMBERS: u8 = 17;

/// The maximum size of the configuration in a snapshot's metadata.
const CONFIGURATION_BYTES_MAX: usize = 64 << 10;

pub(super) fn kind(body: &Body) -> u8 {
    match body {
        Body::Raft(_) => RAFT,
        Body::Forward { .. } => FORWARD,
        Body::Read { .. } => READ,
        Body::ForwardReply { .. } => FORWARD_REPLY,
        Body::SnapshotChunk { .. } => SNAPSHOT_CHUNK,
        Body::SnapshotAck { .. } => SNAPSHOT_ACK,
        Body::ClockRequest { .. } => CLOCK_REQUEST,
        Body::ClockReport { .. } => CLOCK_REPORT,
        Body::DiskSpace(_) => DISK_SPACE,
        Body::Scrub { .. } => SCRUB,
        Body::Scrubbed { .. } => SCRUBBED,
        Body::Differs { .. } => DIFFERS,
        Body::Transfer { .. } => TRANSFER,
        Body::Members(_) => MEMBERS,
    }
}

/// Returns the format that introduced a kind of message.
pub(super) fn since(kind: u8) -> u16 {
    match kind {
        DISK_SPACE => 3,
        SCRUB | SCRUBBED | DIFFERS => 4,
        READ => 5,
        super::notice::COPY => FORMAT_WITH_FORKS,
        _ if Notice::has_kind(kind) => FORMAT_WITH_TASKS,
        _ if kind == Lane::Large.kind() => FORMAT_WITH_BOUNDS,
        _ if kind == Lane::Usual.kind() => FORMAT_WITH_FLOW_CONTROL,
        _ => FORMAT_OLDEST,
    }
}

/// Returns the format that a message needs, with its content.
pub(super) fn format(body: &Body) -> u16 {
    let content = match body {
        Body::Raft(message) => message.format(),
        Body::Forward { command, .. } => command.format(),
        Body::Members(members) => members.format(),
        Body::Read { op, .. } if op.bytes_max().is_some() => FORMAT_WITH_FORKS,
        Body::ForwardReply { reply: Ok(Reply::TooLarge { .. }), .. } => FORMAT_WITH_FORKS,
        _ => FORMAT_OLDEST,
    };
    content.max(since(kind(body)))
}

pub(super) fn encode(body: &Body, out: &mut Vec<u8>) {
    match body {
        Body::Raft(message) => message.encode(out),
        Body::Forward { id, deadline_in_ms, command } => {
            out.put_u64_le(*id);
            out.put_u64_le(*deadline_in_ms);
            command.encode(out);
        }
        Body::Read { id, deadline_in_ms, op } => {
            out.put_u64_le(*id);
            out.put_u64_le(*deadline_in_ms);
            read::encode(op, out);
        }
        Body::ForwardReply { id, reply } => {
            out.put_u64_le(*id);
            reply::encode(reply, out);
        }
        Body::Transfer { to } => out.put_u64_le(to.0),
        Body::Scrub { index, term, position, bytes_max } => {
            out.put_u64_le(index.0);
            out.put_u64_le(term.0);
            out.put_u64_le(*bytes_max);
            out.put_slice(position);
        }
        Body::Scrubbed { index, term, hash } => {
            out.put_u64_le(index.0);
            out.put_u64_le(term.0);
            out.put_u64_le(*hash);
        }
        Body::Differs { term } => out.put_u64_le(term.0),
        Body::Members(members) => out.put_slice(&members.encode()),
        Body::SnapshotChunk { transfer, meta, chunk, last, data } => {
            out.put_u64_le(*transfer);
            out.put_u64_le(meta.index.0);
            out.put_u64_le(meta.term.0);
            out.put_u32_le(meta.configuration.len() as u32);
            out.put_slice(&meta.configuration);
            out.put_u64_le(*chunk);
            out.put_u8(u8::from(*last));
            out.put_slice(data);
        }
        Body::SnapshotAck { transfer, chunk, accepted } => {
            out.put_u64_le(*transfer);
            out.put_u64_le(*chunk);
            out.put_u8(u8::from(*accepted));
        }
        Body::DiskSpace(level) => out.put_u8(level.number()),
        Body::ClockRequest { round } => out.put_u64_le(round.0),
        Body::ClockReport { round, told } => {
            out.put_u64_le(round.0);
            out.put_u64_le(told.wall_ms);
            put_reading(out, told.logged);
            out.put_u8(u8::from(told.counted.is_some()));
            if let Some(counted) = told.counted {
                put_reading(out, counted);
            }
        }
    }
}

fn put_reading(out: &mut Vec<u8>, ClockReading { term, clock_ms, walls_ahead_ms, counted_since }: ClockReading) {
    out.put_u64_le(term.0);
    out.put_u64_le(clock_ms);
    out.put_i64_le(walls_ahead_ms);
    out.put_u64_le(counted_since.0);
}

/// Returns the number of elements of an encoded body whose lists have no limit of their own.
pub(super) fn count_elements(kind: u8, bytes: &[u8]) -> usize {
    if kind == RAFT { Message::count_elements(bytes) } else { 0 }
}

/// Decodes a body. `own` may copy bytes out of their frame. It is called for each payload of a Raft message, and
/// once for the whole of any other body.
pub(super) fn decode(kind: u8, bytes: Bytes, own: impl Fn(Bytes) -> Bytes) -> Result<Body, &'static str> {
    if kind == RAFT {
        return Message::decode(bytes).map(|message| Body::Raft(message.map_payloads(own)));
    }
    let mut bytes = own(bytes);
    match kind {
        FORWARD => {
            let id = number(&mut bytes)?;
            let deadline_in_ms = number(&mut bytes)?;
            let command =
                drey_types::operation::Command::decode(bytes).map_err(|_| "a forwarded write that is none")?;
            Ok(Body::Forward { id, deadline_in_ms, command: command.into() })
        }
        READ => {
            let id = number(&mut bytes)?;
            let deadline_in_ms = number(&mut bytes)?;
            let op = read::decode(bytes).map_err(DecodeError::text)?;
            Ok(Body::Read { id, deadline_in_ms, op })
        }
        FORWARD_REPLY => {
            let id = number(&mut bytes)?;
            let reply = reply::decode(bytes).map_err(|_| "an answer that is none")?;
            Ok(Body::ForwardReply { id, reply })
        }
        MEMBERS => match Members::decode(bytes) {
            Ok(members) => Ok(Body::Members(Arc::new(members))),
            Err(error) => Err(error.text()),
        },
        TRANSFER => {
            let to = NodeId(number(&mut bytes)?);
            if bytes.has_remaining() { Err("bytes behind a transfer") } else { Ok(Body::Transfer { to }) }
        }
        SNAPSHOT_CHUNK => {
            let transfer = number(&mut bytes)?;
            let (index, term) = (LogIndex(number(&mut bytes)?), Term(number(&mut bytes)?));
            let length = if bytes.len() < 4 { usize::MAX } else { bytes.get_u32_le() as usize };
            if length > CONFIGURATION_BYTES_MAX || length > bytes.len() {
                return Err("a snapshot's description is cut short");
            }
            // The receiver keeps it for the whole transfer, and must not keep the chunk with it.
            let configuration = Bytes::copy_from_slice(&bytes.split_to(length));
            let chunk = number(&mut bytes)?;
            let last = flag(&mut bytes)?;
            Ok(Body::SnapshotChunk {
                transfer,
                meta: SnapshotMeta { index, term, configuration },
                chunk,
                last,
                data: bytes,
            })
        }
        SNAPSHOT_ACK => {
            let (transfer, chunk) = (number(&mut bytes)?, number(&mut bytes)?);
            let accepted = flag(&mut bytes)?;
            ended(&bytes)?;
            Ok(Body::SnapshotAck { transfer, chunk, accepted })
        }
        SCRUB => {
            let (index, term) = (LogIndex(number(&mut bytes)?), Term(number(&mut bytes)?));
            let bytes_max = number(&mut bytes)?;
            if bytes_max > SCRUB_PART_BYTES_MAX || bytes.len() > SUFFIX_BYTES_MAX {
                return Err("a part to be compared that is too large");
            }
            Ok(Body::Scrub { index, term, position: bytes, bytes_max })
        }
        SCRUBBED => {
            let (index, term) = (LogIndex(number(&mut bytes)?), Term(number(&mut bytes)?));
            let hash = number(&mut bytes)?;
            ended(&bytes)?;
            Ok(Body::Scrubbed { index, term, hash })
        }
        DIFFERS => {
            let term = Term(number(&mut bytes)?);
            ended(&bytes)?;
            Ok(Body::Differs { term })
        }
        DISK_SPACE => {
            let level = bytes.has_remaining().then(|| bytes.get_u8()).and_then(DiskSpaceLevel::of_number);
            ended(&bytes)?;
            level.map(Body::DiskSpace).ok_or("unknown level of disk space")
        }
        CLOCK_REQUEST => {
            let round = Term(number(&mut bytes)?);
            ended(&bytes)?;
            Ok(Body::ClockRequest { round })
        }
        CLOCK_REPORT => {
            let (round, wall_ms) = (Term(number(&mut bytes)?), number(&mut bytes)?);
            let logged = reading(&mut bytes)?;
            let counted = if flag(&mut bytes)? { Some(reading(&mut bytes)?) } else { None };
            ended(&bytes)?;
            Ok(Body::ClockReport { round, told: ClockReport { wall_ms, logged, counted } })
        }
        _ => Err("an envelope of an unknown kind"),
    }
}

fn number(bytes: &mut Bytes) -> Result<u64, &'static str> {
    if bytes.len() < 8 { Err("a number is cut short") } else { Ok(bytes.get_u64_le()) }
}

fn reading(bytes: &mut Bytes) -> Result<ClockReading, &'static str> {
    let (term, clock_ms) = (Term(number(bytes)?), number(bytes)?);
    let (walls_ahead_ms, counted_since) = (number(bytes)?.cast_signed(), Term(number(bytes)?));
    // A clock is never set back. So a report with a value that no clock ever reaches must be
    // refused.
    if [term, counted_since].iter().any(|term| term.0 >= NUMBER_MAX) || clock_ms >= NUMBER_MAX {
        return Err("a clock that no group has");
    }
    Ok(ClockReading { term, clock_ms, walls_ahead_ms, counted_since })
}

fn ended(bytes: &Bytes) -> Result<(), &'static str> {
    if bytes.has_remaining() { Err("bytes behind the end of a message") } else { Ok(()) }
}

fn flag(bytes: &mut Bytes) -> Result<bool, &'static str> {
    match (bytes.has_remaining()).then(|| bytes.get_u8()) {
        Some(0) => Ok(false),
        Some(1) => Ok(true),
        _ => Err("a flag is missing"),
    }
}
