//! Receives gRPC calls as HTTP/2 requests, and returns their responses.

use drey_service::budgets::in_transit::CallGuard;
use drey_service::budgets::reserve::USUAL_BYTES_MAX;
use drey_service::budgets::settings::REQUEST_BYTES_MAX;
use drey_service::call::decoding::Decodable;
use drey_service::large_json::{ITEMS_ON_EXECUTOR_MAX, on_own_thread};
use drey_service::{Call, TIMEOUT_MAX_MS};
use http::{Method, Request, Response, Uri, header};
use hyper::body::Incoming;
use prost::Message;

use crate::body::{Messages, ResponseBody};
use crate::encoding::Encoding;
use crate::message::{self, frame};
use crate::refusal::Refusal;
use crate::requests::RequestBody;
use crate::{calls, timeout};

/// Answers any gRPC request. Drops what the call does not need before the future is created,
/// because every call in progress has such a future.
pub(crate) fn answer<'a>(
    call: &'a Call,
    request: Request<Incoming>,
) -> impl Future<Output = Response<ResponseBody>> + use<'a> {
    let encoding = Encoding::of(request.headers());
    let incoming = receive_head(call, request, encoding);
    async move {
        let mut response = match incoming {
            Err(response) => *response,
            Ok(incoming) => match calls::serve(incoming).await {
                Ok(body) => body.into_response(),
                Err(refusal) => refusal.into_response(call.client()),
            },
        };
        encoding.advise(response.headers_mut());
        response
    }
}

fn receive_head(
    call: &Call,
    request: Request<Incoming>,
    encoding: Encoding,
) -> Result<IncomingCall<'_>, Box<Response<ResponseBody>>> {
    let refuse = |refusal: Refusal| Box::new(refusal.into_response(call.client()));
    let guard = call.client().begin().map_err(|error| refuse(error.into()))?;
    let client_timeout_ms = timeout::from_headers(request.headers()).map_err(refuse)?;
    let (head, frames) = request.into_parts();
    Ok(IncomingCall { call, guard, client_timeout_ms, path: head.uri, body: RequestBody { frames, encoding } })
}

/// Returns whether a request is a gRPC call.
pub(crate) fn is_grpc<T>(request: &Request<T>) -> bool {
    let Some(value) = request.headers().get(header::CONTENT_TYPE) else { return false };
    if request.method() != Method::POST {
        return false;
    }
    match value.as_bytes().strip_prefix(b"application/grpc") {
        Some(rest) => {
            let rest = rest.strip_prefix(b"+proto").unwrap_or(rest);
            rest.is_empty() || rest.starts_with(b";")
        }
        None => false,
    }
}

/// A call whose message has not been received yet.
pub(crate) struct IncomingCall<'a> {
    call: &'a Call,
    guard: CallGuard,
    /// The timeout that the client has set, if any.
    client_timeout_ms: Option<u64>,
    path: Uri,
    body: RequestBody,
}

/// The only message of a call.
struct Received {
    message: Decodable,
    guard: CallGuard,
    /// Whether decoding it could block the executor. It and its reply then get a thread of their own.
    is_oversized: bool,
}

impl IncomingCall<'_> {
    /// Returns the path of the call: `/package.Service/Method`.
    pub(crate) fn path(&self) -> &str {
        self.path.path()
    }

    /// Fails if this node does not serve the caller.
    pub(crate) fn authenticate(&self) -> Result<(), Refusal> {
        Ok(self.call.authenticate()?)
    }

    /// Like [`IncomingCall::authenticate`], for a node that asks to join.
    pub(crate) fn authenticate_node(&self) -> Result<(), Refusal> {
        let checked = self.call.authenticate().and_then(|()| self.call.may_be_administrator());
        Ok(checked.map_err(|error| self.call.explain_to_node(error))?)
    }

    /// Returns the call, unless this node knows that its caller is no administrator.
    pub(crate) fn for_administrators(self) -> Result<Self, Refusal> {
        self.call.may_be_administrator()?;
        Ok(self)
    }

    /// Receives the message of the call. Its memory stays reserved until the shards have processed
    /// it.
    async fn receive(self) -> Result<Received, Refusal> {
        let timeout_ms = timeout::of_call(self.client_timeout_ms);
        let wait_ms = timeout_ms.min(TIMEOUT_MAX_MS);
        let bytes_max = if calls::has_values(self.path()) { REQUEST_BYTES_MAX } else { USUAL_BYTES_MAX };
        let received =
            message::receive(self.body.frames, self.body.encoding, wait_ms, self.call.client(), bytes_max).await?;
        let left_ms = timeout_ms - (wait_ms - received.left_ms);
        self.call.begin(received.reserved, left_ms, self.client_timeout_ms.is_some());
        let fields = message::count_fields(&received.bytes)?;
        // The fields of nested messages are not counted, so only the size limits their number.
        let is_oversized = fields > ITEMS_ON_EXECUTOR_MAX || received.bytes.len() > USUAL_BYTES_MAX;
        let message = Decodable::reserve(self.call, received.bytes, fields).await?;
        Ok(Received { message, guard: self.guard, is_oversized })
    }

    /// Serves a call with one request message and one response message.
    pub(crate) async fn unary<Q, A, E, F>(self, serve: F) -> Result<ResponseBody, Refusal>
    where
        Q: Message + Default + 'static,
        A: Message + 'static,
        E: Into<Refusal>,
        F: AsyncFnOnce(&Call, Q) -> Result<A, E>,
    {
        let call = self.call;
        let Received { message, guard, is_oversized } = self.receive().await?;
        let decode = || message::decode(message);
        let request = if is_oversized { Box::pin(on_own_thread(decode)).await? } else { decode()? };
        let answer = serve(call, request).await.map_err(Into::into)?;
        let framed = if is_oversized { Box::pin(on_own_thread(move || frame(&answer))).await } else { frame(&answer) };
        Ok(ResponseBody::Unary(call.reply(framed?, guard)?))
    }

    /// Serves a call with one request message and any number of response messages.
    pub(crate) async fn stream<Q, F>(self, serve: F) -> Result<ResponseBody, Refusal>
    where
        Q: Message + Default + 'static,
        F: AsyncFnOnce(&Call, Q) -> Result<Messages, Refusal>,
    {
        let call = self.call;
        let Received { message, guard, is_oversized } = self.receive().await?;
        let decode = || message::decode_copy(message);
        let request = if is_oversized { Box::pin(on_own_thread(decode)).await? } else { decode()? };
        call.release_items();
        Ok(ResponseBody::Stream { messages: serve(call, request).await?, _call: guard })
    }

    /// Serves a call with any number of request messages and one response message.
    pub(crate) async fn receive_all<A, F>(self, serve: F) -> Result<ResponseBody, Refusal>
    where
        A: Message,
        F: AsyncFnOnce(&Call, RequestBody) -> Result<A, Refusal>,
    {
        let answer = serve(self.call, self.body).await?;
        Ok(ResponseBody::Unary(self.call.reply(frame(&answer)?, self.guard)?))
    }

    /// Serves a call with any number of request and response messages.
    pub(crate) fn bidirectional<F>(self, serve: F) -> Result<ResponseBody, Refusal>
    where
        F: FnOnce(&Call, RequestBody) -> Result<Messages, Refusal>,
    {
        Ok(ResponseBody::Stream { messages: serve(self.call, self.body)?, _call: self.guard })
    }
}
