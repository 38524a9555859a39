//! Replies without an end: server-sent events (`text/event-stream`), which browsers can read
//! directly.

use std::convert::Infallible;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use drey_service::Outgoing;
use drey_service::budgets::in_transit::CallGuard;
use futures_lite::Stream;
use http::{HeaderValue, Response, header};
use http_body::{Body, Frame, SizeHint};
use http_body_util::Full;
use schemars::{JsonSchema, SchemaGenerator};
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::answer::{Answer, Prepared};

/// A stream of events as text.
pub(crate) type Events = Pin<Box<dyn Stream<Item = Outgoing>>>;

/// The body of a reply.
pub(crate) enum ReplyBody {
    /// The whole body.
    Whole(Full<Outgoing>),
    /// A stream of events. The call counts until the last one.
    Events { events: Events, _call: CallGuard },
}

impl Default for ReplyBody {
    fn default() -> ReplyBody {
        ReplyBody::Whole(Full::default())
    }
}

impl Body for ReplyBody {
    type Data = Outgoing;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Outgoing>, Infallible>>> {
        match &mut *self {
            ReplyBody::Whole(body) => Pin::new(body).poll_frame(context),
            ReplyBody::Events { events, .. } => {
                events.as_mut().poll_next(context).map(|part| part.map(|part| Ok(Frame::data(part))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, ReplyBody::Whole(body) if body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            ReplyBody::Whole(body) => body.size_hint(),
            ReplyBody::Events { .. } => SizeHint::default(),
        }
    }
}

/// The format that browsers read as an `EventSource`.
const EVENT_STREAM: &str = "text/event-stream";

/// A reply of events with data of type `T`. It lasts as long as the client wants.
pub(crate) struct EventStream<T> {
    events: Events,
    data: PhantomData<T>,
}

impl<T> EventStream<T> {
    pub(crate) fn new(events: impl Stream<Item = Outgoing> + 'static) -> EventStream<T> {
        EventStream { events: Box::pin(events), data: PhantomData }
    }
}

/// Returns the response of a stream without its events.
fn head() -> Response<Bytes> {
    let mut response = Response::new(Bytes::new());
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(EVENT_STREAM));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    // Without this, nginx holds events back until they fill its buffer.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

impl<T: JsonSchema> Answer for EventStream<T> {
    fn prepare(self) -> Prepared {
        Prepared::Stream(head(), self.events)
    }

    fn into_response(self) -> Response<Bytes> {
        head()
    }

    fn describe(schemas: &mut SchemaGenerator) -> Map<String, Value> {
        let schema = schemas.subschema_for::<T>();
        let description = "Events as they come. The data of each is an object, which `x-event` describes.";
        // OpenAPI 3.1 cannot describe a stream.
        let content = json!({ EVENT_STREAM: { "x-event": schema } });
        let events = json!({ "description": description, "content": content });
        Map::from_iter([("200".to_owned(), events)])
    }
}

/// Appends the id of the next event to a text.
pub(crate) fn write_id(text: &mut Vec<u8>, id: u64) {
    text.extend_from_slice(format!("id: {id}\n").as_bytes());
}

/// Appends an event of another kind than the usual ones.
pub(crate) fn write_named(text: &mut Vec<u8>, name: &str, id: Option<u64>, event: &impl Serialize) {
    id.into_iter().for_each(|id| write_id(text, id));
    text.extend_from_slice(format!("event: {name}\n").as_bytes());
    write(text, event);
}

/// Appends an event to a text.
pub(crate) fn write(text: &mut Vec<u8>, event: &impl Serialize) {
    text.extend_from_slice(b"data: ");
    // JSON is one line.
    if let Err(error) = serde_json::to_writer(&mut *text, event) {
        tracing::error!(%error, "cannot write an event as JSON");
    }
    text.extend_from_slice(b"\n\n");
}
