//! The errors of calls. There is a code for each row of drey's table of errors, and some codes that
//! only clients use.
//!
//! A server sends the code as metadata (`drey-error`) in addition to the gRPC status. Several codes
//! share one gRPC status, but differ in what a client must know: whether a write may have been
//! applied.

use std::fmt;

use crate::causes::{Cause, NAMED_CAUSES};

/// The metadata key with which a server sends the [`Code`] of an error.
pub const ERROR_METADATA_KEY: &str = "drey-error";

/// The metadata key with which a server sends the number of membership changes that it knows. It
/// does so when the number is new on the connection.
pub const MEMBERS_METADATA_KEY: &str = "drey-members";

/// Why a call failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Code {
    /// The bucket does not exist.
    BucketNotFound,
    /// A bucket with this name already exists.
    BucketExists,
    /// The request is invalid. Examples are an empty key, a value that is too large, and an invalid
    /// name or range.
    InvalidArgument,
    /// A condition was not met, in a call whose reply has no field for this.
    ConditionFailed,
    /// The bucket's group has no leader at the moment. Nothing was proposed.
    NoLeader,
    /// The node cannot serve calls yet. Nothing was proposed.
    NotReady,
    /// The write was proposed, but it is unknown whether it was applied.
    OutcomeUnknown,
    /// The session of the request's id has expired.
    SessionExpired,
    /// The node is overloaded. Nothing was proposed.
    Overloaded,
    /// The bucket or the node has reached its size limit.
    QuotaExceeded,
    /// The request would do harm, or is impossible in the current state of the cluster. Nothing was
    /// changed.
    Refused,
    /// No reply arrived in time. A write may have been applied.
    DeadlineExceeded,
    /// The requested state is no longer kept, such as the start of a watch or the view of a scan.
    Compacted,
    /// The caller did not prove its identity.
    Unauthenticated,
    /// The caller does not have the permission for this call.
    PermissionDenied,
    /// A member, a group or a snapshot that the call names does not exist.
    NotFound,
    /// A file is damaged. The message names it.
    DataLoss,
    /// The server does not support this call.
    Unimplemented,
    /// A server has an internal error, or sent an invalid reply.
    Internal,
    /// No endpoint accepted a connection, so nothing was sent. Only clients report this.
    Unreachable,
    /// The connection broke before the node replied to a call that changes nothing. Only clients
    /// report this.
    Unavailable,
}

/// What a program can do about a failed call, after the client's own retries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Retry {
    /// Do not repeat the call: it would fail again.
    Never,
    /// Repeat the call after a pause. Nothing was changed.
    Later,
    /// First read whether the write was applied, or repeat the write with the same id.
    CheckFirst,
}

impl Code {
    /// All codes, in the order of the table of errors.
    pub const ALL: [Code; 21] = [
        Code::BucketNotFound,
        Code::BucketExists,
        Code::InvalidArgument,
        Code::ConditionFailed,
        Code::NoLeader,
        Code::NotReady,
        Code::OutcomeUnknown,
        Code::SessionExpired,
        Code::Overloaded,
        Code::QuotaExceeded,
        Code::Refused,
        Code::DeadlineExceeded,
        Code::Compacted,
        Code::Unauthenticated,
        Code::PermissionDenied,
        Code::NotFound,
        Code::DataLoss,
        Code::Unimplemented,
        Code::Internal,
        Code::Unreachable,
        Code::Unavailable,
    ];

    /// Returns the name that `drey-error` metadata, JSON and messages use, such as
    /// `bucket_not_found`.
    pub fn as_str(self) -> &'static str {
        match self {
            Code::BucketNotFound => "bucket_not_found",
            Code::BucketExists => "bucket_exists",
            Code::InvalidArgument => "invalid_argument",
            Code::ConditionFailed => "condition_failed",
            Code::NoLeader => "no_leader",
            Code::NotReady => "not_ready",
            Code::OutcomeUnknown => "outcome_unknown",
            Code::SessionExpired => "session_expired",
            Code::Overloaded => "overloaded",
            Code::QuotaExceeded => "quota_exceeded",
            Code::Refused => "refused",
            Code::DeadlineExceeded => "deadline_exceeded",
            Code::Compacted => "compacted",
            Code::Unauthenticated => "unauthenticated",
            Code::PermissionDenied => "permission_denied",
            Code::NotFound => "not_found",
            Code::DataLoss => "data_loss",
            Code::Unimplemented => "unimplemented",
            Code::Internal => "internal",
            Code::Unreachable => "unreachable",
            Code::Unavailable => "unavailable",
        }
    }

    /// Returns the code with this name, or `None` if the name is unknown. A newer server may have
    /// more codes.
    pub fn from_name(name: &str) -> Option<Code> {
        let of_cause = NAMED_CAUSES.iter().find(|(known, ..)| *known == name).map(|(_, code, _)| *code);
        Code::ALL.into_iter().find(|code| code.as_str() == name).or(of_cause)
    }

    /// Returns what a program can do about this error.
    pub fn retry(self) -> Retry {
        match self {
            Code::NoLeader
            | Code::NotReady
            | Code::Overloaded
            | Code::QuotaExceeded
            | Code::Unreachable
            // A new watch or scan starts from the current state.
            | Code::Compacted => Retry::Later,
            Code::OutcomeUnknown
            | Code::DeadlineExceeded
            | Code::SessionExpired
            | Code::Internal
            | Code::Unavailable => Retry::CheckFirst,
            Code::BucketNotFound
            | Code::BucketExists
            | Code::InvalidArgument
            | Code::ConditionFailed
            | Code::Refused
            | Code::Unauthenticated
            | Code::PermissionDenied
            | Code::NotFound
            | Code::DataLoss
            | Code::Unimplemented => Retry::Never,
        }
    }

    /// Returns whether the error guarantees that no write was proposed, so that the same write can
    /// be sent again.
    pub fn is_safe_to_retry(self) -> bool {
        matches!(self, Code::NoLeader | Code::NotReady | Code::Overloaded | Code::Unreachable)
    }

    /// Returns whether a write that failed with this error may have been applied.
    pub fn outcome_is_unknown(self) -> bool {
        matches!(self, Code::OutcomeUnknown | Code::DeadlineExceeded | Code::Unavailable | Code::Internal)
    }
}

impl fmt::Display for Code {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

/// The error of a failed call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message} ({})", self.name())]
pub struct Error {
    /// The kind of failure, for programs.
    pub code: Code,
    /// What happened, for people.
    pub message: String,
    /// The address of the node that reported the error, or that was tried last.
    pub endpoint: Option<String>,
}

impl Error {
    /// Creates an error without an endpoint.
    pub fn new(code: Code, message: impl Into<String>) -> Error {
        Error { code, message: message.into(), endpoint: None }
    }

    /// Returns the name of the error in drey's table of errors. It is that of its code, except that a
    /// [`Code::Refused`] can also be `future_version` or `no_history`, and a [`Code::DataLoss`] `reply_lost`.
    pub fn name(&self) -> &'static str {
        let cause = Cause::of_answer(self.code, &self.message);
        let named = NAMED_CAUSES.iter().find(|(.., named)| Some(*named) == cause);
        named.map_or(self.code.as_str(), |(name, ..)| name)
    }

    /// Returns the same error with the address of the node that reported it or caused it.
    #[must_use]
    pub fn at(mut self, address: &str) -> Error {
        self.endpoint = Some(address.to_owned());
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_has_its_own_name() {
        for code in Code::ALL {
            assert_eq!(Code::from_name(code.as_str()), Some(code));
        }
        assert_eq!(Code::from_name("from_the_future"), None);
    }

    #[test]
    fn codes_that_are_safe_to_retry_have_a_known_outcome() {
        for code in Code::ALL {
            assert!(!(code.is_safe_to_retry() && code.outcome_is_unknown()), "{code}");
            assert!(!code.is_safe_to_retry() || code.retry() == Retry::Later, "{code}");
            assert!(!code.outcome_is_unknown() || code.retry() == Retry::CheckFirst, "{code}");
        }
    }
}
