//! The bytes of fields that commands, replies and messages between nodes have in common.
//!
//! ```text
//! optional  present u8: 0 or 1 | [number u64]
//! count     u16, or from 65,535 on: ff ff | u32
//! keys      count | count x (key length u16 | key)
//! bucket    name length u8 | name | group u32 | keys estimate u64 | bytes estimate u64
//!           | optional default ttl | optional max bytes | created ms u64 | created version u64
//! ```
//! Numbers are little-endian.

use bytes::{BufMut, Bytes};

use crate::codec::{Codec, Cursor, DecodeError, codec};
use crate::limits::{BUCKET_NAME_BYTES_MAX, DELETE_RANGE_KEYS_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::name::{BucketName, Key, KeyRange};
use crate::operation::WriteId;
use crate::operation::{BucketInfo, ChangesRead, OpResult};
use crate::types::LogIndex;
use crate::types::NodeId;
use crate::types::{GroupId, Term, Version};

pub fn put_key(key: &Key, out: &mut Vec<u8>) {
    out.put_u16_le(key.as_bytes().len() as u16);
    out.put_slice(key.as_bytes());
}

pub fn take_key(input: &mut Cursor) -> Result<Key, DecodeError> {
    let len = usize::from(input.u16()?);
    if len == 0 || len > KEY_BYTES_MAX {
        return Err(DecodeError::Malformed("a key of a bad length"));
    }
    Key::new(input.take(len)?).map_err(|_| DecodeError::Malformed("a bad key"))
}

pub fn take_value(input: &mut Cursor) -> Result<Bytes, DecodeError> {
    let len = input.u32()? as usize;
    if len > VALUE_BYTES_MAX {
        return Err(DecodeError::Malformed("a value of a bad length"));
    }
    input.take(len)
}

/// Reads the name of a bucket.
pub fn take_bucket(input: &mut Cursor) -> Result<BucketName, DecodeError> {
    let len = usize::from(input.u8()?);
    if len == 0 || len > BUCKET_NAME_BYTES_MAX {
        return Err(DecodeError::Malformed("a bucket name of a bad length"));
    }
    BucketName::new(input.take(len)?).map_err(|_| DecodeError::Malformed("a bad bucket name"))
}

impl Codec for Key {
    fn put(&self, out: &mut Vec<u8>) {
        put_key(self, out);
    }

    fn take(input: &mut Cursor, _: usize) -> Result<Key, DecodeError> {
        take_key(input)
    }

    fn encoded_len(&self) -> usize {
        2 + self.as_bytes().len()
    }
}

impl Codec for BucketName {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u8(self.as_bytes().len() as u8);
        out.put_slice(self.as_bytes());
    }

    fn take(input: &mut Cursor, _: usize) -> Result<BucketName, DecodeError> {
        take_bucket(input)
    }

    fn encoded_len(&self) -> usize {
        1 + self.as_bytes().len()
    }
}

codec! { struct Version { 0 } }
codec! { struct Term { 0 } }
codec! { struct KeyRange { start, end } }
codec! { struct OpResult { affected, entry, keys } }
codec! { struct ChangesRead { bucket, range, from, waits, with_previous, bytes_max } }

pub fn put_optional(number: Option<u64>, out: &mut Vec<u8>) {
    out.put_u8(u8::from(number.is_some()));
    if let Some(number) = number {
        out.put_u64_le(number);
    }
}

pub fn take_optional(input: &mut Cursor) -> Result<Option<u64>, DecodeError> {
    let present = input.bool()?;
    input.optional_u64(present)
}

pub fn put_keys(keys: &[Bytes], out: &mut Vec<u8>) {
    put_count(keys.len(), |bytes| out.put_slice(bytes));
    for key in keys {
        out.put_u16_le(u16::try_from(key.len()).expect("keys are short"));
        out.put_slice(key);
    }
}

pub fn take_keys(input: &mut Cursor) -> Result<Vec<Bytes>, DecodeError> {
    let count = take_count(input, DELETE_RANGE_KEYS_MAX, 3)?;
    let mut keys = Vec::with_capacity(count);
    for _ in 0..count {
        let len = usize::from(input.u16()?);
        let key = Key::new(input.take(len)?).map_err(|_| DecodeError::Malformed("a key of a bad length"))?;
        keys.push(key.as_bytes().clone());
    }
    Ok(keys)
}

pub fn put_bucket_info(bucket: &BucketInfo, out: &mut Vec<u8>) {
    out.put_u8(bucket.name.as_bytes().len() as u8);
    out.put_slice(bucket.name.as_bytes());
    out.put_u32_le(bucket.group.0);
    out.put_u64_le(bucket.keys_estimate);
    out.put_u64_le(bucket.bytes_estimate);
    put_optional(bucket.default_ttl_ms, out);
    put_optional(bucket.max_bytes, out);
    out.put_u64_le(bucket.created_ms);
    out.put_u64_le(bucket.created_version.0);
}

pub fn take_bucket_info(input: &mut Cursor) -> Result<BucketInfo, DecodeError> {
    Ok(BucketInfo {
        name: take_bucket(input)?,
        group: GroupId(input.u32()?),
        keys_estimate: input.u64()?,
        bytes_estimate: input.u64()?,
        default_ttl_ms: take_optional(input)?,
        max_bytes: take_optional(input)?,
        created_ms: input.u64()?,
        created_version: Version(input.u64()?),
    })
}

pub fn put_count(count: usize, mut put: impl FnMut(&[u8])) {
    let short = u16::try_from(count).unwrap_or(u16::MAX);
    put(&short.to_le_bytes());
    if short == u16::MAX {
        put(&u32::try_from(count).unwrap_or(u32::MAX).to_le_bytes());
    }
}

/// Reads the count of items that have at least `bytes_min` bytes each. A count that the remaining
/// bytes cannot hold is refused, so that it allocates nothing.
pub fn take_count(input: &mut Cursor, max: usize, bytes_min: usize) -> Result<usize, DecodeError> {
    let (least, count) = match input.u16()? {
        u16::MAX => (usize::from(u16::MAX), input.u32()? as usize),
        count => (0, usize::from(count)),
    };
    if !(least..=max).contains(&count) || count * bytes_min > input.remaining() {
        return Err(DecodeError::Malformed("a list of a bad length"));
    }
    Ok(count)
}

/// The id of a task, which belongs to a session.
impl Codec for WriteId {
    fn put(&self, out: &mut Vec<u8>) {
        put_id(*self, out);
    }

    fn take(input: &mut Cursor, _: usize) -> Result<WriteId, DecodeError> {
        take_id(input)
    }

    fn encoded_len(&self) -> usize {
        3 * size_of::<u64>()
    }
}

codec! { struct NodeId { 0 } }

codec! { struct LogIndex { 0 } }

codec! { struct GroupId { 0 } }

pub fn put_id(WriteId { session, sequence, first_unacked }: WriteId, out: &mut Vec<u8>) {
    [session, sequence, first_unacked].into_iter().for_each(|number| out.put_u64_le(number));
}

pub fn take_id(input: &mut Cursor) -> Result<WriteId, DecodeError> {
    let id = WriteId { session: input.u64()?, sequence: input.u64()?, first_unacked: input.u64()? };
    let is_valid = !id.is_keyed() && (1..=id.sequence).contains(&id.first_unacked);
    if is_valid { Ok(id) } else { Err(DecodeError::Malformed("an id that belongs to no session")) }
}
