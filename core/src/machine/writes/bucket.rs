//! `CreateBucket` and `DropBucket`.
//!
//! ```text
//! create: command  [default ttl u64] | [max bytes u64] | created ms u64
//!         reply    created u8 | bucket
//! drop:   command  [created version u64]
//!         reply    existed u8
//! ```

use bytes::BufMut;

use crate::codec::{Cursor, DecodeError};
use crate::error::Error;
use crate::limits::BUCKETS_PER_GROUP_MAX;
use crate::machine::applier::{Applier, Outcome};
use crate::machine::feed::RecentKind;
use crate::machine::fields::{put_bucket_info, take_bucket_info};
use crate::machine::record::Bucket;
use crate::machine::writes::command_writer::{CommandWriter, Flags, HAS_TTL};
use crate::machine::writes::limits::check_ttl;
use crate::name::BucketName;
use crate::operation::{BucketInfo, Reply, Write};
use crate::types::Version;
use crate::wire::format::corrections;

const HAS_MAX_BYTES: u8 = 1 << 2;
const IF_NOT_EXISTS: u8 = 1 << 5;
const HAS_CREATED_VERSION: u8 = 1 << 6;

pub(super) const CREATE_FLAGS: u8 = HAS_TTL | HAS_MAX_BYTES | IF_NOT_EXISTS;
pub(super) const DROP_FLAGS: u8 = HAS_CREATED_VERSION;

pub(super) fn encode_create(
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

pub(super) fn decode_create(input: &mut Cursor, flags: Flags) -> Result<Write, DecodeError> {
    Ok(Write::CreateBucket {
        default_ttl_ms: input.optional_u64(flags.has(HAS_TTL))?,
        max_bytes: input.optional_u64(flags.has(HAS_MAX_BYTES))?,
        if_not_exists: flags.has(IF_NOT_EXISTS),
        created_ms: input.u64()?,
    })
}

pub(super) fn validate_create(default_ttl_ms: Option<u64>, max_bytes: Option<u64>) -> Result<(), Error> {
    if max_bytes == Some(0) {
        return Err(Error::invalid("max_bytes must be at least 1"));
    }
    check_ttl(default_ttl_ms)
}

pub(super) fn encode_drop(created_version: Option<Version>, out: &mut CommandWriter) {
    out.optional(HAS_CREATED_VERSION, created_version.map(|version| version.0));
}

pub(super) fn decode_drop(input: &mut Cursor, flags: Flags) -> Result<Write, DecodeError> {
    let created_version = input.optional_u64(flags.has(HAS_CREATED_VERSION))?.map(Version);
    Ok(Write::DropBucket { created_version })
}

impl Applier<'_> {
    pub(in crate::machine) fn create_bucket(
        &mut self,
        name: &BucketName,
        default_ttl_ms: Option<u64>,
        max_bytes: Option<u64>,
        if_not_exists: bool,
        created_ms: u64,
    ) -> Outcome {
        let group = self.machine.group;
        if let Some(existing) = self.machine.buckets.records.get(name) {
            if !if_not_exists {
                return Err(Error::BucketExists(name.to_string()).into());
            }
            return Ok(Reply::Created { bucket: existing.describe(name, group), created: false });
        }
        if !self.machine.owns(name) {
            return Err(Error::invalid(format!("bucket {:?} does not belong to group {group}", name.as_str())).into());
        }
        if self.machine.buckets.records.len() >= BUCKETS_PER_GROUP_MAX {
            let message = format!("group {group} has {BUCKETS_PER_GROUP_MAX} buckets, the maximum");
            return Err(Error::QuotaExceeded(message).into());
        }
        let created_version = self.take_version();
        let bucket = Bucket { created_version, created_ms, default_ttl_ms, max_bytes, emptied_version: None };
        self.machine.sizes.add_empty(&bucket);
        self.put_bucket(name, bucket);
        Ok(Reply::Created { bucket: bucket.describe(name, group), created: true })
    }

    pub(in crate::machine) fn drop_bucket(&mut self, name: &BucketName, created_version: Option<Version>) -> Outcome {
        if *name == BucketName::DEFAULT {
            return Err(Error::invalid("the bucket \"default\" cannot be dropped").into());
        }
        let Some(bucket) = self.machine.buckets.records.get(name) else {
            return Ok(Reply::Dropped { existed: false });
        };
        if created_version.is_some_and(|version| version != bucket.created_version) {
            return Ok(Reply::Dropped { existed: false });
        }
        self.drop_aspects(name)?;
        if self.format >= corrections::DROPPED_NAMES_ARE_REMEMBERED {
            self.remember_former_keyspace(name);
        }
        let version = self.take_version();
        self.note_bucket_change(name, RecentKind::Drop, version);
        Ok(Reply::Dropped { existed: true })
    }
}

pub(super) fn encode_created(bucket: &BucketInfo, created: bool, out: &mut Vec<u8>) {
    out.put_u8(u8::from(created));
    put_bucket_info(bucket, out);
}

pub(super) fn decode_created(input: &mut Cursor) -> Result<Reply, DecodeError> {
    let created = input.bool()?;
    Ok(Reply::Created { bucket: take_bucket_info(input)?, created })
}
