//! The fields of pages and edits.
//!
//! ```text
//! number  seven bits in each byte, the lowest first; the highest bit says that more follow
//! string  length number | bytes
//! ```

use std::cmp::Ordering;

use crate::codec::DecodeError;

const TRUNCATED: DecodeError = DecodeError::Malformed("it ends within a field");

/// Reads the fields of a record.
pub struct Fields<'a> {
    pub record: &'a [u8],
    pub position: usize,
}

impl<'a> Fields<'a> {
    pub fn is_at_end(&self) -> bool {
        self.position == self.record.len()
    }

    #[inline(always)]
    pub(super) fn byte(&mut self) -> Result<u8, DecodeError> {
        let byte = *self.record.get(self.position).ok_or(TRUNCATED)?;
        self.position += 1;
        Ok(byte)
    }

    #[inline(always)]
    pub(super) fn number(&mut self) -> Result<u64, DecodeError> {
        let (mut number, mut shift) = (0, 0);
        while shift < 63 {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
            shift += 7;
        }
        Err(DecodeError::Malformed("a number is too long"))
    }

    #[inline(always)]
    pub(super) fn length(&mut self) -> Result<usize, DecodeError> {
        Ok(usize::try_from(self.number()?).unwrap_or(usize::MAX))
    }

    #[inline(always)]
    pub(super) fn string(&mut self) -> Result<&'a [u8], DecodeError> {
        let len = self.length()?;
        self.bytes(len)
    }

    #[inline(always)]
    pub(super) fn bytes(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        let string = self.record[self.position..].get(..len).ok_or(TRUNCATED)?;
        self.position += len;
        Ok(string)
    }
}

#[inline]
pub(super) fn put_number(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

#[inline]
pub(super) fn put_string(string: &[u8], out: &mut Vec<u8>) {
    put_number(string.len() as u64, out);
    out.extend_from_slice(string);
}

/// Like `one.cmp(other)`. Most keys are too short to repay its call of `memcmp`.
#[inline(always)]
pub(super) fn compare(one: &[u8], other: &[u8]) -> Ordering {
    let common = one.len().min(other.len());
    let words = |key: &[u8]| Some((u64::from_be_bytes(*key.first_chunk()?), u64::from_be_bytes(*key.last_chunk()?)));
    match (words(&one[..common]), words(&other[..common])) {
        (Some(of_one), Some(of_other)) if common <= 16 || of_one.0 != of_other.0 => {
            (of_one, one.len()).cmp(&(of_other, other.len()))
        }
        (None, _) => one.iter().cmp(other),
        _ => one.cmp(other),
    }
}
