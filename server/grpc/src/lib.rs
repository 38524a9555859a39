//! The gRPC interface. It translates each message into a call of [`drey_service`], and
//! the reply into a message.
//!
//! hyper serves the HTTP/2 connections. tonic's own server needs tokio and `Send`, but here, a
//! connection stays on the executor that accepted it. Calls on keys are the most frequent, and must
//! cost little: they are matched by their path, decoded from the frame in which they arrived, and
//! answered from one buffer, without a stack of services. Errors are tonic's
//! statuses.
//!
//! - [`calls`] has the table of calls, and [`refusal`] the table of errors;
//! - [`calls`], [`buckets`] and [`cluster`] translate drey's own
//!   messages, with [`convert`] for their common parts;
//! - [`pipeline`] carries many calls on keys over one stream;
//! - [`rpc`] carries the calls of another protocol, and [`small_frames`] lets their streams keep up;
//! - [`live`] has the live data of nodes;
//! - [`health`] and [`reflection`] are gRPC's standard services;
//! - [`dispatch`] receives a call, [`message`] decodes its message, [`encoding`] its compression,
//!   and [`timeout`] its time limit;
//! - [`body`] is the body of a response.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod backups;
mod body;
mod buckets;
mod calls;
mod cluster;
mod convert;
mod dispatch;
mod encoding;
mod health;
mod history;
mod import;
mod live;
mod message;
mod pipeline;
pub mod proto;
mod reflection;
mod refusal;
mod requests;
mod rpc;
mod small_frames;
mod timeout;
mod watch;

use std::cell::Cell;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use drey_client::MEMBERS_METADATA_KEY;
use drey_node::coalesce::coalesce;
use drey_node::hyper_io::{HyperExecutor, HyperIo, HyperTimer};
use drey_service::rpc::{Format, Router};
use drey_service::{Backend, BoxedBody, Call, Caller, Client, Protocol, Socket};
use futures_lite::future::BoxedLocal;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::Either;
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper::server::conn::http2;
use hyper::service::service_fn;

pub use refusal::code_of;

/// The flow-control window of a connection, for all its calls together: how much a client can send
/// before it is read. A node with little memory and many connections gives it less.
const CONNECTION_WINDOW_BYTES: u32 = 2 << 20;

/// The flow-control window of a call is one of this many parts of it.
const STREAM_WINDOWS: u32 = 4;

/// The maximum size of the send buffer of a call.
const SEND_BUFFER_BYTES_MAX: usize = 256 << 10;

/// The maximum size of the headers of a call.
const HEADERS_BYTES_MAX: u32 = 16 << 10;

/// The interval of keep-alive pings on a silent connection.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// The time limit for the reply to a keep-alive ping.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(20);

/// Answers an HTTP/2 request that is not gRPC, from this client and the caller of its connection.
pub type AnswerOther = fn(Backend, Rc<Client>, &Caller, Router, Request<Incoming>) -> BoxedLocal<Response<BoxedBody>>;

/// Runs the calls of a client, each as a task, in the turns of the client's identity.
#[derive(Clone)]
struct ClientExecutor(Rc<Client>);

impl<F: Future + 'static> Executor<F> for ClientExecutor {
    fn execute(&self, call: F) {
        if self.0.takes_turns() { HyperExecutor.execute(self.0.in_turns(call)) } else { HyperExecutor.execute(call) }
    }
}

/// Serves an HTTP/2 connection until either side closes it.
pub fn serve(
    backend: Backend,
    client: Rc<Client>,
    caller: Caller,
    stream: Socket,
    answer_other: AnswerOther,
    router: Router,
) -> BoxedLocal<hyper::Result<()>> {
    let calls_max = u32::try_from(client.limits().client_calls.max()).unwrap_or(u32::MAX);
    let (window_bytes, window) = client.reserve_window(CONNECTION_WINDOW_BYTES);
    let executor = ClientExecutor(Rc::clone(&client));
    let reported_changes = Rc::new(Cell::new(0));
    let service = service_fn(move |request: Request<Incoming>| {
        if !dispatch::is_grpc(&request) {
            let response = answer_other(backend.clone(), Rc::clone(&client), &caller, router, request);
            return Box::pin(async { Ok(response.await.map(Either::Right)) }) as BoxedLocal<_>;
        }
        let (mut head, body) = request.into_parts();
        let route = router(Format::Grpc, head.uri.path(), &mut head.headers);
        let (caller, request) = (caller.of_request(&head.headers), Request::from_parts(head, body));
        let call = Call::new(backend.clone(), Rc::clone(&client), caller, Protocol::Grpc);
        if let Some(route) = route {
            return Box::pin(async {
                call.await_access_rules().await;
                call.await_key_of_caller().await;
                Ok(rpc::answer(call, route, request).await.map(Either::Left))
            });
        }
        let reported_changes = Rc::clone(&reported_changes);
        // hyper and the executor move this future several times, which costs more than a box.
        Box::pin(async move {
            if calls::is_on_data(request.uri().path()) {
                call.await_access_rules().await;
            }
            call.await_key_of_caller().await;
            let mut response = dispatch::answer(&call, request).await;
            report_member_changes(call.backend().member_changes(), &reported_changes, response.headers_mut());
            Ok::<_, Infallible>(response.map(Either::Left))
        })
    });
    let mut builder = http2::Builder::new(executor);
    builder
        .timer(HyperTimer)
        .max_concurrent_streams(calls_max)
        // A client can cancel all its calls at once, for example because its own caller
        // disconnected. More cancelled calls than that are a flood, and end the connection.
        .max_pending_accept_reset_streams(calls_max as usize)
        .max_local_error_reset_streams(calls_max as usize)
        .initial_stream_window_size(window_bytes / STREAM_WINDOWS)
        .initial_connection_window_size(window_bytes)
        .max_send_buf_size(SEND_BUFFER_BYTES_MAX)
        .max_header_list_size(HEADERS_BYTES_MAX)
        .keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        // gRPC clients do not use it.
        .auto_date_header(false);
    let connection = coalesce(small_frames::Paced::new(stream, window_bytes), move |stream| {
        builder.serve_connection(HyperIo::new(stream), service)
    });
    Box::pin(async {
        let _window = window;
        // Only a client that is gone cannot be sent to.
        connection.await.unwrap_or(Ok(()))
    })
}

/// Sends the number of membership changes if it is new on the connection, so that the client
/// requests the current members. A cluster with its first members sends nothing.
fn report_member_changes(changes: u64, reported_changes: &Cell<u64>, headers: &mut HeaderMap) {
    if reported_changes.replace(changes) != changes {
        headers.insert(MEMBERS_METADATA_KEY, HeaderValue::from(changes));
    }
}
