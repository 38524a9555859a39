//! `Delete`: removes a key.
//!
//! ```text
//! command  key length u16 | key | [condition]
//! reply    applied u8 | existed u8 | version u64 | previous entry
//! ```

use bytes::BufMut;

use crate::codec::{Cursor, DecodeError};
use crate::machine::applier::{Applier, NewValue, Outcome};
use crate::machine::deletions::Deleted;
use crate::machine::fields::take_key;
use crate::machine::reply::entries::{put_entry, take_entry};
use crate::machine::writes::command_writer::{CommandWriter, Flags, HAS_CONDITION, RETURN_PREVIOUS};
use crate::machine::writes::condition;
use crate::name::{BucketName, Key};
use crate::operation::{Condition, Entry, Reply, Write};
use crate::types::Version;

pub(super) const FLAGS: u8 = HAS_CONDITION | RETURN_PREVIOUS;

pub(super) fn encode(key: &Key, condition: Option<&Condition>, return_previous: bool, out: &mut CommandWriter) {
    out.key(key);
    condition::encode_optional(condition, out);
    out.flag(RETURN_PREVIOUS, return_previous);
}

pub(super) fn decode(input: &mut Cursor, flags: Flags) -> Result<Write, DecodeError> {
    Ok(Write::Delete {
        key: take_key(input)?,
        condition: condition::decode_optional(input, flags)?,
        return_previous: flags.has(RETURN_PREVIOUS),
    })
}

impl Applier<'_> {
    pub(super) fn delete(
        &mut self,
        bucket: &BucketName,
        key: &Key,
        condition: Option<&Condition>,
        return_previous: bool,
    ) -> Outcome {
        let target = self.target(bucket)?;
        let existing = self.replaced(&target, key, return_previous || condition::needs_value(condition))?;
        let existed = existing.record.is_some();
        let applied = condition::holds(condition, existing.record.as_ref());
        if applied && existed {
            self.change(
                &target,
                target.store_key(key),
                existing.expiry_ms,
                NewValue::Delete,
                self.version_of(&target).next(),
            )?;
        } else if applied {
            self.note_deletion(&target, Deleted::MissingKey(key.as_bytes()));
        }
        let version = self.version_of(&target);
        let previous = existing.record.filter(|_| return_previous).map(|record| self.entry_of(key, record));
        Ok(Reply::Delete { applied, existed, version, previous })
    }
}

pub(super) fn encode_reply(
    applied: bool,
    existed: bool,
    version: Version,
    previous: Option<&Entry>,
    out: &mut Vec<u8>,
) {
    out.put_slice(&[u8::from(applied), u8::from(existed)]);
    out.put_u64_le(version.0);
    put_entry(previous, out);
}

pub(super) fn decode_reply(input: &mut Cursor) -> Result<Reply, DecodeError> {
    Ok(Reply::Delete {
        applied: input.bool()?,
        existed: input.bool()?,
        version: Version(input.u64()?),
        previous: take_entry(input)?,
    })
}
