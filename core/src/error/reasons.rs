//! The errors for which [`Error`] has no variant. Each is one of its variants with a certain text, which
//! nodes exchange and which must never change. No other code looks at these texts.

use std::fmt::Display;

use crate::codec::DecodeError;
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
pub(crate) const LOST_DIRECTORY: &str = "lost its data directory";
const TOO_MANY_KEYS: &str = "the ranges of the transaction have too many keys: use smaller ones";

/// Why a request failed, where the variant of its [`Error`] does not tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The bucket has not reached a version or a time.
    FutureVersion,
    /// The bucket has no history.
    NoHistory,
    /// The bucket follows another store, and takes no other writes.
    Importing,
    /// The write was applied, but a repeated attempt cannot get its reply.
    ReplyLost,
    /// Only keyspaces have this error.
    Keyspace(Refusal),
}

impl Reason {
    /// Returns the reason of an error, if it has one.
    pub fn of(error: &Error) -> Option<Reason> {
        Some(match error.plain() {
            Error::Refused(why) if why.starts_with(FUTURE_VERSION) => Reason::FutureVersion,
            Error::Refused(why) if why.starts_with(NO_HISTORY) => Reason::NoHistory,
            Error::Refused(why) if why.starts_with("bucket \"") && why.contains(IMPORTING) => Reason::Importing,
            Error::Refused(why) if why == LEASE_EXISTS => Reason::Keyspace(Refusal::LeaseExists),
            Error::NotFound(why) if why == KEY_NOT_FOUND => Reason::Keyspace(Refusal::KeyNotFound),
            Error::NotFound(why) if why == LEASE_NOT_FOUND => Reason::Keyspace(Refusal::LeaseNotFound),
            Error::InvalidArgument(why) if why == TOO_MANY_KEYS => Reason::Keyspace(Refusal::TooManyKeys),
            Error::DataLoss(why) if why == REPLY_NOT_KEPT || why == REPLY_LOST => Reason::ReplyLost,
            _ => return None,
        })
    }
}

/// Returns whether a peer has refused a node because that has lost its data directory. Peers send only a text.
pub fn names_lost_directory(refusal: &str) -> bool {
    refusal.contains(LOST_DIRECTORY)
}

impl Error {
    /// Returns the [`Error::DataLoss`] with the code `reply_lost`. The other variants would let a program repeat
    /// the write, or take it for one that was not applied.
    pub fn reply_lost() -> Error {
        Error::DataLoss(REPLY_NOT_KEPT.to_owned())
    }

    /// Returns the same for a task.
    pub(crate) fn receipt_lost() -> Error {
        Error::DataLoss(REPLY_LOST.to_owned())
    }

    /// Returns the refusal of a write to a bucket that is importing.
    pub(crate) fn importing(bucket: &BucketName, source: &str) -> Error {
        Error::Refused(format!(
            "bucket {:?} follows {source}{IMPORTING}stop `drey import` with Ctrl-C, or run it again with --once",
            bucket.as_str()
        ))
    }

    /// Returns the [`Error::Refused`] with the code `future_version`.
    pub fn future_version(moment: impl Display, current: Version) -> Error {
        Error::Refused(format!("{FUTURE_VERSION}{moment}, which is in the future: its version is {current}"))
    }

    /// Returns the [`Error::Refused`] with the code `no_history`.
    pub fn no_history(bucket: &BucketName) -> Error {
        Error::Refused(format!(
            "{NO_HISTORY}bucket {:?}: `drey history {bucket} --keep 7d` keeps its changes from now on",
            bucket.as_str()
        ))
    }
}

impl DecodeError {
    /// Returns whether a newer program may have written the bytes.
    pub(crate) fn is_of_later_format(self) -> bool {
        self.0.starts_with("unknown format")
    }
}

impl Refusal {
    /// Recognizes a refusal.
    pub fn of(error: &Error) -> Option<Refusal> {
        match Reason::of(error)? {
            Reason::Keyspace(refusal) => Some(refusal),
            Reason::FutureVersion | Reason::NoHistory | Reason::Importing | Reason::ReplyLost => None,
        }
    }

    /// Returns the error.
    pub fn error(self) -> Error {
        match self {
            Refusal::KeyNotFound => Error::NotFound(KEY_NOT_FOUND.to_owned()),
            Refusal::LeaseNotFound => Error::NotFound(LEASE_NOT_FOUND.to_owned()),
            Refusal::LeaseExists => Error::Refused(LEASE_EXISTS.to_owned()),
            Refusal::TooManyKeys => Error::invalid(TOO_MANY_KEYS),
        }
    }
}
