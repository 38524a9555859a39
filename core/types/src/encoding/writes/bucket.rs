//! The bytes and the limits of the creation and the drop of a bucket.
//!
//! ```text
//! create: command  [default ttl u64] | [max bytes u64] | created ms u64
//!         reply    created u8 | bucket
//! drop:   command  [created version u64]
//!         reply    existed u8
//! ```

use bytes::BufMut;

use crate::codec::{Cursor, DecodeError};
use crate::encoding::fields::{put_bucket_info, take_bucket_info};
use crate::encoding::writes::command_writer::{CommandWriter, Flags, HAS_TTL};
use crate::encoding::writes::limits::check_ttl;
use crate::error::Error;
use crate::operation::{BucketInfo, Reply, Write};
use crate::types::Version;

pub const HAS_MAX_BYTES: u8 = 1 << 2;

pub const IF_NOT_EXISTS: u8 = 1 << 5;

pub const HAS_CREATED_VERSION: u8 = 1 << 6;

pub fn encode_create(
    default_ttl_ms: Option<u64>,
    max_bytes: Option<u64>,
    if_not_exists: bool,
    created_ms: u64,
    out: &mut CommandWriter,
) {
    out.optional(HAS_TTL, default_ttl_ms);
    out.optional(HAS_MAX_BYTES, max_bytes);
    out.u64(created_ms);
    out.flag(IF_NOT_EXISTS, if_not_exists);
}

pub fn decode_create(input: &mut Cursor, flags: Flags) -> Result<Write, DecodeError> {
    Ok(Write::CreateBucket {
        default_ttl_ms: input.optional_u64(flags.has(HAS_TTL))?,
        max_bytes: input.optional_u64(flags.has(HAS_MAX_BYTES))?,
        if_not_exists: flags.has(IF_NOT_EXISTS),
        created_ms: input.u64()?,
    })
}

pub fn validate_create(default_ttl_ms: Option<u64>, max_bytes: Option<u64>) -> Result<(), Error> {
    if max_bytes == Some(0) {
        return Err(Error::invalid("max_bytes must be at least 1"));
    }
    check_ttl(default_ttl_ms)
}

pub fn encode_drop(created_version: Option<Version>, out: &mut CommandWriter) {
    out.optional(HAS_CREATED_VERSION, created_version.map(|version| version.0));
}

pub fn decode_drop(input: &mut Cursor, flags: Flags) -> Result<Write, DecodeError> {
    let created_version = input.optional_u64(flags.has(HAS_CREATED_VERSION))?.map(Version);
    Ok(Write::DropBucket { created_version })
}

pub fn encode_created(bucket: &BucketInfo, created: bool, out: &mut Vec<u8>) {
    out.put_u8(u8::from(created));
    put_bucket_info(bucket, out);
}

pub fn decode_created(input: &mut Cursor) -> Result<Reply, DecodeError> {
    let created = input.bool()?;
    Ok(Reply::Created { bucket: take_bucket_info(input)?, created })
}

pub const CREATE_FLAGS: u8 = HAS_TTL | HAS_MAX_BYTES | IF_NOT_EXISTS;

pub const DROP_FLAGS: u8 = HAS_CREATED_VERSION;
