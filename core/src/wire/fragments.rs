//! Sends a large message in fragments, so that the other messages of its link go between them.
//!
//! ```text
//! fragment  size of the message u32 | offset u32 | bytes
//! ```
//! A fragment has the header of an envelope, and a frame of its own. If one is lost, so is its message.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes};

use super::frame::FrameError;
use crate::knobs::Knob;
use crate::limits::{TASK_BYTES_MAX, TASK_REPLY_BYTES_MAX};
use crate::machine::Portions;
use crate::storage_jobs::RECORD_VALUE_BYTES_MAX;
use crate::types::GroupId;

/// The kind in the header of a fragment.
pub(super) const KIND: u8 = 35;
/// A larger message is sent in fragments.
const WHOLE_BYTES_MAX: usize = 4 << 20;
const FRAGMENT_BYTES: usize = 512 << 10;
/// The largest message is a chunk of a snapshot.
const MESSAGE_BYTES_MAX: usize = RECORD_VALUE_BYTES_MAX + (16 << 20);
const _: () = assert!(MESSAGE_BYTES_MAX > TASK_BYTES_MAX + (1 << 20) && TASK_BYTES_MAX > TASK_REPLY_BYTES_MAX);
/// The size of the waiting messages above which further ones are lost.
const WAITING_BYTES_MAX: usize = 128 << 20;

pub(super) fn are_needed_for(message_bytes: usize) -> bool {
    message_bytes > Knob::FragmentBytes.or(WHOLE_BYTES_MAX)
}

/// Names a chunk of a snapshot. A group sends only one at a time, and again while it is not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ChunkName {
    pub group: GroupId,
    pub transfer: u64,
    pub chunk: u64,
}

/// The large messages that wait for a link.
#[derive(Debug, Default)]
pub(super) struct Fragmenter {
    messages: VecDeque<(Portions, Option<ChunkName>)>,
    bytes: usize,
}

impl Fragmenter {
    /// Takes a message with its header, unless too many wait.
    pub(super) fn push(&mut self, message: Portions) -> Option<()> {
        self.push_named(message, None).map(drop)
    }

    /// Like [`Fragmenter::push`], and returns the bytes that wait. A chunk replaces the former one of its group,
    /// and waits only once. On a slow link, their copies would pile up until no chunk arrives in time.
    pub(super) fn push_named(&mut self, message: Portions, name: Option<ChunkName>) -> Option<&[u8]> {
        if let Some(name) = name {
            self.messages.retain(|(_, other)| other.is_none_or(|other| other.group != name.group || other == name));
            self.bytes = self.messages.iter().map(|(message, _)| message.len()).sum();
            if let Some(at) = self.messages.iter().position(|(_, other)| *other == Some(name)) {
                return Some(self.messages[at].0.encoded());
            }
        }
        if self.bytes > WAITING_BYTES_MAX || message.len() > MESSAGE_BYTES_MAX {
            return None;
        }
        self.bytes += message.len();
        self.messages.push_back((message, name));
        self.messages.back().map(|(message, _)| message.encoded())
    }

    /// Returns the size of the next fragment, or 0 if there is none.
    pub(super) fn next_bytes(&self) -> usize {
        let rest = self.messages.front().map_or(0, |(message, _)| message.len() - message.offset());
        rest.min(Knob::FragmentBytes.or(FRAGMENT_BYTES))
    }

    /// Appends the next fragment, which must exist.
    pub(super) fn put_next(&mut self, out: &mut Vec<u8>) {
        let (bytes, message) = (self.next_bytes(), &mut self.messages[0].0);
        out.put_u32_le(message.len() as u32);
        out.put_u32_le(message.offset() as u32);
        out.put_slice(&message.peek(bytes));
        message.advance(bytes);
        if let Some((sent, _)) = self.messages.pop_front_if(|(message, _)| message.offset() == message.len()) {
            self.bytes -= sent.len();
        }
    }
}

/// The fragments of a message that have arrived.
#[derive(Clone, Debug, Default)]
pub(super) struct Assembly {
    bytes: Vec<u8>,
    /// The size of the whole message.
    size: usize,
}

impl Assembly {
    /// Takes a fragment. The last one returns the message.
    pub(super) fn add(&mut self, mut fragment: Bytes) -> Result<Option<Bytes>, FrameError> {
        let mut number = || fragment.try_get_u32_le().map_err(|_| FrameError("a fragment is cut short"));
        let (size, offset) = (number()? as usize, number()? as usize);
        if size > MESSAGE_BYTES_MAX || offset + fragment.len() > size {
            return Err(FrameError("a fragment is outside of its message"));
        }
        if offset == 0 {
            *self = Assembly { bytes: Vec::with_capacity(size), size };
        } else if (size, offset) != (self.size, self.bytes.len()) {
            *self = Assembly::default();
            return Ok(None);
        }
        self.bytes.extend_from_slice(&fragment);
        Ok((self.bytes.len() == size).then(|| std::mem::take(self).bytes.into()))
    }
}
