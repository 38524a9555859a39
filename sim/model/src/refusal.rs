//! The reasons for which a write is refused.

use drey_types::error::Error;
use drey_types::name::BucketName;
use drey_types::operation::keyspace::Refusal;

/// Why the model refuses a write. Clients see a reason as one of the fewer codes of [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Why {
    /// The request is invalid in any state.
    Invalid,
    /// The write or its reply exceeds a size limit.
    TooLarge,
    /// A limit on the number of buckets, leases, members or identities is reached.
    TooMany,
    NoBucket,
    BucketExists,
    OtherGroup,
    DefaultBucket,
    Protected,
    Importing,
    NotANumber,
    /// The key has another type, or an edit does not fit its collection.
    WrongType,
    NoHistory,
    CollectionWithHistory,
    HistoryWithCollections,
    HistoryFull,
    HistoryHasLeases,
    Compacted,
    FutureVersion,
    /// A restore has not replayed the whole history yet.
    Restoring,
    /// A part of a restored history does not fit.
    BadReplay,
    /// The step of an import does not fit the state of that import.
    BadImportStep,
    KeyNotFound,
    LeaseNotFound,
    LeaseExists,
    LeaseOfOthers,
    TooManyKeys,
    SessionExpired,
    AlreadyAcknowledged,
    TooManyUnacknowledged,
    /// An idempotency key or the id of a task was used for another request.
    IdReused,
    /// The change of the members or of an identity contradicts those that exist.
    Conflict,
    NotFound,
    LastAdministrator,
    /// A user or a role has changed since the client read it.
    Outdated,
}

impl Why {
    /// Returns whether drey reports this reason with this error.
    pub(crate) fn is_reported_as(self, error: &Error) -> bool {
        let name = BucketName::DEFAULT;
        let text = String::new;
        let same_code = |expected: Error| expected.code() == error.code();
        match self {
            Why::Invalid
            | Why::OtherGroup
            | Why::DefaultBucket
            | Why::NotANumber
            | Why::WrongType
            | Why::CollectionWithHistory
            | Why::BadReplay
            | Why::AlreadyAcknowledged
            | Why::IdReused => same_code(Error::InvalidArgument(text())),
            Why::TooLarge => {
                matches!(error, Error::InvalidArgument(_) | Error::Overloaded(_))
                    || Why::TooManyKeys.is_reported_as(error)
            }
            Why::TooMany | Why::HistoryFull => same_code(Error::QuotaExceeded(text())),
            Why::NoBucket => same_code(Error::BucketNotFound(text())),
            Why::BucketExists => same_code(Error::BucketExists(text())),
            Why::Protected
            | Why::HistoryWithCollections
            | Why::HistoryHasLeases
            | Why::Restoring
            | Why::BadImportStep
            | Why::Conflict
            | Why::LastAdministrator => same_code(Error::Refused(text())),
            Why::Importing => same_code(Error::importing(&name, "")),
            Why::NoHistory => same_code(Error::no_history(&name)),
            Why::Compacted => same_code(Error::Compacted(text())),
            Why::FutureVersion => same_code(Error::future_version("", Default::default())),
            Why::KeyNotFound => *error == Refusal::KeyNotFound.error(),
            Why::LeaseNotFound => *error == Refusal::LeaseNotFound.error(),
            Why::LeaseExists => *error == Refusal::LeaseExists.error(),
            Why::TooManyKeys => *error == Refusal::TooManyKeys.error(),
            Why::LeaseOfOthers => same_code(Error::PermissionDenied(text())),
            Why::SessionExpired => *error == Error::SessionExpired,
            Why::TooManyUnacknowledged => same_code(Error::Overloaded(text())),
            Why::NotFound => same_code(Error::NotFound(text())),
            Why::Outdated => *error == Error::ConditionFailed,
        }
    }
}

/// Refuses a write unless a condition holds.
pub(crate) fn require(holds: bool, why: Why) -> Result<(), Why> {
    if holds { Ok(()) } else { Err(why) }
}
