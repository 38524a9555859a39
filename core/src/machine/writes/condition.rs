//! The condition of a write.
//!
//! ```text
//! test u8 | 0: version u64 / 1: value length u32 | value / 2 and 3: nothing (absent, present)
//! ```

use crate::codec::{Cursor, DecodeError};
use crate::error::Error;
use crate::machine::fields::take_value;
use crate::machine::record::ValueRecord;
use crate::machine::writes::command_writer::{CommandWriter, Flags, HAS_CONDITION};
use crate::machine::writes::limits::check_value;
use crate::operation::Condition;
use crate::types::Version;

const TEST_VERSION: u8 = 0;
const TEST_VALUE: u8 = 1;
const TEST_ABSENT: u8 = 2;
const TEST_PRESENT: u8 = 3;

/// Writes a condition if there is one, and sets its flag.
pub(super) fn encode_optional(condition: Option<&Condition>, out: &mut CommandWriter) {
    if let Some(condition) = condition {
        out.flag(HAS_CONDITION, true);
        encode(condition, out);
    }
}

pub(super) fn decode_optional(input: &mut Cursor, flags: Flags) -> Result<Option<Condition>, DecodeError> {
    if flags.has(HAS_CONDITION) { decode(input).map(Some) } else { Ok(None) }
}

pub(super) fn encode(condition: &Condition, out: &mut CommandWriter) {
    match condition {
        Condition::VersionIs(version) => {
            out.u8(TEST_VERSION);
            out.u64(version.0);
        }
        Condition::ValueIs(value) => {
            out.u8(TEST_VALUE);
            out.value(value);
        }
        Condition::Exists(false) => out.u8(TEST_ABSENT),
        Condition::Exists(true) => out.u8(TEST_PRESENT),
    }
}

pub(super) fn decode(input: &mut Cursor) -> Result<Condition, DecodeError> {
    Ok(match input.u8()? {
        TEST_VERSION => Condition::VersionIs(Version(input.u64()?)),
        TEST_VALUE => Condition::ValueIs(take_value(input)?),
        TEST_ABSENT => Condition::Exists(false),
        TEST_PRESENT => Condition::Exists(true),
        _ => return Err(DecodeError("unknown kind of condition")),
    })
}

pub(super) fn validate(condition: Option<&Condition>) -> Result<(), Error> {
    if let Some(Condition::ValueIs(value)) = condition { check_value(value) } else { Ok(()) }
}

/// Returns whether a condition depends on more than the version of its key.
pub(in crate::machine) fn needs_value(condition: Option<&Condition>) -> bool {
    matches!(condition, Some(Condition::ValueIs(_)))
}

/// Returns whether a write may be applied to a key with this value.
pub(in crate::machine) fn holds(condition: Option<&Condition>, existing: Option<&ValueRecord>) -> bool {
    match condition {
        None => true,
        Some(Condition::VersionIs(version)) => existing.map(|record| record.version).unwrap_or_default() == *version,
        Some(Condition::ValueIs(value)) => existing.is_some_and(|record| !record.is_head && record.value == *value),
        Some(Condition::Exists(exists)) => existing.is_some() == *exists,
    }
}
