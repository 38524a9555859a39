//! `SkipVersions`.
//!
//! ```text
//! command: last skipped version u64
//! reply:   none
//! ```

use crate::codec::{Cursor, DecodeError};
use crate::error::Error;
use crate::machine::applier::{Applier, Outcome};
use crate::machine::writes::command_writer::CommandWriter;
use crate::mutation::{Mutation, is_on};
use crate::operation::{Reply, Write};
use crate::types::Version;

/// Members refuse snapshots with versions from 2^62. This limit stays far below that.
const SKIPPED_MAX: Version = Version(1 << 60);

pub(super) fn encode(last: Version, out: &mut CommandWriter) {
    out.u64(last.0);
}

pub(super) fn decode(input: &mut Cursor) -> Result<Write, DecodeError> {
    Ok(Write::SkipVersions { last: Version(input.u64()?) })
}

pub(super) fn validate(last: Version) -> Result<(), Error> {
    match last > SKIPPED_MAX {
        true => Err(Error::invalid(format!("versions cannot continue after {last}; the maximum is {SKIPPED_MAX}"))),
        false => Ok(()),
    }
}

impl Applier<'_> {
    pub(super) fn skip_versions(&mut self, last: Version) -> Outcome {
        if !is_on(Mutation::VersionsNotSkipped) {
            self.machine.meta.version = self.machine.meta.version.max(last);
        }
        Ok(Reply::Done)
    }
}
