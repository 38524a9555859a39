//! The bytes and the limits of the delete of a range, and of its reply.
//!
//! ```text
//! command  range
//! range    present u8: 1 for a start, 2 for an end | [start length u16 | start] | [end length u16 | end]
//! reply    more u8 | version u64 | optional deleted | keys
//! ```

use bytes::{BufMut, Bytes};

use crate::codec::{Cursor, DecodeError, known_flags};
use crate::encoding::fields::{put_keys, put_optional, take_keys, take_optional};
use crate::encoding::writes::command_writer::{CommandWriter, Flags};
use crate::name::KeyRange;
use crate::operation::{Reply, Write};
use crate::types::Version;

pub const RETURN_KEYS: u8 = 1 << 4;

pub const IN_STEPS: u8 = 1 << 5;

pub const HAS_START: u8 = 1;

pub const HAS_END: u8 = 1 << 1;

pub fn encode(range: &KeyRange, return_keys: bool, in_steps: bool, out: &mut CommandWriter) {
    encode_range(range, out);
    out.flag(RETURN_KEYS, return_keys);
    out.flag(IN_STEPS, in_steps);
}

pub fn decode(input: &mut Cursor, flags: Flags) -> Result<Write, DecodeError> {
    Ok(Write::DeleteRange {
        range: decode_range(input)?,
        return_keys: flags.has(RETURN_KEYS),
        in_steps: flags.has(IN_STEPS),
    })
}

pub fn encode_range(range: &KeyRange, out: &mut CommandWriter) {
    let has = |bound: &Option<Bytes>, flag: u8| if bound.is_some() { flag } else { 0 };
    out.u8(has(&range.start, HAS_START) | has(&range.end, HAS_END));
    for bound in [&range.start, &range.end].into_iter().flatten() {
        out.bytes(&(bound.len() as u16).to_le_bytes());
        out.bytes(bound);
    }
}

pub fn decode_range(input: &mut Cursor) -> Result<KeyRange, DecodeError> {
    let flags = known_flags(input.u8()?, HAS_START | HAS_END)?;
    let mut bound = |flag: u8| {
        if flags & flag == 0 {
            return Ok(None);
        }
        let len = usize::from(input.u16()?);
        input.take(len).map(Some)
    };
    let (start, end) = (bound(HAS_START)?, bound(HAS_END)?);
    KeyRange::new(start, end).map_err(|_| DecodeError::Malformed("a bad range"))
}

/// Returns how many bytes [`encode_range`] writes.
pub fn range_len(range: &KeyRange) -> usize {
    1 + [&range.start, &range.end].into_iter().flatten().map(|bound| 2 + bound.len()).sum::<usize>()
}

pub fn encode_reply(deleted: Option<u64>, keys: &[Bytes], more: bool, version: Version, out: &mut Vec<u8>) {
    out.put_u8(u8::from(more));
    out.put_u64_le(version.0);
    put_optional(deleted, out);
    put_keys(keys, out);
}

pub fn decode_reply(input: &mut Cursor) -> Result<Reply, DecodeError> {
    let (more, version) = (input.bool()?, Version(input.u64()?));
    Ok(Reply::DeleteRange { deleted: take_optional(input)?, keys: take_keys(input)?, more, version })
}

pub const FLAGS: u8 = RETURN_KEYS | IN_STEPS;
