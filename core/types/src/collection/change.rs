//! A change of one key that can wait in the buffer of a link.
//!
//! ```text
//! key | former number | new number | the bytes of the new value
//! ```
//! Each number is the length of a value plus 1, or 0 without a value. So the totals above a change
//! are exact before it reaches its leaf.

use std::iter;

use super::fields::{Fields, put_number, put_string};
use super::page::Totals;
use crate::codec::DecodeError;

/// The most bytes of a key and its value that are buffered. Few larger ones would fit into a buffer.
const BUFFERED_CELL_BYTES_MAX: usize = 72;

#[derive(Clone, Copy, Debug)]
pub struct Change<'a> {
    pub key: &'a [u8],
    /// The length of the value that it replaces.
    pub former: Option<usize>,
    pub value: Option<&'a [u8]>,
}

impl<'a> Change<'a> {
    pub(super) fn is_small(&self) -> bool {
        self.former.max(self.value.map(<[u8]>::len)).unwrap_or(0).saturating_add(self.key.len())
            <= BUFFERED_CELL_BYTES_MAX
    }

    pub(super) fn removed(&self) -> Totals {
        self.former.map(|len| Totals::of_cell(self.key.len() + len)).unwrap_or_default()
    }

    pub(super) fn added(&self) -> Totals {
        self.value.map(|value| Totals::of_cell(self.key.len() + value.len())).unwrap_or_default()
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_string(self.key, out);
        for len in [self.former, self.value.map(<[u8]>::len)] {
            put_number(len.map_or(0, |len| len as u64 + 1), out);
        }
        out.extend_from_slice(self.value.unwrap_or_default());
    }

    #[inline]
    pub(super) fn decode(input: &mut Fields<'a>) -> Result<Change<'a>, DecodeError> {
        let (key, former, len) = (input.string()?, input.length()?.checked_sub(1), input.length()?.checked_sub(1));
        let change = Change { key, former, value: len.map(|len| input.bytes(len)).transpose()? };
        if change.is_small() { Ok(change) } else { Err(DecodeError::Malformed("a buffered change is too large")) }
    }

    /// Returns the changes of a buffer, the oldest first.
    pub(super) fn all(buffer: &'a [u8]) -> impl Iterator<Item = Result<Change<'a>, DecodeError>> {
        let mut input = Fields { record: buffer, position: 0 };
        iter::from_fn(move || (!input.is_at_end()).then(|| Change::decode(&mut input)))
    }
}
