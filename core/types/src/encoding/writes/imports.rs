//! The limits of a step of an import.

use bytes::Bytes;

use crate::encoding::writes::collections::{validate_edits, validate_load};
use crate::error::Error;
use crate::operation::replication::{ETCD, ReplicationStep, Token};

pub const SOURCE_BYTES_MAX: usize = 512;

/// Enough for the positions of a Redis cluster with 500 shards.
pub const PROGRESS_BYTES_MAX: usize = 64 << 10;

pub fn ensure(holds: bool, why: &str) -> Result<(), Error> {
    if holds { Ok(()) } else { Err(Error::Refused(format!("the import is not possible: {why}"))) }
}

pub fn validate(token: Token, step: &ReplicationStep) -> Result<(), Error> {
    let progress = match step {
        _ if token.claim == 0 => return Err(Error::invalid("the claim of an import cannot be 0")),
        ReplicationStep::Claim { source, .. }
            if source.len() > SOURCE_BYTES_MAX || source == ETCD || source.contains(char::is_control) =>
        {
            return Err(Error::invalid(format!("a source needs a printable name of at most {SOURCE_BYTES_MAX} bytes")));
        }
        ReplicationStep::Edit { edits, progress, .. } => validate_edits(edits).map(|()| progress.as_ref())?,
        ReplicationStep::Load { parts, .. } => return validate_load(parts),
        ReplicationStep::Swap { progress } => Some(progress),
        _ => None,
    };
    match progress.map_or(0, Bytes::len) {
        0..=PROGRESS_BYTES_MAX => Ok(()),
        bytes => Err(Error::invalid(format!("the progress has {bytes} bytes; the maximum is {PROGRESS_BYTES_MAX}"))),
    }
}
