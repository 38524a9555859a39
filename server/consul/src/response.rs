//! The replies and the errors. Clients take 404 for "no such key", and some take any other code below 500 for a result.

use std::borrow::Cow;
use std::fmt::Display;

use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use drey_core::Error;
use drey_core::operation::keyspace::Refusal;
use drey_core::operation::{KeyValue, ReadMode};
use drey_core::placement::group_of;
use drey_node::node::instruments::contact;
use drey_node::node::readiness::Contact;
use drey_service::large_json;
use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderName, HeaderValue, Response, StatusCode};
use serde::{Serialize, Serializer};

use crate::escapes::{self, Escaping};
use crate::request::Request;
use crate::session_id;

const INDEX: HeaderName = HeaderName::from_static("x-consul-index");
const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-consul-knownleader");
const LAST_CONTACT: HeaderName = HeaderName::from_static("x-consul-lastcontact");
/// The age that a stale read reports if its node has not caught up since its start. It exceeds any client's limit.
const UNKNOWN_AGE_MS: u64 = 86_400_000;
/// The size of an entry in JSON, without its key and its value.
const FIELDS_BYTES: usize = 256;
const UNRESERVED_BYTES_MAX: usize = 64 << 10;

/// The error of a call. `?` makes one from drey's errors.
pub(crate) struct Failure {
    pub status: StatusCode,
    pub message: String,
}

/// The result of a call.
pub(crate) type Served<T = Response<Bytes>> = Result<T, Failure>;

impl Failure {
    pub(crate) fn bad(message: impl Into<String>) -> Failure {
        Failure { status: StatusCode::BAD_REQUEST, message: message.into() }
    }

    /// Consul has this status for most errors, also for some of the caller.
    pub(crate) fn internal(message: impl Into<String>) -> Failure {
        Failure { status: StatusCode::INTERNAL_SERVER_ERROR, message: message.into() }
    }

    pub(crate) fn denied(why: impl Display) -> Failure {
        Failure { status: StatusCode::FORBIDDEN, message: format!("Permission denied: {why}") }
    }

    pub(crate) fn too_large(message: impl Into<String>) -> Failure {
        Failure { status: StatusCode::PAYLOAD_TOO_LARGE, message: message.into() }
    }

    pub(crate) fn unsupported(what: &str) -> Failure {
        let message =
            format!("drey does not support {what}: of Consul's API, it serves keys, sessions and transactions");
        Failure { status: StatusCode::NOT_IMPLEMENTED, message }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        match error.plain() {
            _ if Refusal::of(&error) == Some(Refusal::TooManyKeys) => Failure::internal(
                "the tree has too many keys or bytes for one transaction: take its parts, or use `drey delete --prefix`",
            ),
            Error::Unauthenticated(_) | Error::PermissionDenied(_) => Failure::denied(error),
            Error::NoLeader => Failure::internal("No cluster leader"),
            Error::InvalidArgument(_) => Failure::bad(format!("drey: {error}")),
            _ => Failure::internal(format!("drey: {error}")),
        }
    }
}

impl From<Failure> for Response<Bytes> {
    fn from(Failure { status, message }: Failure) -> Response<Bytes> {
        text(status, message.into())
    }
}

/// Returns a reply that no browser takes for a page.
pub(crate) fn text(status: StatusCode, body: Bytes) -> Response<Bytes> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = [
        (CONTENT_TYPE, "text/plain; charset=utf-8"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (CONTENT_SECURITY_POLICY, "sandbox"),
    ];
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

fn json(value: &impl Serialize, bytes: usize, is_pretty: bool) -> Response<Bytes> {
    let mut body = Vec::with_capacity(bytes);
    let written = if is_pretty {
        serde_json::to_writer_pretty(Escaping(&mut body), value)
    } else {
        serde_json::to_writer(Escaping(&mut body), value)
    };
    written.expect("the names of all fields are texts");
    body.extend(is_pretty.then_some(b'\n'));
    let mut response = Response::new(body.into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

impl Request<'_> {
    pub(crate) fn json(&self, value: &impl Serialize) -> Response<Bytes> {
        json(value, 64, self.parameters.has("pretty"))
    }

    /// Like [`Request::json`], for a value of about this size.
    pub(crate) async fn large_json(&self, bytes: usize, value: impl Serialize + Send + 'static) -> Response<Bytes> {
        let is_pretty = self.parameters.has("pretty");
        large_json::process_any(bytes, move || json(&value, bytes, is_pretty)).await
    }

    /// Returns the most bytes that entries have in JSON. Fails if there is no memory for their escapes, which the
    /// reservation of the read does not cover.
    pub(crate) fn json_bytes(&self, entries: &[KeyValue]) -> Result<usize, Error> {
        let escapes = |key: &Bytes| match str::from_utf8(key) {
            Ok(_) => escapes::count(key),
            Err(_) => key.len(),
        };
        let escape_bytes: usize = entries.iter().map(|found| 5 * escapes(&found.entry.key)).sum();
        let plain = entries.iter().map(|found| FIELDS_BYTES + found.entry.key.len() + found.entry.value.len() / 3 * 4);
        let bytes = plain.sum::<usize>() + escape_bytes;
        if escape_bytes > UNRESERVED_BYTES_MAX {
            self.keyspace.cover_reply(bytes)?;
        }
        Ok(bytes)
    }

    pub(crate) fn has_leader(&self) -> bool {
        self.contact().is_served
    }

    /// Returns how current this node's replica of the bucket is.
    fn contact(&self) -> Contact {
        let backend = self.call().backend();
        contact(backend.node(), group_of(self.keyspace.0.name, backend.groups()))
    }

    /// Adds the headers of a read.
    pub(crate) fn with_index(&self, mut response: Response<Bytes>, index: Option<u64>) -> Response<Bytes> {
        let Contact { is_served, staleness_ms } = match self.mode {
            ReadMode::Linearizable => Contact { is_served: true, staleness_ms: Some(0) },
            _ => self.contact(),
        };
        let headers = response.headers_mut();
        headers.extend(index.map(|index| (INDEX, HeaderValue::from(index))));
        headers.insert(KNOWN_LEADER, HeaderValue::from_static(if is_served { "true" } else { "false" }));
        headers.insert(LAST_CONTACT, HeaderValue::from(staleness_ms.unwrap_or(UNKNOWN_AGE_MS)));
        response
    }
}

/// A key in a reply.
pub(crate) struct Entry(pub KeyValue);

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct EntryFields<'a> {
    lock_index: u64,
    key: Cow<'a, str>,
    flags: u64,
    #[serde(serialize_with = "base64_or_null")]
    value: &'a [u8],
    #[serde(skip_serializing_if = "String::is_empty")]
    session: String,
    create_index: u64,
    modify_index: u64,
}

fn base64_or_null<S: Serializer>(value: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    if value.is_empty() {
        serializer.serialize_none()
    } else {
        serializer.collect_str(&Base64Display::new(value, &BASE64_STANDARD))
    }
}

impl Serialize for Entry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let KeyValue { entry, created, lease, attributes, .. } = &self.0;
        let fields = EntryFields {
            lock_index: attributes.lock_index,
            key: String::from_utf8_lossy(&entry.key),
            flags: attributes.flags,
            value: &entry.value,
            session: if attributes.lock.is_some() { session_id::format(*lease) } else { String::new() },
            create_index: created.0,
            modify_index: entry.version.0,
        };
        fields.serialize(serializer)
    }
}
