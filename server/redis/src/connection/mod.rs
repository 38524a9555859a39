//! Serves the connection of a client, on the node that the client has reached.
//!
//! All commands that have arrived run in order, with as few operations as possible, while the
//! replies to earlier ones are still being sent.
//!
//! - [`request`] parses requests, and [`output`] has the replies that wait to be sent;
//! - [`session`] is the state of a connection, with [`transaction`] for `MULTI`;
//! - [`batch`] runs commands on keys, [`keyspace`] those on whole buckets, and [`moves`] those on two;
//! - [`task`] and [`operations`] bring commands to their bucket's executor, and [`blocking`] lets them wait for
//!   elements;
//! - [`pops`] puts back the elements whose replies reach no client;
//! - `functions` manages the libraries of a bucket;
//! - [`subscriptions`] sends published messages, and notifications of changed keys;
//! - [`tracking`] invalidates the copies that a client keeps of keys;
//! - [`topology`] tells clients which node to use;
//! - [`clients`], [`calls`] and [`info`] have the information for Redis tools, and [`sent`] describes commands.

mod acl;
mod batch;
mod blocking;
pub(crate) mod calls;
pub(crate) mod clients;
mod dump;
#[cfg(feature = "scripts")]
mod functions;
mod info;
mod keyspace;
mod moves;
mod operations;
mod output;
mod pops;
mod request;
mod sent;
mod session;
mod subscriptions;
mod task;
mod topology;
mod tracking;
mod transaction;

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use drey_node::runtime;
use drey_service::budgets::Closed;
use drey_service::{Backend, Call, Caller, Client, Socket, TimeSlice};
use futures_lite::future::{self, BoxedLocal};

use crate::extension::extend;
use crate::failover::Mode;
use crate::refusal::Refusal;
use crate::value::Value;
use output::Connection;
pub use output::Transport;
use request::memory::RequestMemory;
use request::{ARGUMENT_BYTES, FREE_BYTES_MAX, Parser, Request};
use session::Session;

/// The maximum number of requests that are parsed before they run.
const REQUESTS_MAX: usize = 1_024;

/// The maximum memory of these requests, not counting the last one.
const REQUEST_BYTES_MAX: usize = 512 << 10;

/// A connection keeps room for this many strings between its requests.
const STRINGS_KEPT_MAX: usize = 512;

/// The time limit for the client to close its side of a connection.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);

/// Serves a connection that speaks the Redis protocol, until either side ends it, or until it must
/// be closed because it keeps other clients waiting.
pub fn serve(
    backend: Backend,
    (client, closed): (Rc<Client>, Closed),
    caller: Caller,
    stream: Socket,
) -> BoxedLocal<io::Result<()>> {
    serve_transport(backend, (client, closed), caller, Box::new(stream))
}

/// Like [`serve`], for a stream that can tell whether its client has left.
pub fn serve_transport(
    backend: Backend,
    (client, closed): (Rc<Client>, Closed),
    caller: Caller,
    stream: Box<dyn Transport>,
) -> BoxedLocal<io::Result<()>> {
    extend(backend.node());
    let closed = async {
        // An error means that the connection will never be closed from here.
        if closed.await.is_err() {
            future::pending::<()>().await;
        }
        Ok(())
    };
    Box::pin(future::or(client.in_turns(serve_client(backend, Rc::clone(&client), caller, stream)), closed))
}

async fn serve_client(
    backend: Backend,
    client: Rc<Client>,
    caller: Caller,
    stream: Box<dyn Transport>,
) -> io::Result<()> {
    // A client that reads late waits for itself, before its replies lack memory.
    let queue_bytes_max = client.limits().client_reply_bytes.max().min(client.limits().reply_bytes.max() / 2);
    let connection = Connection::new(backend.clone(), stream, queue_bytes_max as usize);
    caller.set_checks_commands();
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
    /// About the memory of all requests, and of the last one. Only that can be a large one.
    bytes: usize,
    last_bytes: usize,
}

impl ParsedRequests {
    fn requests(&self) -> Vec<&[Bytes]> {
        let starts = std::iter::once(&0).chain(&self.ends);
        starts.zip(&self.ends).map(|(start, end)| &self.strings[*start..*end]).collect()
    }

    fn clear(&mut self) {
        if self.strings.capacity() > STRINGS_KEPT_MAX {
            self.strings = Vec::new();
        }
        self.strings.clear();
        self.ends.clear();
        (self.bytes, self.last_bytes) = (0, 0);
    }
}

/// Runs the requests of the client, until it disconnects or must be disconnected. Each poll of the
/// connection sets `has_waited`.
async fn serve_requests(call: &Call, connection: &Connection, has_waited: &Cell<bool>) -> io::Result<()> {
    let (session, aborted) = Session::new(call);
    connection.is_for_sentinel_clients.set(session.mode == Mode::Standalone);
    // What the node could refuse, it has refused by then. The outcome of the other commands is unknown.
    future::or(read_and_run(call, connection, session, has_waited), async { aborted.await.or(Ok(())) }).await
}

async fn read_and_run(
    call: &Call,
    connection: &Connection,
    mut session: Session,
    has_waited: &Cell<bool>,
) -> io::Result<()> {
    let mut parser = Parser::new(call.client().limits().call_request_bytes.max() as usize);
    let mut memory = RequestMemory::default();
    let mut pending = ParsedRequests::default();
    loop {
        let parsed = parse(&mut parser, &mut pending);
        let is_complete = parsed.is_ok() && pending.ends.is_empty();
        if !pending.ends.is_empty() && !run(call, connection, &mut session, &pending, &mut memory).await {
            return Ok(());
        }
        pending.clear();
        match parsed {
            Ok(None) if is_complete => {}
            Ok(None) => continue,
            Ok(Some((name, why))) => {
                connection.reply(call, session.protocol, [&Value::Error(Refusal::error(why))]);
                session.note_refusal(&name);
                continue;
            }
            Err(error) => {
                connection.reply(call, session.protocol, [&Value::Error(Refusal::error(error))]);
                return Ok(());
            }
        }
        // Without memory, the connection ends. So nothing runs that relies on the refused command.
        let (bytes, missing) = parser.incomplete();
        if let Err(refusal) = memory.expect(call, bytes, missing).await {
            connection.reply(call, session.protocol, [&Value::Error(refusal)]);
            return Ok(());
        }
        // Let the replies be sent, and give other clients a turn, however fast this one sends.
        if !has_waited.get() {
            runtime::yield_now().await;
        }
        if parser.resume() {
            has_waited.set(false);
            continue;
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
/// returns its name and the reason.
fn parse(parser: &mut Parser, pending: &mut ParsedRequests) -> Result<Option<(Bytes, String)>, request::ProtocolError> {
    while pending.ends.len() < REQUESTS_MAX && pending.bytes < REQUEST_BYTES_MAX && pending.last_bytes <= FREE_BYTES_MAX
    {
        let start = pending.strings.len();
        match parser.next(&mut pending.strings)? {
            Some(Request::Complete) => {
                pending.last_bytes = pending.strings[start..].iter().map(|string| string.len() + ARGUMENT_BYTES).sum();
                pending.bytes += pending.last_bytes;
                pending.ends.push(pending.strings.len());
            }
            Some(Request::TooLarge { name, why }) => return Ok(Some((name, why))),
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
    memory: &mut RequestMemory,
) -> bool {
    call.await_access_rules().await;
    let requests = pending.requests();
    connection.shared.clients.count_commands(requests.len());
    let mut rest = requests.as_slice();
    // Most requests are one step, and need no clock.
    let mut slice = None;
    while !rest.is_empty() {
        connection.wait_for_room().await;
        if connection.has_left_during_stall() {
            return false;
        }
        let timeout_ms = task::timeout_ms(call);
        let began = call.begin_request();
        let call = call.new_part(timeout_ms);
        if let Err(error) = call.client().check_admitted() {
            connection.reply(&call, session.protocol, [&Value::Error(error.into())]);
            return false;
        }
        call.begin(memory.take(), timeout_ms, false);
        call.keep_request();
        let guard = call.client().begin();
        let count = session.run(&call, rest, connection).await;
        // A client that waits has no call in progress.
        drop(guard);
        let until_blocked = (count == 0).then(|| began.elapsed());
        if count == 0 {
            connection.pending_bytes.set(pending.bytes);
            Box::pin(session.block(&call, rest[0], connection)).await;
        }
        let (done, later) = rest.split_at(count.max(1));
        let sent = session.sent(done);
        let took = call.end_request(began, &sent, connection.has_failed.take());
        sent.count_in_rates(&call, until_blocked.unwrap_or(took));
        rest = later;
        if session.has_ended {
            return false;
        }
        if !rest.is_empty() {
            slice.get_or_insert_with(TimeSlice::begin).yield_if_used().await;
        }
    }
    true
}
