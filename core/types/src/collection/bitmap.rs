//! Bitmaps: strings that are too long to be rewritten for each bit. The key of a chunk is its offset,
//! big-endian. Missing bytes are zero, and the last chunk ends where the string ends.

use std::ops::Range;

use bytes::{Buf, Bytes};

use super::edit::Edit;
use super::tree::Target;
use super::{Cell, Collection, ELEMENTS, Pages, Result};
use crate::error::Error;
use crate::limits::BITMAP_BYTES_MAX;

pub const CHUNK_BYTES: usize = 960;

/// New bytes for a part of a chunk. So the log gets what a command changes, and not the chunk around it.
#[derive(Clone, Copy)]
pub struct Patch<'a> {
    pub key: &'a [u8],
    pub offset: usize,
    pub bytes: &'a [u8],
}

impl Patch<'_> {
    pub(super) fn applied_to(self, chunk: Option<Bytes>) -> Cell {
        let (mut chunk, end) = (chunk.map(Vec::from).unwrap_or_default(), self.offset + self.bytes.len());
        chunk.resize(chunk.len().max(end), 0);
        chunk[self.offset..end].copy_from_slice(self.bytes);
        Cell { key: Bytes::copy_from_slice(self.key), value: chunk.into() }
    }
}

fn key_of(offset: usize) -> [u8; 4] {
    (offset as u32).to_be_bytes()
}

pub(super) fn key_of_chunk_with(offset: usize) -> [u8; 4] {
    key_of(offset - offset % CHUNK_BYTES)
}

pub(super) fn offset_of(chunk: &Cell) -> usize {
    (&chunk.key[..]).try_get_u32().unwrap_or_default() as usize
}

impl<P: Pages> Collection<P> {
    /// Returns the length of a bitmap in bytes.
    pub fn byte_len(&self) -> Result<usize> {
        let last = self.cells(self.len().saturating_sub(1)..self.len())?;
        Ok(last.first().map_or(0, |chunk| offset_of(chunk) + chunk.value.len()))
    }

    /// Returns bytes of a bitmap. Those after its end are zero.
    pub fn read_bytes(&self, range: Range<usize>) -> Result<Vec<u8>> {
        let rank = |offset| self.rank_in(ELEMENTS, &key_of(offset));
        let mut bytes = vec![0; range.len()];
        for chunk in self.cells(rank(range.start - range.start % CHUNK_BYTES)?..rank(range.end)?)? {
            let offset = offset_of(&chunk);
            let (start, end) = (offset.max(range.start), (offset + chunk.value.len()).min(range.end));
            if start < end {
                bytes[start - range.start..end - range.start]
                    .copy_from_slice(&chunk.value[start - offset..end - offset]);
            }
        }
        Ok(bytes)
    }

    /// Overwrites bytes of a bitmap, which grows if it is shorter.
    pub fn write_bytes(&mut self, mut offset: usize, mut rest: &[u8]) -> Result<()> {
        if offset.saturating_add(rest.len()) > BITMAP_BYTES_MAX {
            return Err(Error::invalid(format!(
                "string exceeds maximum allowed size: a bitmap may have {BITMAP_BYTES_MAX} bytes"
            ))
            .into());
        }
        while !rest.is_empty() {
            let (start, piece) = (offset % CHUNK_BYTES, rest.len().min(CHUNK_BYTES - offset % CHUNK_BYTES));
            let (key, piece) = (key_of(offset - start), rest.split_off(..piece).unwrap_or_default());
            offset += piece.len();
            let (chunk, patch) = (self.get(&key)?, Patch { key: &key, offset: start, bytes: piece });
            if chunk.is_none() && !rest.is_empty() && piece == &[0; CHUNK_BYTES][..piece.len()] {
                continue;
            }
            let whole = || Edit::Put(Target::Key, patch.applied_to(chunk));
            self.edit(ELEMENTS, if self.has_format_17 { Edit::Patch(patch) } else { whole() })?;
        }
        Ok(())
    }
}
