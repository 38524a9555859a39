//! Lets a protocol that consists of messages use the connections of gRPC and REST, without importing
//! them. They receive its requests and send its responses, within the budgets of the client.

use std::pin::Pin;

use bytes::Bytes;
use drey_core::Error;
use futures_lite::stream::BoxedLocal;
use http::HeaderMap;
pub use tonic::Code;

use crate::budgets::etcd_limits::EtcdLimits;
use crate::{Call, Outgoing};

/// The time limit of a call whose caller sets none.
pub const TIMEOUT_DEFAULT_MS: u64 = 7_000;

/// The form of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Protobuf. A request comes without gRPC's prefix, and a response must have it.
    Grpc,
    /// JSON. All requests of a stream come in one part.
    Json,
}

/// The error of a call, as its client gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// gRPC's code.
    pub code: Code,
    /// The whole text.
    pub message: String,
}

impl Status {
    /// Creates a status.
    pub fn new(code: Code, message: impl Into<String>) -> Status {
        Status { code, message: message.into() }
    }
}

/// The messages of a stream, which ends with the first error.
pub type Messages<T> = BoxedLocal<Result<T, Status>>;

/// The response to a unary call.
pub type Response<'a> = Pin<Box<dyn Future<Output = Result<Bytes, Status>> + 'a>>;

/// The responses of a stream, unless it cannot begin.
pub type Responses = Result<Messages<Outgoing>, Status>;

/// What a protocol has taken from the head of a request.
#[derive(Clone, Debug)]
pub struct Head {
    /// The form of the messages.
    pub format: Format,
    /// The bucket that the caller has named.
    pub bucket: Option<Bytes>,
    /// Whether the caller wants an error from a node without a leader.
    pub needs_leader: bool,
}

/// The function that serves a call.
#[derive(Clone, Copy)]
pub enum Method {
    /// It takes one message, and returns one.
    Unary(for<'a> fn(&'a Call, Head, Bytes) -> Response<'a>),
    /// It takes and returns any number.
    Stream(fn(Call, Head, Messages<Bytes>) -> Responses),
}

/// A call that a protocol has recognized.
pub struct Route {
    /// The function.
    pub method: Method,
    /// Its argument.
    pub head: Head,
    /// Whether callers need no credentials.
    pub is_public: bool,
    /// Translates the error of a caller without them, or of one that is over its budget.
    pub refuse: fn(&Call, Error) -> Status,
}

impl Route {
    /// Returns the size of its largest request.
    pub fn request_bytes_max(&self, call: &Call) -> usize {
        if self.is_public { EtcdLimits::DEFAULT } else { EtcdLimits::of(call.client()) }.message_bytes()
    }

    /// Fails if the node does not serve the caller. It comes before the request is received.
    pub fn admit(&self, call: &Call) -> Result<(), Status> {
        if self.is_public { Ok(()) } else { call.authenticate().map_err(|error| (self.refuse)(call, error)) }
    }
}

/// Finds the call of a path. If there is one, it moves the caller's token to `authorization: Bearer`.
pub type Router = fn(Format, &str, &mut HeaderMap) -> Option<Route>;
