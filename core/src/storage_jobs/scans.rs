//! The views of scans that have more than one page. Their number is limited, and idle views are
//! closed.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::error::Error;
use crate::limits::{VIEW_IDLE_MS_MAX, VIEW_IDLE_MS_MIN, VIEWS_MAX};
use crate::machine::{Machine, Scan, ScanEnd};
use crate::name::{BucketName, KeyRange};
use crate::operation::{Entry, Page, Reply};
use crate::store::{Read, Store, StoreError};
use crate::types::{GroupId, ViewId};

/// The reply to a read. The outer error means that the shard must stop.
type Answer = Result<Result<Reply, Error>, StoreError>;

/// How many closed views are remembered, to tell their readers at which key to resume.
const CLOSED_MAX: usize = VIEWS_MAX;

/// The parameters of a scan.
pub(super) struct ScanRequest<'a> {
    pub(super) bucket: &'a BucketName,
    pub(super) range: &'a KeyRange,
    pub(super) limit: u64,
    pub(super) reverse: bool,
    pub(super) keys_only: bool,
}

struct OpenScan<V> {
    view: V,
    scan: Scan,
    used_ms: u64,
    /// The last key that was returned.
    last_key: Bytes,
}

impl<V> OpenScan<V> {
    fn is_expired(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.used_ms) > VIEW_IDLE_MS_MAX
    }
}

/// All scans in progress of a shard.
pub(super) struct Scans<V> {
    open: BTreeMap<ViewId, OpenScan<V>>,
    /// The views that were closed before their last page, oldest first, each with the last key that
    /// was returned.
    closed: VecDeque<(ViewId, Bytes)>,
    last_id: u64,
    refused: u64,
}

impl<V: Read> Scans<V> {
    /// `epoch` must be another one after each restart. It is a part of the views' numbers, so that
    /// a reader that continues an earlier view does not get the pages of another scan.
    pub(super) fn new(epoch: u32) -> Scans<V> {
        let last_id = u64::from(epoch) << 32;
        Scans { open: BTreeMap::new(), closed: VecDeque::new(), last_id, refused: 0 }
    }

    /// Returns the first page. Only a scan with more pages needs a view.
    pub(super) fn start<S: Store<View = V>>(
        &mut self,
        store: &S,
        machine: &Machine,
        request: ScanRequest<'_>,
        now_ms: u64,
        clock_ms: u64,
    ) -> Answer {
        let ScanRequest { bucket, range, limit, reverse, keys_only } = request;
        let mut scan = match machine.scan(bucket, range, limit, reverse, keys_only) {
            Ok(scan) => scan,
            Err(error) => return Ok(Err(error)),
        };
        let (entries, end) = scan.page(store, clock_ms)?;
        if end != ScanEnd::More {
            return Ok(Ok(page(&scan, entries, None, end)));
        }
        if self.open.len() >= VIEWS_MAX && !self.close_most_idle(now_ms) {
            self.refused += 1;
            return Ok(Err(Error::Overloaded(format!(
                "{VIEWS_MAX} scans are in progress, the maximum: try again when one has ended"
            ))));
        }
        self.last_id += 1;
        let id = ViewId::here(self.last_id);
        let reply = page(&scan, entries, Some(id), end);
        self.open.insert(id, OpenScan { view: store.view(), scan, used_ms: now_ms, last_key: last_key(&reply) });
        Ok(Ok(reply))
    }

    /// Returns the next page.
    pub(super) fn next(&mut self, id: ViewId, now_ms: u64, clock_ms: u64) -> Answer {
        let Some(open) = self.open.get_mut(&id) else {
            return Ok(Err(self.expired(id)));
        };
        let (entries, end) = open.scan.page(&open.view, clock_ms)?;
        open.used_ms = now_ms;
        let next = (end == ScanEnd::More).then_some(id);
        let reply = page(&open.scan, entries, next, end);
        if next.is_none() {
            self.open.remove(&id);
        } else if !last_key(&reply).is_empty() {
            open.last_key = last_key(&reply);
        }
        Ok(Ok(reply))
    }

    /// Returns how many views are open, and how many were refused.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.open.len() as u64, self.refused)
    }

    /// Closes a view. It is no error if the view is closed already.
    pub(super) fn end(&mut self, id: ViewId) {
        self.open.remove(&id);
    }

    /// Closes the views that were idle for too long.
    pub(super) fn close_idle(&mut self, now_ms: u64) {
        self.close(|_, open| open.is_expired(now_ms));
    }

    /// Returns whether [`Scans::close_idle`] would close a view.
    pub(super) fn has_idle(&self, now_ms: u64) -> bool {
        self.open.values().any(|open| open.is_expired(now_ms))
    }

    /// Closes the view that was idle for the longest time, to make space for another one. Returns
    /// false if all views were read recently.
    fn close_most_idle(&mut self, now_ms: u64) -> bool {
        let most_idle = self.open.iter().min_by_key(|(id, open)| (open.used_ms, **id));
        let is_idle = |open: &OpenScan<V>| now_ms.saturating_sub(open.used_ms) >= VIEW_IDLE_MS_MIN;
        let Some((&id, _)) = most_idle.filter(|(_, open)| is_idle(open)) else { return false };
        self.close(|other, _| other == id);
        true
    }

    /// Closes the views of a group, because its state is replaced.
    pub(super) fn close_group(&mut self, group: GroupId) {
        self.close(|_, open| open.scan.group() == group);
    }

    fn close(&mut self, which: impl Fn(ViewId, &OpenScan<V>) -> bool) {
        let closed = &mut self.closed;
        self.open.retain(|id, open| {
            if !which(*id, open) {
                return true;
            }
            if closed.len() >= CLOSED_MAX {
                closed.pop_front();
            }
            closed.push_back((*id, std::mem::take(&mut open.last_key)));
            false
        });
    }

    fn expired(&self, id: ViewId) -> Error {
        match self.closed.iter().find(|(closed, _)| *closed == id) {
            Some((_, key)) => Error::Compacted(format!(
                "the scan has expired, because it was idle or the node replaced its data: start a new scan after key \
                 {key:?}"
            )),
            None => Error::Compacted("the scan has expired: start a new scan after the last key received".to_owned()),
        }
    }
}

fn page(scan: &Scan, entries: Vec<Entry>, next: Option<ViewId>, end: ScanEnd) -> Reply {
    Reply::Page(Page { entries, version: scan.version(), next, more: end == ScanEnd::Limited })
}

/// Returns a copy of a page's last key, because the key itself can share a large buffer of the
/// store.
fn last_key(reply: &Reply) -> Bytes {
    match reply {
        Reply::Page(page) => page.entries.last().map(|entry| Bytes::copy_from_slice(&entry.key)).unwrap_or_default(),
        _ => Bytes::new(),
    }
}
