//! The bytes and the limits of a delete, and of its reply.
//!
//! ```text
//! command  key length u16 | key | [condition]
//! reply    applied u8 | existed u8 | version u64 | previous entry
//! ```

use bytes::BufMut;

use crate::codec::{Cursor, DecodeError};
use crate::encoding::entries::{put_entry, take_entry};
use crate::encoding::fields::take_key;
use crate::encoding::writes::command_writer::HAS_CONDITION;
use crate::encoding::writes::command_writer::{CommandWriter, Flags, RETURN_PREVIOUS};
use crate::encoding::writes::condition;
use crate::name::Key;
use crate::operation::{Condition, Entry, Reply, Write};
use crate::types::Version;

pub fn encode(key: &Key, condition: Option<&Condition>, return_previous: bool, out: &mut CommandWriter) {
    out.key(key);
    condition::encode_optional(condition, out);
    out.flag(RETURN_PREVIOUS, return_previous);
}

pub fn decode(input: &mut Cursor, flags: Flags) -> Result<Write, DecodeError> {
    Ok(Write::Delete {
        key: take_key(input)?,
        condition: condition::decode_optional(input, flags)?,
        return_previous: flags.has(RETURN_PREVIOUS),
    })
}

pub fn encode_reply(applied: bool, existed: bool, version: Version, previous: Option<&Entry>, out: &mut Vec<u8>) {
    out.put_slice(&[u8::from(applied), u8::from(existed)]);
    out.put_u64_le(version.0);
    put_entry(previous, out);
}

pub fn decode_reply(input: &mut Cursor) -> Result<Reply, DecodeError> {
    Ok(Reply::Delete {
        applied: input.bool()?,
        existed: input.bool()?,
        version: Version(input.u64()?),
        previous: take_entry(input)?,
    })
}

pub const FLAGS: u8 = HAS_CONDITION | RETURN_PREVIOUS;
