//! Bounded reads from a buffer that came from a disk or a peer. Slices share the buffer; nothing is
//! copied.

use bytes::{Buf, Bytes};
use thiserror::Error;

pub const TRUNCATED: DecodeError = DecodeError::Malformed("the bytes end too early");

/// The reason why bytes cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("{}", self.text())]
pub enum DecodeError {
    Malformed(&'static str),
    /// A newer program may have written the bytes.
    UnknownFormat(&'static str),
}

impl DecodeError {
    pub fn text(self) -> &'static str {
        let (DecodeError::Malformed(text) | DecodeError::UnknownFormat(text)) = self;
        text
    }
}

/// A position in a buffer. Numbers are little-endian.
#[derive(Clone)]
pub struct Cursor {
    rest: Bytes,
}

impl Cursor {
    pub fn new(bytes: Bytes) -> Cursor {
        Cursor { rest: bytes }
    }

    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        self.rest.try_get_u8().map_err(|_| TRUNCATED)
    }

    pub fn u16(&mut self) -> Result<u16, DecodeError> {
        self.rest.try_get_u16_le().map_err(|_| TRUNCATED)
    }

    pub fn u32(&mut self) -> Result<u32, DecodeError> {
        self.rest.try_get_u32_le().map_err(|_| TRUNCATED)
    }

    pub fn u64(&mut self) -> Result<u64, DecodeError> {
        self.rest.try_get_u64_le().map_err(|_| TRUNCATED)
    }

    /// Reads a byte that must be 0 or 1.
    pub fn bool(&mut self) -> Result<bool, DecodeError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(DecodeError::Malformed("neither true nor false")),
        }
    }

    /// Reads a number if it is `present`.
    pub fn optional_u64(&mut self, present: bool) -> Result<Option<u64>, DecodeError> {
        if present { self.u64().map(Some) } else { Ok(None) }
    }

    /// Returns the next `len` bytes.
    pub fn take(&mut self, len: usize) -> Result<Bytes, DecodeError> {
        if len > self.rest.len() {
            return Err(TRUNCATED);
        }
        Ok(self.rest.split_to(len))
    }

    /// Returns the bytes that a function reads.
    pub fn bytes_of(
        &mut self,
        read: impl FnOnce(&mut Cursor) -> Result<(), DecodeError>,
    ) -> Result<Bytes, DecodeError> {
        let before = self.rest.clone();
        read(self)?;
        Ok(before.slice(..before.len() - self.rest.len()))
    }

    /// Returns how many bytes are left.
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Returns all bytes that are left.
    pub fn into_rest(self) -> Bytes {
        self.rest
    }

    /// Returns an error if bytes are left.
    pub fn finish(self) -> Result<(), DecodeError> {
        if self.rest.is_empty() { Ok(()) } else { Err(DecodeError::Malformed("there are bytes behind the end")) }
    }
}

/// Returns an error if `flags` has one that this version does not know: an unknown flag could
/// change the meaning of all other bytes.
pub fn known_flags(flags: u8, known: u8) -> Result<u8, DecodeError> {
    if flags & !known == 0 { Ok(flags) } else { Err(DecodeError::Malformed("unknown flags")) }
}
