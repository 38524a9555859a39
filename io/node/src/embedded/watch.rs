//! Watches of an embedded node: the changes of a bucket, as this node applies them.

use std::future::poll_fn;
use std::ops::RangeBounds;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::vec;

use bytes::Bytes;
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::{Change, Reply};
use drey_core::{Error, Version};
use futures_lite::Stream;

use super::IntoBytes;
use super::range::key_range;
use crate::calls::watch::{self, WAIT, Watcher};
use crate::config::whole_ms;
use crate::node::handle::NodeHandle;

/// The range and the options of a watch. By default, it returns the changes of all keys from now
/// on.
#[derive(Clone, Debug, Default)]
pub struct Watch {
    watch: watch::Watch,
    error: Option<Error>,
}

impl Watch {
    /// Watches all keys of the bucket.
    pub fn all() -> Watch {
        Watch::default()
    }

    /// Watches one key.
    pub fn key(key: impl IntoBytes) -> Watch {
        let key = key.into_bytes();
        Watch::range::<Bytes>(key.clone()..=key)
    }

    /// Watches the keys that begin with `prefix`.
    pub fn prefix(prefix: impl IntoBytes) -> Watch {
        Watch::of(KeyRange::prefix(prefix.into_bytes()))
    }

    /// Watches the keys of a range, such as `"a".."c"` or `"a"..="c"`.
    pub fn range<K: AsRef<[u8]>>(range: impl RangeBounds<K>) -> Watch {
        Watch::of(key_range(&range))
    }

    fn of(range: Result<KeyRange, Error>) -> Watch {
        match range {
            Ok(range) => Watch { watch: watch::Watch { range, ..watch::Watch::default() }, error: None },
            Err(error) => Watch { error: Some(error), ..Watch::default() },
        }
    }

    /// Sets the first version whose changes to return. The node only keeps recent changes.
    #[must_use]
    pub fn from(mut self, version: Version) -> Watch {
        self.watch.from = Some(version);
        self
    }

    /// Sets whether changes have the previous entry of their key, as far as the node has kept it.
    /// It begins to keep them with the first watch that wants them.
    #[must_use]
    pub fn with_previous(mut self, with_previous: bool) -> Watch {
        self.watch.with_previous = with_previous;
        self
    }
}

type ReplyFuture = Pin<Box<dyn Future<Output = Result<Reply, Error>> + Send>>;

/// The changes of a watch, each once and in order: a [`Stream`], which [`WatchStream::next`] reads
/// without any other crate.
///
/// Nothing is queued for a watch. If it is read so slowly that the node has forgotten the next
/// changes, it ends with [`Error::Compacted`].
pub struct WatchStream {
    node: NodeHandle,
    watcher: Watcher,
    changes: vec::IntoIter<Change>,
    /// The version after those of `changes`.
    next: Version,
    /// The read of the next changes.
    reading: Option<ReplyFuture>,
    end: Option<Error>,
}

impl WatchStream {
    pub(super) async fn begin(node: NodeHandle, bucket: BucketName, watch: Watch) -> Result<WatchStream, Error> {
        let Watch { watch, error } = watch;
        error.map_or(Ok(()), Err)?;
        let mut watcher = Watcher::new(bucket, watch, node.groups());
        let reply = node.call(watcher.next_read()?, whole_ms(node.timeout())).await?;
        let first = watcher.take_reply(reply)?;
        let (changes, next) = (first.changes.into_iter(), first.next);
        Ok(WatchStream { node, watcher, changes, next, reading: None, end: None })
    }

    /// Waits for the next change. No change is lost if the wait is cancelled.
    ///
    /// # Errors
    /// [`Error::Compacted`] if the node no longer has the next changes: read the keys again.
    /// [`Error::BucketNotFound`] after the bucket was dropped. After an error, the watch has ended.
    /// Another one can continue from the version after [`WatchStream::version`].
    pub async fn next(&mut self) -> Result<crate::Change, Error> {
        poll_fn(|context| self.poll_change(context)).await
    }

    /// Returns the version up to which all changes were returned.
    pub fn version(&self) -> Version {
        let next = self.changes.as_slice().first().map_or(self.next, |change| change.version);
        Version(next.0.saturating_sub(1))
    }

    fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<Result<crate::Change, Error>> {
        loop {
            if let Some(change) = self.changes.next() {
                return Poll::Ready(Ok(change));
            }
            if let Some(error) = &self.end {
                return Poll::Ready(Err(error.clone()));
            }
            let reading = self.reading.get_or_insert_with(|| {
                let (node, operation) = (self.node.clone(), self.watcher.next_read());
                Box::pin(async move { node.call(operation?, whole_ms(WAIT)).await })
            });
            let reply = ready!(reading.as_mut().poll(context));
            self.reading = None;
            match reply.and_then(|reply| self.watcher.take_reply(reply)) {
                Ok(read) => (self.changes, self.next) = (read.changes.into_iter(), read.next),
                // The node may find a leader again. There is no pause, because it takes a while to
                // report that there is none.
                Err(error) if matches!(error.plain(), Error::NoLeader | Error::DeadlineExceeded) => {}
                Err(error) => self.end = Some(error),
            }
        }
    }
}

impl Stream for WatchStream {
    type Item = Result<crate::Change, Error>;

    /// Returns `None` after an error.
    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let has_ended = self.end.is_some() && self.changes.as_slice().is_empty();
        if has_ended { Poll::Ready(None) } else { self.poll_change(context).map(Some) }
    }
}
