//! The errors of gRPC calls, with the table of the gRPC code for each of drey's errors.

use drey_client::ERROR_METADATA_KEY;
use drey_client::proto::pipeline_response::Failure;
use drey_core::Error;
use drey_core::operation::keyspace;
use drey_service::rpc;
use http::HeaderMap;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

/// The maximum size of a message. A status is sent in headers, and clients accept only a few KiB of
/// them.
const MESSAGE_BYTES_MAX: usize = 1_024;

/// The error of a call, as it is sent to the client.
#[derive(Debug)]
pub(crate) struct Refusal {
    code: Code,
    /// The metadata `drey-error`.
    name: &'static str,
    message: String,
}

impl Refusal {
    /// Returns the error for an invalid request.
    pub(crate) fn invalid(message: impl Into<String>) -> Refusal {
        Error::invalid(message).into()
    }

    /// Returns the error for a request that gRPC's specification gives a code of its own. Its name
    /// tells clients that nothing was changed, and that a repetition would fail again.
    fn invalid_with(code: Code, message: impl Into<String>) -> Refusal {
        Refusal { code, ..Refusal::invalid(message) }
    }

    /// Returns the error for a message that is larger than a limit.
    pub(crate) fn too_large(message: impl Into<String>) -> Refusal {
        Refusal::invalid_with(Code::ResourceExhausted, message)
    }

    /// Returns the error for bytes that are not the expected message.
    pub(crate) fn malformed(message: impl Into<String>) -> Refusal {
        Refusal::invalid_with(Code::Internal, message)
    }

    /// Returns the error for a request with no message or several, where one is expected.
    pub(crate) fn not_one_message(message: impl Into<String>) -> Refusal {
        Refusal::invalid_with(Code::Unimplemented, message)
    }

    /// Returns the error for a call that does not exist, or not yet.
    pub(crate) fn unimplemented(message: impl Into<String>) -> Refusal {
        Refusal { code: Code::Unimplemented, name: "unimplemented", message: message.into() }
    }

    /// Returns the error for something other than a bucket that does not exist.
    pub(crate) fn not_found(message: impl Into<String>) -> Refusal {
        Refusal { code: Code::NotFound, name: "not_found", message: message.into() }
    }

    /// Writes the status into headers or trailers.
    pub(crate) fn write_to(self, headers: &mut HeaderMap) {
        let mut metadata = MetadataMap::new();
        metadata.insert(ERROR_METADATA_KEY, MetadataValue::from_static(self.name));
        let mut message = self.message;
        if message.len() > MESSAGE_BYTES_MAX {
            let end = (0..=MESSAGE_BYTES_MAX).rev().find(|&end| message.is_char_boundary(end)).unwrap_or_default();
            message.truncate(end);
            message.push('…');
        }
        let status = Status::with_metadata(self.code, message, metadata);
        if let Err(status) = status.add_header(headers) {
            tracing::error!(%status, "cannot encode a gRPC status as headers");
            headers.insert(Status::GRPC_STATUS, http::HeaderValue::from(Code::Internal as i32));
        }
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Refusal {
        let code = match error.plain() {
            Error::BucketNotFound(_)
            | Error::NotFound(_)
            | Error::Keyspace(keyspace::Refusal::KeyNotFound | keyspace::Refusal::LeaseNotFound) => Code::NotFound,
            Error::BucketExists(_) => Code::AlreadyExists,
            Error::InvalidArgument(_) | Error::Keyspace(keyspace::Refusal::TooManyKeys) => Code::InvalidArgument,
            Error::ConditionFailed
            | Error::SessionExpired
            | Error::Refused(_)
            | Error::FutureVersion(_)
            | Error::NoHistory(_)
            | Error::Importing(_)
            | Error::Keyspace(keyspace::Refusal::LeaseExists) => Code::FailedPrecondition,
            Error::NoLeader | Error::NotReady(_) => Code::Unavailable,
            Error::OutcomeUnknown => Code::Aborted,
            Error::Overloaded(_) | Error::QuotaExceeded(_) => Code::ResourceExhausted,
            Error::DeadlineExceeded => Code::DeadlineExceeded,
            Error::Compacted(_) => Code::OutOfRange,
            Error::DataLoss(_) | Error::ReplyLost(_) => Code::DataLoss,
            Error::Unauthenticated(_) => Code::Unauthenticated,
            Error::PermissionDenied(_) => Code::PermissionDenied,
            // `plain` never returns `Explained`.
            Error::Explained { .. } => Code::Internal,
        };
        Refusal { code, name: error.code(), message: error.to_string() }
    }
}

impl From<rpc::Status> for Refusal {
    fn from(rpc::Status { code, message }: rpc::Status) -> Refusal {
        Refusal { code, name: "refused", message }
    }
}

impl From<Refusal> for rpc::Status {
    fn from(refusal: Refusal) -> rpc::Status {
        rpc::Status::new(refusal.code, refusal.message)
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        Failure { status: refusal.code.into(), error: refusal.name.to_owned(), message: refusal.message }
    }
}

/// Returns the status code of an error, for the reference.
pub fn code_of(error: Error) -> Code {
    Refusal::from(error).code
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_code_and_the_message_can_be_decoded() {
        let mut headers = HeaderMap::new();
        Refusal::from(Error::BucketNotFound("bücket".into())).write_to(&mut headers);
        let status = Status::from_header_map(&headers).unwrap();
        assert_eq!((status.code(), status.message()), (Code::NotFound, "bucket \"bücket\" does not exist"));
        assert_eq!(status.metadata().get(ERROR_METADATA_KEY).unwrap(), "bucket_not_found");
    }

    #[test]
    fn a_long_message_is_cut_between_two_characters() {
        let mut headers = HeaderMap::new();
        Refusal::invalid("€".repeat(MESSAGE_BYTES_MAX)).write_to(&mut headers);
        let status = Status::from_header_map(&headers).unwrap();
        assert_eq!(status.message(), "€".repeat(MESSAGE_BYTES_MAX / 3) + "…");
    }

    #[test]
    fn every_error_has_a_name_that_clients_know() {
        let all = [
            Error::BucketNotFound(String::new()),
            Error::BucketExists(String::new()),
            Error::invalid(""),
            Error::ConditionFailed,
            Error::NoLeader,
            Error::NotReady(String::new()),
            Error::OutcomeUnknown,
            Error::SessionExpired,
            Error::Overloaded(String::new()),
            Error::QuotaExceeded(String::new()),
            Error::Refused(String::new()),
            Error::DeadlineExceeded,
            Error::Compacted(String::new()),
            Error::DataLoss(String::new()),
            Error::NotFound(String::new()),
            Error::Unauthenticated(String::new()),
            Error::PermissionDenied(String::new()),
        ];
        for error in all {
            assert!(drey_client::Code::from_name(error.code()).is_some(), "{error:?}");
        }
    }
}
