//! The bytes and the limits of a write that sets a time to live, and of its reply.
//!
//! ```text
//! command  key length u16 | key | [ttl u64] | [condition]
//! reply    existed u8 | version u64; the kind tells whether the condition held
//! ```

use bytes::BufMut;

use crate::codec::{Cursor, DecodeError};
use crate::encoding::fields::take_key;
use crate::encoding::writes::command_writer::HAS_CONDITION;
use crate::encoding::writes::command_writer::{CommandWriter, Flags, HAS_TTL};
use crate::encoding::writes::condition;
use crate::encoding::writes::limits::check_ttl;
use crate::error::Error;
use crate::name::Key;
use crate::operation::{Condition, Reply, Write};
use crate::types::Version;

pub fn encode(key: &Key, ttl_ms: Option<u64>, condition: Option<&Condition>, out: &mut CommandWriter) {
    out.key(key);
    out.optional(HAS_TTL, ttl_ms);
    condition::encode_optional(condition, out);
}

pub fn decode(input: &mut Cursor, flags: Flags) -> Result<Write, DecodeError> {
    Ok(Write::Expire {
        key: take_key(input)?,
        ttl_ms: input.optional_u64(flags.has(HAS_TTL))?,
        condition: condition::decode_optional(input, flags)?,
    })
}

pub fn validate(ttl_ms: Option<u64>, condition: Option<&Condition>) -> Result<(), Error> {
    check_ttl(ttl_ms)?;
    condition::validate(condition)
}

pub fn encode_reply(existed: bool, version: Version, out: &mut Vec<u8>) {
    out.put_u8(u8::from(existed));
    out.put_u64_le(version.0);
}

pub fn decode_reply(applied: bool, input: &mut Cursor) -> Result<Reply, DecodeError> {
    Ok(Reply::Expire { applied, existed: input.bool()?, version: Version(input.u64()?) })
}

pub const FLAGS: u8 = HAS_TTL | HAS_CONDITION;
