//! The connection to a client, with the replies that wait to be sent.
//!
//! Clients send many commands before they read the first reply. So commands run while earlier
//! replies wait to be sent. The size of the waiting replies is limited, and counts towards the
//! budgets of the client and the node.
//!
//! A client that has closed its side may still read, as `nc` does. So that alone means that it has left only
//! if its requests have waited long enough for a failover.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use drey_core::Error;
use drey_node::runtime;
use drey_node::runtime::stalls::ReadTime;
use drey_service::budgets::{Held, Resource};
use drey_service::call::ABANDONED_AFTER;
use drey_service::{Backend, Call, Duplex, Outgoing, Socket};
use futures_lite::{AsyncRead, AsyncWrite};

use super::pops::UnsentPops;
use crate::node_state::NodeState;
use crate::value::{Protocol, Value};

/// Small replies are collected up to this size before they are queued together.
const COLLECTED_BYTES_MAX: usize = 16 << 10;
/// What a blocked client sends is kept in parts of this size. The first one is free.
const AHEAD_PART_BYTES: usize = 4 << 10;
/// The size of a TLS record. If a larger write fails, the client may still have got a part of it.
const RECORD_BYTES_MAX: usize = 16 << 10;

/// How often a long read checks whether its client has left.
const ABANDONED_CHECK_EVERY: Duration = Duration::from_millis(250);

/// The stream of a client.
pub trait Transport: Duplex {
    /// Returns whether the client is known to have closed its side, even behind data that was not read yet.
    fn is_closed_by_peer(&self) -> bool;
}

impl Transport for Socket {
    fn is_closed_by_peer(&self) -> bool {
        false
    }
}

/// A client's connection: what it sends, and its replies. Reading and writing take turns on one
/// task.
pub(crate) struct Connection {
    pub shared: Arc<NodeState>,
    stream: RefCell<Box<dyn Transport>>,
    /// When the present requests were read.
    read_at: Cell<ReadTime>,
    unsent_pops: UnsentPops,
    /// What has arrived while a command was blocked.
    ahead: RefCell<VecDeque<(BytesMut, Option<Held>)>>,
    /// The memory of the parsed requests, which a blocked command keeps.
    pub pending_bytes: Cell<usize>,
    /// Encoded replies that are not queued yet.
    collected: RefCell<BytesMut>,
    /// Replies in the queue for the transport.
    queue: RefCell<VecDeque<Outgoing>>,
    /// The size of the queue.
    queue_bytes: Cell<usize>,
    /// The size of the queue beyond which no further command runs.
    queue_bytes_max: usize,
    /// Whether somebody waits until everything was sent.
    awaits_sent: Cell<bool>,
    /// Whether a reply was an error, since somebody last took this.
    pub has_failed: Cell<bool>,
    /// Whether the client wants no replies now.
    pub is_muted: Cell<bool>,
    /// Whether it came to the port that a Sentinel names.
    pub is_for_sentinel_clients: Cell<bool>,
}

impl Connection {
    pub(crate) fn new(backend: Backend, stream: Box<dyn Transport>, queue_bytes_max: usize) -> Connection {
        Connection {
            shared: NodeState::of(&backend),
            stream: RefCell::new(stream),
            read_at: Cell::new(ReadTime::now()),
            unsent_pops: UnsentPops::new(backend),
            ahead: RefCell::default(),
            pending_bytes: Cell::new(0),
            collected: RefCell::default(),
            queue: RefCell::default(),
            queue_bytes: Cell::new(0),
            queue_bytes_max,
            awaits_sent: Cell::new(false),
            has_failed: Cell::new(false),
            is_muted: Cell::new(false),
            is_for_sentinel_clients: Cell::new(false),
        }
    }

    /// Returns where pops are kept until their replies are sent. A client that wants no replies discards them.
    pub(crate) fn unsent_pops(&self) -> Option<&UnsentPops> {
        if self.is_muted.get() { None } else { Some(&self.unsent_pops) }
    }

    /// Returns whether no further request may run, because the client has gone on at another node.
    pub(crate) fn has_left_during_stall(&self) -> bool {
        self.read_at.get().has_met_stall() && self.stream.borrow().is_closed_by_peer()
    }

    /// Returns whether the client has stopped waiting for its replies, whatever has delayed them.
    fn has_given_up(&self) -> bool {
        self.read_at.get().is_overdue() && self.stream.borrow().is_closed_by_peer()
    }

    /// Completes when a read that begins now has lost its client.
    pub(crate) async fn abandonment(&self) {
        runtime::sleep(ABANDONED_AFTER).await;
        while !self.stream.borrow().is_closed_by_peer() {
            runtime::sleep(ABANDONED_CHECK_EVERY).await;
        }
    }

    /// Receives data from the client. Returns 0 at the end of the stream.
    pub(crate) async fn read(&self, space: &mut [u8]) -> io::Result<usize> {
        match self.read_kept(space) {
            0 => self.receive(space).await,
            count => Ok(count),
        }
    }

    fn read_kept(&self, space: &mut [u8]) -> usize {
        let mut ahead = self.ahead.borrow_mut();
        let Some((part, _)) = ahead.front_mut() else { return 0 };
        let count = part.len().min(space.len());
        part.copy_to_slice(&mut space[..count]);
        if part.is_empty() {
            ahead.pop_front();
        }
        if ahead.is_empty() {
            *ahead = VecDeque::new();
        }
        count
    }

    /// Waits until the client has disconnected. What it sends meanwhile is kept. Fails if there is no
    /// memory for that, and the connection must end then: a client's end arrives behind all its data,
    /// so it could go unnoticed if the data stayed in the socket.
    pub(crate) async fn wait_for_end(&self, call: &Call) -> Result<(), Error> {
        poll_fn(|context| {
            let mut space = [0; AHEAD_PART_BYTES];
            while let Ok(received @ 1..) =
                ready!(Pin::new(&mut *self.stream.borrow_mut()).poll_read(context, &mut space))
            {
                self.keep(call, &space[..received])?;
            }
            Poll::Ready(Ok(()))
        })
        .await
    }

    fn keep(&self, call: &Call, bytes: &[u8]) -> Result<(), Error> {
        let mut ahead = self.ahead.borrow_mut();
        if let Some((last, _)) = ahead.back_mut().filter(|(last, _)| last.len() + bytes.len() <= last.capacity()) {
            last.extend_from_slice(bytes);
            return Ok(());
        }
        let limit = &call.client().limits().client_request_bytes;
        if (ahead.len() * AHEAD_PART_BYTES) as u64 >= limit.max() {
            limit.refuse();
            let (max, flag) = (limit.max(), limit.flag);
            return Err(Error::Overloaded(format!("{max} bytes wait behind this command, the maximum ({flag})")));
        }
        let memory =
            (!ahead.is_empty()).then(|| call.client().hold(Resource::HeldBytes, AHEAD_PART_BYTES)).transpose()?;
        let mut part = BytesMut::with_capacity(AHEAD_PART_BYTES);
        part.extend_from_slice(bytes);
        ahead.push_back((part, memory));
        Ok(())
    }

    async fn receive(&self, space: &mut [u8]) -> io::Result<usize> {
        // What such a client has left in the socket has waited, too.
        let has_given_up = self.has_given_up();
        let received = poll_fn(|context| Pin::new(&mut *self.stream.borrow_mut()).poll_read(context, space)).await?;
        if received > 0 && !has_given_up {
            self.read_at.set(ReadTime::now());
        }
        Ok(received)
    }

    /// Adds the replies of a call, if the client wants them.
    pub(crate) fn reply<'a>(
        &self,
        call: &Call,
        protocol: Protocol,
        values: impl IntoIterator<Item = &'a Value, IntoIter: Clone>,
    ) {
        if !self.is_muted.get() {
            self.push(call, protocol, values);
        }
    }

    /// Adds replies or messages. Large ones are queued together, with the memory that the call has reserved.
    pub(crate) fn push<'a>(
        &self,
        call: &Call,
        protocol: Protocol,
        values: impl IntoIterator<Item = &'a Value, IntoIter: Clone>,
    ) {
        let (values, mut collected) = (values.into_iter(), self.collected.borrow_mut());
        // A buffer that grew by itself could take twice the memory.
        collected.reserve(values.clone().map(|value| value.size(2 * Value::FRAME_BYTES)).sum());
        for value in values {
            let start = collected.len();
            match value {
                Value::Error(refusal) if self.is_for_sentinel_clients.get() && self.shared.failover.is_wanted() => {
                    Value::Error(refusal.for_sentinel_clients()).encode(protocol, &mut collected);
                }
                value => value.encode(protocol, &mut collected),
            }
            self.unsent_pops.count_output(collected.len() - start);
            if collected.get(start) == Some(&b'-') {
                self.has_failed.set(true);
            }
        }
        let is_large = collected.len() > COLLECTED_BYTES_MAX;
        drop(collected);
        if is_large {
            self.enqueue(call);
        }
    }

    /// Waits until there is room for further replies. In the meantime, the task of the connection
    /// must continue to send.
    pub(crate) async fn wait_for_room(&self) {
        poll_fn(|_| if self.is_full() { Poll::Pending } else { Poll::Ready(()) }).await;
    }

    /// Waits until everything was sent. In the meantime, the task of the connection must continue
    /// to send, and check [`Connection::takes_sent`].
    pub(crate) async fn wait_until_sent(&self) {
        poll_fn(|_| {
            let is_sent = self.queue.borrow().is_empty() && self.collected.borrow().is_empty();
            self.awaits_sent.set(!is_sent);
            if is_sent { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Returns whether somebody has waited until everything was sent, and must now continue.
    pub(crate) fn takes_sent(&self) -> bool {
        self.awaits_sent.take()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.queue_bytes.get() > self.queue_bytes_max
    }

    /// Sends all replies. Ready when all of them were sent.
    pub(crate) fn poll_send(&self, call: &Call, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            if self.queue.borrow().is_empty() {
                if self.collected.borrow().is_empty() {
                    return Pin::new(&mut *self.stream.borrow_mut()).poll_flush(context);
                }
                self.enqueue(call);
            }
            let mut queue = self.queue.borrow_mut();
            let Some(next) = queue.front_mut() else { continue };
            let mut chunk = next.chunk();
            if !self.unsent_pops.is_empty() {
                chunk = &chunk[..chunk.len().min(RECORD_BYTES_MAX)];
                // The kernel would accept the reply, and its elements could then not go back.
                if self.has_given_up() {
                    return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
                }
            }
            let sent = ready!(Pin::new(&mut *self.stream.borrow_mut()).poll_write(context, chunk))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            next.advance(sent);
            self.unsent_pops.count_sent(sent);
            self.queue_bytes.set(self.queue_bytes.get() - sent);
            if !next.has_remaining() {
                queue.pop_front();
            }
        }
    }

    /// Closes the connection once all replies were sent, and waits until the client closes its
    /// side. Otherwise, data that the client still sends would reset the connection, and the last
    /// reply could be lost.
    pub(crate) async fn close(&self) -> io::Result<()> {
        poll_fn(|context| Pin::new(&mut *self.stream.borrow_mut()).poll_close(context)).await?;
        let mut unread = vec![0; COLLECTED_BYTES_MAX];
        while self.read(&mut unread).await? > 0 {
            runtime::yield_now().await;
        }
        Ok(())
    }

    fn enqueue(&self, call: &Call) {
        let mut collected = self.collected.borrow_mut();
        // The rest of a large buffer would keep all of it as long as the connection lives.
        let is_large = collected.capacity() > 4 * COLLECTED_BYTES_MAX;
        let bytes = if is_large { std::mem::take(&mut *collected) } else { collected.split() }.freeze();
        self.queue_bytes.set(self.queue_bytes.get() + bytes.len());
        self.queue.borrow_mut().push_back(call.reply_part(bytes));
    }
}
