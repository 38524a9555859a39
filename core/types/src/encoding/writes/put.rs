//! The bytes and the limits of a put, and of its reply.
//!
//! ```text
//! command  key length u16 | key | value length u32 | value | [ttl u64] | [condition]
//! reply    applied u8 | version u64 | previous entry
//! ```

use bytes::{BufMut, Bytes};

use crate::codec::{Cursor, DecodeError};
use crate::encoding::entries::{put_entry, take_entry};
use crate::encoding::fields::{take_key, take_value};
use crate::encoding::writes::command_writer::HAS_CONDITION;
use crate::encoding::writes::command_writer::{CommandWriter, Flags, HAS_TTL, RETURN_PREVIOUS};
use crate::encoding::writes::condition;
use crate::encoding::writes::limits::{check_ttl, check_value};
use crate::error::Error;
use crate::name::Key;
use crate::operation::{Condition, Entry, Reply, Write};
use crate::types::Version;

pub fn encode(
    key: &Key,
    value: &Bytes,
    ttl_ms: Option<u64>,
    condition: Option<&Condition>,
    return_previous: bool,
    out: &mut CommandWriter,
) {
    out.key(key);
    out.value(value);
    out.optional(HAS_TTL, ttl_ms);
    condition::encode_optional(condition, out);
    out.flag(RETURN_PREVIOUS, return_previous);
}

pub fn decode(input: &mut Cursor, flags: Flags) -> Result<Write, DecodeError> {
    Ok(Write::Put {
        key: take_key(input)?,
        value: take_value(input)?,
        ttl_ms: input.optional_u64(flags.has(HAS_TTL))?,
        condition: condition::decode_optional(input, flags)?,
        return_previous: flags.has(RETURN_PREVIOUS),
    })
}

pub fn validate(value: &Bytes, ttl_ms: Option<u64>, condition: Option<&Condition>) -> Result<(), Error> {
    check_ttl(ttl_ms)?;
    check_value(value)?;
    condition::validate(condition)
}

pub fn encode_reply(applied: bool, version: Version, previous: Option<&Entry>, out: &mut Vec<u8>) {
    out.put_u8(u8::from(applied));
    out.put_u64_le(version.0);
    put_entry(previous, out);
}

pub fn decode_reply(input: &mut Cursor) -> Result<Reply, DecodeError> {
    Ok(Reply::Put { applied: input.bool()?, version: Version(input.u64()?), previous: take_entry(input)? })
}

pub const FLAGS: u8 = HAS_TTL | HAS_CONDITION | RETURN_PREVIOUS;
