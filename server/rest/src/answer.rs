//! The replies of calls: JSON, or the bytes of a value.

use std::marker::PhantomData;

use bytes::Bytes;
use drey_core::Version;
use drey_core::operation::Entry;
use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use schemars::{JsonSchema, SchemaGenerator};
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::events::Events;

/// The content type of all replies except values.
pub(crate) const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The content type of a value. drey knows nothing more specific about it.
const BYTES: HeaderValue = HeaderValue::from_static("application/octet-stream");

/// The remaining time to live of a key, in milliseconds.
pub(crate) const TTL_MS: HeaderName = HeaderName::from_static("drey-ttl-ms");

/// A reply without its type, so that all calls share the code that sends it.
pub(crate) enum Prepared {
    Whole(Response<Bytes>),
    /// The head of a response that has no end, and its events.
    Stream(Response<Bytes>, Events),
    /// About this much data must still be written as JSON.
    Unwritten {
        data_bytes: usize,
        write: Box<dyn FnOnce() -> Response<Bytes> + Send>,
    },
}

/// The reply of a successful call.
pub(crate) trait Answer: Sized {
    /// Converts the reply as far as that takes little time.
    fn prepare(self) -> Prepared {
        Prepared::Whole(self.into_response())
    }

    /// Converts the reply into a response.
    fn into_response(self) -> Response<Bytes>;

    /// Describes the possible responses, by status.
    fn describe(schemas: &mut SchemaGenerator) -> Map<String, Value>;
}

/// Encodes a reply as JSON, with a line break for people who read it on a terminal.
pub(crate) fn json(body: &impl Serialize) -> Bytes {
    json_line(serde_json::to_vec(body))
}

fn json_line(encoded: serde_json::Result<Vec<u8>>) -> Bytes {
    match encoded {
        Ok(mut text) => {
            text.push(b'\n');
            text.into()
        }
        Err(error) => {
            tracing::error!(%error, "cannot write a reply as JSON");
            Bytes::from_static(b"null\n")
        }
    }
}

/// Returns the entity tag for a version.
pub(crate) fn entity_tag(version: Version) -> HeaderValue {
    let tag = Bytes::from(format!("\"{version}\""));
    HeaderValue::from_maybe_shared(tag).expect("a number in quotes")
}

fn described_json<T: JsonSchema>(description: &str, schemas: &mut SchemaGenerator) -> Value {
    described_schema(description, &schemas.subschema_for::<T>())
}

fn described_schema(description: &str, schema: &schemars::Schema) -> Value {
    json!({ "description": description, "content": { "application/json": { "schema": schema } } })
}

fn described_headers() -> Value {
    json!({
        "ETag": { "description": "The version of the key.", "schema": { "type": "string" } },
        "Drey-TTL-Ms": {
            "description": "The remaining time to live in milliseconds, if the key expires.",
            "schema": { "type": "integer", "minimum": 1 }
        }
    })
}

/// A JSON object.
#[derive(Debug)]
pub(crate) struct Json<T>(pub(crate) T);

impl<T: Serialize + JsonSchema> Answer for Json<T> {
    fn into_response(self) -> Response<Bytes> {
        let mut response = Response::new(json(&self.0));
        response.headers_mut().insert(header::CONTENT_TYPE, JSON);
        response
    }

    fn describe(schemas: &mut SchemaGenerator) -> Map<String, Value> {
        Map::from_iter([("200".to_owned(), described_json::<T>("OK", schemas))])
    }
}

/// A reply with this much data.
#[derive(Debug)]
pub(crate) struct WithData<A>(pub(crate) usize, pub(crate) A);

impl<A: Answer + Send + 'static> Answer for WithData<A> {
    fn prepare(self) -> Prepared {
        Prepared::Unwritten { data_bytes: self.0, write: Box::new(|| self.into_response()) }
    }

    fn into_response(self) -> Response<Bytes> {
        self.1.into_response()
    }

    fn describe(schemas: &mut SchemaGenerator) -> Map<String, Value> {
        A::describe(schemas)
    }
}

/// A JSON object about a key, with the current version of the key.
#[derive(Debug)]
pub(crate) struct Versioned<T>(pub(crate) Version, pub(crate) T);

impl<T: Serialize + JsonSchema> Answer for Versioned<T> {
    fn into_response(self) -> Response<Bytes> {
        let Versioned(version, body) = self;
        let mut response = Json(body).into_response();
        response.headers_mut().insert(header::ETAG, entity_tag(version));
        response
    }

    fn describe(schemas: &mut SchemaGenerator) -> Map<String, Value> {
        let mut responses = Json::<T>::describe(schemas);
        for response in responses.values_mut() {
            response["headers"] = json!({ "ETag": described_headers()["ETag"] });
        }
        responses
    }
}

/// A JSON object that describes something that this call may have created.
#[derive(Debug)]
pub(crate) struct Created<T> {
    pub(crate) is_new: bool,
    pub(crate) body: T,
}

impl<T: Serialize + JsonSchema> Answer for Created<T> {
    fn into_response(self) -> Response<Bytes> {
        let mut response = Json(self.body).into_response();
        if self.is_new {
            *response.status_mut() = StatusCode::CREATED;
        }
        response
    }

    fn describe(schemas: &mut SchemaGenerator) -> Map<String, Value> {
        Map::from_iter([
            ("200".to_owned(), described_json::<T>("It exists already.", schemas)),
            ("201".to_owned(), described_json::<T>("Created.", schemas)),
        ])
    }
}

/// The value of a key, as it was written.
#[derive(Debug)]
pub(crate) struct Stored(pub(crate) Entry);

impl Answer for Stored {
    fn into_response(self) -> Response<Bytes> {
        let Stored(entry) = self;
        let mut response = Response::new(entry.value);
        let headers = response.headers_mut();
        headers.insert(header::ETAG, entity_tag(entry.version));
        // A cache must check whether the version is still current.
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        if let Some(ttl_ms) = entry.ttl_ms {
            headers.insert(TTL_MS, ttl_ms.into());
        }
        headers.insert(header::CONTENT_TYPE, BYTES);
        // Browsers must not treat a stored value as a page of this node.
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        response
    }

    fn describe(_: &mut SchemaGenerator) -> Map<String, Value> {
        let value = json!({
            "description": "The value.",
            "headers": described_headers(),
            "content": { "application/octet-stream": {} }
        });
        Map::from_iter([("200".to_owned(), value)])
    }
}

/// A JSON document that is the same for everybody.
#[derive(Debug)]
pub(crate) struct Document(pub(crate) Bytes);

impl Answer for Document {
    fn into_response(self) -> Response<Bytes> {
        let mut response = Response::new(self.0);
        response.headers_mut().insert(header::CONTENT_TYPE, JSON);
        response
    }

    fn describe(_: &mut SchemaGenerator) -> Map<String, Value> {
        let document =
            json!({ "description": "OK", "content": { "application/json": { "schema": { "type": "object" } } } });
        Map::from_iter([("200".to_owned(), document)])
    }
}

/// A JSON object that was encoded early, because it borrows its data.
#[derive(Debug)]
pub(crate) struct Rendered<T>(pub(crate) Bytes, pub(crate) PhantomData<T>);

impl<T: Serialize + JsonSchema> Answer for Rendered<T> {
    fn into_response(self) -> Response<Bytes> {
        Document(self.0).into_response()
    }

    fn describe(schemas: &mut SchemaGenerator) -> Map<String, Value> {
        Json::<T>::describe(schemas)
    }
}
