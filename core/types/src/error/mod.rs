//! The errors of requests. Each protocol maps them to its own codes.

pub mod failure;
mod reasons;

use thiserror::Error;

pub use reasons::LOST_DIRECTORY;
pub use reasons::names_lost_directory;

use crate::name::BucketName;
use crate::operation::keyspace::Refusal;

/// Why a request failed. `Display` is the message for people, [`Error::code`] the name for
/// programs.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Error)]
pub enum Error {
    /// The bucket does not exist.
    #[error("bucket {0:?} does not exist")]
    BucketNotFound(String),
    /// The bucket exists already, and `if_not_exists` was not given.
    #[error("bucket {0:?} already exists")]
    BucketExists(String),
    /// The request is invalid: an empty key, a key that is too large, a bad name, a bad range, …
    #[error("{0}")]
    InvalidArgument(String),
    /// A condition did not hold, in a call whose reply has no `applied`.
    #[error("the condition was not met")]
    ConditionFailed,
    /// This node knows no leader of the group. Nothing was proposed.
    #[error("the group has no leader")]
    NoLeader,
    /// This node cannot serve yet, or no longer. Nothing was proposed.
    #[error("the node is not ready: {0}")]
    NotReady(String),
    /// The leader changed after the write was proposed. The write may or may not be applied.
    #[error("the leader changed during the write: it may or may not have been applied")]
    OutcomeUnknown,
    /// The session was evicted. The caller has to find out whether its last writes were applied.
    #[error("the session has expired")]
    SessionExpired,
    /// A limit was reached. Nothing was proposed.
    #[error("overloaded: {0}")]
    Overloaded(String),
    /// The quota of a bucket or node is used up. Nothing was proposed.
    #[error("quota exceeded: {0}")]
    QuotaExceeded(String),
    /// The request would do harm, or is not possible in the current state of the cluster. Nothing
    /// was changed. The message says why.
    #[error("{0}")]
    Refused(String),
    /// The deadline passed. A write may or may not be applied.
    #[error("the deadline has passed")]
    DeadlineExceeded,
    /// The node no longer has the requested data, such as a scan's view or the start of a watch.
    #[error("{0}")]
    Compacted(String),
    /// A file is damaged. The message names it.
    #[error("{0}")]
    DataLoss(String),
    /// The member or group does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The caller must authenticate. Nothing was changed. The message says how.
    #[error("{0}")]
    Unauthenticated(String),
    /// The caller does not have the permission. Nothing was changed. The message says who has it.
    #[error("{0}")]
    PermissionDenied(String),
    /// The bucket has not reached a version or a time.
    #[error("{0}")]
    FutureVersion(String),
    /// The bucket has no history.
    #[error("{0}")]
    NoHistory(String),
    /// The bucket follows another store, and takes no other writes.
    #[error("{0}")]
    Importing(String),
    /// The write was applied, but a repeated attempt cannot get its reply.
    #[error("{0}")]
    ReplyLost(String),
    /// A keyspace has refused a call.
    #[error("{}", .0.text())]
    Keyspace(Refusal),
    /// An error with an explanation for people. For programs, it is the same as the error itself.
    #[error("{error}: {why}")]
    Explained {
        /// The error. It has no explanation of its own.
        error: Box<Error>,
        /// The cause, as far as the node knows it, and a suggestion.
        why: String,
    },
}

impl Error {
    /// Returns the error for a collection in a bucket with history.
    pub fn no_collections(bucket: &crate::name::BucketName) -> Error {
        Error::invalid(format!(
            "bucket {:?} has history, so it cannot have collections: use another one",
            bucket.as_str()
        ))
    }

    /// The name of the error for programs. It never changes.
    pub fn code(&self) -> &'static str {
        match self {
            Error::BucketNotFound(_) => "bucket_not_found",
            Error::BucketExists(_) => "bucket_exists",
            Error::InvalidArgument(_) | Error::Keyspace(Refusal::TooManyKeys) => "invalid_argument",
            Error::ConditionFailed => "condition_failed",
            Error::NoLeader => "no_leader",
            Error::NotReady(_) => "not_ready",
            Error::OutcomeUnknown => "outcome_unknown",
            Error::SessionExpired => "session_expired",
            Error::Overloaded(_) => "overloaded",
            Error::QuotaExceeded(_) => "quota_exceeded",
            Error::Refused(_) | Error::Importing(_) | Error::Keyspace(Refusal::LeaseExists) => "refused",
            Error::FutureVersion(_) => "future_version",
            Error::NoHistory(_) => "no_history",
            Error::DeadlineExceeded => "deadline_exceeded",
            Error::Compacted(_) => "compacted",
            Error::ReplyLost(_) => "reply_lost",
            Error::DataLoss(_) => "data_loss",
            Error::NotFound(_) | Error::Keyspace(Refusal::KeyNotFound | Refusal::LeaseNotFound) => "not_found",
            Error::Unauthenticated(_) => "unauthenticated",
            Error::PermissionDenied(_) => "permission_denied",
            Error::Explained { error, .. } => error.code(),
        }
    }

    /// The error without its explanation.
    pub fn plain(&self) -> &Error {
        match self {
            Error::Explained { error, .. } => error.plain(),
            error => error,
        }
    }

    /// Returns an [`Error::InvalidArgument`].
    pub fn invalid(message: impl Into<String>) -> Error {
        Error::InvalidArgument(message.into())
    }
}

impl Error {
    /// Returns the refusal of a write that a protected bucket does not take.
    pub fn protected(name: &BucketName) -> Error {
        Error::Refused(format!(
            "bucket {:?} is protected, so it cannot be dropped, replaced or emptied: `drey protect --off {name}` lifts \
             that",
            name.as_str()
        ))
    }
}
