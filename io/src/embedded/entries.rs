//! The entries of a scan, fetched page by page from one view of the bucket.

use std::future::poll_fn;
use std::iter;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::vec;

use drey_core::internal::{Entry, Operation, Page, ReadOp, Reply};
use drey_core::name::BucketName;
use drey_core::operation::ReadMode;
use drey_core::placement::{group_of, shard_of};
use drey_core::{Error, GroupId, Version, ViewId};
use futures_lite::Stream;

use super::Scan;
use crate::calls::wrong_reply;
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
    version: Version,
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
        let mut entries =
            Entries { node, group, page: Vec::new().into_iter(), fetching: None, view: None, version: Version(0) };
        match bucket {
            Ok(bucket) => entries.fetch(read, first(bucket)),
            Err(error) => entries.fetching = Some(Box::pin(async { Err(error) })),
        }
        entries
    }

    fn fetch(&mut self, read: ReadMode, op: ReadOp) {
        let (node, operation) = (self.node.clone(), Operation::Read(self.group, read, op));
        self.fetching = Some(Box::pin(async move {
            match node.perform(operation).await? {
                Reply::Page(page) => Ok(page),
                other => Err(wrong_reply(&other)),
            }
        }));
    }

    /// Returns the next entry, or `None` after the last one. After an error there are none.
    pub async fn next(&mut self) -> Option<Result<crate::Entry, Error>> {
        poll_fn(|context| self.poll_entry(context)).await.map(|entry| entry.map(Into::into))
    }

    /// Returns the next page of entries, or `None` after the last one.
    pub(crate) async fn next_page(&mut self) -> Result<Option<Vec<Entry>>, Error> {
        let Some(first) = poll_fn(|context| self.poll_entry(context)).await.transpose()? else { return Ok(None) };
        Ok(Some(iter::once(first).chain(std::mem::take(&mut self.page)).collect()))
    }

    /// Returns the version of the group at the start of the scan. It is known after the first page.
    pub(crate) fn version(&self) -> Version {
        self.version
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
            if let Some(fetching) = &mut self.fetching {
                let fetched = ready!(fetching.as_mut().poll(context));
                self.fetching = None;
                match fetched {
                    Ok(page) => {
                        (self.page, self.view, self.version) = (page.entries.into_iter(), page.next, page.version);
                    }
                    Err(error) => {
                        self.view = None;
                        return Poll::Ready(Some(Err(error)));
                    }
                }
            } else if let Some(view) = self.view {
                self.fetch(ReadMode::Local, ReadOp::ScanNext { view });
            } else {
                return Poll::Ready(None);
            }
        }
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
        drop(self.node.send_call(crate::ClientId::default(), shard, end, whole_ms(self.node.timeout()), reply().0));
    }
}
