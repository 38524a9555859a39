//! The errors of REST calls, with the table of the HTTP status code for each of drey's errors.

use bytes::Bytes;
use drey_core::operation::keyspace;
use drey_core::{Error, Version};
use drey_service::Outgoing;
use drey_service::http_api::HttpApi;
use drey_service::rpc::{Code, Status};
use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, Response, StatusCode, header};
use http_body_util::Full;
use schemars::JsonSchema;
use serde::Serialize;

use crate::answer::{JSON, entity_tag, json};

/// The header with which a client identifies a write, so that it can repeat the write.
pub(crate) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// How long a client should wait before it repeats a request that can succeed later.
const RETRY_AFTER_S: HeaderValue = HeaderValue::from_static("1");

/// An error, as it is sent to the client.
#[derive(Debug)]
pub(crate) struct Refusal {
    status: StatusCode,
    code: &'static str,
    message: String,
    retry: Retry,
    /// A header that explains the error, such as the `ETag` of a key that did not meet a condition.
    header: Option<Box<(HeaderName, HeaderValue)>>,
}

/// Whether the same request may succeed later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Retry {
    No,
    /// Nothing was changed.
    Yes,
    /// Yes, if a repetition has no second effect: for a read, or a write with an idempotency key or a session.
    IfRepeatable,
}

/// The body of all errors.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Error")]
pub(crate) struct ErrorBody<'a> {
    error: ErrorDetails<'a>,
}

#[derive(Serialize, JsonSchema)]
struct ErrorDetails<'a> {
    /// A stable name, such as `bucket_not_found` or `no_leader`.
    code: &'a str,
    /// What is wrong, for people.
    message: &'a str,
    /// Whether the same request can be repeated safely, and may then succeed.
    retry: bool,
}

impl Refusal {
    /// Returns the error as another API has it.
    pub(crate) fn translate(self, api: &dyn HttpApi) -> Response<Bytes> {
        api.refuse(self.status, self.message)
    }

    fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Refusal {
        Refusal { status, code, message: message.into(), retry: Retry::No, header: None }
    }

    /// Returns the error for an invalid request.
    pub(crate) fn invalid(message: impl Into<String>) -> Refusal {
        Error::invalid(message).into()
    }

    /// Returns the error for an invalid request, with a more specific status than "bad request".
    pub(crate) fn invalid_with(status: StatusCode, message: impl Into<String>) -> Refusal {
        Refusal { status, ..Refusal::invalid(message) }
    }

    /// Returns the error for a body with a content coding.
    pub(crate) fn compressed() -> Refusal {
        let message = "compressed requests are not supported: send the body without Content-Encoding";
        let accepted = (header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        Refusal {
            header: Some(Box::new(accepted)),
            ..Refusal::invalid_with(StatusCode::UNSUPPORTED_MEDIA_TYPE, message)
        }
    }

    /// Returns the error for a feature of HTTP that drey lacks.
    pub(crate) fn unimplemented(message: impl Into<String>) -> Refusal {
        Refusal::new(StatusCode::NOT_IMPLEMENTED, "unimplemented", message)
    }

    /// Returns the error for a path without a call.
    pub(crate) fn no_such_path(message: impl Into<String>) -> Refusal {
        Refusal::new(StatusCode::NOT_FOUND, "not_found", message)
    }

    /// Returns the error for a path that does not support the method of the request.
    pub(crate) fn method_not_allowed(message: impl Into<String>, allowed: HeaderValue) -> Refusal {
        let refusal = Refusal::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", message);
        Refusal { header: Some(Box::new((header::ALLOW, allowed))), ..refusal }
    }

    /// Returns the error for a key that does not exist. In gRPC, this is a reply and not an error.
    pub(crate) fn key_not_found() -> Refusal {
        Refusal::new(StatusCode::NOT_FOUND, "key_not_found", "the key does not exist")
    }

    /// Returns the error for a condition that was not met by a key with this version. `None` means
    /// that the key does not exist.
    pub(crate) fn condition_failed(version: Option<Version>) -> Refusal {
        let refusal = Refusal::from(Error::ConditionFailed);
        match version {
            None => refusal,
            Some(version) => Refusal {
                message: format!("{}: the key has version {version}", refusal.message),
                header: Some(Box::new((header::ETAG, entity_tag(version)))),
                ..refusal
            },
        }
    }

    /// Returns the error for a read whose `If-Match` lacks the entity tag of its response.
    pub(crate) fn tag_differs(entity_tag: Option<HeaderValue>) -> Refusal {
        let refusal = Refusal::from(Error::ConditionFailed);
        let found = entity_tag.as_ref().and_then(|tag| tag.to_str().ok()).unwrap_or("missing");
        let message = format!("{}: the ETag is {found}", refusal.message);
        Refusal { message, header: entity_tag.map(|tag| Box::new((header::ETAG, tag))), ..refusal }
    }

    /// Returns the response. `count` counts its text as data in transit.
    pub(crate) fn into_response(
        self,
        request: &Parts,
        count: impl FnOnce(Bytes) -> Outgoing,
    ) -> Response<Full<Outgoing>> {
        let mut parameters = request.uri.query().unwrap_or_default().split('&');
        let is_repeatable = matches!(request.method, Method::GET | Method::HEAD)
            || request.headers.contains_key(IDEMPOTENCY_KEY)
            || parameters.any(|parameter| parameter.starts_with("session="));
        let retry = self.retry == Retry::Yes || (self.retry == Retry::IfRepeatable && is_repeatable);
        let error = ErrorDetails { code: self.code, message: &self.message, retry };
        let mut response = Response::new(Full::new(count(json(&ErrorBody { error }))));
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, JSON);
        if self.retry == Retry::Yes {
            headers.insert(header::RETRY_AFTER, RETRY_AFTER_S);
        }
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if let Some((name, value)) = self.header.map(|header| *header) {
            headers.insert(name, value);
        }
        response
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Refusal {
        let (status, retry) = match error.plain() {
            Error::BucketNotFound(_)
            | Error::NotFound(_)
            | Error::Keyspace(keyspace::Refusal::KeyNotFound | keyspace::Refusal::LeaseNotFound) => {
                (StatusCode::NOT_FOUND, Retry::No)
            }
            Error::BucketExists(_)
            | Error::SessionExpired
            | Error::Refused(_)
            | Error::FutureVersion(_)
            | Error::NoHistory(_)
            | Error::Importing(_)
            | Error::Keyspace(keyspace::Refusal::LeaseExists) => (StatusCode::CONFLICT, Retry::No),
            Error::InvalidArgument(_) | Error::Keyspace(keyspace::Refusal::TooManyKeys) => {
                (StatusCode::BAD_REQUEST, Retry::No)
            }
            Error::ConditionFailed => (StatusCode::PRECONDITION_FAILED, Retry::No),
            Error::NoLeader | Error::NotReady(_) => (StatusCode::SERVICE_UNAVAILABLE, Retry::Yes),
            Error::OutcomeUnknown | Error::DeadlineExceeded => (StatusCode::GATEWAY_TIMEOUT, Retry::IfRepeatable),
            Error::Overloaded(_) | Error::QuotaExceeded(_) => (StatusCode::TOO_MANY_REQUESTS, Retry::Yes),
            Error::Compacted(_) => (StatusCode::GONE, Retry::No),
            Error::Unauthenticated(_) => (StatusCode::UNAUTHORIZED, Retry::No),
            Error::PermissionDenied(_) => (StatusCode::FORBIDDEN, Retry::No),
            // `plain` never returns `Explained`.
            Error::DataLoss(_) | Error::ReplyLost(_) | Error::Explained { .. } => {
                (StatusCode::INTERNAL_SERVER_ERROR, Retry::No)
            }
        };
        Refusal { status, code: error.code(), message: error.to_string(), retry, header: None }
    }
}

/// For a request of another protocol that could not be received.
impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Status {
        Status::new(if refusal.retry == Retry::No { Code::InvalidArgument } else { Code::Unavailable }, refusal.message)
    }
}

/// Returns the status code of an error, for the reference.
pub fn status_of(error: Error) -> StatusCode {
    Refusal::from(error).status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeatable_requests_may_be_retried_after_an_unknown_outcome() {
        let retry = |method: Method, key: Option<&'static str>, error: Error| {
            let mut request = http::Request::builder().method(method);
            if let Some(key) = key {
                request = request.header(IDEMPOTENCY_KEY, key);
            }
            let (head, ()) = request.body(()).unwrap().into_parts();
            let mut text = Bytes::new();
            let response = Refusal::from(error).into_response(&head, |error| {
                text = error.clone();
                Outgoing::uncounted(error)
            });
            let json: serde_json::Value = serde_json::from_slice(&text).unwrap();
            (response.status().as_u16(), json["error"]["retry"].as_bool().unwrap())
        };
        assert_eq!(retry(Method::GET, None, Error::DeadlineExceeded), (504, true));
        assert_eq!(retry(Method::PUT, None, Error::OutcomeUnknown), (504, false));
        assert_eq!(retry(Method::PUT, Some("order-7"), Error::OutcomeUnknown), (504, true));
        assert_eq!(retry(Method::PUT, None, Error::NoLeader), (503, true));
        assert_eq!(retry(Method::GET, None, Error::invalid("no")), (400, false));
    }

    #[test]
    fn a_write_in_a_session_may_be_retried_after_an_unknown_outcome() {
        let (head, ()) = http::Request::post("/txn?sequence=1&session=7").body(()).unwrap().into_parts();
        let mut text = Bytes::new();
        Refusal::from(Error::OutcomeUnknown).into_response(&head, |error| {
            text = error.clone();
            Outgoing::uncounted(error)
        });
        let json: serde_json::Value = serde_json::from_slice(&text).unwrap();
        assert_eq!(json["error"]["retry"], true);
    }
}
