//! The outbox of a link to a peer: envelopes that wait to be sent, in frames. It is bounded.
//! Envelopes that exceed the limit are lost, and so are all envelopes while there is no link. Raft
//! tolerates that. When a link breaks, everything that waits for it is lost too.
//!
//! With flow control, control messages such as heartbeats and votes go into the next frame. Other messages do so only
//! while the link's window has room, and otherwise wait in their flow.

use bytes::Bytes;
use drey_types::format::{FORMAT_WITH_BOUNDS, FORMAT_WITH_FLOW_CONTROL};
use drey_types::limits::{ENTRY_BYTES_MAX, FRAME_BYTES_MAX};
use drey_types::mutation::{Mutation, is_on};
use drey_types::operation::Command;
use drey_types::small_limits::{REPLY_BYTES_MAX, TASK_BYTES_MAX, TASK_REPLY_BYTES_MAX};

use super::flows::{Flow, Flows, Name, Packing, Slice, Waiting};
use super::read::READ_BYTES_MAX;
use super::send_window::{Liveness, SendWindow, quantum_bytes};
use super::{Notice, body, fragments, frame};
use crate::wire::envelope::{Body, Envelope};

/// The maximum size of the waiting frames, in bytes.
pub const OUTBOX_BYTES_MAX: usize = 32 << 20;
/// A frame that is longer accepts no more envelopes.
const FRAME_BYTES_FULL: usize = 4 << 20;
/// A larger message that must wait takes the buffer of the frames with it.
const COPIED_BYTES_MAX: usize = 64 << 10;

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
    /// What the last frame has.
    packing: Packing,
    flows: Flows,
    /// `None` on a link without flow control. There, only large messages wait in flows.
    window: Option<SendWindow>,
    has_sent_fragment: bool,
}

impl Default for Outbox {
    fn default() -> Outbox {
        Outbox::bounded(OUTBOX_BYTES_MAX)
    }
}

impl Outbox {
    /// Creates an outbox that accepts envelopes while at most `bytes_max` bytes wait.
    pub fn bounded(bytes_max: usize) -> Outbox {
        Outbox {
            bytes_max,
            link: None,
            sequence: 0,
            bytes: Vec::new(),
            open: None,
            packing: Packing::WithEnvelopes,
            flows: Flows::default(),
            window: None,
            has_sent_fragment: false,
        }
    }

    /// A new link is up, with this number and this format. Its frames are counted from 1.
    pub fn up(&mut self, link: u64, format: u16) {
        self.down();
        self.link = Some((link, format));
    }

    /// Like [`Outbox::up`], for a caller that passes on the receiver's acknowledgements, checks the link regularly,
    /// and takes frames with [`Outbox::take_at`].
    pub fn up_with_flow_control(&mut self, link: u64, format: u16) {
        self.up(link, format);
        let has_window = format >= FORMAT_WITH_FLOW_CONTROL && !is_on(Mutation::HeartbeatsWaitBehindData);
        self.window = has_window.then(SendWindow::default);
    }

    /// The link broke.
    pub fn down(&mut self) {
        *self = Outbox::bounded(self.bytes_max);
    }

    /// Whether there is a link.
    pub fn is_up(&self) -> bool {
        self.link.is_some()
    }

    /// The size of the waiting frames, in bytes. Of large messages, only the next fragment counts.
    pub fn waiting_bytes(&self) -> usize {
        self.bytes.len() + self.flows.waiting_bytes()
    }

    /// Returns whether a message waits in a flow.
    pub fn has_fragments(&self) -> bool {
        !self.flows.is_empty()
    }

    /// Returns whether a message has left in fragments since the last call, which shows a link under heavy load.
    pub fn take_sign_of_load(&mut self) -> bool {
        std::mem::take(&mut self.has_sent_fragment)
    }

    /// Returns whether [`Outbox::take_at`] has anything to take.
    pub fn is_due(&self) -> bool {
        !self.bytes.is_empty() || (!self.flows.is_empty() && self.room() > 0)
    }

    /// Takes the receiver's acknowledgement of all frames up to this one.
    pub fn acknowledged(&mut self, sequence: u64, now_ms: u64) {
        self.window.iter_mut().for_each(|window| window.acknowledged(sequence, now_ms));
    }

    /// Returns whether the link still delivers, and adds an empty frame if that is in doubt. The caller does this once
    /// for each [`check_every_ms`](super::route::check_every_ms), and closes a link that does not deliver.
    pub fn check(&mut self) -> bool {
        let liveness = self.window.as_mut().map(SendWindow::check);
        if liveness == Some(Liveness::Silent) && self.bytes.is_empty() {
            self.open_frame(Packing::WithEnvelopes);
        }
        liveness != Some(Liveness::Dead)
    }

    /// Adds an envelope to the last frame, or to a new one. Returns the frame's number on its link,
    /// and the encoded envelope.
    pub fn add(&mut self, envelope: &Envelope) -> Result<(u64, &[u8]), SendError> {
        let is_chunk = matches!(envelope.body, Body::SnapshotChunk { .. });
        self.check_room(body::format(&envelope.body), self.bytes_max)?;
        let start = self.begin_message(if is_chunk { Packing::Alone } else { Packing::WithEnvelopes });
        frame::put_envelope(envelope, &mut self.bytes);
        // The messages of Raft are bounded, and without flow control they keep their order.
        let may_wait = self.window.is_some() || !matches!(envelope.body, Body::Raft(_));
        if may_wait && let Some(flow) = self.flow_to_wait_in(start, || Flow::of_envelope(envelope))? {
            return self.move_to_flow(start, flow, Name::of(&envelope.body));
        }
        Ok((self.sequence, &self.bytes[start.message..]))
    }

    /// Like [`Outbox::add`]. A large forwarded write is encoded only when its fragments are taken.
    pub fn add_owned(&mut self, envelope: Envelope) -> Result<(), SendError> {
        let is_readable =
            |command: &Command| self.link.is_some_and(|(_, format)| format >= FORMAT_WITH_BOUNDS.max(command.format()));
        match envelope.body {
            Body::Forward { id, deadline_in_ms, command }
                if fragments::are_needed_for(command.encoded_len()) && is_readable(&command) =>
            {
                let bytes = frame::forward_in_portions(envelope.group, (id, deadline_in_ms), command);
                let message = Waiting { bytes, packing: Packing::Alone, name: None };
                self.flows.push(Flow::Large, message, self.bytes_max).map(drop).ok_or(SendError::Full)
            }
            _ => self.add(&envelope).map(drop),
        }
    }

    /// Adds a notice. Notices leave half of the outbox to the messages of Raft.
    pub fn push_notice(&mut self, notice: &Notice) -> Result<(), SendError> {
        self.check_room(body::since(notice.group_and_kind().1), self.bytes_max / 2)?;
        let is_large = matches!(notice, Notice::Task(message) if message.reply_bytes() > TASK_BYTES_MAX);
        let start = self.begin_message(if is_large { Packing::Alone } else { Packing::WithNotices });
        frame::encode_notice(notice, &mut self.bytes);
        match self.flow_to_wait_in(start, || Flow::of_notice(notice))? {
            Some(flow) => self.move_to_flow(start, flow, None).map(drop),
            None => Ok(()),
        }
    }

    /// Fails if the link cannot take a message of this format, or if its frames have more than `bytes_max` bytes.
    fn check_room(&self, needed_format: u16, bytes_max: usize) -> Result<(), SendError> {
        let (_, format) = self.link.ok_or(SendError::NoLink)?;
        if needed_format > format {
            return Err(SendError::Unreadable);
        }
        if self.bytes.len() > bytes_max { Err(SendError::Full) } else { Ok(()) }
    }

    /// Returns how many more bytes the frames may have before they are taken.
    fn room(&self) -> usize {
        self.window.as_ref().map_or(usize::MAX, |window| window.room().saturating_sub(self.bytes.len()))
    }

    /// Returns the flow in which the last message must wait, if it cannot stay in its frame. Fails if the link has no
    /// fragments, and the frame is too large.
    fn flow_to_wait_in(
        &mut self,
        start: Start,
        flow_of_message: impl FnOnce() -> Option<Flow>,
    ) -> Result<Option<Flow>, SendError> {
        let size = self.bytes.len() - start.message;
        let is_large = fragments::are_needed_for(size);
        if self.flows.is_empty() && !is_large && self.room() > 0 {
            return Ok(None);
        }
        if self.link.is_some_and(|(_, format)| format >= FORMAT_WITH_BOUNDS) {
            let Some(flow) = flow_of_message() else { return Ok(None) };
            let flow = flow.for_size(size);
            return Ok((self.window.is_some() || is_large || self.flows.has(flow)).then_some(flow));
        }
        if self.open.as_ref().is_some_and(|open| self.bytes.len() - open.start() > FRAME_BYTES_MAX) {
            self.bytes.truncate(start.message);
            return Err(SendError::Unreadable);
        }
        Ok(None)
    }

    /// Takes the last message out of its frame, and lets it wait.
    fn move_to_flow(&mut self, start: Start, flow: Flow, name: Option<Name>) -> Result<(u64, &[u8]), SendError> {
        let kept = start.new_frame.unwrap_or(start.message);
        // The shorter part is copied.
        let message = if self.bytes.len() - start.message > kept.max(COPIED_BYTES_MAX) {
            let others = self.bytes[..kept].to_vec();
            Bytes::from(std::mem::replace(&mut self.bytes, others).into_boxed_slice()).slice(start.message..)
        } else {
            let message = Bytes::copy_from_slice(&self.bytes[start.message..]);
            self.bytes.truncate(kept);
            message
        };
        if start.new_frame.is_some() {
            self.open = None;
            self.sequence -= 1;
        }
        let message = Waiting { bytes: message.into(), packing: self.packing, name };
        Ok((0, self.flows.push(flow, message, self.bytes_max).ok_or(SendError::Full)?))
    }

    /// Makes sure that the last frame can take a message, and returns where that begins.
    fn begin_message(&mut self, packing: Packing) -> Start {
        let has_room = |open: &frame::OpenFrame| self.bytes.len() - open.start() <= FRAME_BYTES_FULL;
        let fits = packing == self.packing && packing != Packing::Alone && self.open.as_ref().is_some_and(has_room);
        let new_frame = (!fits).then_some(self.bytes.len());
        if !fits {
            self.open_frame(packing);
        }
        Start { new_frame, message: self.bytes.len() }
    }

    fn open_frame(&mut self, packing: Packing) {
        let (link, _) = self.link.expect("only a link has frames");
        self.close();
        self.sequence += 1;
        self.packing = packing;
        self.open = Some(frame::begin(link, self.sequence, &mut self.bytes));
    }

    /// Moves the waiting frames into `out`, and reuses its memory for the next ones. Large messages take
    /// several calls, until [`Outbox::waiting_bytes`] is 0.
    pub fn take(&mut self, out: &mut Vec<u8>) {
        self.take_at(0, out);
    }

    /// Like [`Outbox::take`]. With flow control, it takes only what the window has room for.
    pub fn take_at(&mut self, now_ms: u64, out: &mut Vec<u8>) {
        self.take_from_flows();
        self.close();
        if let Some(window) = self.window.as_mut().filter(|_| !self.bytes.is_empty()) {
            window.sent(self.sequence, self.bytes.len(), now_ms);
        }
        out.clear();
        // Frees the memory that a burst has needed.
        out.shrink_to(FRAME_BYTES_FULL);
        std::mem::swap(&mut self.bytes, out);
    }

    /// Adds what waits to the frames: as much as the window allows, but only about a fragment, so that the caller can
    /// do other work before the next one.
    fn take_from_flows(&mut self) {
        let burst_bytes = self.window.as_ref().map_or(usize::MAX, SendWindow::burst_bytes);
        let until = self.bytes.len() + fragments::bytes_max().min(burst_bytes);
        let quantum = self.window.is_some().then(quantum_bytes);
        while self.bytes.len() < until && self.room() > 0 {
            match self.flows.next(self.room().min(burst_bytes), quantum) {
                Some(Slice::Whole(bytes, packing)) => {
                    self.begin_message(packing);
                    self.bytes.extend_from_slice(&bytes);
                }
                Some(Slice::Fragment { lane, message_bytes, offset, bytes }) => {
                    self.has_sent_fragment = true;
                    self.open_frame(Packing::Alone);
                    frame::put_fragment(lane, message_bytes, offset, &bytes, &mut self.bytes);
                }
                None => return,
            }
        }
    }

    fn close(&mut self) {
        if let Some(open) = self.open.take() {
            frame::finish(open, &mut self.bytes);
        }
    }
}

/// Where the last message begins in the waiting frames, and its frame if that was opened for it.
#[derive(Clone, Copy)]
struct Start {
    new_frame: Option<usize>,
    message: usize,
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
