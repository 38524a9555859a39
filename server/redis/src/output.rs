//! The connection to a client, with the replies that wait to be sent.
//!
//! Clients send many commands before they read the first reply. So commands run while earlier
//! replies wait to be sent. The size of the waiting replies is limited, and counts towards the
//! budgets of the client and the node.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use drey_service::{Call, Outgoing, Socket};
use futures_lite::{AsyncRead, AsyncWrite};

use crate::value::{Protocol, Value};

/// Small replies are collected up to this size before they are queued together.
const COLLECTED_BYTES_MAX: usize = 16 << 10;
/// How much a blocked client may send before the end of its connection goes unnoticed.
const AHEAD_BYTES_MAX: usize = 64 << 10;

/// A client's connection: what it sends, and its replies. Reading and writing take turns on one
/// task.
pub(crate) struct Connection {
    stream: RefCell<Socket>,
    /// What has arrived while a command was blocked.
    ahead: RefCell<BytesMut>,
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
}

impl Connection {
    pub(crate) fn new(stream: Socket, queue_bytes_max: usize) -> Connection {
        Connection {
            stream: RefCell::new(stream),
            ahead: RefCell::default(),
            collected: RefCell::default(),
            queue: RefCell::default(),
            queue_bytes: Cell::new(0),
            queue_bytes_max,
            awaits_sent: Cell::new(false),
        }
    }

    /// Receives data from the client. Returns 0 at the end of the stream.
    pub(crate) async fn read(&self, space: &mut [u8]) -> io::Result<usize> {
        let ahead = self.ahead.borrow().len().min(space.len());
        if ahead == 0 {
            return self.receive(space).await;
        }
        self.ahead.borrow_mut().copy_to_slice(&mut space[..ahead]);
        Ok(ahead)
    }

    /// Waits until the client has disconnected. What it sends meanwhile is kept.
    pub(crate) async fn wait_for_end(&self) {
        let mut space = [0; 512];
        while self.ahead.borrow().len() < AHEAD_BYTES_MAX {
            let Ok(received @ 1..) = self.receive(&mut space).await else { return };
            self.ahead.borrow_mut().extend_from_slice(&space[..received]);
        }
        std::future::pending().await
    }

    async fn receive(&self, space: &mut [u8]) -> io::Result<usize> {
        poll_fn(|context| Pin::new(&mut *self.stream.borrow_mut()).poll_read(context, space)).await
    }

    /// Adds the replies of a call.
    pub(crate) fn reply<'a>(&self, call: &Call, protocol: Protocol, values: impl IntoIterator<Item = &'a Value>) {
        for value in values {
            value.encode(protocol, &mut self.collected.borrow_mut());
            if self.collected.borrow().len() > COLLECTED_BYTES_MAX {
                self.enqueue(call);
            }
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
            let sent = ready!(Pin::new(&mut *self.stream.borrow_mut()).poll_write(context, next.chunk()))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            next.advance(sent);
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
            drey_io::runtime::yield_now().await;
        }
        Ok(())
    }

    fn enqueue(&self, call: &Call) {
        let bytes = self.collected.borrow_mut().split().freeze();
        self.queue_bytes.set(self.queue_bytes.get() + bytes.len());
        self.queue.borrow_mut().push_back(call.reply_part(bytes));
    }
}
