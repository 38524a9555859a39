//! The bytes of a segment. Its name has the index before the first entry.
//!
//! ```text
//! format u8 = 1 | entries
//! entry: term u64 | length u32 | commands, as `machine::entry` describes
//! ```
//! Numbers are little-endian. A change of the voters is an entry without commands.

use bytes::{BufMut, Bytes};

use super::names::SegmentName;
use crate::codec::{Codec, Cursor, DecodeError};
use crate::storage_jobs::Committed;
use crate::types::{LogIndex, Term};

const FORMAT: u8 = 1;

pub(super) fn encode(entries: &[Committed]) -> Bytes {
    let bytes: usize = entries.iter().map(|entry| entry.term.encoded_len() + entry.commands.encoded_len()).sum();
    let mut out = Vec::with_capacity(1 + bytes + crate::codec::SPARE_BYTES);
    out.put_u8(FORMAT);
    for entry in entries {
        entry.term.put(&mut out);
        entry.commands.put(&mut out);
    }
    out.into()
}

pub(super) fn decode(name: SegmentName, bytes: Bytes) -> Result<Vec<Committed>, DecodeError> {
    let mut input = Cursor::new(bytes);
    if input.u8()? != FORMAT {
        return Err(DecodeError("unknown format of a segment"));
    }
    let mut entries = Vec::new();
    for index in (name.after.index.0 + 1..=name.last.index.0).map(LogIndex) {
        let (term, commands) = (Term::take(&mut input, 0)?, Bytes::take(&mut input, 0)?);
        entries.push(Committed { index, term, commands, wants_replies: false, configuration: None });
    }
    input.finish().map(|()| entries)
}
