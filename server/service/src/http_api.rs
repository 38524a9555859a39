//! Lets another product's HTTP API use the connections of REST, without importing it. REST receives its requests and
//! sends its responses, within the budgets of the client.

use std::pin::Pin;

use bytes::Bytes;
use http::request::Parts;
use http::{Response, StatusCode};

use crate::Call;

/// The response to a request.
pub type Answer<'a> = Pin<Box<dyn Future<Output = Response<Bytes>> + 'a>>;

/// An API with its own paths, parameters and errors.
pub trait HttpApi: Sync {
    /// Returns whether it serves a request. If so, it moves the caller's token to `authorization: Bearer`.
    fn claims(&self, head: &mut Parts) -> bool;

    /// Returns the maximum size of the request's body, or fails if the node does not serve the caller.
    fn admit(&self, call: &Call, head: &Parts) -> Result<usize, drey_core::Error>;

    /// Returns whether a request may wait for long, so that it must end when its client closes the connection.
    fn may_block(&self, head: &Parts) -> bool;

    /// Answers a request.
    fn answer<'a>(&self, call: &'a Call, head: &'a Parts, body: Bytes) -> Answer<'a>;

    /// Translates an error of REST, such as that for a body which is too large.
    fn refuse(&self, status: StatusCode, message: String) -> Response<Bytes>;
}
