//! The outbox of a link to a peer: envelopes that wait to be sent, in frames. It is bounded.
//! Envelopes that exceed the limit are lost, and so are all envelopes while there is no link. Raft
//! tolerates that. When a link breaks, everything that waits for it is lost too.

use bytes::Bytes;

use super::format::FORMAT_WITH_BOUNDS;
use super::fragments::{self, ChunkName, Fragmenter};
use super::read::READ_BYTES_MAX;
use super::{Notice, body, frame};
use crate::limits::{ENTRY_BYTES_MAX, FRAME_BYTES_MAX};
use crate::operation::typed::Command;
use crate::small_limits::{REPLY_BYTES_MAX, TASK_BYTES_MAX, TASK_REPLY_BYTES_MAX};
use crate::wire::envelope::{Body, Envelope};

/// The maximum size of the waiting frames, in bytes.
pub const OUTBOX_BYTES_MAX: usize = 32 << 20;
/// A frame that is longer accepts no more envelopes.
const FRAME_BYTES_FULL: usize = 4 << 20;

// A frame that still accepts envelopes may get the largest ones that need no fragments: a read, an
// entry, or the reply to a forwarded request.
const _: () = assert!(FRAME_BYTES_FULL + READ_BYTES_MAX + ENTRY_BYTES_MAX + REPLY_BYTES_MAX < FRAME_BYTES_MAX);
const _: () = assert!(FRAME_BYTES_FULL + TASK_BYTES_MAX + (1 << 20) < FRAME_BYTES_MAX);
// A larger reply begins a frame.
const _: () = assert!(TASK_REPLY_BYTES_MAX + (1 << 20) <= FRAME_BYTES_MAX);

/// Why an envelope cannot be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendError {
    /// There is no link.
    NoLink,
    /// The maximum number of bytes is waiting.
    Full,
    /// The peer cannot read it: it runs an older version.
    Unreadable,
}

/// The sending side of a link.
#[derive(Debug)]
pub struct Outbox {
    bytes_max: usize,
    /// The link's number and its format.
    link: Option<(u64, u16)>,
    sequence: u64,
    /// The waiting frames. The last one may still accept envelopes.
    bytes: Vec<u8>,
    open: Option<frame::OpenFrame>,
    /// Whether the last frame has notices. They share no frame with entries.
    has_notices: bool,
    fragmenter: Fragmenter,
    /// Whether a question may wait among the fragments. Later ones must not overtake it.
    has_large_question: bool,
}

impl Default for Outbox {
    fn default() -> Outbox {
        Outbox::bounded(OUTBOX_BYTES_MAX)
    }
}

impl Outbox {
    /// Creates an outbox that accepts envelopes while at most `bytes_max` bytes wait.
    pub fn bounded(bytes_max: usize) -> Outbox {
        let (bytes, fragmenter) = Default::default();
        Outbox {
            bytes_max,
            link: None,
            sequence: 0,
            bytes,
            open: None,
            has_notices: false,
            fragmenter,
            has_large_question: false,
        }
    }

    /// A new link is up, with this number and this format. Its frames are counted from 1.
    pub fn up(&mut self, link: u64, format: u16) {
        self.down();
        self.link = Some((link, format));
    }

    /// The link broke.
    pub fn down(&mut self) {
        (self.link, self.sequence, self.open) = (None, 0, None);
        (self.bytes, self.fragmenter) = Default::default();
    }

    /// Whether there is a link.
    pub fn is_up(&self) -> bool {
        self.link.is_some()
    }

    /// The size of the waiting frames, in bytes. Of large messages, only the next fragment counts.
    pub fn waiting_bytes(&self) -> usize {
        self.bytes.len() + self.fragmenter.next_bytes()
    }

    /// Returns whether a large message is not sent completely.
    #[doc(hidden)]
    pub fn has_fragments(&self) -> bool {
        self.fragmenter.next_bytes() > 0
    }

    /// Adds an envelope to the last frame, or to a new one. Returns the frame's number on its link,
    /// and the encoded envelope.
    #[doc(hidden)]
    pub fn add(&mut self, envelope: &Envelope) -> Result<(u64, &[u8]), SendError> {
        // The receiver keeps entries for long, and each of them keeps the memory of its whole
        // frame.
        let chunk = match envelope.body {
            Body::SnapshotChunk { transfer, chunk, .. } => Some(ChunkName { group: envelope.group, transfer, chunk }),
            _ => None,
        };
        let is_alone = chunk.is_some();
        self.open_frame(body::format(&envelope.body), is_alone || self.has_notices)?;
        self.has_notices = false;
        let start = self.bytes.len();
        frame::put_envelope(envelope, &mut self.bytes);
        // The messages of Raft are bounded, and keep their order.
        if !matches!(envelope.body, Body::Raft(_))
            && let Some(message) = self.take_if_large(start, false)?
        {
            return Ok((self.sequence, self.fragmenter.push_named(message.into(), chunk).ok_or(SendError::Full)?));
        }
        if is_alone {
            self.close();
        }
        Ok((self.sequence, &self.bytes[start..]))
    }

    /// Like [`Outbox::add`]. A large forwarded write is encoded only when its fragments are taken.
    #[doc(hidden)]
    pub fn add_owned(&mut self, envelope: Envelope) -> Result<(), SendError> {
        let is_readable =
            |command: &Command| self.link.is_some_and(|(_, format)| format >= FORMAT_WITH_BOUNDS.max(command.format()));
        match envelope.body {
            Body::Forward { id, deadline_in_ms, command }
                if fragments::are_needed_for(command.encoded_len()) && is_readable(&command) =>
            {
                let message = frame::forward_in_portions(envelope.group, (id, deadline_in_ms), command);
                self.fragmenter.push(message).ok_or(SendError::Full)
            }
            _ => self.add(&envelope).map(drop),
        }
    }

    /// Adds a notice. Notices leave half of the outbox to the messages of Raft.
    pub fn push_notice(&mut self, notice: &Notice) -> Result<(), SendError> {
        if self.bytes.len() > self.bytes_max / 2 {
            return Err(SendError::Full);
        }
        let is_large = matches!(notice, Notice::Task(message) if message.reply_bytes() > TASK_BYTES_MAX);
        self.open_frame(super::body::since(notice.group_and_kind().1), !self.has_notices || is_large)?;
        self.has_notices = true;
        let start = self.bytes.len();
        frame::encode_notice(notice, &mut self.bytes);
        let is_question = matches!(notice, Notice::Question(..));
        self.has_large_question &= self.has_fragments();
        let Some(message) = self.take_if_large(start, is_question && self.has_large_question)? else { return Ok(()) };
        self.has_large_question |= is_question;
        self.fragmenter.push(message.into()).ok_or(SendError::Full)
    }

    /// Takes the last message, which begins at `start`, out of its frame if it needs fragments or must
    /// follow them. Fails if the link has none, and the frame is too large.
    fn take_if_large(&mut self, start: usize, follows_fragments: bool) -> Result<Option<Bytes>, SendError> {
        if !follows_fragments && !fragments::are_needed_for(self.bytes.len() - start) {
            return Ok(None);
        }
        if self.link.is_some_and(|(_, format)| format >= FORMAT_WITH_BOUNDS) {
            let others = self.bytes[..start].to_vec();
            let whole = std::mem::replace(&mut self.bytes, others).into_boxed_slice();
            return Ok(Some(Bytes::from(whole).slice(start..)));
        }
        if self.open.as_ref().is_some_and(|open| self.bytes.len() - open.start() > FRAME_BYTES_MAX) {
            self.bytes.truncate(start);
            return Err(SendError::Unreadable);
        }
        Ok(None)
    }

    /// Makes sure that there is a frame for a message of this format.
    fn open_frame(&mut self, needed_format: u16, needs_new: bool) -> Result<(), SendError> {
        let (link, format) = self.link.ok_or(SendError::NoLink)?;
        if needed_format > format {
            return Err(SendError::Unreadable);
        }
        if self.bytes.len() > self.bytes_max {
            return Err(SendError::Full);
        }
        let is_full = |open: &frame::OpenFrame| self.bytes.len() - open.start() > FRAME_BYTES_FULL;
        if needs_new || self.open.as_ref().is_none_or(is_full) {
            self.close();
            self.sequence += 1;
            self.open = Some(frame::begin(link, self.sequence, &mut self.bytes));
        }
        Ok(())
    }

    /// Moves the waiting frames into `out`, and reuses its memory for the next ones. Large messages take
    /// several calls, until [`Outbox::waiting_bytes`] is 0.
    pub fn take(&mut self, out: &mut Vec<u8>) {
        self.close();
        if let Some((link, _)) = self.link.filter(|_| self.has_fragments()) {
            self.sequence += 1;
            let open = frame::begin(link, self.sequence, &mut self.bytes);
            frame::put_fragment(&mut self.fragmenter, &mut self.bytes);
            frame::finish(open, &mut self.bytes);
        }
        out.clear();
        // Frees the memory that a burst has needed.
        out.shrink_to(FRAME_BYTES_FULL);
        std::mem::swap(&mut self.bytes, out);
    }

    fn close(&mut self) {
        if let Some(open) = self.open.take() {
            frame::finish(open, &mut self.bytes);
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::disk_space::DiskSpaceLevel;
    use crate::name::{BucketName, Key};
    use crate::operation::{BatchOp, Command, Write};
    use crate::storage_jobs::SnapshotMeta;
    use crate::types::{GroupId, NodeId};
    use crate::wire::format::{FORMAT, FORMAT_OLDEST};
    use crate::wire::frame::FrameReader;
    use crate::wire::{Body, Envelope};

    fn envelope(number: u32) -> Envelope {
        Envelope { group: GroupId(number), body: Body::Transfer { to: NodeId(7) } }
    }

    fn frames(mut bytes: Bytes) -> Vec<Bytes> {
        let mut frames = Vec::new();
        while let Some(header) = bytes.first_chunk::<{ frame::HEADER_BYTES }>() {
            frames.push(bytes.split_to(frame::HEADER_BYTES + frame::length(header).unwrap()));
        }
        frames
    }

    #[test]
    fn envelopes_come_out_in_order() {
        let (mut outbox, mut reader, mut bytes) = (Outbox::default(), FrameReader::default(), Vec::new());
        assert_eq!(outbox.push(&envelope(1)), Err(SendError::NoLink));
        outbox.up(5, FORMAT);
        for number in 1..=3 {
            outbox.push(&envelope(2 * number)).unwrap();
            outbox.push(&envelope(2 * number + 1)).unwrap();
            outbox.take(&mut bytes);
            let read: Vec<_> = frames(bytes.clone().into()).into_iter().map(|frame| reader.read(frame)).collect();
            assert_eq!(read, [Ok(Some(vec![envelope(2 * number), envelope(2 * number + 1)]))]);
        }
        outbox.take(&mut bytes);
        assert_eq!(bytes, [], "nothing is sent twice");
    }

    #[test]
    fn a_chunk_of_a_snapshot_has_its_own_frame() {
        let chunk = Envelope {
            group: GroupId(2),
            body: Body::SnapshotChunk {
                transfer: 1,
                meta: SnapshotMeta::default(),
                chunk: 0,
                last: false,
                data: Bytes::from_static(b"data"),
            },
        };
        let (mut outbox, mut reader, mut bytes) = (Outbox::default(), FrameReader::default(), Vec::new());
        outbox.up(5, FORMAT);
        let sent = [envelope(1), envelope(2), chunk.clone(), envelope(3), envelope(4)];
        for envelope in &sent {
            outbox.push(envelope).unwrap();
        }
        outbox.take(&mut bytes);
        let read: Vec<_> = frames(bytes.into()).into_iter().map(|frame| reader.read(frame).unwrap().unwrap()).collect();
        assert_eq!(read, [vec![envelope(1), envelope(2)], vec![chunk], vec![envelope(3), envelope(4)]]);
    }

    #[test]
    fn other_messages_go_between_the_fragments_of_a_large_one() {
        let chunk = |transfer| {
            let (meta, data) = (SnapshotMeta::default(), vec![transfer as u8; FRAME_BYTES_MAX].into());
            let body = Body::SnapshotChunk { transfer, meta, chunk: 0, last: false, data };
            Envelope { group: GroupId(transfer as u32), body }
        };
        let (mut outbox, mut reader, mut bytes) = (Outbox::default(), FrameReader::default(), Vec::new());
        outbox.up(5, FORMAT_WITH_BOUNDS - 1);
        assert_eq!(outbox.push(&chunk(0)).map(drop), Err(SendError::Unreadable));
        outbox.up(6, FORMAT);
        (1..=3).for_each(|transfer| _ = outbox.push(&chunk(transfer)).unwrap());
        let (mut large, mut turn) = (Vec::new(), 0);
        while outbox.waiting_bytes() > 0 {
            turn += 1;
            outbox.push(&envelope(turn)).unwrap();
            outbox.take(&mut bytes);
            assert!(bytes.len() < 1 << 20);
            // As many are lost as one message has.
            if !(10..43).contains(&turn) {
                let mut read =
                    frames(bytes.clone().into()).into_iter().flat_map(|it| reader.read(it).unwrap().unwrap());
                assert_eq!(read.next(), Some(envelope(turn)));
                large.extend(read);
            }
        }
        assert!(large == [chunk(3)]);
    }

    #[test]
    fn a_slow_link_sends_only_the_latest_chunk_of_a_group_and_that_once() {
        let chunk = |transfer| {
            let (meta, data) = (SnapshotMeta::default(), vec![7; 5 << 20].into());
            Envelope { group: GroupId(2), body: Body::SnapshotChunk { transfer, meta, chunk: 0, last: false, data } }
        };
        let (mut outbox, mut reader, mut bytes) = (Outbox::default(), FrameReader::default(), Vec::new());
        outbox.up(5, FORMAT);
        let (mut transfers, mut received) = ([1, 1, 2, 2, 2].into_iter(), Vec::new());
        while transfers.next().is_some_and(|it| outbox.push(&chunk(it)).is_ok()) || outbox.waiting_bytes() > 0 {
            outbox.take(&mut bytes);
            received.extend(frames(bytes.clone().into()).into_iter().flat_map(|it| reader.read(it).unwrap().unwrap()));
        }
        assert!(received == [chunk(2)]);
    }

    #[test]
    fn a_forwarded_write_arrives_whole_although_it_is_encoded_in_portions() {
        let put =
            |number| BatchOp::Put { key: Key::new("k").unwrap(), value: vec![number; 99_999].into(), ttl_ms: None };
        let write = Write::Batch { ops: (0..=255).map(put).collect() };
        let command = Command { bucket: BucketName::DEFAULT, id: None, write };
        let sent = Envelope { group: GroupId(2), body: Body::Forward { id: 3, deadline_in_ms: 4, command } };
        let (mut outbox, mut reader, mut bytes) = (Outbox::default(), FrameReader::default(), Vec::new());
        outbox.up(5, FORMAT);
        outbox.add_owned(sent.clone().into()).unwrap();
        let mut received = Vec::new();
        while outbox.waiting_bytes() > 0 {
            outbox.take(&mut bytes);
            received.extend(frames(bytes.clone().into()).into_iter().flat_map(|it| reader.read(it).unwrap().unwrap()));
        }
        assert!(received == [sent]);
    }

    #[test]
    fn no_question_overtakes_a_large_one() {
        let (mut outbox, mut reader, mut bytes) = (Outbox::default(), FrameReader::default(), Vec::new());
        outbox.up(5, FORMAT);
        let sent = [(1, 5 << 20), (2, 1)].map(|(number, size)| Notice::Question(number, vec![7; size].into()));
        sent.iter().for_each(|question| outbox.push_notice(question).unwrap());
        let mut received = Vec::new();
        while outbox.waiting_bytes() > 0 {
            outbox.take(&mut bytes);
            for frame in frames(bytes.clone().into()) {
                reader.receive(frame, &mut received).unwrap();
            }
        }
        assert!(received == sent);
    }

    #[test]
    fn a_broken_link_loses_waiting_frames_and_the_next_one_counts_from_1() {
        let (mut outbox, mut bytes) = (Outbox::default(), Vec::new());
        outbox.up(5, FORMAT);
        outbox.push(&envelope(1)).unwrap();
        outbox.down();
        assert_eq!((outbox.is_up(), outbox.waiting_bytes()), (false, 0));
        outbox.up(6, FORMAT);
        outbox.push(&envelope(2)).unwrap();
        outbox.take(&mut bytes);
        let mut alone = Vec::new();
        frame::encode(6, 1, &[envelope(2)], &mut alone);
        assert_eq!(bytes, alone);
    }

    #[test]
    fn an_older_peer_gets_no_message_that_it_cannot_read() {
        let (mut outbox, mut bytes) = (Outbox::default(), Vec::new());
        let disk_space = Envelope { group: GroupId(1), body: Body::DiskSpace(DiskSpaceLevel::Low) };
        outbox.up(1, FORMAT_OLDEST);
        assert_eq!(outbox.push(&disk_space), Err(SendError::Unreadable));
        outbox.push(&envelope(1)).unwrap();
        outbox.take(&mut bytes);
        assert_eq!(FrameReader::of(FORMAT_OLDEST).read(bytes.clone().into()).unwrap(), Some(vec![envelope(1)]));
        outbox.up(2, FORMAT);
        outbox.push(&disk_space).unwrap();
        outbox.take(&mut bytes);
        assert!(FrameReader::of(FORMAT_OLDEST).read(bytes.clone().into()).is_err());
        assert_eq!(FrameReader::default().read(bytes.clone().into()).unwrap(), Some(vec![disk_space]));
    }

    #[test]
    fn outbox_and_frames_are_bounded() {
        let mut outbox = Outbox::bounded(100);
        outbox.up(1, FORMAT);
        let accepted = (0..1_000).filter(|&number| outbox.push(&envelope(number)).is_ok()).count();
        assert!((1..100).contains(&accepted), "{accepted}");
        assert_eq!(outbox.push(&envelope(0)), Err(SendError::Full));
        outbox.take(&mut Vec::new());
        assert!(outbox.push(&envelope(0)).is_ok());

        let (mut outbox, mut bytes) = (Outbox::default(), Vec::new());
        outbox.up(1, FORMAT);
        while outbox.push(&envelope(0)).is_ok() {}
        outbox.take(&mut bytes);
        let frames = frames(bytes.into());
        assert_eq!(frames.len(), OUTBOX_BYTES_MAX.div_ceil(FRAME_BYTES_FULL));
        assert!(frames.iter().all(|frame| frame.len() < FRAME_BYTES_MAX));
    }
}
