//! `Expire`: sets or removes the time to live of a key that exists.
//!
//! ```text
//! command  key length u16 | key | [ttl u64] | [condition]
//! reply    existed u8 | version u64; the kind tells whether the condition held
//! ```

use bytes::BufMut;

use crate::codec::{Cursor, DecodeError};
use crate::error::Error;
use crate::machine::applier::{Applier, NewValue, Outcome};
use crate::machine::fields::take_key;
use crate::machine::record::ValueRecord;
use crate::machine::writes::command_writer::{CommandWriter, Flags, HAS_CONDITION, HAS_TTL};
use crate::machine::writes::condition;
use crate::machine::writes::limits::check_ttl;
use crate::name::{BucketName, Key};
use crate::operation::{Condition, Reply, Write};
use crate::types::Version;

pub(super) const FLAGS: u8 = HAS_TTL | HAS_CONDITION;

pub(super) fn encode(key: &Key, ttl_ms: Option<u64>, condition: Option<&Condition>, out: &mut CommandWriter) {
    out.key(key);
    out.optional(HAS_TTL, ttl_ms);
    condition::encode_optional(condition, out);
}

pub(super) fn decode(input: &mut Cursor, flags: Flags) -> Result<Write, DecodeError> {
    Ok(Write::Expire {
        key: take_key(input)?,
        ttl_ms: input.optional_u64(flags.has(HAS_TTL))?,
        condition: condition::decode_optional(input, flags)?,
    })
}

pub(super) fn validate(ttl_ms: Option<u64>, condition: Option<&Condition>) -> Result<(), Error> {
    check_ttl(ttl_ms)?;
    condition::validate(condition)
}

impl Applier<'_> {
    pub(super) fn expire(
        &mut self,
        bucket: &BucketName,
        key: &Key,
        ttl_ms: Option<u64>,
        condition: Option<&Condition>,
    ) -> Outcome {
        let target = self.target(bucket)?;
        let existing = self.existing(&target, key)?;
        let existed = existing.record.is_some();
        let applied = condition::holds(condition, existing.record.as_ref());
        if let Some(record) = existing.record.filter(|_| applied) {
            self.check_history_room(&target, self.recorder.bytes)?;
            let version = self.version_of(&target).next();
            // Without a time to live, the key stays: the bucket's default does not apply.
            let record = ValueRecord {
                version,
                expiry_ms: self.expiry_without_default_ms(ttl_ms),
                has_client_ttl: Some(ttl_ms.is_some()),
                ..record
            };
            self.change(&target, target.store_key(key), existing.expiry_ms, NewValue::Retimed(&record), version)?;
        }
        Ok(Reply::Expire { applied, existed, version: self.version_of(&target) })
    }
}

pub(super) fn encode_reply(existed: bool, version: Version, out: &mut Vec<u8>) {
    out.put_u8(u8::from(existed));
    out.put_u64_le(version.0);
}

pub(super) fn decode_reply(applied: bool, input: &mut Cursor) -> Result<Reply, DecodeError> {
    Ok(Reply::Expire { applied, existed: input.bool()?, version: Version(input.u64()?) })
}
