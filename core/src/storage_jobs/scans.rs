//! The scans that have more than one page. Each keeps the view of its first page. Their number is
//! limited, and so is the memory that these views keep. Idle ones are closed. The scan of a bucket with
//! history only keeps its position.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use drey_machine::keys::group_range;
use drey_machine::view::StateView;
use drey_machine::{ElementScan, Export, PastScan, Scan, ScanEnd};
use drey_types::budget::Budget;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::limits::{HISTORY_SCANS_MAX, VIEW_IDLE_MS_MAX, VIEW_IDLE_MS_MIN, VIEWS_MAX};
use drey_types::name::BucketName;
use drey_types::operation::{Page, Reply};
use drey_types::store::Pinned;
use drey_types::{GroupId, ViewId};

/// How many closed views are remembered, to tell their readers at which key to resume.
const CLOSED_MAX: usize = VIEWS_MAX;
/// A view that keeps at most this fraction of the memory for views is always admitted. So the scans of a busy bucket
/// cannot hold up those of quiet ones.
const LIGHT_VIEWS_PER_LIMIT: usize = 2 * VIEWS_MAX;
/// A view that keeps more gives way to a new one if it has been idle for so long.
const HEAVY_VIEW_IDLE_MS_MAX: u64 = 5_000;

/// The position of a scan.
#[derive(Clone)]
pub(super) struct Cursor {
    pub(super) group: GroupId,
    pub(super) position: Position,
}

#[derive(Clone)]
pub(super) enum Position {
    Keys(Arc<StateView>, Scan),
    /// A scan of all keys, and the bucket that keeps their number as its tally.
    Count(Arc<StateView>, Box<Scan>, Option<BucketName>),
    Export(Arc<StateView>, Box<Export>),
    Elements(Arc<StateView>, Box<ElementScan>),
    Past(Box<PastScan>),
}

/// A page, and the position of the next one if there is one.
pub(super) struct ReadPage {
    page: Page,
    rest: Option<Cursor>,
}

impl ReadPage {
    /// Returns the page as a reply, if no other one follows.
    pub(super) fn if_last(&self) -> Option<Reply> {
        self.rest.is_none().then(|| Reply::Page(self.page.clone()))
    }

    /// Lets the rest of the scan keep only the memory that it will read.
    pub(super) fn with_narrow_view(mut self) -> ReadPage {
        let Some(Cursor { group, position }) = &mut self.rest else { return self };
        let (view, range) = match position {
            Position::Keys(view, scan) => (view, scan.rest()),
            Position::Count(view, scan, _) => (view, scan.rest()),
            Position::Export(view, _) | Position::Elements(view, _) => (view, group_range(*group)),
            Position::Past(_) => return self,
        };
        if let Some(narrow) = view.narrowed(*group, &range) {
            *view = Arc::new(narrow);
        }
        self
    }
}

impl Cursor {
    /// Reads from its own view, or from `latest` if it needs none.
    pub(super) fn page(mut self, latest: &StateView, clock_ms: u64) -> Result<ReadPage, Failure> {
        let group = self.group;
        let clock_ms = latest.catalog(group).map_or(clock_ms, |catalog| clock_ms.max(catalog.clock_ms));
        let ((entries, end), version) = match &mut self.position {
            Position::Keys(view, scan) => (scan.next_page(&*view.store, clock_ms)?, scan.version()),
            Position::Count(view, scan, tallied) => {
                let (entries, end) = scan.next_page(&*view.store, clock_ms)?;
                if let (Some(bucket), ScanEnd::Exhausted) = (tallied, end) {
                    view.catalog(group)?.note_count(bucket, scan.stored_keys());
                }
                ((entries, end), scan.version())
            }
            Position::Export(view, export) => {
                (export.page(view.catalog(group)?, &*view.store, clock_ms)?, export.version())
            }
            Position::Elements(view, scan) => {
                (scan.page(view.catalog(group)?, &*view.store, clock_ms)?, scan.version())
            }
            Position::Past(scan) => (scan.page(latest.catalog(group)?, &*latest.store, clock_ms)?, scan.version()),
        };
        let page = Page { entries, version, next: None, more: end == ScanEnd::Limited };
        Ok(ReadPage { page, rest: (end == ScanEnd::More).then_some(self) })
    }

    fn view(&self) -> Option<&Arc<StateView>> {
        match &self.position {
            Position::Keys(view, _) | Position::Count(view, ..) => Some(view),
            Position::Export(view, _) | Position::Elements(view, _) => Some(view),
            Position::Past(_) => None,
        }
    }

    fn pinned(&self) -> Pinned {
        self.view().map(|view| view.store.pinned()).unwrap_or_default()
    }
}

struct OpenScan {
    cursor: Cursor,
    used_ms: u64,
    /// The last key that was returned. Empty if there was none.
    last_key: Bytes,
}

/// All scans in progress of a shard.
pub(super) struct Scans {
    open: BTreeMap<ViewId, OpenScan>,
    /// The scans without a view. They end only to make room.
    of_histories: BTreeMap<ViewId, OpenScan>,
    /// The views that were closed before their last page, oldest first, each with the last key that
    /// was returned.
    closed: VecDeque<(ViewId, Bytes)>,
    /// The views of these scans, until the caller takes them.
    unused_views: Vec<Arc<StateView>>,
    last_id: u64,
    refused: u64,
    /// The memory that the views may keep from being freed.
    pub(super) budget: Budget,
}

impl Scans {
    /// `epoch` must be another one after each restart. It is a part of the views' numbers, so that
    /// a reader that continues an earlier view does not get the pages of another scan.
    pub(super) fn new(epoch: u32) -> Scans {
        let last_id = u64::from(epoch) << 32 & !ViewId::OF_HISTORY;
        Scans {
            open: BTreeMap::new(),
            of_histories: BTreeMap::new(),
            closed: VecDeque::new(),
            unused_views: Vec::new(),
            last_id,
            refused: 0,
            budget: Budget::of_one(usize::MAX),
        }
    }

    /// Returns the reply for a first page. Only a scan with more pages keeps its view.
    pub(super) fn open(&mut self, ReadPage { mut page, rest }: ReadPage, now_ms: u64) -> Result<Reply, Error> {
        let Some(cursor) = rest else { return Ok(Reply::Page(page)) };
        let is_of_history = matches!(cursor.position, Position::Past(_));
        if is_of_history && self.of_histories.len() >= HISTORY_SCANS_MAX {
            let most_idle = self.of_histories.iter().map(|(id, open)| (open.used_ms, *id)).min();
            most_idle.into_iter().for_each(|(_, id)| self.end(id));
        }
        if !is_of_history && self.open.len() >= VIEWS_MAX && !self.close_most_idle(now_ms) {
            self.refused += 1;
            return Err(Error::Overloaded(format!(
                "{VIEWS_MAX} scans are in progress, the maximum: try again when one has ended"
            )));
        }
        if !self.make_room_for(cursor.pinned(), now_ms) {
            self.refused += 1;
            self.unused_views.extend(cursor.view().cloned());
            return Err(Error::Overloaded(format!(
                "the scans in progress keep {} bytes of recent writes in memory, the maximum: try again when one has \
                 ended (the node's --memory)",
                self.budget.free_bytes()
            )));
        }
        self.budget.announce(self.pinned_bytes(Some(cursor.pinned())));
        self.last_id += 1;
        let id = ViewId::here(self.last_id | if is_of_history { ViewId::OF_HISTORY } else { 0 });
        page.next = Some(id);
        self.table(id).insert(id, OpenScan { cursor, used_ms: now_ms, last_key: last_key(&page).unwrap_or_default() });
        Ok(Reply::Page(page))
    }

    /// Returns the memory that the open views keep, together with a new one.
    pub(super) fn pinned_bytes(&self, new: Option<Pinned>) -> usize {
        Pinned::total_bytes(self.open.values().map(|open| open.cursor.pinned()).chain(new).collect())
    }

    /// Returns whether a new view may stay open. Closes idle ones to make room for it.
    fn make_room_for(&mut self, new: Pinned, now_ms: u64) -> bool {
        let light_bytes_max = self.budget.total_bytes() / LIGHT_VIEWS_PER_LIMIT;
        let is_heavy = |open: &OpenScan| open.cursor.pinned().bytes > light_bytes_max;
        while new.bytes > light_bytes_max && self.pinned_bytes(Some(new)) > self.budget.free_bytes() {
            let heavy = self.open.iter().filter(|(_, open)| is_heavy(open));
            match heavy.map(|(id, open)| (open.used_ms, *id)).min() {
                None => break,
                Some((used_ms, _)) if now_ms.saturating_sub(used_ms) < HEAVY_VIEW_IDLE_MS_MAX => return false,
                Some((_, id)) => self.close(|other, _| other == id),
            }
        }
        true
    }

    /// Returns the position of a scan's next page.
    pub(super) fn next(&mut self, id: ViewId, now_ms: u64) -> Result<Cursor, Error> {
        let Some(open) = self.table(id).get_mut(&id) else { return Err(self.expired(id)) };
        open.used_ms = now_ms;
        Ok(open.cursor.clone())
    }

    /// Returns the reply for a later page. If the scan was closed meanwhile, the request for the
    /// page after it fails.
    pub(super) fn advance(&mut self, id: ViewId, ReadPage { mut page, rest }: ReadPage, now_ms: u64) -> Reply {
        let Some(cursor) = rest else {
            self.end(id);
            return Reply::Page(page);
        };
        page.next = Some(id);
        let known_key = match self.open.get_mut(&id).or(self.of_histories.get_mut(&id)) {
            Some(open) => {
                (open.cursor, open.used_ms) = (cursor, now_ms);
                Some(&mut open.last_key)
            }
            None => self.closed.iter_mut().find(|(closed, _)| *closed == id).map(|(_, key)| key),
        };
        if let (Some(known_key), Some(key)) = (known_key, last_key(&page)) {
            *known_key = key;
        }
        Reply::Page(page)
    }

    /// Returns how many views are open, and how many were refused.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.open.len() as u64, self.refused)
    }

    /// Closes a view. It is no error if the view is closed already.
    pub(super) fn end(&mut self, id: ViewId) {
        let ended = self.table(id).remove(&id);
        self.unused_views.extend(ended.and_then(|open| open.cursor.view().cloned()));
    }

    fn table(&mut self, id: ViewId) -> &mut BTreeMap<ViewId, OpenScan> {
        if id.is_of_history() { &mut self.of_histories } else { &mut self.open }
    }

    /// Closes the views that were idle for too long.
    pub(super) fn close_idle(&mut self, now_ms: u64) {
        self.close(|_, open| now_ms.saturating_sub(open.used_ms) > VIEW_IDLE_MS_MAX);
    }

    pub(super) fn take_unused_views(&mut self) -> Vec<Arc<StateView>> {
        std::mem::take(&mut self.unused_views)
    }

    /// Closes the view that was idle for the longest time, to make space for another one. Returns
    /// false if all views were read recently.
    fn close_most_idle(&mut self, now_ms: u64) -> bool {
        let most_idle = self.open.iter().min_by_key(|(id, open)| (open.used_ms, **id));
        let is_idle = |open: &OpenScan| now_ms.saturating_sub(open.used_ms) >= VIEW_IDLE_MS_MIN;
        let Some((&id, _)) = most_idle.filter(|(_, open)| is_idle(open)) else { return false };
        self.close(|other, _| other == id);
        true
    }

    /// Closes the views of a group, because its state is replaced.
    pub(super) fn close_group(&mut self, group: GroupId) {
        self.close(|_, open| open.cursor.group == group);
    }

    fn close(&mut self, which: impl Fn(ViewId, &OpenScan) -> bool) {
        for (id, open) in self.open.extract_if(.., |id, open| which(*id, open)).collect::<Vec<_>>() {
            if self.closed.len() >= CLOSED_MAX {
                self.closed.pop_front();
            }
            self.closed.push_back((id, open.last_key));
            self.unused_views.extend(open.cursor.view().cloned());
        }
    }

    fn expired(&self, id: ViewId) -> Error {
        match self.closed.iter().find(|(closed, key)| *closed == id && !key.is_empty()) {
            Some((_, key)) => Error::Compacted(format!(
                "the scan has expired, because it was idle or the node replaced its data: start a new scan after key \
                 {key:?}"
            )),
            None => Error::Compacted("the scan has expired: start a new scan after the last key received".to_owned()),
        }
    }
}

/// Returns a copy of a page's last key, because the key itself shares the buffer of its page.
fn last_key(page: &Page) -> Option<Bytes> {
    page.entries.last().map(|entry| Bytes::copy_from_slice(&entry.key))
}
