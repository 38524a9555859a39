//! Reads lengths and strings, within a bound of memory.
//!
//! ```text
//! length: 00 and 6 bits, 01 and 14 bits, 0x80 | u32, or 0x81 | u64, all big-endian
//! string: length | bytes; or 0xc0 | i8, 0xc1 | i16, 0xc2 | i32, all little-endian;
//!         or 0xc3 | compressed length | length | bytes in LZF
//! ```

use std::io::Read;

use bytes::{Buf, Bytes};

use crate::format::{CHECKSUM, Checksum, LENGTH_32, LENGTH_64};
use crate::{Error, Result};

const COMPRESSED: u8 = 0xc3;
/// About the memory that a string takes besides its bytes.
const STRING_OVERHEAD_BYTES: usize = 96;
/// A length may be damaged, so no more than this is allocated before the bytes have arrived.
const ALLOCATED_BYTES_MAX: usize = 1 << 20;

/// The memory that may still be taken.
#[derive(Clone, Copy)]
pub(crate) struct Room(pub usize);

impl Room {
    pub(crate) fn take_string(&mut self, bytes: usize) -> Result<()> {
        self.0 = self.0.checked_sub(bytes.saturating_add(STRING_OVERHEAD_BYTES)).ok_or(Error::TooLarge)?;
        Ok(())
    }
}

pub(crate) struct Input<R> {
    pub reader: R,
    pub checksum: Checksum,
    pub room: Room,
}

pub(crate) fn text(number: impl itoa::Integer) -> Bytes {
    Bytes::copy_from_slice(itoa::Buffer::new().format(number).as_bytes())
}

impl<R: Read> Input<R> {
    pub(crate) fn new(reader: R, room: Room) -> Input<R> {
        Input { reader, checksum: CHECKSUM.digest(), room }
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        self.reader.read_exact(&mut bytes)?;
        self.checksum.update(&bytes);
        Ok(bytes)
    }

    pub(crate) fn byte(&mut self) -> Result<u8> {
        self.array().map(u8::from_le_bytes)
    }

    pub(crate) fn time_ms(&mut self) -> Result<i64> {
        self.array().map(i64::from_le_bytes)
    }

    pub(crate) fn length(&mut self) -> Result<u64> {
        let first = self.byte()?;
        self.length_after(first)
    }

    pub(crate) fn skip_lengths(&mut self, count: usize) -> Result<()> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    fn length_after(&mut self, first: u8) -> Result<u64> {
        Ok(match first {
            ..0x40 => first.into(),
            0x40..LENGTH_32 => u16::from_be_bytes([first - 0x40, self.byte()?]).into(),
            LENGTH_32 => u32::from_be_bytes(self.array()?).into(),
            LENGTH_64 => u64::from_be_bytes(self.array()?),
            _ => return Err(Error::Damaged("a length has an unknown form")),
        })
    }

    pub(crate) fn bytes(&mut self, len: u64) -> Result<Bytes> {
        let len = usize::try_from(len).map_err(|_| Error::TooLarge)?;
        self.room.take_string(len)?;
        let mut bytes = Vec::new();
        while bytes.len() < len {
            let start = bytes.len();
            bytes.resize(len.min(start + ALLOCATED_BYTES_MAX), 0);
            self.reader.read_exact(&mut bytes[start..])?;
        }
        self.checksum.update(&bytes);
        Ok(bytes.into())
    }

    pub(crate) fn string(&mut self) -> Result<Bytes> {
        let first = self.byte()?;
        self.string_after(first)
    }

    fn string_after(&mut self, first: u8) -> Result<Bytes> {
        let number = match first {
            0xc0 => i8::from_le_bytes(self.array()?).into(),
            0xc1 => i16::from_le_bytes(self.array()?).into(),
            0xc2 => i32::from_le_bytes(self.array()?),
            COMPRESSED => return self.compressed(),
            first => return self.length_after(first).and_then(|len| self.bytes(len)),
        };
        self.room.take_string(0).map(|()| text(number))
    }

    /// Reads a string that nobody keeps. It takes no room, so it is not decompressed either.
    pub(crate) fn skip_string(&mut self) -> Result<()> {
        let room = self.room;
        match self.byte()? {
            COMPRESSED => {
                let stored_len = self.length()?;
                self.length().and_then(|_| self.bytes(stored_len))?
            }
            first => self.string_after(first)?,
        };
        self.room = room;
        Ok(())
    }

    fn compressed(&mut self) -> Result<Bytes> {
        let stored_len = self.length()?;
        let len = usize::try_from(self.length()?).map_err(|_| Error::TooLarge)?;
        self.room.take_string(len)?;
        let bytes = decompress(&self.bytes(stored_len)?, len);
        bytes.map(Bytes::from).ok_or(Error::Damaged("a compressed string is invalid"))
    }
}

/// LZF has runs of up to 32 literal bytes, and references to the last 8 KiB of the output. Its only crate is
/// deprecated.
fn decompress(mut input: &[u8], len: usize) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(len.min(ALLOCATED_BYTES_MAX));
    while let Some(&control) = input.split_off_first().filter(|_| out.len() <= len) {
        let mut next = || input.try_get_u8().ok().map(usize::from);
        let (count, low_bits) = (usize::from(control >> 5), usize::from(control & 0x1f));
        if count == 0 {
            out.extend_from_slice(input.split_off(..=low_bits)?);
            continue;
        }
        let count = 2 + if count == 7 { count + next()? } else { count };
        let first = out.len().checked_sub((low_bits << 8 | next()?) + 1)?;
        // A reference may reach into its own output.
        (first..first + count).for_each(|at| out.push(out[at]));
    }
    (out.len() == len).then_some(out)
}
