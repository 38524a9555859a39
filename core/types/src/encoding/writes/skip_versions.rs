//! The bytes and the limits of a write that skips versions.
//!
//! ```text
//! command: last skipped version u64
//! reply:   none
//! ```

use crate::codec::{Cursor, DecodeError};
use crate::encoding::writes::command_writer::CommandWriter;
use crate::error::Error;
use crate::operation::Write;
use crate::types::Version;

/// Members refuse snapshots with versions from 2^62. This limit stays far below that.
pub const SKIPPED_MAX: Version = Version(1 << 60);

pub fn encode(last: Version, out: &mut CommandWriter) {
    out.u64(last.0);
}

pub fn decode(input: &mut Cursor) -> Result<Write, DecodeError> {
    Ok(Write::SkipVersions { last: Version(input.u64()?) })
}

pub fn validate(last: Version) -> Result<(), Error> {
    match last > SKIPPED_MAX {
        true => Err(Error::invalid(format!("versions cannot continue after {last}; the maximum is {SKIPPED_MAX}"))),
        false => Ok(()),
    }
}
