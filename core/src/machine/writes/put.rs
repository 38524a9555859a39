//! `Put`: sets a key.
//!
//! ```text
//! command  key length u16 | key | value length u32 | value | [ttl u64] | [condition]
//! reply    applied u8 | version u64 | previous entry
//! ```

use bytes::{BufMut, Bytes};

use crate::codec::{Cursor, DecodeError};
use crate::error::Error;
use crate::machine::applier::{Applier, NewValue, Outcome, StoredValue};
use crate::machine::fields::{take_key, take_value};
use crate::machine::record::ValueRecord;
use crate::machine::reply::entries::{put_entry, take_entry};
use crate::machine::writes::command_writer::{CommandWriter, Flags, HAS_CONDITION, HAS_TTL, RETURN_PREVIOUS};
use crate::machine::writes::condition;
use crate::machine::writes::limits::{check_ttl, check_value};
use crate::name::{BucketName, Key};
use crate::operation::{Condition, Entry, Reply, Write};
use crate::types::Version;

pub(super) const FLAGS: u8 = HAS_TTL | HAS_CONDITION | RETURN_PREVIOUS;

pub(super) fn encode(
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

pub(super) fn decode(input: &mut Cursor, flags: Flags) -> Result<Write, DecodeError> {
    Ok(Write::Put {
        key: take_key(input)?,
        value: take_value(input)?,
        ttl_ms: input.optional_u64(flags.has(HAS_TTL))?,
        condition: condition::decode_optional(input, flags)?,
        return_previous: flags.has(RETURN_PREVIOUS),
    })
}

pub(super) fn validate(value: &Bytes, ttl_ms: Option<u64>, condition: Option<&Condition>) -> Result<(), Error> {
    check_ttl(ttl_ms)?;
    check_value(value)?;
    condition::validate(condition)
}

impl Applier<'_> {
    pub(super) fn put(
        &mut self,
        bucket: &BucketName,
        (key, value, ttl_ms): (&Key, &Bytes, Option<u64>),
        condition: Option<&Condition>,
        return_previous: bool,
    ) -> Outcome {
        let target = self.target(bucket)?;
        let expiry_ms = self.expiry_ms(&target, ttl_ms);
        let is_blind = condition.is_none() && !return_previous && expiry_ms.is_none();
        let needs_value = return_previous || condition::needs_value(condition);
        let existing = if is_blind { StoredValue::default() } else { self.replaced(&target, key, needs_value)? };
        let applied = condition::holds(condition, existing.record.as_ref());
        let version = if applied {
            self.check_history_room(&target, self.recorder.bytes)?;
            let version = self.version_of(&target).next();
            let record = ValueRecord {
                has_client_ttl: Some(ttl_ms.is_some()),
                ..ValueRecord::plain(version, expiry_ms, value.clone())
            };
            self.change(&target, target.store_key(key), existing.expiry_ms, NewValue::Put(&record), version)?;
            version
        } else {
            existing.record.as_ref().map(|record| record.version).unwrap_or_default()
        };
        let previous = existing.record.filter(|_| return_previous).map(|record| self.entry_of(key, record));
        Ok(Reply::Put { applied, version, previous })
    }
}

pub(super) fn encode_reply(applied: bool, version: Version, previous: Option<&Entry>, out: &mut Vec<u8>) {
    out.put_u8(u8::from(applied));
    out.put_u64_le(version.0);
    put_entry(previous, out);
}

pub(super) fn decode_reply(input: &mut Cursor) -> Result<Reply, DecodeError> {
    Ok(Reply::Put { applied: input.bool()?, version: Version(input.u64()?), previous: take_entry(input)? })
}
