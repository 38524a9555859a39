//! Serves a request that was matched to a call: parses it into the arguments of the call, and
//! returns the response.

use bytes::Bytes;
use drey_core::operation::WriteId;
use drey_service::budgets::in_transit::CallGuard;
use drey_service::internal::{Decodable, charge_reply};
use drey_service::{Call, TIMEOUT_DEFAULT_MS};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use matchit::Params;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;

use crate::answer::Answer;
use crate::body::{self, RequestBody};
use crate::conditions::{self, ReadConditions};
use crate::events::ReplyBody;
use crate::refusal::{IDEMPOTENCY_KEY, Refusal};
use crate::{large_json, parameters};

/// Parameters of a path, a query or headers: a struct, or `()` for none.
pub(crate) trait Parameters: DeserializeOwned + JsonSchema {}

impl<T: DeserializeOwned + JsonSchema> Parameters for T {}

/// The arguments of a call.
#[derive(Debug)]
pub(crate) struct Input<P, Q = (), H = (), T = ()> {
    pub(crate) path: P,
    pub(crate) query: Q,
    pub(crate) headers: H,
    pub(crate) body: T,
    /// The id of the write, if the client sent an idempotency key.
    pub(crate) id: Option<WriteId>,
}

/// A request whose body has not been received yet.
pub(crate) struct MatchedRequest<'a> {
    pub(crate) call: &'a Call,
    pub(crate) guard: CallGuard,
    pub(crate) head: &'a Parts,
    pub(crate) params: Params<'a, 'a>,
    pub(crate) body: &'a mut Incoming,
}

impl MatchedRequest<'_> {
    /// Serves the request with the function of its call. Checks as much as possible before it
    /// receives the body.
    pub(crate) async fn serve<P, Q, H, T, A, F>(self, serve: F) -> Result<Response<ReplyBody>, Refusal>
    where
        P: Parameters,
        Q: Parameters,
        H: Parameters,
        T: RequestBody,
        A: Answer,
        F: AsyncFnOnce(&Call, Input<P, Q, H, T>) -> Result<A, Refusal>,
    {
        let MatchedRequest { call, guard, head, params, body } = self;
        let path = parameters::of_path(&params)?;
        let query = parameters::of_query(head.uri.query())?;
        let headers = parameters::of_headers(&head.headers)?;
        let conditions = if head.method.is_safe() {
            ReadConditions::of(&head.headers)?
        } else {
            body::check_whole(&head.headers)?;
            conditions::check_write(&head.headers, parameters::names::<H>())?;
            None
        };
        let mut left_ms = TIMEOUT_DEFAULT_MS;
        let (bytes, reserved) = if T::IS_EXPECTED {
            body::check_encoding(&head.headers)?;
            body::receive(body, call.client(), T::bytes_max(), &mut left_ms).await?
        } else {
            (Bytes::new(), None)
        };
        call.begin(reserved, left_ms, false);
        let key = head.headers.get(IDEMPOTENCY_KEY);
        if key.is_some_and(HeaderValue::is_empty) {
            return Err(Refusal::invalid("the Idempotency-Key is empty: give each write a key of its own"));
        }
        let id = key.map(|key| write_id(key.as_bytes(), head, &bytes));
        let body = if T::IS_PARSED {
            let len = bytes.len();
            // An operation is an object in an object.
            let items = large_json::count_parts(&bytes) / 2;
            let text = Decodable::reserve(call, bytes, items).await?;
            large_json::process_any(len, || T::parse(text)).await?
        } else {
            T::parse(Decodable::without_items(bytes))?
        };
        let input = Input { path, query, headers, body, id };
        let mut answer = serve(call, input).await?;
        let events = answer.take_events();
        charge_reply(call, answer.data_bytes())?;
        let mut response = large_json::process(answer.data_bytes(), || answer.into_response()).await;
        if let Some(conditions) = conditions {
            response = conditions.apply(response)?;
        }
        if let Some(events) = events.filter(|_| response.status() != StatusCode::NOT_MODIFIED) {
            return Ok(response.map(|_| ReplyBody::Events { events, _call: guard }));
        }
        let (head, bytes) = response.into_parts();
        Ok(Response::from_parts(head, ReplyBody::Whole(Full::new(call.reply(bytes, guard)?))))
    }
}

/// The headers that change the effect of a write.
const EFFECTIVE_HEADERS: [&str; 3] = ["if-match", "if-none-match", "drey-ttl-ms"];

/// Returns the id of a write, from the client's idempotency key and everything that determines the
/// effect of the request.
fn write_id(key: &[u8], head: &Parts, body: &[u8]) -> WriteId {
    let line = format!("{} {}\n", head.method, head.uri.path_and_query().map_or("/", |path| path.as_str()));
    let mut request = line.into_bytes();
    for name in EFFECTIVE_HEADERS {
        for value in values(&head.headers, name) {
            request.extend_from_slice(&[name.as_bytes(), b":", value, b"\n"].concat());
        }
    }
    request.push(b'\n');
    request.extend_from_slice(body);
    WriteId::from_idempotency_key(key, &request)
}

fn values<'a>(headers: &'a HeaderMap, name: &str) -> impl Iterator<Item = &'a [u8]> {
    headers.get_all(name).iter().map(|value| value.as_bytes())
}
