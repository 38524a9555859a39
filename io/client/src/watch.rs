//! Watches: the changes of a bucket, as they happen.
//!
//! Any node can serve a watch. If the node fails, becomes silent, or cannot continue, the watch
//! continues on another one, from the version after the last one that has arrived. So the caller
//! gets every change once and in order, or an error that says that some are missing.

use crate::client::Answered;
use crate::logic::{Call, EndpointId, Kind, Outcome, WatchPosition};
use crate::pool::Lease;
use crate::proto::{Entry, Event, KeyRange, WatchEvents, WatchRequest, event};
use crate::{Bucket, Client, Code, Error, transport};
use bytes::Bytes;
use futures_lite::{Stream, ready};
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use std::vec;
use tokio::time::{Sleep, sleep};
use tonic::{Status, Streaming};

/// The time after which a silent node counts as failed. Nodes send a message at least every 20
/// seconds.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The options of a watch. The default is a watch of the whole bucket, from now on.
#[derive(Debug, Clone, Default)]
pub struct Watch {
    request: WatchRequest,
}

impl Watch {
    /// Returns a watch of the whole bucket.
    pub fn all() -> Watch {
        Watch::default()
    }

    /// Returns a watch of one key.
    pub fn key(key: impl Into<Bytes>) -> Watch {
        let key = key.into();
        let next = [key.as_ref(), &[0]].concat();
        Watch::range(KeyRange::between(key, next))
    }

    /// Returns a watch of the keys that start with `prefix`.
    pub fn prefix(prefix: impl Into<Bytes>) -> Watch {
        Watch::range(KeyRange::with_prefix(prefix))
    }

    /// Returns a watch of a range of keys.
    pub fn range(range: KeyRange) -> Watch {
        Watch { request: WatchRequest { range: Some(range), ..WatchRequest::default() } }
    }

    /// Sets the first version whose changes to return, for example the one after that of a scan.
    /// Nodes only keep recent changes. 0 means the changes from now on.
    #[must_use]
    pub fn from(mut self, version: u64) -> Watch {
        self.request.from_version = version;
        self
    }

    /// Sets whether changes have the previous entry of their key, as far as the node has kept it.
    /// It begins to keep them with the first watch that wants them.
    #[must_use]
    pub fn with_previous(mut self, with_previous: bool) -> Watch {
        self.request.return_previous = with_previous;
        self
    }
}

/// A change of a bucket.
#[derive(Debug, Clone, PartialEq)]
pub struct Change {
    /// The version of the write. All changes by one write have the same version.
    pub version: u64,
    /// What happened.
    pub kind: ChangeKind,
    /// The entry before the change, if it was requested, existed, and was kept.
    pub previous: Option<Entry>,
}

/// The kinds of changes.
#[derive(Debug, Clone, PartialEq)]
pub enum ChangeKind {
    /// A key has a new value or another time to live.
    Put(Entry),
    /// A key was deleted.
    Delete(Bytes),
    /// The time to live of a key has ended.
    Expire(Bytes),
    /// All keys were deleted at once.
    Clear,
    /// The bucket was dropped, with all its keys. The watch ends.
    Drop,
}

impl Change {
    /// Returns the changed key. `None` means that the change is of the whole bucket.
    pub fn key(&self) -> Option<&Bytes> {
        match &self.kind {
            ChangeKind::Put(entry) => Some(&entry.key),
            ChangeKind::Delete(key) | ChangeKind::Expire(key) => Some(key),
            ChangeKind::Clear | ChangeKind::Drop => None,
        }
    }

    fn new(event: Event) -> Result<Change, Error> {
        let entry = event.entry.unwrap_or_default();
        let version = entry.version;
        let kind = match event::Kind::try_from(event.kind) {
            Ok(event::Kind::Put) => ChangeKind::Put(entry),
            Ok(event::Kind::Delete) => ChangeKind::Delete(entry.key),
            Ok(event::Kind::Expire) => ChangeKind::Expire(entry.key),
            Ok(event::Kind::Clear) => ChangeKind::Clear,
            Ok(event::Kind::Drop) => ChangeKind::Drop,
            Err(_) => {
                let message = "the node sent a kind of change that this program does not know: update the program";
                return Err(Error::new(Code::Unimplemented, message));
            }
        };
        Ok(Change { version, kind, previous: event.previous })
    }
}

/// Changes that arrived together.
#[derive(Debug, Clone, PartialEq)]
pub struct Changes {
    /// The changes, in order. There may be none.
    pub changes: Vec<Change>,
    /// There are no other changes up to this version. The state of the watched keys after these
    /// changes is the one that a scan at this version returns.
    pub version: u64,
}

/// The changes of a watch, each once and in order. Made by [`Bucket::watch`].
///
/// [`WatchStream::next`] and [`WatchStream::next_changes`] can be cancelled without losing a
/// change, so they can be used in `tokio::select!`. This is also a [`Stream`] of changes.
pub struct WatchStream {
    client: Client,
    request: WatchRequest,
    position: WatchPosition,
    connection: Connection,
    /// The changes of the last message that were not returned yet. `None` once the message was
    /// returned completely.
    message: Option<vec::IntoIter<Change>>,
}

enum Connection {
    Open(Box<Open>),
    Opening(Opening),
    Ended(Error),
}

type Opening = Pin<Box<dyn Future<Output = Result<(WatchEvents, Open), Error>> + Send>>;

/// The stream from one node.
struct Open {
    events: Streaming<WatchEvents>,
    endpoint: EndpointId,
    address: String,
    _lease: Lease,
    /// Ends when the node has been silent for too long. `None` while nothing waits for it.
    silence: Option<Pin<Box<Sleep>>>,
}

impl Bucket {
    /// Watches keys. When this returns, the watch has begun: it returns all later changes.
    ///
    /// The client's time limit applies only to this call. The watch then lasts until it is dropped.
    /// While no node can be reached, it waits.
    ///
    /// ```no_run
    /// # async fn example(client: drey_client::Client) -> Result<(), drey_client::Error> {
    /// use drey_client::{ChangeKind, Watch};
    ///
    /// let mut changes = client.bucket("default").watch(Watch::prefix("users/")).await?;
    /// loop {
    ///     let change = changes.next().await?;
    ///     if let ChangeKind::Put(entry) = change.kind {
    ///         println!("{:?} is now {:?}", entry.key, entry.value);
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Code::Compacted`] if no node has all changes from the requested version on, and the errors
    /// of [`Bucket::get`]. The stream reports later errors.
    pub async fn watch(&self, watch: Watch) -> Result<WatchStream, Error> {
        self.begin_watch(Kind::Watch, watch).await
    }

    /// Begins a watch on the node that a call of this kind goes to. It can continue on any node.
    pub(crate) async fn begin_watch(&self, kind: Kind, watch: Watch) -> Result<WatchStream, Error> {
        let request = WatchRequest { bucket: self.name().to_owned(), ..watch.request };
        let client = self.client().clone();
        let call = client.begin(kind, Some(&request.bucket));
        let (first, open) = open(client.clone(), call, request.clone()).await?;
        let position = WatchPosition::before(request.from_version);
        let mut stream =
            WatchStream { client, request, position, connection: Connection::Open(Box::new(open)), message: None };
        stream.receive(first)?;
        Ok(stream)
    }
}

impl WatchStream {
    /// Waits for the next change.
    ///
    /// # Errors
    /// - [`Code::Compacted`]: no node has the next changes any more. Read the keys again, and watch
    ///   from the version after that of the scan. [`Bucket::mirror`] does so by itself.
    /// - [`Code::BucketNotFound`]: the bucket was dropped.
    /// - [`Code::PermissionDenied`] and other errors that would occur on every node.
    ///
    /// After an error, the watch has ended, and every call returns the same error.
    pub async fn next(&mut self) -> Result<Change, Error> {
        poll_fn(|context| self.poll_change(context)).await
    }

    /// Waits for the next message of a node, and returns its changes. There is one at least every
    /// 20 seconds while a node can be reached, even if nothing has changed.
    ///
    /// # Errors
    /// As [`WatchStream::next`].
    pub async fn next_changes(&mut self) -> Result<Changes, Error> {
        poll_fn(|context| self.poll_message(context)).await?;
        let changes = self.message.take().into_iter().flatten().collect();
        Ok(Changes { changes, version: self.version() })
    }

    /// Waits for the next change. Returns `None` after an error.
    pub(crate) async fn next_item(&mut self) -> Option<Result<Change, Error>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// Returns the version up to which all changes were returned. A later watch can continue from
    /// the version after it.
    pub fn version(&self) -> u64 {
        let next = self.message.as_ref().and_then(|message| message.as_slice().first());
        next.map_or(self.position.next_version(), |change| change.version).saturating_sub(1)
    }

    fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<Result<Change, Error>> {
        loop {
            if let Some(change) = self.message.as_mut().and_then(Iterator::next) {
                return Poll::Ready(Ok(change));
            }
            self.message = None;
            ready!(self.poll_message(context))?;
        }
    }

    /// Waits until there is a message.
    fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        while self.message.is_none() {
            match &mut self.connection {
                Connection::Open(open) => match ready!(open.poll_events(context)) {
                    Ok(events) => self.receive(events)?,
                    Err((outcome, error)) => {
                        let endpoint = open.endpoint;
                        self.resume(endpoint, outcome, error);
                    }
                },
                Connection::Opening(opening) => match ready!(opening.as_mut().poll(context)) {
                    Ok((first, open)) => {
                        self.connection = Connection::Open(Box::new(open));
                        self.receive(first)?;
                    }
                    Err(error) => self.connection = Connection::Ended(error),
                },
                Connection::Ended(error) => return Poll::Ready(Err(error.clone())),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn receive(&mut self, events: WatchEvents) -> Result<(), Error> {
        let changes: Result<Vec<Change>, Error> = events.events.into_iter().map(Change::new).collect();
        let changes = changes.inspect_err(|error| self.connection = Connection::Ended(error.clone()))?;
        self.position.received(events.version);
        if changes.last().is_some_and(|change| change.kind == ChangeKind::Drop) {
            // On another node, the watch could continue with a later bucket of the same name.
            self.connection = Connection::Ended(Error::new(Code::BucketNotFound, "the bucket was dropped"));
        }
        self.message = Some(changes.into_iter());
        Ok(())
    }

    /// Continues on another node, if that is possible.
    fn resume(&mut self, endpoint: EndpointId, outcome: Outcome, error: Error) {
        let resumed = self.client.resume_watch(&self.request.bucket, &mut self.position, endpoint, outcome);
        self.connection = match resumed {
            Ok(call) => {
                let request = WatchRequest { from_version: self.position.next_version(), ..self.request.clone() };
                Connection::Opening(Box::pin(open(self.client.clone(), call, request)))
            }
            Err(code) => Connection::Ended(Error { code, ..error }),
        };
    }
}

impl Stream for WatchStream {
    type Item = Result<Change, Error>;

    /// Returns `None` after an error.
    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let has_ended = matches!(self.connection, Connection::Ended(_)) && self.message.is_none();
        if has_ended { Poll::Ready(None) } else { self.poll_change(context).map(Some) }
    }
}

impl fmt::Debug for WatchStream {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = formatter.debug_struct("WatchStream");
        fields.field("request", &self.request).field("position", &self.position).finish_non_exhaustive()
    }
}

impl Open {
    fn poll_events(&mut self, context: &mut Context<'_>) -> Poll<Result<WatchEvents, (Outcome, Error)>> {
        let received = match Pin::new(&mut self.events).poll_next(context) {
            Poll::Ready(Some(Ok(events))) => Ok(events),
            Poll::Ready(Some(Err(status))) => Err(transport::classify(&status, &self.address)),
            Poll::Ready(None) => {
                let message = format!("{} ended the watch", self.address);
                Err((Outcome::Lost, Error::new(Code::Unavailable, message).at(&self.address)))
            }
            Poll::Pending => {
                // The time runs from the first wait, however often the caller cancels it. A message
                // that has arrived in the meantime comes first.
                let silence = self.silence.get_or_insert_with(|| Box::pin(sleep(SILENCE_MAX)));
                ready!(silence.as_mut().poll(context));
                Err(transport::timed_out(&self.address))
            }
        };
        self.silence = None;
        Poll::Ready(received)
    }
}

/// Opens a stream, and waits for its first message, which a node sends at once.
async fn open(client: Client, call: Call, request: WatchRequest) -> Result<(WatchEvents, Open), Error> {
    let attempts = client.attempts_of(call, true, |mut stubs, _| {
        // No `grpc-timeout`: it would limit the whole stream.
        let request = client.request(request.clone());
        async move {
            let (metadata, mut stream, extensions) = stubs.kv.watch(request).await?.into_parts();
            let first = stream.message().await?.ok_or_else(|| Status::unavailable("the node ended the watch"))?;
            Ok(tonic::Response::from_parts(metadata, (first, stream), extensions))
        }
    });
    let Answered { answer: (first, events), endpoint, address, lease } = attempts.await?;
    Ok((first, Open { events, endpoint, address, _lease: lease, silence: None }))
}
