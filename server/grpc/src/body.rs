//! The body of a response: one or several messages, then the trailers.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use drey_client::ERROR_METADATA_KEY;
use drey_service::budgets::in_transit::{CallGuard, OutgoingRefusal};
use drey_service::{Client, Outgoing};
use futures_lite::Stream;
use http::{HeaderMap, HeaderValue, Response, header};
use http_body::{Body, Frame};
use tonic::Status;

use crate::refusal::Refusal;

/// The content type of all gRPC responses.
const APPLICATION_GRPC: HeaderValue = HeaderValue::from_static("application/grpc");

/// A stream of framed messages, which ends with the first error. Each message holds its memory
/// until it is sent.
pub(crate) type Messages = Pin<Box<dyn Stream<Item = Result<Outgoing, Refusal>>>>;

/// The body of a response. It does not reveal its size, because trailers are not allowed after a
/// content length.
pub(crate) enum ResponseBody {
    /// One framed message, followed by trailers with the status OK.
    Unary(Outgoing),
    /// A stream of messages. The call counts until the last one.
    Stream { messages: Messages, _call: CallGuard },
    /// Trailers with the status OK.
    Trailers,
    /// The end of the response.
    Ended,
}

impl ResponseBody {
    /// Returns a response with this body.
    pub(crate) fn into_response(self) -> Response<ResponseBody> {
        let mut response = Response::new(self);
        response.headers_mut().insert(header::CONTENT_TYPE, APPLICATION_GRPC);
        response
    }
}

impl Refusal {
    /// Returns the response to a call that failed before its first message. It has only headers,
    /// which count as a call of the client until they are sent. (An empty message before the
    /// trailers could count as well, but proxies treat a series of these as an attack.)
    pub(crate) fn into_response(self, client: &Client) -> Response<ResponseBody> {
        let mut response = ResponseBody::Ended.into_response();
        let headers = response.headers_mut();
        self.write_to(headers);
        let bytes = headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        if let Some(value) = headers.get_mut(ERROR_METADATA_KEY) {
            let counted = Counted { value: value.clone(), _refusal: client.begin_refusal(bytes) };
            *value = HeaderValue::from_maybe_shared(Bytes::from_owner(counted)).expect("it was a value before");
            // Sensitive values are not kept in the tables for header compression.
            value.set_sensitive(true);
        }
        response
    }
}

/// The value of a header. It counts until the transport has written and dropped it.
struct Counted {
    value: HeaderValue,
    _refusal: OutgoingRefusal,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        self.value.as_bytes()
    }
}

fn ok_trailers() -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
    trailers
}

fn error_trailers(refusal: Refusal) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    refusal.write_to(&mut trailers);
    trailers
}

impl Body for ResponseBody {
    type Data = Outgoing;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Outgoing>, Infallible>>> {
        let next = match &mut *self {
            ResponseBody::Stream { messages, .. } => ready!(messages.as_mut().poll_next(context)),
            _ => None,
        };
        if let Some(Ok(message)) = next {
            return Poll::Ready(Some(Ok(Frame::data(message))));
        }
        let frame = match std::mem::replace(&mut *self, ResponseBody::Ended) {
            ResponseBody::Unary(message) => {
                *self = ResponseBody::Trailers;
                Frame::data(message)
            }
            ResponseBody::Stream { .. } | ResponseBody::Trailers => Frame::trailers(match next {
                Some(Err(refusal)) => error_trailers(refusal),
                _ => ok_trailers(),
            }),
            ResponseBody::Ended => return Poll::Ready(None),
        };
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, ResponseBody::Ended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use drey_service::{Budgets, Settings};

    #[test]
    fn a_refusal_counts_until_its_headers_are_dropped() {
        let budgets = Budgets::new(&Settings::default());
        let (client, _closed) = budgets.connect();
        let free_calls = || Vec::from_iter(std::iter::from_fn(|| client.begin().ok())).len();
        let before = free_calls();
        let headers = Refusal::invalid("no").into_response(&client).into_parts().0.headers;
        assert_eq!(headers[ERROR_METADATA_KEY], "invalid_argument");
        assert_eq!(free_calls(), before - 1);
        drop(headers);
        assert_eq!(free_calls(), before);
    }
}
