//! Receives the body of a request, within the budgets of its client, and parses it.

use std::any::TypeId;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use drey_core::Error;
use drey_core::limits::VALUE_BYTES_MAX;
use drey_node::runtime;
use drey_service::Client;
use drey_service::budgets::in_transit::Reserved;
use drey_service::budgets::reserve::USUAL_BYTES_MAX;
use drey_service::budgets::settings::REQUEST_BYTES_MAX;
use drey_service::call::decoding::Decodable;
use drey_service::json::batches::{Batch, Txn};
use futures_lite::future;
use http::{HeaderMap, HeaderName, StatusCode, header};
use hyper::body::{Body, Incoming};
use schemars::{JsonSchema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::calls::simple::NewValue;
use crate::refusal::Refusal;

/// The maximum number of requests of one client that wait for memory. Over HTTP/2, their first
/// parts fill the flow-control window that all requests of a connection share.
const WAITING_MAX: u32 = 2;

/// The initial size of the buffer for a body of unknown length.
const UNKNOWN_LENGTH_BYTES: usize = 64 << 10;

/// How much of a refused request is read and discarded, so that the client finishes sending and
/// receives the error. Even larger requests are interrupted.
const DISCARDED_BYTES_MAX: usize = 2 * REQUEST_BYTES_MAX;

/// The time limit for discarding the rest of a request.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

/// The type of a request body.
pub(crate) trait RequestBody: Sized + Send + 'static {
    /// Whether the request has a body.
    const IS_EXPECTED: bool = true;

    /// Whether parsing the body takes time.
    const IS_PARSED: bool = true;

    /// Returns the size of the largest body.
    fn bytes_max() -> usize {
        USUAL_BYTES_MAX
    }

    /// Parses the whole body.
    fn parse(bytes: Decodable) -> Result<Self, Refusal>;

    /// Describes the body, if there is one.
    fn describe(schemas: &mut SchemaGenerator) -> Option<Value>;
}

/// No body. If the client sends one, it is ignored.
impl RequestBody for () {
    const IS_EXPECTED: bool = false;
    const IS_PARSED: bool = false;

    fn parse(_: Decodable) -> Result<(), Refusal> {
        Ok(())
    }

    fn describe(_: &mut SchemaGenerator) -> Option<Value> {
        None
    }
}

/// A value, as it will be stored.
impl RequestBody for Bytes {
    const IS_PARSED: bool = false;

    fn bytes_max() -> usize {
        VALUE_BYTES_MAX
    }

    fn parse(bytes: Decodable) -> Result<Bytes, Refusal> {
        Ok(bytes.into_bytes())
    }

    fn describe(_: &mut SchemaGenerator) -> Option<Value> {
        Some(json!({ "content": { "application/octet-stream": {} }, "required": true }))
    }
}

/// JSON with any content type, because `curl -d` claims to send a form.
#[derive(Debug)]
pub(crate) struct JsonBody<T>(pub(crate) T);

impl<T: DeserializeOwned + JsonSchema + Send + 'static> RequestBody for JsonBody<T> {
    /// Only bodies with values can be oversized. Their lists are bounded while they are parsed.
    fn bytes_max() -> usize {
        let has_values =
            [TypeId::of::<Batch>(), TypeId::of::<Txn>(), TypeId::of::<NewValue>()].contains(&TypeId::of::<T>());
        if has_values { REQUEST_BYTES_MAX } else { USUAL_BYTES_MAX }
    }

    fn parse(bytes: Decodable) -> Result<JsonBody<T>, Refusal> {
        let bytes = bytes.into_bytes();
        if bytes.trim_ascii().is_empty() {
            return Err(Refusal::invalid("the body is empty: JSON is expected (see /openapi.json)"));
        }
        // The parser would take the elements of a list for the fields of an object.
        if bytes.trim_ascii_start().starts_with(b"[") {
            return Err(Refusal::invalid("the body is not the expected JSON: it must be an object, not a list"));
        }
        serde_json::from_slice(&bytes).map(JsonBody).map_err(|error| unexpected_json(&error))
    }

    fn describe(schemas: &mut SchemaGenerator) -> Option<Value> {
        let schema = schemas.subschema_for::<T>();
        Some(json!({ "content": { "application/json": { "schema": schema } }, "required": true }))
    }
}

/// The parser's error can repeat a whole string of the body.
fn unexpected_json(error: &serde_json::Error) -> Refusal {
    const CHARS_MAX: usize = 1_000;
    let why = error.to_string();
    Refusal::invalid(format!("the body is not the expected JSON: {}", drey_core::printable::printable(&why, CHARS_MAX)))
}

/// Optional JSON.
impl<T: DeserializeOwned + JsonSchema + Send + 'static> RequestBody for Option<JsonBody<T>> {
    fn parse(bytes: Decodable) -> Result<Self, Refusal> {
        if bytes.is_blank() { Ok(None) } else { JsonBody::parse(bytes).map(Some) }
    }

    fn describe(schemas: &mut SchemaGenerator) -> Option<Value> {
        let mut body = JsonBody::<T>::describe(schemas)?;
        body["required"] = false.into();
        Some(body)
    }
}

/// Refuses a write of a part, which would replace the whole (RFC 9110, section 14.5).
pub(crate) fn check_whole(headers: &HeaderMap) -> Result<(), Refusal> {
    if headers.contains_key(header::CONTENT_RANGE) {
        return Err(Refusal::invalid("a part cannot be written: send the whole value, without Content-Range"));
    }
    Ok(())
}

/// Refuses compressed bodies. hyper removes the transfer coding `chunked`, and leaves any other.
pub(crate) fn check_encoding(headers: &HeaderMap) -> Result<(), Refusal> {
    let has_other = |name: HeaderName, known: &[u8]| {
        let codings = headers.get_all(name).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
        codings.map(<[u8]>::trim_ascii).any(|coding| !coding.is_empty() && !coding.eq_ignore_ascii_case(known))
    };
    if has_other(header::CONTENT_ENCODING, b"identity") {
        return Err(Refusal::compressed());
    }
    if has_other(header::TRANSFER_ENCODING, b"chunked") {
        return Err(Refusal::unimplemented("the only supported Transfer-Encoding is chunked"));
    }
    Ok(())
}

/// Receives a whole body within `left_ms`, and subtracts the time that this took. A small body that
/// has already arrived needs neither a timer nor a reservation.
pub(crate) async fn receive(
    body: &mut Incoming,
    client: &Rc<Client>,
    bytes_max: usize,
    left_ms: &mut u64,
) -> Result<(Bytes, Option<Reserved>), Refusal> {
    let started_ms = runtime::now().mono_ms;
    let timeout_ms = *left_ms;
    let mut received = pin!(collect(body, client, bytes_max, timeout_ms));
    if let Some(received) = future::poll_once(received.as_mut()).await {
        return received;
    }
    let late = async {
        runtime::sleep(Duration::from_millis(timeout_ms)).await;
        Err(Error::DeadlineExceeded.into())
    };
    let received = Box::pin(future::or(received, late)).await;
    *left_ms = timeout_ms.saturating_sub(runtime::now().mono_ms - started_ms);
    received
}

async fn collect(
    body: &mut Incoming,
    client: &Rc<Client>,
    bytes_max: usize,
    left_ms: u64,
) -> Result<(Bytes, Option<Reserved>), Refusal> {
    let limit = &client.limits().call_request_bytes;
    let bytes_max = usize::try_from(limit.max()).unwrap_or(usize::MAX).min(bytes_max);
    let too_large = || {
        limit.refuse();
        let message =
            format!("the body is too large; the maximum is {bytes_max} bytes, and {VALUE_BYTES_MAX} for a value");
        Refusal::invalid_with(StatusCode::PAYLOAD_TOO_LARGE, message)
    };
    let length = body.size_hint().exact().map(|length| usize::try_from(length).unwrap_or(usize::MAX));
    if length.is_some_and(|length| length > bytes_max) {
        return Err(too_large());
    }
    // A client with an unfinished transfer can be closed as stalled. So it has none while it waits for memory.
    let unfinished = client.expect_request(0);
    let Some(first) = next(body).await? else { return Ok((Bytes::new(), None)) };
    if body.is_end_stream() {
        return Ok((first, None));
    }
    // For a chunked body, only the end that follows shows that this was everything.
    let Some(second) = next(body).await? else { return Ok((first, None)) };
    drop(unfinished);

    // Few bodies of unknown length are oversized.
    let mut expected = length.unwrap_or(bytes_max.min(USUAL_BYTES_MAX));
    // Stop waiting before the deadline, so that the error names the lack of memory.
    let wait_ms = left_ms - left_ms / 10;
    let mut reserved = match client.try_reserve_request(expected) {
        Some(reserved) => reserved,
        None => Rc::clone(client).reserve_request(expected, wait_ms, WAITING_MAX).await?,
    };
    let mut whole = BytesMut::with_capacity(length.unwrap_or(UNKNOWN_LENGTH_BYTES));
    let mut rest = client.expect_request(expected.saturating_sub(first.len()));
    whole.extend_from_slice(&first);
    let mut part = Some(second);
    while let Some(data) = part {
        if whole.len() + data.len() > bytes_max {
            return Err(too_large());
        }
        if whole.len() + data.len() > expected {
            expected = bytes_max;
            drop(rest);
            reserved = client.reserve_longer_request(Some(reserved), (whole.len(), expected), wait_ms).await?;
            rest = client.expect_request(expected - whole.len());
        }
        rest.received(data.len());
        whole.extend_from_slice(&data);
        part = next(body).await?;
    }
    reserved.shrink(whole.len());
    Ok((whole.freeze(), Some(reserved)))
}

/// Returns the next part that is not empty.
async fn next(body: &mut Incoming) -> Result<Option<Bytes>, Refusal> {
    loop {
        match poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await {
            None => return Ok(None),
            Some(Err(error)) => return Err(Refusal::invalid(format!("the request was interrupted: {error}"))),
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) if !data.is_empty() => return Ok(Some(data)),
                _ => {}
            },
        }
    }
}

/// Reads and discards the rest of a refused request.
pub(crate) async fn discard(body: &mut Incoming) {
    let rest = async {
        let mut discarded = 0;
        while discarded < DISCARDED_BYTES_MAX
            && let Ok(Some(data)) = next(body).await
        {
            discarded += data.len();
        }
    };
    Box::pin(future::or(rest, async { runtime::sleep(DISCARD_TIMEOUT).await })).await;
}
