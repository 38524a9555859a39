//! Serves a request that was matched to a call: parses it into the arguments of the call, and
//! returns the response.

use bytes::Bytes;
use drey_core::operation::WriteId;
use drey_service::budgets::in_transit::CallGuard;
use drey_service::budgets::reserve::USUAL_BYTES_MAX;
use drey_service::call::decoding::Decodable;
use drey_service::call::excess::charge_reply;
use drey_service::{Call, TIMEOUT_DEFAULT_MS};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use matchit::Params;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;

use crate::answer::{Answer, Prepared};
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
    /// receives the body. Each call has a copy of this function, so its steps are functions of their own.
    pub(crate) async fn serve<P, Q, H, T, A, F>(mut self, serve: F) -> Result<Response<ReplyBody>, Refusal>
    where
        P: Parameters,
        Q: Parameters,
        H: Parameters,
        T: RequestBody,
        A: Answer,
        F: AsyncFnOnce(&Call, Input<P, Q, H, T>) -> Result<A, Refusal>,
    {
        let path = parameters::of_path(&self.params)?;
        let query = parameters::of_query(self.head.uri.query())?;
        let headers = parameters::of_headers(&self.head.headers)?;
        let conditions = self.conditions(parameters::names::<H>)?;
        let (body, id) = self.parse_body().await?;
        let answer = serve(self.call, Input { path, query, headers, body, id }).await?.prepare();
        self.respond(answer, conditions).await
    }

    /// Returns the conditions of a read. Refuses a write with conditions that its call does not obey.
    fn conditions(&self, obeyed: fn() -> &'static [&'static str]) -> Result<Option<ReadConditions>, Refusal> {
        let headers = &self.head.headers;
        if self.head.method.is_safe() {
            return ReadConditions::of(headers);
        }
        body::check_whole(headers)?;
        conditions::check_write(headers, obeyed())?;
        Ok(None)
    }

    async fn parse_body<T: RequestBody>(&mut self) -> Result<(T, Option<WriteId>), Refusal> {
        let (bytes, id) = self.receive(T::IS_EXPECTED.then(T::bytes_max)).await?;
        if !T::IS_PARSED {
            return Ok((T::parse(Decodable::without_items(bytes))?, id));
        }
        let len = bytes.len();
        // An operation is an object in an object.
        let items = scan(&bytes, large_json::count_parts).await / 2;
        let text = Decodable::reserve(self.call, bytes, items).await?;
        Ok((large_json::process_any(len, || T::parse(text)).await?, id))
    }

    /// Receives the body if the call expects one, and begins the call.
    async fn receive(&mut self, bytes_max: Option<usize>) -> Result<(Bytes, Option<WriteId>), Refusal> {
        let MatchedRequest { call, head, .. } = *self;
        let mut left_ms = TIMEOUT_DEFAULT_MS;
        let (bytes, reserved) = if let Some(bytes_max) = bytes_max {
            body::check_encoding(&head.headers)?;
            body::receive(self.body, call.client(), bytes_max, &mut left_ms).await?
        } else {
            (Bytes::new(), None)
        };
        call.begin(reserved, left_ms, false);
        let Some(key) = head.headers.get(IDEMPOTENCY_KEY) else { return Ok((bytes, None)) };
        if key.is_empty() {
            return Err(Refusal::invalid("the Idempotency-Key is empty: give each write a key of its own"));
        }
        let id = write_id(key.clone(), head, &bytes).await;
        Ok((bytes, Some(id)))
    }

    async fn respond(
        self,
        answer: Prepared,
        conditions: Option<ReadConditions>,
    ) -> Result<Response<ReplyBody>, Refusal> {
        let MatchedRequest { call, guard, .. } = self;
        charge_reply(call, if let Prepared::Unwritten { data_bytes, .. } = answer { data_bytes } else { 0 })?;
        let (mut response, events) = match answer {
            Prepared::Whole(response) => (response, None),
            Prepared::Stream(head, events) => (head, Some(events)),
            Prepared::Unwritten { data_bytes, write } => (large_json::process_any(data_bytes, write).await, None),
        };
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

/// Runs a function that reads a whole body once. An oversized body gets a thread of its own.
async fn scan<T: Send + 'static>(body: &Bytes, read: impl FnOnce(&[u8]) -> T + Send + 'static) -> T {
    if body.len() <= USUAL_BYTES_MAX {
        return read(body);
    }
    let body = body.clone();
    Box::pin(large_json::process_any(body.len(), move || read(&body))).await
}

/// The headers that change the effect of a write.
const EFFECTIVE_HEADERS: [&str; 3] = ["if-match", "if-none-match", "drey-ttl-ms"];

/// Returns the id of a write, from the client's idempotency key and everything that determines the
/// effect of the request.
async fn write_id(key: HeaderValue, head: &Parts, body: &Bytes) -> WriteId {
    let line = format!("{} {}\n", head.method, head.uri.path_and_query().map_or("/", |path| path.as_str()));
    let mut request = line.into_bytes();
    for name in EFFECTIVE_HEADERS {
        for value in values(&head.headers, name) {
            request.extend_from_slice(&[name.as_bytes(), b":", value, b"\n"].concat());
        }
    }
    request.push(b'\n');
    scan(body, move |body| WriteId::from_idempotency_key(key.as_bytes(), &[&request, body].concat())).await
}

fn values<'a>(headers: &'a HeaderMap, name: &str) -> impl Iterator<Item = &'a [u8]> {
    headers.get_all(name).iter().map(|value| value.as_bytes())
}
