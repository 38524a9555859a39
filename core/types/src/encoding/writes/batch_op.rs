//! The bytes and the limits of the operations of a batch.
//!
//! ```text
//! op u8 | key length u16 | key | by op
//! 0  a put: value length u32 | value
//! 1  a delete: nothing
//! 2  a get: nothing
//! 3  a put with a time to live: value length u32 | value | ttl u64
//! 4  an increment: by i64
//! 5  an append: value length u32 | value
//! 6  a replacement: value length u32 | value
//! 7  the end of a time to live, so that the key stays: nothing
//! 8  another time to live: ttl u64
//! 9  a range, which has no key: return keys u8 | range, as `delete_range` describes
//! ```

use crate::codec::{Codec, Cursor, DecodeError};
use crate::encoding::fields::{take_key, take_value};
use crate::encoding::writes::command_writer::CommandWriter;
use crate::encoding::writes::delete_range::{decode_range, encode_range, range_len};
use crate::encoding::writes::limits::{check_ttl, check_value};
use crate::error::Error;
use crate::name::Key;
use crate::operation::BatchOp;
use crate::operation::ttl_flags::without_flag;

pub const PUT: u8 = 0;

pub const DELETE: u8 = 1;

pub const GET: u8 = 2;

pub const PUT_WITH_TTL: u8 = 3;

pub const INCREMENT: u8 = 4;

pub const APPEND: u8 = 5;

pub const REPLACE: u8 = 6;

pub const PERSIST: u8 = 7;

pub const EXPIRE: u8 = 8;

pub const DELETE_RANGE: u8 = 9;

pub fn encode(op: &BatchOp, out: &mut CommandWriter) {
    let mut op_with_key = |op: u8, key: &Key| {
        out.u8(op);
        out.key(key);
    };
    match op {
        BatchOp::Put { key, value, ttl_ms } => {
            op_with_key(if ttl_ms.is_some() { PUT_WITH_TTL } else { PUT }, key);
            out.value(value);
            if let Some(ttl_ms) = ttl_ms {
                out.u64(*ttl_ms);
            }
        }
        BatchOp::Delete { key } => op_with_key(DELETE, key),
        BatchOp::Get { key } => op_with_key(GET, key),
        BatchOp::Increment { key, by } => {
            op_with_key(INCREMENT, key);
            out.u64(by.cast_unsigned());
        }
        BatchOp::Append { key, value } => {
            op_with_key(APPEND, key);
            out.value(value);
        }
        BatchOp::Replace { key, value } => {
            op_with_key(REPLACE, key);
            out.value(value);
        }
        BatchOp::Expire { key, ttl_ms } => {
            op_with_key(if ttl_ms.is_some() { EXPIRE } else { PERSIST }, key);
            if let Some(ttl_ms) = ttl_ms {
                out.u64(*ttl_ms);
            }
        }
        BatchOp::DeleteRange { range, return_keys } => {
            out.bytes(&[DELETE_RANGE, u8::from(*return_keys)]);
            encode_range(range, out);
        }
    }
}

pub fn decode(input: &mut Cursor) -> Result<BatchOp, DecodeError> {
    let op = input.u8()?;
    if op == DELETE_RANGE {
        let return_keys = input.bool()?;
        return Ok(BatchOp::DeleteRange { range: decode_range(input)?, return_keys });
    }
    let key = take_key(input)?;
    Ok(match op {
        PUT | PUT_WITH_TTL => {
            BatchOp::Put { key, value: take_value(input)?, ttl_ms: input.optional_u64(op == PUT_WITH_TTL)? }
        }
        DELETE => BatchOp::Delete { key },
        GET => BatchOp::Get { key },
        INCREMENT => BatchOp::Increment { key, by: input.u64()?.cast_signed() },
        APPEND => BatchOp::Append { key, value: take_value(input)? },
        REPLACE => BatchOp::Replace { key, value: take_value(input)? },
        EXPIRE | PERSIST => BatchOp::Expire { key, ttl_ms: input.optional_u64(op == EXPIRE)? },
        _ => return Err(DecodeError::Malformed("unknown kind of operation")),
    })
}

impl Codec for BatchOp {
    fn put(&self, out: &mut Vec<u8>) {
        encode(self, &mut CommandWriter::new(Some(out)));
    }

    fn take(input: &mut Cursor, _: usize) -> Result<BatchOp, DecodeError> {
        decode(input)
    }

    fn encoded_len(&self) -> usize {
        let mut counter = CommandWriter::new(None);
        encode(self, &mut counter);
        counter.len()
    }
}

pub fn validate(op: &BatchOp) -> Result<(), Error> {
    match op {
        BatchOp::Put { value, ttl_ms, .. } => {
            check_ttl(without_flag(*ttl_ms))?;
            check_value(value)
        }
        BatchOp::Append { value, .. } | BatchOp::Replace { value, .. } => check_value(value),
        BatchOp::Expire { ttl_ms, .. } => check_ttl(without_flag(*ttl_ms)),
        BatchOp::DeleteRange { range, .. } => range.check(),
        BatchOp::Delete { .. } | BatchOp::Get { .. } | BatchOp::Increment { .. } => Ok(()),
    }
}

/// Returns the size of an operation's keys and values, which the limit of a batch counts.
pub fn size(op: &BatchOp) -> usize {
    match op {
        BatchOp::Put { key, value, .. } | BatchOp::Append { key, value } | BatchOp::Replace { key, value } => {
            key.as_bytes().len() + value.len()
        }
        BatchOp::DeleteRange { range, .. } => range_len(range),
        BatchOp::Delete { key }
        | BatchOp::Get { key }
        | BatchOp::Increment { key, .. }
        | BatchOp::Expire { key, .. } => key.as_bytes().len(),
    }
}

/// Returns whether [`crate::format::FORMAT_WITH_RANGES`] brought the operation.
pub fn came_with_ranges(op: &BatchOp) -> bool {
    matches!(op, BatchOp::Replace { .. } | BatchOp::Expire { .. } | BatchOp::DeleteRange { .. })
}
