//! A scan as a stream of pages.
//!
//! A scan holds a view of the store until its last page. Callers can disconnect at any time, so the
//! view is closed when the stream is dropped. This works alike for all protocols.

use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::{Moment, Operation, Page, ReadMode, ReadOp, Reply};
use drey_core::placement::group_of;
use drey_core::{Error, GroupId, Version, ViewId};
use drey_node::calls::requests::{self, FromReply, Request};
use drey_node::runtime;
use futures_lite::{Stream, StreamExt};

use crate::Call;
use crate::budgets::budget::Permit;
use crate::call::TIMEOUT_DEFAULT_MS;

/// The options of a scan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scan {
    /// The consistency of the view.
    pub mode: ReadMode,
    /// The keys to read.
    pub range: KeyRange,
    /// The maximum number of entries in all pages. 0 means no limit.
    pub limit: u64,
    /// Reads from the last key to the first.
    pub reverse: bool,
    /// Leaves the values empty.
    pub keys_only: bool,
}

/// A page, and the part of the call that holds its memory until the page is sent
/// ([`Call::reply_part`]).
pub type PageWithCall = (Page, Call);

type Fetching = Pin<Box<dyn Future<Output = Result<PageWithCall, Error>>>>;

/// While the views of others take all room, a scan tries again to begin after pauses that grow between these times.
/// A pause ends at a multiple of its length. So waiting scans begin together, and their views keep the same memory.
const PAUSE_MS_MIN: u64 = 20;
const PAUSE_MS_MAX: u64 = 320;
/// A waiting scan gives up this long before its deadline, so that its caller learns the reason.
const GIVES_UP_BEFORE_MS: u64 = 500;

/// The read with which a scan has begun.
struct First {
    /// Each page needs the permission for it, because grants can change meanwhile.
    operation: Operation,
    /// The reply to a count that has needed no scan.
    known_count: Cell<Option<u64>>,
}

impl First {
    async fn page(&self, call: &Call) -> Result<Page, Error> {
        let mut pause_ms = PAUSE_MS_MIN;
        let began_ms = runtime::now().mono_ms;
        loop {
            let error = match call.ask(self.operation.clone()).await {
                Ok(Reply::Buckets(counted)) => {
                    self.known_count.set(counted.first().map(|bucket| bucket.keys_estimate));
                    return Ok(Page { entries: Vec::new(), version: Version(0), next: None, more: false });
                }
                Err(error @ Error::Overloaded(_)) => error,
                reply => return Page::from_reply(reply?),
            };
            let left_ms = call.left_ms().saturating_sub(runtime::now().mono_ms - began_ms);
            if pause_ms + GIVES_UP_BEFORE_MS > left_ms {
                return Err(error);
            }
            // The scans that it waits for need that memory for their pages.
            call.release_reply();
            runtime::sleep(Duration::from_millis(pause_ms - runtime::now().mono_ms % pause_ms)).await;
            pause_ms = PAUSE_MS_MAX.min(2 * pause_ms);
        }
    }
}

/// The pages of a scan. Each page is fetched after the one before it was taken.
pub struct Pages {
    call: Call,
    group: GroupId,
    first: Rc<First>,
    /// The page that is being fetched.
    fetching: Option<Fetching>,
    /// The view to fetch from, once it is open.
    view: Option<ViewId>,
    /// The deadline of the caller, if it has set one.
    end_ms: Option<u64>,
    has_failed: bool,
    /// Counts the scan as one of its client's, until the last page has arrived.
    permit: Option<Permit>,
}

/// Starts a scan. If the caller has set a deadline, it applies to all pages together. Otherwise,
/// each page has the time limit of a call, and the whole scan has none.
pub async fn scan(call: &Call, bucket: BucketName, scan: Scan) -> Result<Pages, Error> {
    scan_at(call, bucket, scan, None).await
}

/// Like [`scan`]. With `at`, reads a past state of a bucket with history.
pub async fn scan_at(call: &Call, bucket: BucketName, scan: Scan, at: Option<Moment>) -> Result<Pages, Error> {
    let Scan { mode, range, limit, reverse, keys_only } = scan;
    call.may_read_state(mode, &bucket, Some(at.unwrap_or_default())).await?;
    let group = group_of(&bucket, call.groups());
    let first = match at {
        Some(at) => ReadOp::ScanAt { bucket, range, limit, reverse, keys_only, at },
        None => ReadOp::Scan { bucket, range, limit, reverse, keys_only },
    };
    start(call, group, mode, first).await
}

/// Like [`scan`], with the parts of collections: see [`ReadOp::Elements`].
pub async fn scan_elements(
    call: &Call,
    bucket: BucketName,
    mode: ReadMode,
    range: KeyRange,
    position: u64,
) -> Result<Pages, Error> {
    start(call, group_of(&bucket, call.groups()), mode, ReadOp::Elements { bucket, range, position }).await
}

/// Counts the keys of one moment. Unless the replica knows their number, that takes a scan without values.
pub(crate) async fn count(call: &Call, bucket: BucketName) -> Result<u64, Error> {
    let group = group_of(&bucket, call.groups());
    let mut pages = start(call, group, ReadMode::Linearizable, ReadOp::Count { bucket, with_sizes: false }).await?;
    let mut keys = 0;
    while let Some(page) = pages.next().await {
        keys += page?.0.entries.len() as u64;
    }
    Ok(pages.first.known_count.get().unwrap_or(keys))
}

/// Returns the version that a scan of the bucket would have now. The caller only needs the permission to read `key`.
pub async fn current_version(call: &Call, mode: ReadMode, bucket: BucketName, key: &Key) -> Result<Version, Error> {
    let group = group_of(&bucket, call.groups());
    // The scan of an empty range reads no entry and keeps no view, so it need not wait for the client's other scans.
    let range = KeyRange { start: Some(key.as_bytes().clone()), end: Some(key.as_bytes().clone()) };
    let scan = requests::Scan { bucket, range, limit: 1, reverse: false, keys_only: true };
    let part = call.new_part(call.left_ms());
    Ok(scan.send(|read| part.ask(Operation::Read(group, mode, read))).await?.version)
}

async fn start(call: &Call, group: GroupId, mode: ReadMode, first: ReadOp) -> Result<Pages, Error> {
    let (end_ms, mut left_ms) = (call.end_ms(), call.left_ms());
    // Wait before there is a view, because the view would take the place of another client's.
    let permit = call.client().begin_scan(&mut left_ms).await?;

    let call = call.new_part(left_ms);
    let operation = Operation::Read(group, mode, first);
    let mut pages = Pages {
        call,
        group,
        first: First { operation, known_count: Cell::new(None) }.into(),
        fetching: None,
        view: None,
        end_ms,
        has_failed: false,
        permit: Some(permit),
    };
    pages.fetch(None);
    Ok(pages)
}

/// Returns the bucket of a scan that reads the values of all its keys, or the elements of a range as `drey export`
/// does.
fn exported_bucket(first: &Operation) -> Option<&BucketName> {
    let Operation::Read(_, _, read) = first else { return None };
    match read {
        ReadOp::Elements { bucket, range, .. } => range.only_key().is_none().then_some(bucket),
        ReadOp::Scan { bucket, range, limit: 0, keys_only: false, .. }
        | ReadOp::ScanAt { bucket, range, limit: 0, keys_only: false, .. } => range.is_everything().then_some(bucket),
        _ => None,
    }
}

impl Pages {
    /// Begins to fetch the next page of a view, or the first page.
    fn fetch(&mut self, view: Option<ViewId>) {
        let left_ms = self.end_ms.map(|end_ms| end_ms.saturating_sub(runtime::now().mono_ms));
        let part = self.call.new_part(left_ms.unwrap_or(TIMEOUT_DEFAULT_MS));
        let group = self.group;
        let first = Rc::clone(&self.first);
        self.fetching = Some(Box::pin(async move {
            if part.left_ms() == 0 {
                return Err(Error::DeadlineExceeded);
            }
            if let Some(view) = view {
                part.authorize(&first.operation)?;
                let reply = part.ask(Operation::Read(group, ReadMode::Local, ReadOp::ScanNext { view })).await?;
                return Ok((Page::from_reply(reply)?, part));
            }
            let page = first.page(&part).await?;
            if let Some(bucket) = exported_bucket(&first.operation) {
                part.audit_export("export", bucket);
            }
            Ok((page, part))
        }));
    }
}

impl Stream for Pages {
    type Item = Result<PageWithCall, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.has_failed {
            return Poll::Ready(None);
        }
        if self.fetching.is_none() {
            let Some(view) = self.view else { return Poll::Ready(None) };
            self.fetch(Some(view));
        }
        let Some(fetching) = self.fetching.as_mut() else { return Poll::Ready(None) };
        let fetched = ready!(fetching.as_mut().poll(context));
        self.fetching = None;
        match &fetched {
            Ok((page, _)) => {
                self.view = page.next;
                if page.next.is_none() {
                    self.permit = None;
                }
            }
            // The view is still open. It is closed with the stream.
            Err(_) => self.has_failed = true,
        }
        Poll::Ready(Some(fetched))
    }
}

impl Drop for Pages {
    fn drop(&mut self) {
        let (fetching, view) = (self.fetching.take(), self.view);
        if fetching.is_none() && view.is_none() {
            return;
        }
        let (call, group, permit) = (self.call.new_part(TIMEOUT_DEFAULT_MS), self.group, self.permit.take());
        runtime::spawn(async move {
            // A page that is still being fetched may open the view, or close it.
            let view = match fetching {
                Some(fetching) => fetching.await.map_or(view, |(page, _)| page.next),
                None => view,
            };
            if let Some(view) = view {
                let end = Operation::Read(group, ReadMode::Local, ReadOp::ScanEnd { view });
                if let Err(error) = call.ask(end).await {
                    tracing::debug!(%error, "cannot end a scan: it expires when it is idle");
                }
            }
            drop(permit);
        });
    }
}

/// Returns the range of the keys that satisfy all of these conditions.
pub fn range(prefix: Option<Bytes>, start: Option<Bytes>, end: Option<Bytes>) -> Result<KeyRange, Error> {
    let mut range = KeyRange::prefix(prefix.unwrap_or_default())?;
    range.start = range.start.max(start);
    range.end = range.end.into_iter().chain(end).min();
    range.check()?;
    Ok(range)
}
