//! The Redis interface. It translates each command into calls of [`drey_service`], and their
//! replies into those of Redis.
//!
//! All commands that have arrived run in order, with as few operations as possible, while the
//! replies to earlier ones are still being sent.
//!
//! - [`request`] parses requests, and [`value`] encodes replies;
//! - [`output`] is the connection, with the replies that wait to be sent;
//! - [`session`] is the state of a connection, with [`transaction`] for `MULTI`;
//! - [`commands`] is the table of commands, and [`refusal`] that of errors;
//! - [`batch`] runs commands on keys, and [`keyspace`] those on whole buckets, with [`cursors`] and
//!   [`drey_service::pattern`] for `SCAN`;
//! - [`task`] brings commands to their bucket's executor, where [`extension`] runs them;
//! - [`blocking`] lets commands wait for elements;
//! - [`script`] runs scripts, and [`shared_cache`] keeps them and the cursors for their owners;
//! - [`subscriptions`] sends published messages, and notifications of changed keys;
//! - [`clients`] and [`info`] have the information for Redis tools.

#![cfg_attr(test, allow(clippy::unwrap_used))]
#![cfg_attr(not(feature = "scripts"), allow(dead_code, reason = "only scripts use some functions"))]

mod batch;
mod blocking;
mod clients;
mod commands;
mod cursors;
mod doubles;
mod extension;
mod info;
mod keyspace;
mod output;
mod refusal;
mod request;
#[cfg(feature = "scripts")]
mod script;
#[cfg(not(feature = "scripts"))]
#[path = "without_scripts.rs"]
mod script;
mod session;
mod shared_cache;
mod subscriptions;
mod task;
mod transaction;
mod value;

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use drey_io::runtime;
use drey_service::budgets::Closed;
use drey_service::budgets::in_transit::{IncomingRequest, Reserved};
use drey_service::{AnyBackend, Backend, Call, Caller, Client, Socket, TIMEOUT_DEFAULT_MS, TimeSlice};
pub use extension::extend;
use futures_lite::future::{self, BoxedLocal};
use output::Connection;
use refusal::Refusal;
pub use refusal::code_of;
use request::{Parser, Request};
use session::Session;
use value::Value;

/// The maximum number of requests that are parsed before they run.
const REQUESTS_MAX: usize = 1_024;

/// The maximum size of these requests, not counting the last one.
const REQUEST_BYTES_MAX: usize = 1 << 20;

/// A request up to this size needs no reservation.
const FREE_REQUEST_BYTES_MAX: usize = 64 << 10;

/// The time limit for the client to close its side of a connection.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);

/// Serves a connection that speaks the Redis protocol, until either side ends it, or until it must
/// be closed because it keeps other clients waiting.
pub fn serve(
    backend: AnyBackend,
    (client, closed): (Rc<Client>, Closed),
    caller: Caller,
    stream: Socket,
) -> BoxedLocal<io::Result<()>> {
    backend.node().into_iter().for_each(extend);
    let closed = async {
        // An error means that the connection will never be closed from here.
        if closed.await.is_err() {
            future::pending::<()>().await;
        }
        Ok(())
    };
    Box::pin(future::or(serve_client(backend, client, caller, stream), closed))
}

async fn serve_client(backend: AnyBackend, client: Rc<Client>, caller: Caller, stream: Socket) -> io::Result<()> {
    let connection = Connection::new(stream, client.limits().client_reply_bytes.max() as usize);
    let call = Call::new(backend, client, caller, drey_service::Protocol::Redis);
    let has_waited = Cell::new(false);
    let mut serving = pin!(serve_requests(&call, &connection, &has_waited));
    let mut outcome: Option<io::Result<()>> = None;
    poll_fn(|context| {
        has_waited.set(true);
        loop {
            if outcome.is_none()
                && let Poll::Ready(ended) = serving.as_mut().poll(context)
            {
                outcome = Some(ended);
            }
            let was_full = connection.is_full();
            let sent = connection.poll_send(&call, context)?;
            match &outcome {
                Some(ended) if sent.is_ready() || ended.is_err() => return Poll::Ready(io::Result::Ok(())),
                // The requests wait for room for their replies, and now there is some.
                None if was_full && !connection.is_full() => {}
                None if sent.is_ready() && connection.takes_sent() => {}
                _ => return Poll::Pending,
            }
        }
    })
    .await?;
    outcome.unwrap_or(Ok(()))?;
    let late = async {
        runtime::sleep(CLOSE_WITHIN).await;
        Ok(())
    };
    future::or(connection.close(), late).await
}

/// Parsed requests that have not run yet.
#[derive(Default)]
struct ParsedRequests {
    /// The strings of all requests, one request after the other.
    strings: Vec<Bytes>,
    /// The end of each request in `strings`.
    ends: Vec<usize>,
}

impl ParsedRequests {
    fn requests(&self) -> Vec<&[Bytes]> {
        let starts = std::iter::once(&0).chain(&self.ends);
        starts.zip(&self.ends).map(|(start, end)| &self.strings[*start..*end]).collect()
    }

    fn clear(&mut self) {
        self.strings.clear();
        self.ends.clear();
    }
}

/// Runs the requests of the client, until it disconnects or must be disconnected. Each poll of the
/// connection sets `has_waited`.
async fn serve_requests(call: &Call, connection: &Connection, has_waited: &Cell<bool>) -> io::Result<()> {
    let mut session = Session::new(call);
    let mut parser = Parser::new(call.client().limits().call_request_bytes.max() as usize);
    let mut memory = Memory::default();
    let mut pending = ParsedRequests::default();
    loop {
        let parsed = parse(&mut parser, &mut pending);
        let is_complete = parsed.is_ok() && pending.ends.is_empty();
        if !run(call, connection, &mut session, &pending, &mut memory).await {
            return Ok(());
        }
        pending.clear();
        match parsed {
            Ok(None) if is_complete => {}
            Ok(None) => continue,
            Ok(Some(too_large)) => {
                connection.reply(call, session.protocol, [&Value::Error(Refusal::error(too_large))]);
                continue;
            }
            Err(error) => {
                connection.reply(call, session.protocol, [&Value::Error(Refusal::error(error))]);
                return Ok(());
            }
        }
        parser.release();
        if parser.incomplete().0 > FREE_REQUEST_BYTES_MAX
            && let Err(error) = call.authenticate()
        {
            // Clients that are not authenticated get no shared memory.
            connection.reply(call, session.protocol, [&Value::Error(error.into())]);
            return Ok(());
        }
        if let Err(refusal) = memory.reserve(call, &parser).await {
            connection.reply(call, session.protocol, [&Value::Error(refusal)]);
            return Ok(());
        }
        // Let the replies be sent, and give other clients a turn, however fast this one sends.
        if !has_waited.get() {
            runtime::yield_now().await;
        }
        let received = session.read(call, connection, parser.space()).await?;
        has_waited.set(false);
        if received == 0 {
            return Ok(());
        }
        memory.receive(received);
        parser.receive(received);
    }
}

/// Parses requests that have arrived, as many as run at once. If the next one was discarded,
/// returns the reason.
fn parse(parser: &mut Parser, pending: &mut ParsedRequests) -> Result<Option<String>, request::ProtocolError> {
    let mut bytes = 0;
    while pending.ends.len() < REQUESTS_MAX && bytes < REQUEST_BYTES_MAX {
        let start = pending.strings.len();
        match parser.next(&mut pending.strings)? {
            Some(Request::Complete) => {
                bytes += pending.strings[start..].iter().map(Bytes::len).sum::<usize>();
                pending.ends.push(pending.strings.len());
            }
            Some(Request::TooLarge(why)) => return Ok(Some(why)),
            None => break,
        }
    }
    Ok(None)
}

/// Runs requests in order. Returns whether the session continues.
async fn run(
    call: &Call,
    connection: &Connection,
    session: &mut Session,
    pending: &ParsedRequests,
    memory: &mut Memory,
) -> bool {
    let requests = pending.requests();
    clients::count_commands(requests.len());
    let mut rest = requests.as_slice();
    // Most requests are one step, and need no clock.
    let mut slice = None;
    while !rest.is_empty() {
        connection.wait_for_room().await;
        let call = call.new_part(TIMEOUT_DEFAULT_MS);
        // The memory of a large request stays reserved until the shards have processed it.
        call.begin(memory.take(), TIMEOUT_DEFAULT_MS, false);
        let guard = call.client().begin();
        let count = session.run(&call, rest, connection).await;
        // A client that waits has no call in progress.
        drop(guard);
        if count == 0 {
            Box::pin(session.block(&call, rest[0], connection)).await;
        }
        rest = &rest[count.max(1)..];
        if session.has_ended {
            return false;
        }
        if !rest.is_empty() {
            slice.get_or_insert_with(TimeSlice::begin).yield_if_used().await;
        }
    }
    true
}

/// The memory that is reserved for a request while it arrives.
#[derive(Default)]
struct Memory {
    reserved: Option<(usize, Reserved)>,
    rest: Option<IncomingRequest>,
}

impl Memory {
    /// Reserves memory for the request that is arriving, if it is large.
    async fn reserve(&mut self, call: &Call, parser: &Parser) -> Result<(), Refusal> {
        let (bytes, missing) = parser.incomplete();
        if bytes <= FREE_REQUEST_BYTES_MAX {
            return Ok(());
        }
        if self.reserved.as_ref().is_none_or(|(reserved, _)| *reserved < bytes) {
            // Round up, because more may follow. Release the earlier reservation first.
            let bytes = bytes.next_power_of_two();
            self.reserved = None;
            let reserving = Rc::clone(call.client()).reserve_request(bytes, TIMEOUT_DEFAULT_MS, 1);
            self.reserved = Some((bytes, reserving.await?));
        }
        self.rest.get_or_insert_with(|| call.client().expect_request(missing));
        Ok(())
    }

    fn receive(&mut self, bytes: usize) {
        if let Some(rest) = &mut self.rest {
            rest.received(bytes);
        }
    }

    fn take(&mut self) -> Option<Reserved> {
        self.rest = None;
        self.reserved.take().map(|(_, reserved)| reserved)
    }
}
