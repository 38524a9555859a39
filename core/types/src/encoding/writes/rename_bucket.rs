//! The bytes and the limits of the rename of a bucket.
//!
//! ```text
//! command: created version u64 | length u8 | new name
//! reply:   that of `CreateBucket`
//! ```

use crate::codec::{Cursor, DecodeError};
use crate::encoding::fields::take_bucket;
use crate::encoding::writes::command_writer::{CommandWriter, Flags};
use crate::error::Error;
use crate::name::BucketName;
use crate::operation::Write;
use crate::types::Version;

pub const REPLACE: u8 = 1 << 5;

pub fn encode(to: &BucketName, created_version: Version, replace: bool, out: &mut CommandWriter) {
    out.u64(created_version.0);
    out.u8(to.as_bytes().len() as u8);
    out.bytes(to.as_bytes());
    out.flag(REPLACE, replace);
}

pub fn decode(input: &mut Cursor, flags: Flags) -> Result<Write, DecodeError> {
    let created_version = Version(input.u64()?);
    Ok(Write::RenameBucket { to: take_bucket(input)?, created_version, replace: flags.has(REPLACE) })
}

pub fn validate(name: &BucketName, to: &BucketName) -> Result<(), Error> {
    match *name == BucketName::DEFAULT || name == to {
        true => Err(Error::invalid(format!("the bucket {:?} cannot be renamed to {:?}", name.as_str(), to.as_str()))),
        false => Ok(()),
    }
}

pub const FLAGS: u8 = REPLACE;
