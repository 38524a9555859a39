//! Carries the calls of another protocol: see [`drey_service::rpc`].

use std::rc::Rc;

use bytes::Bytes;
use drey_node::runtime;
use drey_service::rpc::{Messages, Method, Route, TIMEOUT_DEFAULT_MS};
use drey_service::{Call, Client, TIMEOUT_MAX_MS};
use futures_lite::{StreamExt, future, stream};
use http::{Request, Response};
use hyper::body::Incoming;

use crate::body::ResponseBody;
use crate::encoding::Encoding;
use crate::refusal::Refusal;
use crate::requests::{RequestBody, Requests};
use crate::{message, timeout};

/// The largest request of a stream. It has room for two keys.
const STREAMED_BYTES_MAX: usize = 32 << 10;
/// The most requests of a stream that wait, and the memory of each without its bytes.
const WAITING_MAX: usize = 1 << 17;
const WAITING_BYTES: usize = 128;

pub(crate) async fn answer(call: Call, route: Route, request: Request<Incoming>) -> Response<ResponseBody> {
    let (encoding, timeout_ms) = (Encoding::of(request.headers()), timeout::from_headers(request.headers()));
    let body = RequestBody { frames: request.into_body(), encoding };
    let mut response = match serve(&call, route, timeout_ms, body).await {
        Ok(body) => body.into_response(),
        Err(refusal) => refusal.into_response(call.client()),
    };
    encoding.advise(response.headers_mut());
    response
}

async fn serve(
    call: &Call,
    route: Route,
    timeout_ms: Result<Option<u64>, Refusal>,
    body: RequestBody,
) -> Result<ResponseBody, Refusal> {
    let refuse = |error| (route.refuse)(call, error);
    let guard = call.client().begin().map_err(refuse)?;
    let left_ms = timeout_ms?.map_or(TIMEOUT_DEFAULT_MS, |ms| timeout::of_call(Some(ms)).min(TIMEOUT_MAX_MS));
    route.admit(call)?;
    match route.method {
        Method::Unary(serve) => {
            let received =
                message::receive(body.frames, body.encoding, left_ms, call.client(), route.request_bytes_max(call))
                    .await?;
            call.begin(received.reserved, received.left_ms, false);
            let response = serve(call, route.head, received.bytes).await?;
            Ok(ResponseBody::Unary(call.reply_assembled(response, guard).map_err(refuse)?))
        }
        Method::Stream(serve) => {
            let requests = receive_ahead(Rc::clone(call.client()), body);
            let responses = serve(call.new_part(left_ms.min(TIMEOUT_DEFAULT_MS)), route.head, requests)?;
            Ok(ResponseBody::Stream { messages: Box::pin(responses.map(|response| Ok(response?))), _call: guard })
        }
    }
}

/// Takes the requests of a stream from the connection as they arrive, also while the call is busy: see
/// [`crate::small_frames`]. They wait in the client's memory for requests.
fn receive_ahead(client: Rc<Client>, body: RequestBody) -> Messages<Bytes> {
    let (sender, mut waiting) = tokio::sync::mpsc::channel(WAITING_MAX);
    runtime::spawn_boxed(async move {
        let mut requests = Requests::<()>::new(&client, body, STREAMED_BYTES_MAX);
        let receive = async {
            while let Some(request) = requests.next_bytes().await {
                let reserved =
                    request.as_ref().ok().and_then(|bytes| client.try_reserve_request(WAITING_BYTES + bytes.len()));
                let (has_failed, is_reserved) = (request.is_err(), reserved.is_some());
                if sender.try_send((request, reserved)).is_err() || has_failed {
                    break;
                }
                // Without memory, the next request stays with the connection until the queue is empty.
                if !is_reserved || sender.capacity() == 0 {
                    drop(sender.reserve_many(WAITING_MAX).await);
                }
            }
        };
        future::or(receive, sender.closed()).await;
    });
    stream::poll_fn(move |context| waiting.poll_recv(context)).map(|(request, _)| Ok(request?)).boxed_local()
}
