//! Mailboxes: bounded queues of messages to an executor, which any thread can fill. Also replies,
//! which any runtime can await.
//!
//! A full mailbox does not grow. Senders either get an error or wait for room.

use std::{
    fmt,
    future::{Future, poll_fn},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use futures_channel::oneshot;
use futures_lite::Stream;

/// Creates a mailbox for at most `capacity` messages. The receiver belongs to one executor, and the
/// senders may be on any thread.
pub fn mailbox<T: 'static>(capacity: usize) -> (Sender<T>, Mailbox<T>) {
    let (sender, receiver) = flume::bounded(capacity);
    let is_closed = Arc::new(AtomicBool::new(false));
    let arrivals = receiver.clone().into_stream();
    (Sender { sender, is_closed: Arc::clone(&is_closed) }, Mailbox { arrivals, receiver, is_closed })
}

/// Why a message was not accepted, with the message.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError<T> {
    /// The mailbox is full: try later, or tell the caller that the node is overloaded.
    #[error("the mailbox is full")]
    Full(T),
    /// The receiver was dropped, because its executor has ended.
    #[error("the mailbox is closed")]
    Closed(T),
}

/// Sends messages to a mailbox, from any thread and any runtime.
pub struct Sender<T> {
    sender: flume::Sender<T>,
    is_closed: Arc<AtomicBool>,
}

impl<T> Sender<T> {
    /// Sends a message, unless the mailbox is full or closed.
    pub fn send(&self, mail: T) -> Result<(), SendError<T>> {
        self.sender.try_send(mail).map_err(|error| match error {
            flume::TrySendError::Full(mail) => SendError::Full(mail),
            flume::TrySendError::Disconnected(mail) => SendError::Closed(mail),
        })
    }

    /// Waits for room on any runtime, and sends a message. Fails only if the mailbox is closed.
    pub async fn send_when_free(&self, mail: T) -> Result<(), SendError<T>> {
        self.sender.send_async(mail).await.map_err(|flume::SendError(mail)| SendError::Closed(mail))
    }

    /// Blocks the thread until there is room, and sends a message. Must not be called on an
    /// executor. Fails only if the mailbox is closed.
    pub fn send_blocking(&self, mail: T) -> Result<(), SendError<T>> {
        self.sender.send(mail).map_err(|flume::SendError(mail)| SendError::Closed(mail))
    }

    /// Returns whether the receiver was dropped. If this is true after a successful [`Self::send`],
    /// the message may have arrived too late to be received.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    /// Returns the number of messages that wait.
    pub fn len(&self) -> usize {
        self.sender.len()
    }

    /// Returns whether no message waits.
    pub fn is_empty(&self) -> bool {
        self.sender.is_empty()
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Sender { sender: self.sender.clone(), is_closed: Arc::clone(&self.is_closed) }
    }
}

impl<T> fmt::Debug for Sender<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Sender").field("len", &self.len()).finish_non_exhaustive()
    }
}

/// The receiving end of a mailbox.
pub struct Mailbox<T: 'static> {
    receiver: flume::Receiver<T>,
    arrivals: flume::r#async::RecvStream<'static, T>,
    is_closed: Arc<AtomicBool>,
}

impl<T> Mailbox<T> {
    /// Returns the next message if there is one. Does not wait.
    pub fn try_receive(&mut self) -> Option<T> {
        self.receiver.try_recv().ok()
    }

    /// Returns the next message, or `None` once all senders are dropped and the mailbox is empty.
    pub async fn receive(&mut self) -> Option<T> {
        poll_fn(|context| self.poll_receive(context)).await
    }

    /// Like [`Self::receive`], for a task that waits for several things.
    pub fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Option<T>> {
        Pin::new(&mut self.arrivals).poll_next(context)
    }
}

/// Drops the messages that were not received. The queue exists as long as its senders, so callers
/// would otherwise wait forever for the reply to such a message.
impl<T> Drop for Mailbox<T> {
    fn drop(&mut self) {
        // A sender whose message arrives after this loop sees the flag.
        self.is_closed.store(true, Ordering::SeqCst);
        while self.try_receive().is_some() {}
    }
}

impl<T> fmt::Debug for Mailbox<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Mailbox").field("len", &self.receiver.len()).finish_non_exhaustive()
    }
}

/// Creates a channel for one reply. Both ends may be on any thread and any runtime.
pub fn reply<T>() -> (ReplySender<T>, Reply<T>) {
    let (sender, receiver) = oneshot::channel();
    (ReplySender { sender }, Reply { receiver })
}

/// Sends the reply.
#[derive(Debug)]
pub struct ReplySender<T> {
    sender: oneshot::Sender<T>,
}

impl<T> ReplySender<T> {
    /// Sends the reply. Returns it if the receiver was dropped.
    pub fn send(self, answer: T) -> Result<(), T> {
        self.sender.send(answer)
    }

    /// Returns whether the receiver was dropped, so that the work can be skipped.
    pub fn is_abandoned(&self) -> bool {
        self.sender.is_canceled()
    }

    /// Completes when the receiver is dropped.
    pub async fn abandoned(&mut self) {
        self.sender.cancellation().await;
    }
}

/// There will be no reply, because the sender was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the other side is gone")]
pub struct NoReply;

/// A future that completes with the reply.
#[derive(Debug)]
pub struct Reply<T> {
    receiver: oneshot::Receiver<T>,
}

impl<T> Reply<T> {
    /// Blocks the thread until there is a reply. Must not be called on an executor.
    pub fn wait(self) -> Result<T, NoReply> {
        futures_lite::future::block_on(self)
    }
}

impl<T> Future for Reply<T> {
    type Output = Result<T, NoReply>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.receiver).poll(context).map_err(|oneshot::Canceled| NoReply)
    }
}
