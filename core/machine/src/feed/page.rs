//! A page of the feed: the changes of whole versions, within the limits of a reply.

use drey_types::Version;
use drey_types::knobs::Knob;
use drey_types::limits::CHANGES_EXAMINED_MAX;
use drey_types::mutation::{Mutation, is_on};

use super::{FeedRead, RecentChange};

/// A change in the form of a protocol.
pub(super) trait Item {
    /// Whether it always has one key, with that key's lineage. Only a history knows these.
    const NEEDS_HISTORY: bool;
    /// The memory that it takes besides its [size](Item::bytes).
    const OVERHEAD_BYTES: usize;

    fn of(change: &RecentChange, read: &FeedRead) -> Self;

    /// Returns its approximate size in a reply.
    fn bytes(&self) -> usize;
}

/// A size of a page.
#[derive(Clone, Copy)]
pub(super) struct Size {
    pub items: usize,
    pub bytes: usize,
}

impl Size {
    pub(super) const UNLIMITED: Size = Size { items: usize::MAX, bytes: usize::MAX };
}

/// The limits of a page.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// With so many items or bytes, it takes no further version.
    pub enough: Size,
    /// The memory that the watcher has for it.
    pub held_bytes_max: usize,
    /// If the first version does not fit, it is measured only up to this size.
    pub measured_bytes_max: usize,
    /// No reply can have a larger version.
    pub version_max: Size,
}

pub(super) struct Page<T> {
    pub items: Vec<T>,
    /// The version from which to continue.
    pub next: Version,
    pub end: End,
}

/// Why a page has no further changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// There are none.
    Current,
    /// There may be more.
    More,
    /// They are not in memory.
    Stored,
    /// The next version needs at least this [`Limits::held_bytes_max`].
    Needs(usize),
    /// The watcher cannot get all changes before this version.
    Forgotten(Version),
}

impl<T> Page<T> {
    pub(super) fn empty(next: Version, end: End) -> Page<T> {
        Page { items: Vec::new(), next, end }
    }

    /// Returns the version that a read can wait for, if it has found nothing.
    pub(super) fn awaits(&self) -> Option<Version> {
        (self.items.is_empty() && self.end == End::Current).then_some(self.next)
    }
}

/// Gathers a page. A watcher must get all changes of a version at once.
pub(super) struct Gatherer<'a, T> {
    read: FeedRead<'a>,
    /// The version of the source.
    last: Version,
    items: Vec<T>,
    /// It includes the items that did not fit.
    size: Size,
    examined: usize,
    /// The version that is being gathered, and the number of items before it.
    version: Version,
    complete: usize,
}

impl<'a, T: Item> Gatherer<'a, T> {
    pub(super) fn new(read: FeedRead<'a>, last: Version) -> Gatherer<'a, T> {
        let size = Size { items: 0, bytes: 0 };
        Gatherer { read, last, items: Vec::new(), size, examined: 0, version: read.from, complete: 0 }
    }

    /// Returns whether to examine the next change, which has this version.
    pub(super) fn enter(&mut self, version: Version) -> bool {
        self.examined += 1;
        if version == self.version && !is_on(Mutation::WatchSplitsVersion) {
            let is_measuring = self.complete == 0 && self.held_bytes() <= self.read.limits.measured_bytes_max;
            return !self.is_hopeless() && (self.fits() || is_measuring);
        }
        if !self.fits() {
            return false;
        }
        self.version = version;
        self.complete = self.size.items;
        let enough = self.read.limits.enough;
        self.size.items < enough.items
            && self.size.bytes < enough.bytes.max(1)
            && self.examined <= Knob::ExaminedChanges.or(CHANGES_EXAMINED_MAX)
    }

    pub(super) fn add(&mut self, change: &RecentChange) {
        let item = T::of(change, &self.read);
        self.size.items += 1;
        self.size.bytes += item.bytes();
        if self.fits() {
            self.items.push(item);
        }
    }

    fn held_bytes(&self) -> usize {
        self.size.bytes + self.size.items * T::OVERHEAD_BYTES
    }

    fn fits(&self) -> bool {
        self.held_bytes() <= self.read.limits.held_bytes_max && !self.is_hopeless()
    }

    fn is_hopeless(&self) -> bool {
        let max = self.read.limits.version_max;
        self.size.items > max.items || self.size.bytes > max.bytes
    }

    /// Returns the page. Unless `end` says that there are no more changes, it ends before the
    /// version that was entered last.
    pub(super) fn finish(mut self, mut end: End) -> Page<T> {
        if !self.fits() {
            self.items.truncate(self.complete);
            end = match self.complete {
                // The watcher must read the keys again, as after a compaction.
                0 if self.is_hopeless() => End::Forgotten(self.version.next()),
                0 => End::Needs(self.held_bytes()),
                _ => End::More,
            };
        }
        let next = if end == End::Current { self.read.from.max(self.last.next()) } else { self.version };
        Page { items: self.items, next, end }
    }
}
