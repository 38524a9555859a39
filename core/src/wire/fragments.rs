//! Sends a large message in fragments, so that the other messages of its link go between them.
//!
//! ```text
//! fragment  size of the message u32 | offset u32 | bytes
//! ```
//! A fragment has the header of an envelope, and a frame of its own. If one is lost, so is its message.

use bytes::{Buf, BufMut, Bytes};
use drey_types::knobs::Knob;
use drey_types::limits::{TASK_BYTES_MAX, TASK_REPLY_BYTES_MAX};

use super::frame::FrameError;
use crate::storage_jobs::RECORD_VALUE_BYTES_MAX;

/// A larger message is always sent in fragments.
const WHOLE_BYTES_MAX: usize = 4 << 20;
const FRAGMENT_BYTES_MAX: usize = 512 << 10;
/// The largest message is a chunk of a snapshot.
pub(super) const MESSAGE_BYTES_MAX: usize = RECORD_VALUE_BYTES_MAX + (16 << 20);
const _: () = assert!(MESSAGE_BYTES_MAX > TASK_BYTES_MAX + (1 << 20) && TASK_BYTES_MAX > TASK_REPLY_BYTES_MAX);

/// Each lane carries the fragments of one message at a time, which bounds the memory of the receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    /// For a message that is cut only because its link has no room for all of it.
    Usual,
    /// For a message that always needs fragments.
    Large,
}

impl Lane {
    pub(super) const COUNT: usize = 2;

    pub(super) fn of(message_bytes: usize) -> Lane {
        if are_needed_for(message_bytes) { Lane::Large } else { Lane::Usual }
    }

    /// Returns the kind in the header of its fragments.
    pub(super) fn kind(self) -> u8 {
        match self {
            Lane::Usual => 38,
            Lane::Large => 35,
        }
    }

    pub(super) fn of_kind(kind: u8) -> Option<Lane> {
        [Lane::Usual, Lane::Large].into_iter().find(|lane| lane.kind() == kind)
    }
}

pub(super) fn are_needed_for(message_bytes: usize) -> bool {
    message_bytes > Knob::FragmentBytes.or(WHOLE_BYTES_MAX)
}

/// Returns the size of the largest fragment.
pub(super) fn bytes_max() -> usize {
    Knob::FragmentBytes.or(FRAGMENT_BYTES_MAX)
}

/// Appends a fragment without its header.
pub(super) fn put(message_bytes: usize, offset: usize, bytes: &[u8], out: &mut Vec<u8>) {
    out.put_u32_le(message_bytes as u32);
    out.put_u32_le(offset as u32);
    out.put_slice(bytes);
}

/// The fragments of a message that have arrived.
#[derive(Clone, Debug, Default)]
pub(super) struct Assembly {
    bytes: Vec<u8>,
    /// The size of the whole message.
    size: usize,
}

impl Assembly {
    /// Returns whether it waits for further fragments.
    pub(super) fn is_open(&self) -> bool {
        self.size > 0
    }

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
