//! A frame: the envelopes that one turn sends to one peer, with a checksum.
//!
//! ```text
//! magic "DRYF" | length u32 | link u64 | sequence u64 | crc32c u32 | envelopes               (little endian)
//! envelope: group u32 | kind u8 | length u32 | body
//! ```
//! `length` is the size of the envelopes. `crc32c` covers everything else. `sequence` counts a
//! link's frames from 1. A frame that arrives twice or late is dropped, so that a forwarded write
//! is never proposed twice.
//!
//! No message that is read keeps much more of its frame in memory than its own bytes: see `unshared`.

use bytes::{Buf, Bytes};
use drey_types::GroupId;
use drey_types::encoding::writes::portions::Portions;
use drey_types::format::{FORMAT, FORMAT_WITH_FLOW_CONTROL};
use drey_types::limits::FRAME_BYTES_MAX;
use drey_types::operation::Command;
use thiserror::Error;

use super::Notice;
use super::body;
use super::fragments::{self, Assembly, Lane};
use super::send_window::Acknowledger;
use crate::wire::envelope::{Body, Envelope};

/// The first bytes of a frame.
pub const MAGIC: &[u8; 4] = b"DRYF";
/// The length of a frame's header, in bytes.
pub const HEADER_BYTES: usize = 28;
const CHECKSUM_AT: usize = 24;
const ENVELOPE_HEADER_BYTES: usize = 9;

/// Why bytes are no frame. The link must be closed, since the start of the next frame is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("invalid frame from a peer: {0}")]
pub struct FrameError(pub &'static str);

/// The position of a frame that accepts more envelopes.
#[derive(Debug)]
pub(crate) struct OpenFrame(usize);

impl OpenFrame {
    pub(crate) fn start(&self) -> usize {
        self.0
    }
}

/// Begins a frame at the end of `out`. [`put_envelope`] adds to it, [`finish`] ends it.
pub(crate) fn begin(link: u64, sequence: u64, out: &mut Vec<u8>) -> OpenFrame {
    let start = out.len();
    out.extend_from_slice(MAGIC);
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&link.to_le_bytes());
    out.extend_from_slice(&sequence.to_le_bytes());
    out.extend_from_slice(&[0; 4]);
    OpenFrame(start)
}

/// Appends a whole frame.
pub fn encode(link: u64, sequence: u64, envelopes: &[Envelope], out: &mut Vec<u8>) {
    let open = begin(link, sequence, out);
    envelopes.iter().for_each(|envelope| put_envelope(envelope, out));
    finish(open, out);
}

/// Appends an envelope as a part of a frame.
pub fn put_envelope(envelope: &Envelope, out: &mut Vec<u8>) {
    encode_part((envelope.group, body::kind(&envelope.body)), |out| body::encode(&envelope.body, out), out);
}

/// Returns what [`put_envelope`] appends for a forwarded write.
pub(super) fn forward_in_portions(
    group: GroupId,
    (id, deadline_in_ms): (u64, u64),
    command: std::sync::Arc<Command>,
) -> Portions {
    let (mut head, numbers) = (Vec::new(), [id, deadline_in_ms].map(u64::to_le_bytes).concat());
    let body_bytes = numbers.len() + command.encoded_len();
    head.extend_from_slice(&group.0.to_le_bytes());
    head.push(body::FORWARD);
    head.extend_from_slice(&(body_bytes as u32).to_le_bytes());
    let len = head.len() + body_bytes;
    Portions::of_command([head, numbers].concat(), command, len)
}

pub(super) fn encode_notice(notice: &Notice, out: &mut Vec<u8>) {
    encode_part(notice.group_and_kind(), |out| notice.encode(out), out);
}

pub(super) fn put_fragment(lane: Lane, message_bytes: usize, offset: usize, bytes: &[u8], out: &mut Vec<u8>) {
    encode_part((GroupId(0), lane.kind()), |out| fragments::put(message_bytes, offset, bytes, out), out);
}

fn encode_part((group, kind): (GroupId, u8), encode_body: impl FnOnce(&mut Vec<u8>), out: &mut Vec<u8>) {
    out.extend_from_slice(&group.0.to_le_bytes());
    out.push(kind);
    let length_at = out.len();
    out.extend_from_slice(&[0; 4]);
    encode_body(out);
    let length = (out.len() - length_at - 4) as u32;
    out[length_at..length_at + 4].copy_from_slice(&length.to_le_bytes());
}

pub(crate) fn finish(open: OpenFrame, out: &mut [u8]) {
    let frame = &mut out[open.0..];
    let length = (frame.len() - HEADER_BYTES) as u32;
    frame[4..8].copy_from_slice(&length.to_le_bytes());
    let checksum = checksum(frame);
    frame[CHECKSUM_AT..HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
}

fn checksum(frame: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&frame[..CHECKSUM_AT]), &frame[HEADER_BYTES..])
}

/// Returns how many bytes follow a header.
pub fn length(header: &[u8; HEADER_BYTES]) -> Result<usize, FrameError> {
    if !header.starts_with(MAGIC) {
        return Err(FrameError("wrong magic"));
    }
    let length = u32::from_le_bytes([header[4], header[5], header[6], header[7]]) as usize;
    if length > FRAME_BYTES_MAX {
        return Err(FrameError("longer than the limit"));
    }
    Ok(length)
}

/// Returns the link and the sequence number in a header.
pub fn link_and_sequence(header: &[u8; HEADER_BYTES]) -> (u64, u64) {
    ((&header[8..]).get_u64_le(), (&header[16..]).get_u64_le())
}

/// Reads the frames from one shard of a peer, in order and each once.
#[derive(Clone, Debug)]
pub struct FrameReader {
    format: u16,
    link: u64,
    sequence: u64,
    assemblies: [Assembly; Lane::COUNT],
    acknowledger: Acknowledger,
    /// Some if the caller decodes them.
    bulky: Option<Vec<BulkyMessage>>,
}

/// A forwarded write or its reply that can have so many parts that decoding it would hold up a shard.
/// Later messages may overtake it.
#[derive(Clone, Debug)]
pub struct BulkyMessage {
    bytes: Bytes,
    format: u16,
}

impl BulkyMessage {
    /// Returns its envelope.
    pub fn decode(self) -> Result<Vec<Envelope>, FrameError> {
        envelopes(self.bytes, self.format, None, &mut Vec::new(), None)
    }
}

fn is_bulky(kind: u8, length: usize) -> bool {
    // A write without fragments must keep its place among the others.
    (kind == body::FORWARD && fragments::are_needed_for(length)) || (kind == body::FORWARD_REPLY && length > 512 << 10)
}

impl Default for FrameReader {
    fn default() -> FrameReader {
        FrameReader::of(FORMAT)
    }
}

impl FrameReader {
    /// Creates a reader for a link of this format. It refuses messages that need a later one.
    pub fn of(format: u16) -> FrameReader {
        let (assemblies, acknowledger) = Default::default();
        FrameReader { format, link: 0, sequence: 0, assemblies, acknowledger, bulky: None }
    }

    /// Like [`FrameReader::of`], for a caller that [takes the bulky messages](FrameReader::take_bulky).
    pub fn leaving_bulky(format: u16) -> FrameReader {
        FrameReader { bulky: Some(Vec::new()), ..FrameReader::of(format) }
    }

    /// Returns the messages that were left out of the frames so far.
    pub fn take_bulky(&mut self) -> Vec<BulkyMessage> {
        self.bulky.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Returns whether a message is arriving in fragments, which shows a link under heavy load.
    pub fn has_sign_of_load(&self) -> bool {
        self.assemblies.iter().any(Assembly::is_open)
    }

    /// Returns the link and the sequence number of the last frame, if the sender must be told of it now.
    pub fn take_acknowledgement(&mut self, now_ms: u64) -> Option<(u64, u64)> {
        let is_due = self.format >= FORMAT_WITH_FLOW_CONTROL && self.acknowledger.take_due(now_ms);
        is_due.then_some((self.link, self.sequence))
    }

    /// Reads a complete frame with its header, and appends its notices. None: it arrived twice or late,
    /// and must be ignored.
    pub fn receive(&mut self, frame: Bytes, notices: &mut Vec<Notice>) -> Result<Option<Vec<Envelope>>, FrameError> {
        let header = frame.first_chunk::<HEADER_BYTES>().ok_or(FrameError("cut short"))?;
        if frame.len() != HEADER_BYTES + length(header)? {
            return Err(FrameError("wrong length"));
        }
        if checksum(&frame) != (&frame[CHECKSUM_AT..]).get_u32_le() {
            return Err(FrameError("wrong checksum"));
        }
        let (link, sequence) = link_and_sequence(header);
        if (link, sequence) <= (self.link, self.sequence) {
            return Ok(None);
        }
        if (link, sequence.wrapping_sub(1)) != (self.link, self.sequence) {
            // The lost frames may have had the end of one message, and the beginning of another.
            self.assemblies = Default::default();
        }
        let (content, bulky) = (frame.slice(HEADER_BYTES..), self.bulky.as_mut());
        let envelopes = envelopes(content, self.format, Some(&mut self.assemblies), notices, bulky)?;
        self.acknowledger.received(frame.len());
        (self.link, self.sequence) = (link, sequence);
        Ok(Some(envelopes))
    }
}

/// The maximum number of envelopes and log entries in a frame. Each takes a hundred bytes of memory
/// or more, however few it has in the frame. No member sends that many.
const ELEMENTS_MAX: usize = 1 << 18;

/// A smaller frame may share its allocation with other frames, or be much smaller than it.
const SHARED_BYTES_MIN: usize = 1 << 20;

/// Copies a message or a log entry out of its frame, unless it is large and fills nearly all of the frame.
///
/// A slice keeps its whole frame in memory, but the node's memory limits count only the length of the slice. That
/// matters for what the node holds for long, such as a waiting task, or an entry whose changes watchers may read.
fn unshared(part: Bytes, frame_bytes: usize) -> Bytes {
    if part.len() >= SHARED_BYTES_MIN.max(frame_bytes / 8 * 7) { part } else { Bytes::copy_from_slice(&part) }
}

/// Reads the content of a frame, or without `assemblies`, the message that fragments have brought.
fn envelopes(
    mut rest: Bytes,
    format: u16,
    mut assemblies: Option<&mut [Assembly; Lane::COUNT]>,
    notices: &mut Vec<Notice>,
    mut bulky: Option<&mut Vec<BulkyMessage>>,
) -> Result<Vec<Envelope>, FrameError> {
    let (is_large, mut elements) = (rest.len() > ELEMENTS_MAX, 0);
    let frame_bytes = rest.len();
    let own = |part| unshared(part, frame_bytes);
    let mut envelopes = Vec::new();
    while rest.has_remaining() {
        if rest.len() < ENVELOPE_HEADER_BYTES {
            return Err(FrameError("an envelope is cut short"));
        }
        let mut header = &rest[..];
        let (group, kind, length) = (GroupId(header.get_u32_le()), header.get_u8(), header.get_u32_le() as usize);
        if length > header.len() {
            return Err(FrameError("an envelope is cut short"));
        }
        if let Some(bulky) = bulky.as_mut().filter(|_| is_bulky(kind, length)) {
            bulky.push(BulkyMessage { bytes: own(rest.split_to(ENVELOPE_HEADER_BYTES + length)), format });
            continue;
        }
        rest.advance(ENVELOPE_HEADER_BYTES);
        if body::since(kind) > format {
            return Err(FrameError("an envelope of a later format than the link's"));
        }
        if is_large {
            elements += 1 + body::count_elements(kind, &rest[..length]);
            if elements > ELEMENTS_MAX {
                return Err(FrameError("too many envelopes or entries"));
            }
        }
        if let Some(lane) = Lane::of_kind(kind) {
            let assemblies = assemblies.take().ok_or(FrameError("a fragment that has no frame of its own"))?;
            if let Some(message) = assemblies[lane as usize].add(rest.split_to(length))? {
                envelopes.extend(self::envelopes(message, format, None, notices, bulky.as_deref_mut())?);
            }
            continue;
        }
        if Notice::has_kind(kind) {
            notices.push(
                Notice::decode(group, kind, own(rest.split_to(length))).map_err(|error| FrameError(error.text()))?,
            );
            continue;
        }
        let body: Body = body::decode(kind, rest.split_to(length), own).map_err(FrameError)?;
        if body::format(&body) > format {
            return Err(FrameError("an envelope with what came with a later format than the link's"));
        }
        envelopes.push(Envelope { group, body });
    }
    Ok(envelopes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{Body, Envelope};

    fn ack(transfer: u64) -> Envelope {
        Envelope { group: GroupId(3), body: Body::SnapshotAck { transfer, chunk: 1, accepted: true } }
    }

    fn frame(link: u64, sequence: u64, envelopes: &[Envelope]) -> Bytes {
        let mut out = Vec::new();
        encode(link, sequence, envelopes, &mut out);
        out.into()
    }

    #[test]
    fn a_frame_is_read_once_and_in_order() {
        let mut reader = FrameReader::default();
        let sent = vec![ack(1), ack(2)];
        assert_eq!(reader.receive(frame(1, 1, &sent), &mut Vec::new()), Ok(Some(sent.clone())));
        assert_eq!(reader.receive(frame(1, 1, &sent), &mut Vec::new()), Ok(None));
        assert_eq!(reader.receive(frame(1, 3, &sent), &mut Vec::new()), Ok(Some(sent.clone())));
        assert_eq!(reader.receive(frame(1, 2, &sent), &mut Vec::new()), Ok(None), "late");
        assert_eq!(
            reader.receive(frame(2, 1, &sent), &mut Vec::new()),
            Ok(Some(sent.clone())),
            "a new link counts anew"
        );
        assert_eq!(reader.receive(frame(1, 9, &sent), &mut Vec::new()), Ok(None), "of an older link");
    }

    #[test]
    fn only_a_message_that_fills_its_frame_keeps_it_in_memory() {
        let append = |sizes: &[usize]| {
            let entry = |&size| raft::eraftpb::Entry { data: vec![7; size].into(), ..Default::default() };
            let message = raft::eraftpb::Message { entries: sizes.iter().map(entry).collect(), ..Default::default() };
            Envelope { group: GroupId(1), body: Body::Raft(crate::raft::message::forged_message(message)) }
        };
        let put = |size| {
            let key = drey_types::name::Key::unchecked("key".into());
            let value = vec![7; size].into();
            let write =
                drey_types::operation::Write::Put { key, value, ttl_ms: None, condition: None, return_previous: false };
            let command =
                drey_types::operation::Command { bucket: drey_types::name::BucketName::DEFAULT, id: None, write };
            Envelope { group: GroupId(2), body: Body::Forward { id: 1, deadline_in_ms: 1, command: command.into() } }
        };
        let is_kept = |sent: &[Envelope], index: usize| {
            let frame = frame(1, 1, sent);
            let mut received =
                FrameReader::default().receive(frame.clone(), &mut Vec::new()).expect("a frame").expect("a new one");
            assert!(received == sent);
            let _message = received.swap_remove(index);
            drop(received);
            !frame.is_unique()
        };
        let large = SHARED_BYTES_MIN;
        assert!(is_kept(&[append(&[large]), put(9)], 0) && is_kept(&[append(&[9]), put(large)], 1));
        assert!(!is_kept(&[append(&[large]), put(9)], 1) && !is_kept(&[append(&[9]), put(large)], 0));
        assert!(!is_kept(&[append(&[large, large])], 0), "each entry may outlive the others");
        assert!(!is_kept(&[put(9)], 0), "a small frame shares its allocation with others");
    }

    #[test]
    fn a_bulky_reply_is_left_to_the_caller() {
        let results = vec![drey_types::operation::OpResult::default(); 100_000];
        let reply = Ok(drey_types::operation::Reply::Batch { version: drey_types::Version(1), results });
        let bulky = Envelope { group: GroupId(1), body: Body::ForwardReply { id: 1, reply } };
        let mut reader = FrameReader::leaving_bulky(FORMAT);
        let sent = frame(1, 1, &[ack(1), bulky.clone(), bulky.clone(), ack(2)]);
        assert_eq!(reader.receive(sent.clone(), &mut Vec::new()), Ok(Some(vec![ack(1), ack(2)])));
        assert!(sent.is_unique(), "neither reply keeps the other one in memory");
        let decoded: Vec<_> = reader.take_bulky().into_iter().map(BulkyMessage::decode).collect();
        assert_eq!(decoded, [Ok(vec![bulky.clone()]), Ok(vec![bulky])]);
    }

    #[test]
    fn a_frame_that_would_grow_a_hundredfold_is_refused() {
        let empty_entries = Bytes::from([0x3a, 0].repeat(ELEMENTS_MAX / 2 - 1));
        let body = Body::Raft(crate::raft::Message::decode(empty_entries).expect("it is protobuf"));
        let read = |count| {
            let envelopes = vec![Envelope { group: GroupId(1), body: body.clone() }; count];
            FrameReader::default().receive(frame(1, 1, &envelopes), &mut Vec::new()).map(drop)
        };
        assert_eq!((read(2), read(3)), (Ok(()), Err(FrameError("too many envelopes or entries"))));
    }

    #[test]
    fn any_flipped_bit_and_any_cut_is_noticed() {
        let whole = frame(1, 1, &[ack(1)]);
        for bit in 0..whole.len() * 8 {
            let mut damaged = whole.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(FrameReader::default().receive(damaged.into(), &mut Vec::new()).is_err(), "bit {bit}");
        }
        for length in 0..whole.len() {
            assert!(FrameReader::default().receive(whole.slice(..length), &mut Vec::new()).is_err());
        }
    }
}
