//! The errors that share their stored number with another one. The decoder of replies tells them apart by their texts,
//! which therefore must never change.

use std::fmt::Display;

use crate::error::Error;
use crate::name::BucketName;
use crate::operation::keyspace::Refusal;
use crate::types::Version;

const FUTURE_VERSION: &str = "the bucket has not reached ";
const NO_HISTORY: &str = "there is no history of ";
const IMPORTING: &str = ", and takes no writes before the switch: ";
const KEY_NOT_FOUND: &str = "the key does not exist";
const LEASE_NOT_FOUND: &str = "the lease does not exist";
const REPLY_NOT_KEPT: &str = "the write was applied, but its reply was too large to be kept for a second attempt";
const REPLY_LOST: &str = "the commands were applied, but their reply was too large to survive a change of the leader";
const LEASE_EXISTS: &str = "the lease exists already";
pub const LOST_DIRECTORY: &str = "lost its data directory";
const TOO_MANY_KEYS: &str = "the ranges of the transaction have too many keys: use smaller ones";

/// Returns whether a peer has refused a node because that has lost its data directory. Peers send only a text.
pub fn names_lost_directory(refusal: &str) -> bool {
    refusal.contains(LOST_DIRECTORY)
}

impl Error {
    /// Returns the error that a stored number and text stand for, given the general one with that number.
    pub fn into_specific(self) -> Error {
        match self {
            Error::Refused(why) if why.starts_with(FUTURE_VERSION) => Error::FutureVersion(why),
            Error::Refused(why) if why.starts_with(NO_HISTORY) => Error::NoHistory(why),
            Error::Refused(why) if why.starts_with("bucket \"") && why.contains(IMPORTING) => Error::Importing(why),
            Error::Refused(why) if why == LEASE_EXISTS => Refusal::LeaseExists.error(),
            Error::NotFound(why) if why == KEY_NOT_FOUND => Refusal::KeyNotFound.error(),
            Error::NotFound(why) if why == LEASE_NOT_FOUND => Refusal::LeaseNotFound.error(),
            Error::InvalidArgument(why) if why == TOO_MANY_KEYS => Refusal::TooManyKeys.error(),
            Error::DataLoss(why) if why == REPLY_NOT_KEPT || why == REPLY_LOST => Error::ReplyLost(why),
            general => general,
        }
    }

    /// Returns [`Error::ReplyLost`] for a write.
    pub fn reply_lost() -> Error {
        Error::ReplyLost(REPLY_NOT_KEPT.to_owned())
    }

    /// Returns the same for a task.
    pub fn receipt_lost() -> Error {
        Error::ReplyLost(REPLY_LOST.to_owned())
    }

    /// Returns the refusal of a write to a bucket that is importing.
    pub fn importing(bucket: &BucketName, source: &str) -> Error {
        Error::Importing(format!(
            "bucket {:?} follows {source}{IMPORTING}stop `drey import` with Ctrl-C, or run it again with --once",
            bucket.as_str()
        ))
    }

    /// Returns [`Error::FutureVersion`].
    pub fn future_version(moment: impl Display, current: Version) -> Error {
        Error::FutureVersion(format!("{FUTURE_VERSION}{moment}, which is in the future: its version is {current}"))
    }

    /// Returns [`Error::NoHistory`].
    pub fn no_history(bucket: &BucketName) -> Error {
        Error::NoHistory(format!(
            "{NO_HISTORY}bucket {:?}: `drey history {bucket} --keep 7d` keeps its changes from now on",
            bucket.as_str()
        ))
    }
}

impl Refusal {
    /// Recognizes a refusal.
    pub fn of(error: &Error) -> Option<Refusal> {
        if let Error::Keyspace(refusal) = error.plain() { Some(*refusal) } else { None }
    }

    /// Returns the error.
    pub fn error(self) -> Error {
        Error::Keyspace(self)
    }

    pub fn text(self) -> &'static str {
        match self {
            Refusal::KeyNotFound => KEY_NOT_FOUND,
            Refusal::LeaseNotFound => LEASE_NOT_FOUND,
            Refusal::LeaseExists => LEASE_EXISTS,
            Refusal::TooManyKeys => TOO_MANY_KEYS,
        }
    }
}
