//! The pieces of a command that is too large for one entry.
//!
//! ```text
//! piece  offset u32 | is last u8 | length u32 | bytes
//! ```
//! Applying a piece only stages it, as a record (`w`) under its offset. The last piece completes the command,
//! which its entry then applies like any other. So a large command takes effect at once, or never.
//!
//! A leader proposes one such command at a time, and abandons it only with its leadership. So the first entry
//! of a term discards the staged pieces.

use std::ops::ControlFlow;

use bytes::Bytes;
use drey_types::codec::{DecodeError, codec};
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::limits::{COMMAND_BYTES_MAX, KEPT_REPLY_BYTES_MAX};
use drey_types::store::{Read, StoreError};

use crate::Machine;
use crate::applier::Applier;
use crate::keys::{KIND_PIECE, take_number};
use crate::record::damaged;

/// The length of a piece without its bytes.
pub const PIECE_HEADER_BYTES: usize = 4 + 1 + 4;
/// The largest command with its receipts.
const JOINED_BYTES_MAX: usize = COMMAND_BYTES_MAX + 2 * KEPT_REPLY_BYTES_MAX;

#[derive(Clone, Debug)]
pub struct Piece {
    /// The size of the pieces before it.
    pub offset: u32,
    pub is_last: bool,
    pub bytes: Bytes,
}

codec! { struct Piece { offset, is_last, bytes } }

/// The staged pieces of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StagedPieces {
    offsets: Vec<u32>,
    bytes: usize,
}

impl StagedPieces {
    pub(crate) fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }

    fn add(&mut self, offset: u32, len: usize) {
        self.offsets.push(offset);
        self.bytes = offset as usize + len;
    }
}

/// Checks a record, and returns its offset. `key` is the part behind the kind.
pub fn check_piece_record(key: &[u8], piece: &[u8]) -> Result<u32, DecodeError> {
    match take_number(key) {
        Some((offset, [])) if offset.saturating_add(piece.len() as u64) <= JOINED_BYTES_MAX as u64 => Ok(offset as u32),
        _ => Err(DecodeError::Malformed("a piece that no write can have")),
    }
}

impl Machine {
    pub(crate) fn load_pieces(&mut self, reader: &dyn Read) -> Result<(), StoreError> {
        let (generation, mut loaded) = (self.generation(), Ok(()));
        let (start, end) = generation.kind_range(KIND_PIECE);
        reader.scan_borrowed(&start, &end, false, &mut |key, piece| {
            let offset = check_piece_record(&generation.suffix(key)[1..], piece).map_err(|error| damaged(key, error));
            loaded = offset.map(|offset| self.pieces.add(offset, piece.len()));
            if loaded.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        loaded
    }
}

impl Applier<'_> {
    /// Stages a piece. The last one returns the whole command instead.
    pub(crate) fn add_piece(&mut self, Piece { offset, is_last, bytes }: Piece) -> Result<Option<Bytes>, Failure> {
        let (generation, end) = (self.machine.generation(), offset as usize + bytes.len());
        if offset as usize != self.machine.pieces.bytes || bytes.is_empty() || end > JOINED_BYTES_MAX {
            // Only a faulty leader proposes such a piece.
            self.discard_pieces();
            return Err(Error::invalid("a piece of the write is missing").into());
        }
        if !is_last {
            self.machine.pieces.add(offset, bytes.len());
            self.put_record(generation.piece(offset), Some(bytes));
            return Ok(None);
        }
        let mut joined = Vec::with_capacity(end);
        for offset in &self.machine.pieces.offsets {
            joined.extend_from_slice(&self.find_kept(&generation.piece(*offset))?);
        }
        joined.extend_from_slice(&bytes);
        Ok(Some(joined.into()))
    }

    /// This spills nothing, so that the undo log gets no copy of the pieces.
    pub(crate) fn discard_pieces(&mut self) {
        for offset in std::mem::take(&mut self.machine.pieces).offsets {
            self.writes.insert(self.machine.generation().piece(offset), None);
        }
    }
}
