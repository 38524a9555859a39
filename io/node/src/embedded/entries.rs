//! The entries of a scan, fetched page by page from one view of the bucket.

use std::future::poll_fn;
use std::iter;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::vec;

use drey_core::name::BucketName;
use drey_core::operation::{Entry, Operation, Page, ReadMode, ReadOp};
use drey_core::placement::{group_of, shard_of};
use drey_core::{Error, GroupId, Version, ViewId};
use futures_lite::Stream;

use super::Scan;
use crate::calls::requests::FromReply;
use crate::config::whole_ms;
use crate::node::handle::NodeHandle;
use crate::threads::mailbox::reply;

/// The maximum size of the entries that [`Entries::collect`] returns, in bytes.
const COLLECTED_BYTES_MAX: usize = 64 << 20;

type PageFuture = Pin<Box<dyn Future<Output = Result<Page, Error>> + Send>>;

/// The entries of a scan, in order: a [`Stream`], which [`Entries::next`] reads without any other
/// crate.
///
/// All of them come from one consistent view of the bucket. The node keeps the view until the last
/// entry, or until this is dropped. A view that is not read for half a minute is closed, and the
/// scan ends with [`Error::Compacted`]. The scan of a bucket with history needs no view, and lasts as
/// long as its version is kept.
pub struct Entries {
    node: NodeHandle,
    group: GroupId,
    page: vec::IntoIter<Entry>,
    /// The page that is being fetched.
    fetching: Option<PageFuture>,
    /// The view from which the next page is read.
    view: Option<ViewId>,
    /// The version of the view, or the error of the first page. `None` until that page has arrived.
    version: Option<Result<Version, Error>>,
    /// The error that ends the entries, until the caller has got it.
    error: Option<Error>,
}

impl Entries {
    pub(super) fn new(node: NodeHandle, bucket: Result<BucketName, Error>, scan: Scan) -> Entries {
        let Scan { range, read, limit, reverse, keys_only, at, error } = scan;
        Entries::start(node, error.map_or(bucket, Err), read, |bucket| match at {
            Some(at) => ReadOp::ScanAt { bucket, range, limit, reverse, keys_only, at },
            None => ReadOp::Scan { bucket, range, limit, reverse, keys_only },
        })
    }

    /// See [`ReadOp::Export`].
    pub(crate) fn export(node: NodeHandle, bucket: BucketName) -> Entries {
        Entries::start(node, Ok(bucket), ReadMode::Linearizable, |bucket| ReadOp::Export { bucket })
    }

    fn start(
        node: NodeHandle,
        bucket: Result<BucketName, Error>,
        read: ReadMode,
        first: impl FnOnce(BucketName) -> ReadOp,
    ) -> Entries {
        let group = bucket.as_ref().map_or(GroupId(1), |bucket| group_of(bucket, node.groups()));
        let page = Vec::new().into_iter();
        let mut entries = Entries { node, group, page, fetching: None, view: None, version: None, error: None };
        match bucket {
            Ok(bucket) => entries.fetch(read, first(bucket)),
            Err(error) => entries.fetching = Some(Box::pin(async { Err(error) })),
        }
        entries
    }

    fn fetch(&mut self, read: ReadMode, op: ReadOp) {
        let (node, operation) = (self.node.clone(), Operation::Read(self.group, read, op));
        self.fetching = Some(Box::pin(async move { Page::from_reply(node.perform(operation).await?) }));
    }

    /// Returns the next entry, or `None` after the last one. After an error there are none.
    pub async fn next(&mut self) -> Option<Result<crate::Entry, Error>> {
        poll_fn(|context| self.poll_entry(context)).await
    }

    /// Returns the next page of entries, or `None` after the last one.
    pub(crate) async fn next_page(&mut self) -> Result<Option<Vec<Entry>>, Error> {
        let Some(first) = poll_fn(|context| self.poll_entry(context)).await.transpose()? else { return Ok(None) };
        Ok(Some(iter::once(first).chain(std::mem::take(&mut self.page)).collect()))
    }

    /// Returns the version of the view: the entries show all writes up to it, and no later one. A watch from the
    /// next version continues without a gap. Ask before, between or after the entries, even if there are none.
    ///
    /// ```
    /// use drey_node::{Config, Node, Scan, Watch};
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// drey_node::block_on(async {
    ///     let db = Node::start(Config::in_memory()).await?;
    ///     let bucket = db.bucket("default");
    ///     let mut scan = bucket.scan(Scan::prefix("flags/"));
    ///     let version = scan.version().await?;
    ///     assert!(scan.collect().await?.is_empty());
    ///     let written = bucket.put("flags/dark", "on").await?;
    ///     let mut changes = bucket.watch(Watch::prefix("flags/").from(version.next())).await?;
    ///     assert_eq!(changes.next().await?.version, written);
    ///     Ok(db.close().await?)
    /// })
    /// # }
    /// ```
    ///
    /// # Errors
    /// The first page cannot be read. The entries end with the same error.
    pub async fn version(&mut self) -> Result<Version, Error> {
        loop {
            if let Some(version) = &self.version {
                return version.clone();
            }
            poll_fn(|context| self.poll_page(context)).await;
        }
    }

    /// Returns all remaining entries, unless there are more than 64 MiB of them.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if there are more, and the errors of any read.
    pub async fn collect(mut self) -> Result<Vec<crate::Entry>, Error> {
        let mut bytes = 0;
        let mut entries = Vec::new();
        while let Some(entry) = self.next().await {
            let entry = entry?;
            bytes += size_of::<crate::Entry>() + entry.key.len() + entry.value.len();
            if bytes > COLLECTED_BYTES_MAX {
                return Err(Error::invalid(format!(
                    "the range has more than {} MiB: read it entry by entry with a scan",
                    COLLECTED_BYTES_MAX >> 20
                )));
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    fn poll_entry(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Entry, Error>>> {
        loop {
            if let Some(entry) = self.page.next() {
                return Poll::Ready(Some(Ok(entry)));
            }
            if let Some(error) = self.error.take() {
                return Poll::Ready(Some(Err(error)));
            }
            if self.fetching.is_some() {
                ready!(self.poll_page(context));
            } else if let Some(view) = self.view {
                self.fetch(ReadMode::Local, ReadOp::ScanNext { view });
            } else {
                return Poll::Ready(None);
            }
        }
    }

    /// Waits for the page that is being fetched, and keeps it or its error.
    fn poll_page(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let fetching = self.fetching.as_mut().expect("a page is being fetched");
        let fetched = ready!(fetching.as_mut().poll(context));
        self.fetching = None;
        match fetched {
            Ok(page) => {
                self.page = page.entries.into_iter();
                self.view = page.next;
                self.version = Some(Ok(page.version));
            }
            Err(error) => {
                self.view = None;
                self.version.get_or_insert_with(|| Err(error.clone()));
                self.error = Some(error);
            }
        }
        Poll::Ready(())
    }
}

impl Stream for Entries {
    type Item = Result<crate::Entry, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_entry(context).map_ok(Into::into)
    }
}

impl Drop for Entries {
    fn drop(&mut self) {
        // If a page is still being fetched, the view is closed after it has been idle for a while.
        let Some(view) = self.view else { return };
        let end = Operation::Read(self.group, ReadMode::Local, ReadOp::ScanEnd { view });
        let shard = shard_of(self.group, self.node.shared.shards);
        let nobody = crate::shard::waiting::Caller::new(crate::ClientId::default(), reply().0);
        drop(self.node.send_call(shard, end, whole_ms(self.node.timeout()), nobody));
    }
}
