//! The types with which the listener hands a connection to a protocol.
//!
//! They hide the stream and the futures behind pointers. A generic function, and the body of an
//! `async fn`, would be compiled in the crate that uses them, and again after each change there.

use std::convert::Infallible;
use std::pin::Pin;

use futures_lite::{AsyncRead, AsyncWrite};
use http_body::Body;

use crate::Outgoing;

/// A stream of bytes in both directions.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Duplex for S {}

/// The stream of a client's connection.
pub type Socket = Box<dyn Duplex>;

/// The body of an HTTP response, of any protocol.
pub type BoxedBody = Pin<Box<dyn Body<Data = Outgoing, Error = Infallible>>>;
