//! The bytes and the limits of a condition.
//!
//! ```text
//! test u8 | 0: version u64 / 1: value length u32 | value / 2 and 3: nothing (absent, present)
//! ```

use crate::codec::{Cursor, DecodeError};
use crate::encoding::fields::take_value;
use crate::encoding::writes::command_writer::{CommandWriter, Flags, HAS_CONDITION};
use crate::encoding::writes::limits::check_value;
use crate::error::Error;
use crate::operation::Condition;
use crate::types::Version;

pub const TEST_VERSION: u8 = 0;

pub const TEST_VALUE: u8 = 1;

pub const TEST_ABSENT: u8 = 2;

pub const TEST_PRESENT: u8 = 3;

/// Writes a condition if there is one, and sets its flag.
pub fn encode_optional(condition: Option<&Condition>, out: &mut CommandWriter) {
    if let Some(condition) = condition {
        out.flag(HAS_CONDITION, true);
        encode(condition, out);
    }
}

pub fn decode_optional(input: &mut Cursor, flags: Flags) -> Result<Option<Condition>, DecodeError> {
    if flags.has(HAS_CONDITION) { decode(input).map(Some) } else { Ok(None) }
}

pub fn encode(condition: &Condition, out: &mut CommandWriter) {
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

pub fn decode(input: &mut Cursor) -> Result<Condition, DecodeError> {
    Ok(match input.u8()? {
        TEST_VERSION => Condition::VersionIs(Version(input.u64()?)),
        TEST_VALUE => Condition::ValueIs(take_value(input)?),
        TEST_ABSENT => Condition::Exists(false),
        TEST_PRESENT => Condition::Exists(true),
        _ => return Err(DecodeError::Malformed("unknown kind of condition")),
    })
}

pub fn validate(condition: Option<&Condition>) -> Result<(), Error> {
    if let Some(Condition::ValueIs(value)) = condition { check_value(value) } else { Ok(()) }
}
