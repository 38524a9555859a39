//! etcd's errors. Clients match their whole texts.

use drey_core::Error;
use drey_core::operation::keyspace::Refusal;
use drey_service::Call;
use drey_service::rpc::{Code, Status};

/// The error of a call. `?` makes one from drey's errors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure(pub Status);

/// The result of a call.
pub(crate) type Served<T> = Result<T, Failure>;

/// An error of etcd, without the prefix of its text.
#[derive(Clone, Copy)]
pub(crate) struct Known(Code, &'static str);

pub(crate) const EMPTY_KEY: Known = Known(Code::InvalidArgument, "key is not provided");
pub(crate) const KEY_NOT_FOUND: Known = Known(Code::InvalidArgument, "key not found");
pub(crate) const VALUE_PROVIDED: Known = Known(Code::InvalidArgument, "value is provided");
pub(crate) const LEASE_PROVIDED: Known = Known(Code::InvalidArgument, "lease is provided");
pub(crate) const DUPLICATE_KEY: Known = Known(Code::InvalidArgument, "duplicate key given in txn request");
pub(crate) const TOO_MANY_OPS: Known = Known(Code::InvalidArgument, "too many operations in txn request");
pub(crate) const INVALID_SORT: Known = Known(Code::InvalidArgument, "invalid sort option");
pub(crate) const TOO_LARGE: Known = Known(Code::InvalidArgument, "request is too large");
pub(crate) const COMPACTED: Known = Known(Code::OutOfRange, "mvcc: required revision has been compacted");
pub(crate) const TTL_TOO_LARGE: Known = Known(Code::OutOfRange, "too large lease TTL");
pub(crate) const LEASE_NOT_FOUND: Known = Known(Code::NotFound, "requested lease not found");
pub(crate) const NO_LEADER: Known = Known(Code::Unavailable, "no leader");
pub(crate) const BAD_TRANSFEREE: Known = Known(Code::FailedPrecondition, "bad leader transferee");
pub(crate) const AUTH_NOT_ENABLED: Known = Known(Code::FailedPrecondition, "authentication is not enabled");
pub(crate) const AUTH_FAILED: Known =
    Known(Code::InvalidArgument, "authentication failed, invalid user ID or password");
pub(crate) const NO_ROOT_USER: Known = Known(Code::FailedPrecondition, "root user does not exist");
pub(crate) const NO_ROOT_ROLE: Known = Known(Code::FailedPrecondition, "root user does not have root role");
pub(crate) const EMPTY_USER: Known = Known(Code::InvalidArgument, "user name is empty");
pub(crate) const USER_EXISTS: Known = Known(Code::FailedPrecondition, "user name already exists");
pub(crate) const USER_NOT_FOUND: Known = Known(Code::FailedPrecondition, "user name not found");
pub(crate) const EMPTY_ROLE: Known = Known(Code::InvalidArgument, "role name is empty");
pub(crate) const ROLE_EXISTS: Known = Known(Code::FailedPrecondition, "role name already exists");
pub(crate) const ROLE_NOT_FOUND: Known = Known(Code::FailedPrecondition, "role name not found");
pub(crate) const ROLE_NOT_GRANTED: Known = Known(Code::FailedPrecondition, "role is not granted to the user");
pub(crate) const NO_PERMISSION: Known = Known(Code::InvalidArgument, "permission not given");
pub(crate) const PERMISSION_NOT_GRANTED: Known =
    Known(Code::FailedPrecondition, "permission is not granted to the role");
pub(crate) const INVALID_MANAGEMENT: Known = Known(Code::InvalidArgument, "invalid auth management");

impl Failure {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Failure {
        Failure(Status::new(code, message))
    }
}

impl From<Known> for Failure {
    fn from(Known(code, text): Known) -> Failure {
        Failure::new(code, format!("etcdserver: {text}"))
    }
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Status {
        failure.0
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::from(match (Refusal::of(&error), error.plain()) {
            (Some(Refusal::KeyNotFound), _) => KEY_NOT_FOUND,
            (Some(Refusal::LeaseNotFound), _) => LEASE_NOT_FOUND,
            (Some(Refusal::LeaseExists), _) => Known(Code::FailedPrecondition, "lease already exists"),
            (Some(Refusal::TooManyKeys), _) => TOO_LARGE,
            (_, Error::Compacted(_)) => COMPACTED,
            (_, Error::FutureVersion(_)) => Known(Code::OutOfRange, "mvcc: required revision is a future revision"),
            (_, Error::QuotaExceeded(_)) => Known(Code::ResourceExhausted, "mvcc: database space exceeded"),
            (_, Error::Overloaded(_)) => Known(Code::ResourceExhausted, "too many requests"),
            (_, Error::NoLeader) => NO_LEADER,
            (_, Error::DeadlineExceeded) => Known(Code::Unavailable, "request timed out"),
            (_, Error::OutcomeUnknown) => {
                Known(Code::Unavailable, "request timed out, possibly due to previous leader failure")
            }
            (_, Error::NotReady(_)) => Known(Code::Unavailable, "unhealthy cluster"),
            (_, Error::ReplyLost(_)) => {
                return Failure::new(Code::DataLoss, format!("drey: {error}"));
            }
            (_, Error::DataLoss(_)) => Known(Code::DataLoss, "corrupt cluster"),
            (_, Error::Unauthenticated(_)) => Known(Code::Unauthenticated, "invalid auth token"),
            (_, Error::PermissionDenied(_)) => Known(Code::PermissionDenied, "permission denied"),
            // etcd has no such errors, so people get drey's explanation.
            (_, Error::InvalidArgument(_)) => return Failure::new(Code::InvalidArgument, format!("drey: {error}")),
            _ => return Failure::new(Code::FailedPrecondition, format!("drey: {error}")),
        })
    }
}

/// See [`drey_service::rpc::Route::refuse`].
pub(crate) fn refuse(call: &Call, error: Error) -> Status {
    match error {
        // After this error, clients authenticate.
        Error::Unauthenticated(_) if !call.caller().has_token() => Failure::from(EMPTY_USER).0,
        error => Failure::from(error).0,
    }
}
