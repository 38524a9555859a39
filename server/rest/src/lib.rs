//! The REST interface. It translates each HTTP request into a call of [`drey_service`], and the
//! reply into JSON or plain bytes.
//!
//! - [`routes`] is the table of calls, and [`refusal`] that of errors;
//! - [`calls`] has the calls: functions whose arguments describe the request;
//! - [`request`] parses a request into these arguments, with [`parameters`] for the path, the query
//!   and the headers, and with [`body`] for the body;
//! - [`conditions`] makes each call obey or refuse `If-Match` and the like;
//! - [`values`] has the types that parameters share;
//! - [`mod@answer`] has the replies, and [`events`] those without an end;
//! - [`dashboard`] is the page for browsers;
//! - [`rpc`] and [`http_api`] carry the calls of other protocols, and [`hangup`] ends them with their connection;
//! - [`spelling`] gives the headers of their responses the capitals that their clients expect;
//! - [`openapi`] describes the calls, from the same table and types;
//! - [`hosts`] and [`origin`] decide which web pages may call.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod answer;
mod body;
mod calls;
mod conditions;
mod dashboard;
mod events;
mod hangup;
mod hosts;
mod http_api;
mod openapi;
mod origin;
mod parameters;
mod refusal;
mod request;
mod routes;
mod rpc;
mod spelling;
mod values;

use http_body_util::Full;
use std::convert::Infallible;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use drey_node::hyper_io::{HyperIo, HyperTimer};
use drey_service::http_api::HttpApi;
use drey_service::rpc::{Format, Route, Router};
use drey_service::{Backend, BoxedBody, Call, Caller, Client, Protocol, Socket, large_json};
use futures_lite::future::{self, BoxedLocal};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;

use events::ReplyBody;
use hangup::Watched;
use refusal::Refusal;
pub use refusal::status_of;

/// The time limit for the pause between two requests, and for the headers of a request.
const HEADERS_TIMEOUT: Duration = Duration::from_secs(75);

/// The maximum size of the receive buffer, and so of the request line with the headers. A key that
/// is a little too long still fits, and gets a clear error.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// The protocol of a request.
enum Claimed {
    Rest,
    Rpc(Route),
    Http(&'static dyn HttpApi),
}

/// Serves a connection that speaks HTTP/1, until either side ends it.
pub fn serve(
    backend: Backend,
    client: Rc<Client>,
    caller: Caller,
    stream: Socket,
    router: Router,
) -> BoxedLocal<hyper::Result<()>> {
    serve_with(backend, client, caller, stream, router, None)
}

/// Like [`serve`], with the calls of another HTTP API.
pub fn serve_with(
    backend: Backend,
    client: Rc<Client>,
    caller: Caller,
    stream: Socket,
    router: Router,
    api: Option<&'static dyn HttpApi>,
) -> BoxedLocal<hyper::Result<()>> {
    let stream = Watched::new(stream);
    let watched = stream.clone();
    let service = service_fn(move |request: Request<Incoming>| {
        let (mut head, body) = request.into_parts();
        let (call, route) = call_of(backend.clone(), Rc::clone(&client), &caller, router, api, &mut head);
        let may_block = match route {
            Claimed::Rest => false,
            Claimed::Rpc(_) => true,
            Claimed::Http(api) => api.may_block(&head),
        };
        watched.watch(may_block);
        let watched = (!may_block && head.method == http::Method::GET).then(|| watched.clone());
        async move {
            let answering = answer(&call, route, head, body);
            Ok::<_, Infallible>(match watched {
                Some(watched) => watched.watch_if_slow(pin!(answering)).await,
                None => answering.await,
            })
        }
    });
    let connection = http1::Builder::new()
        .timer(HyperTimer)
        .header_read_timeout(HEADERS_TIMEOUT)
        .max_buf_size(BUFFER_BYTES_MAX)
        // A client can close its sending side, as `nc -N` does, and still wait for its replies.
        .half_close(true)
        .serve_connection(HyperIo::new(stream.clone()), service);
    Box::pin(future::or(connection, async move {
        stream.hangup().await;
        Ok(())
    }))
}

/// Answers one request for a probe, or with `has_metrics` for the metrics, without asking for credentials. Then it
/// closes the connection, so that nobody can hold it.
pub fn serve_monitor(
    backend: Backend,
    client: Rc<Client>,
    caller: Caller,
    stream: Socket,
    has_metrics: bool,
) -> BoxedLocal<hyper::Result<()>> {
    let service = service_fn(move |request: Request<Incoming>| {
        let (head, mut body) = request.into_parts();
        let call = Call::new(backend.clone(), Rc::clone(&client), caller.clone(), Protocol::Rest);
        async move {
            let answered = routes::answer_monitor(&call, has_metrics, &head, &mut body).await;
            Ok::<_, Infallible>(response_of(&call, &head, answered))
        }
    });
    let mut builder = http1::Builder::new();
    builder.timer(HyperTimer).header_read_timeout(HEADERS_TIMEOUT).max_buf_size(BUFFER_BYTES_MAX);
    Box::pin(builder.half_close(true).keep_alive(false).serve_connection(HyperIo::new(stream), service))
}

/// Answers one request on a connection that another protocol serves, such as HTTP/2.
pub fn answer_request(
    backend: Backend,
    client: Rc<Client>,
    caller: &Caller,
    router: Router,
    request: Request<Incoming>,
) -> BoxedLocal<Response<BoxedBody>> {
    answer_request_with(backend, client, caller, router, None, request)
}

/// Like [`answer_request`], with the calls of another HTTP API.
pub fn answer_request_with(
    backend: Backend,
    client: Rc<Client>,
    caller: &Caller,
    router: Router,
    api: Option<&'static dyn HttpApi>,
    request: Request<Incoming>,
) -> BoxedLocal<Response<BoxedBody>> {
    let (mut head, body) = request.into_parts();
    let (call, route) = call_of(backend, client, caller, router, api, &mut head);
    Box::pin(async move { answer(&call, route, head, body).await.map(|body| Box::pin(body) as BoxedBody) })
}

/// Creates the call of a request, whose caller may name a token in a header or in a cookie. Returns
/// also its route, if it belongs to another protocol.
fn call_of(
    backend: Backend,
    client: Rc<Client>,
    caller: &Caller,
    router: Router,
    api: Option<&'static dyn HttpApi>,
    head: &mut Parts,
) -> (Call, Claimed) {
    let route = match router(Format::Json, head.uri.path(), &mut head.headers) {
        Some(route) => Claimed::Rpc(route),
        None => api.filter(|api| api.claims(head)).map_or(Claimed::Rest, Claimed::Http),
    };
    if matches!(route, Claimed::Rest) {
        calls::login::apply_session(&mut head.headers);
    }
    (Call::new(backend, client, caller.of_request(&head.headers), Protocol::Rest), route)
}

/// Answers any request.
async fn answer(call: &Call, route: Claimed, head: Parts, mut body: Incoming) -> Response<ReplyBody> {
    let api = if let Claimed::Http(api) = route { Some(api) } else { None };
    let is_rest = matches!(route, Claimed::Rest);
    let admitted = hosts::check(call, &head).and_then(|()| origin::check(&head, call.client().cors_origins()));
    let (origin, answered) = match admitted {
        Err(refusal) => (None, Err(refusal)),
        Ok(origin) => (origin, admit_and_answer(call, route, &head, &mut body).await),
    };
    // Read the rest of the body. Otherwise, the connection would be closed, and the requests that
    // follow would be lost. A client that waits for `100 Continue` has not sent the body.
    if !body.is_end_stream() && !head.headers.contains_key(header::EXPECT) {
        body::discard(&mut body).await;
    }
    let answered = match (answered, api) {
        (Err(refusal), Some(api)) => {
            Ok(refusal.translate(api).map(|text| ReplyBody::Whole(Full::new(call.reply_part(text)))))
        }
        (answered, _) => answered,
    };
    let mut response = response_of(call, &head, answered);
    if let Some(origin) = origin {
        origin.allow(&head, response.headers_mut());
    }
    if !is_rest && head.version < Version::HTTP_2 {
        spelling::capitalize_headers(&mut response);
    }
    response
}

fn response_of(call: &Call, head: &Parts, answered: Result<Response<ReplyBody>, Refusal>) -> Response<ReplyBody> {
    let mut response = answered
        .unwrap_or_else(|refusal| refusal.into_response(head, |text| call.reply_part(text)).map(ReplyBody::Whole));
    if head.method == Method::HEAD {
        without_body(&mut response);
    }
    response
}

async fn admit_and_answer(
    call: &Call,
    route: Claimed,
    head: &Parts,
    body: &mut Incoming,
) -> Result<Response<ReplyBody>, Refusal> {
    let guard = call.client().begin()?;
    if !matches!(route, Claimed::Rest) {
        call.await_access_rules().await;
    }
    call.await_key_of_caller().await;
    let logged_in = call.with_basic_login(&head.headers).await?;
    let call = logged_in.as_ref().unwrap_or(call);
    match route {
        Claimed::Http(api) => Box::pin(http_api::answer(call, guard, api, head, body)).await,
        Claimed::Rest => routes::answer(call, guard, head, body).await,
        Claimed::Rpc(route) => Ok(Box::pin(rpc::answer(call, guard, route, head, body)).await),
    }
}

/// Removes the body, but leaves the headers as they would be with it.
fn without_body(response: &mut Response<ReplyBody>) {
    if let Some(length) = response.body().size_hint().exact()
        && response.status() != StatusCode::NOT_MODIFIED
    {
        response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(length));
    }
    *response.body_mut() = ReplyBody::default();
}
