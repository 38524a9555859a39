//! Encodes a large command while its bytes are taken. All at once, that would hold up the shard for long.

use std::sync::Arc;

use bytes::Bytes;

use crate::codec::SPARE_BYTES;
use crate::encoding::writes::command_writer::Bookmark;
use crate::knobs::Knob;
use crate::operation::Command;

/// A portion has the bytes for so many slices.
const SLICES_PER_PORTION: usize = 16;

/// Some bytes, which a command can follow.
#[derive(Debug)]
pub struct Portions {
    /// With the number of its bytes that were encoded.
    command: Option<(Arc<Command>, usize, Bookmark)>,
    /// The bytes from `offset` on, as far as they were encoded.
    next: Bytes,
    offset: usize,
    len: usize,
}

impl From<Bytes> for Portions {
    fn from(bytes: Bytes) -> Portions {
        Portions { command: None, offset: 0, len: bytes.len(), next: bytes }
    }
}

impl Portions {
    /// `len` is the size of both.
    pub fn of_command(head: Vec<u8>, command: Arc<Command>, len: usize) -> Portions {
        Portions { command: Some((command, 0, Bookmark::default())), next: head.into(), offset: 0, len }
    }

    #[expect(clippy::len_without_is_empty, reason = "it is a size in bytes")]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns the number of bytes before the next slice.
    pub fn offset(&self) -> usize {
        self.offset
    }

    /// Returns the bytes from the offset on, as far as they are encoded.
    pub fn encoded(&self) -> &[u8] {
        &self.next
    }

    /// Returns the next slice. Only the last one has fewer bytes.
    pub fn peek(&mut self, bytes: usize) -> Bytes {
        let bytes = bytes.min(self.len - self.offset);
        if let Some((command, encoded_bytes, bookmark)) = self.command.as_mut().filter(|_| self.next.len() < bytes) {
            let wanted = bytes * Knob::SlicesPerPortion.or(SLICES_PER_PORTION);
            let mut portion = Vec::with_capacity((2 * wanted).min(self.len - self.offset) + SPARE_BYTES);
            portion.extend_from_slice(&self.next);
            command.encode_portion(*encoded_bytes..*encoded_bytes + wanted, bookmark, &mut portion);
            *encoded_bytes += portion.len() - self.next.len();
            self.next = portion.into();
        }
        self.next.slice(..bytes)
    }

    /// Passes the slice that [`Portions::peek`] has returned.
    pub fn advance(&mut self, bytes: usize) {
        self.next = self.next.slice(bytes..);
        self.offset += bytes;
    }
}
