//! The feed of a bucket's changes, which all watchers read.
//!
//! The latest changes are in memory, and a bucket with history has older ones in the store. This
//! file chooses the source, and decides whether a watcher has missed a change.
//!
//! - `recent` has the changes in memory, and `stored` reads those of a history.
//! - `page` gathers whole versions from either, within the limits of a reply.
//! - `changes` translates a page for drey's own watchers, and `events` for those of a keyspace.

mod changes;
mod events;
mod page;
mod recent;
mod stored;

pub use recent::RecentChange;
pub use recent::{RecentChanges, RecentKind};

use drey_types::Version;
use drey_types::error::Error;
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::{BucketName, KeyRange};
use drey_types::operation::keyspace::EventsRead;
use drey_types::operation::{ChangesRead, Reply};

use crate::Machine;
use crate::history::History;
use page::{End, Gatherer, Item, Limits, Page};

/// A watcher's read, in the form of its protocol.
#[derive(Clone, Debug)]
pub enum Watch {
    Changes { read: ChangesRead, is_bounded: bool, since_ms: u64 },
    Events(BucketName, EventsRead),
}

/// What the memory has for a watcher.
pub struct Polled {
    pub reply: Reply,
    /// If the reply tells nothing new, the version that the read can wait for instead.
    pub awaits: Option<Version>,
}

/// A read of the feed.
#[derive(Clone, Copy)]
struct FeedRead<'a> {
    bucket: &'a BucketName,
    range: &'a KeyRange,
    from: Version,
    /// The [`History::origin`] of the changes that the watcher has got before `from`, if it is known.
    origin: Option<u64>,
    with_previous: bool,
    limits: Limits,
    /// The time from which times to live are counted.
    clock_ms: u64,
    /// See [`ReadOp::Changes`](drey_types::operation::ReadOp::Changes).
    since_ms: u64,
}

impl Watch {
    pub fn bucket(&self) -> &BucketName {
        match self {
            Watch::Changes { read: ChangesRead { bucket, .. }, .. } | Watch::Events(bucket, _) => bucket,
        }
    }

    pub fn range(&self) -> &KeyRange {
        match self {
            Watch::Changes { read: ChangesRead { range, .. }, .. } | Watch::Events(_, EventsRead { range, .. }) => {
                range
            }
        }
    }

    pub fn waits(&self) -> bool {
        match self {
            Watch::Changes { read: ChangesRead { waits, .. }, .. } | Watch::Events(_, EventsRead { waits, .. }) => {
                *waits
            }
        }
    }

    /// Returns the number under which a watcher can end its wait.
    pub fn watcher(&self) -> Option<u64> {
        match self {
            Watch::Changes { .. } => None,
            Watch::Events(_, read) => Some(read.watcher),
        }
    }

    /// Lets the read begin no earlier than at `first`. Returns its first version.
    pub fn skip_to(&mut self, first: Version) -> Version {
        let from = match self {
            Watch::Changes { read, .. } => read.from.get_or_insert(first),
            Watch::Events(_, read) => &mut read.from,
        };
        *from = first.max(*from);
        *from
    }
}

impl Machine {
    /// Keeps what a watcher needs of the next changes.
    pub fn keep_changes_for(&mut self, watch: &Watch) {
        self.watch_history(watch.bucket());
        if matches!(watch, Watch::Changes { read, .. } if read.with_previous) && !self.counts_own_versions(watch) {
            self.recent_changes.want_previous();
        }
    }

    /// Returns whether a watcher's versions are those of its bucket, and not those of the group.
    pub fn counts_own_versions(&self, watch: &Watch) -> bool {
        matches!(watch, Watch::Events(..)) || self.buckets.histories.contains_key(watch.bucket())
    }

    /// Reads a watcher's changes from memory. A read that `has_waited` here has missed none before
    /// its first version.
    pub fn poll(&self, watch: &Watch, has_waited: bool, clock_ms: u64) -> Result<Polled, Error> {
        match watch {
            Watch::Changes { read, is_bounded, since_ms } => {
                let of_feed = if *is_bounded {
                    FeedRead::of_bounded_changes(read, clock_ms)
                } else {
                    FeedRead::of_changes(read, clock_ms)
                };
                self.poll_changes(read, FeedRead { since_ms: *since_ms, ..of_feed }, has_waited)
            }
            Watch::Events(bucket, read) => self.poll_events(bucket, read),
        }
    }

    /// Reads a page from memory.
    fn read_feed<T: Item>(&self, mut read: FeedRead) -> Result<Page<T>, Error> {
        let Some(history) = self.buckets.histories.get(read.bucket) else {
            return Ok(self.read_group_feed(read, self.version()));
        };
        history.check_complete()?;
        let keeps_beginning = history.first_change == history.id && history.named_since == Version(0);
        if read.from < history.id && keeps_beginning && !T::NEEDS_HISTORY {
            match self.read_before_history(history, read) {
                Some(page) => return Ok(page),
                None => read.from = history.id,
            }
        }
        let has_start = |recent: &&RecentChanges| {
            recent.first_known(read.bucket) <= read.from || is_on(Mutation::HistoryOnlyFromMemory)
        };
        let recent = self.watched_history(read.bucket).filter(has_start);
        // A compaction must not end a watcher that is between two reads.
        let continues = recent.is_some() && read.origin == Some(history.origin);
        if !continues && let Some(end) = read.obstacle_in::<T>(history) {
            return Ok(Page::empty(read.from, end));
        }
        let from_memory = |recent| read_recent(recent, read, history.version(), Version(0));
        Ok(recent.map_or(Page::empty(read.from, End::Stored), from_memory))
    }

    /// Reads the changes up to `last` of a bucket without history.
    fn read_group_feed<T: Item>(&self, mut read: FeedRead, last: Version) -> Page<T> {
        // There is no change of version 0.
        read.from = read.from.max(Version(1));
        let first = self.recent_changes.first_known(read.bucket).min(last.next());
        if read.from < first {
            return Page::empty(read.from, End::Forgotten(first));
        }
        read_recent(&self.recent_changes, read, last, self.recent_changes.first_since(read.since_ms))
    }

    /// Reads the changes from before a bucket had its history. None: there were none.
    fn read_before_history<T: Item>(&self, history: &History, read: FeedRead) -> Option<Page<T>> {
        let was_new = self.buckets.records.get(read.bucket)?.created_version.next() == history.id;
        if was_new && read.from <= Version(1) {
            return None;
        }
        let page = self.read_group_feed(read, history.id.previous());
        let has_news = !page.items.is_empty() || page.next < history.id;
        has_news.then(|| Page { next: page.next.min(history.id), ..page })
    }
}

impl FeedRead<'_> {
    /// Returns why the watcher cannot get all changes that a history stores.
    fn obstacle_in<T: Item>(&self, history: &History) -> Option<End> {
        if self.origin.is_some_and(|origin| origin != history.origin) {
            return Some(End::Forgotten(history.version().next()));
        }
        // Only the events of keyspaces need a history.
        let first =
            history.first_watchable(if T::NEEDS_HISTORY { self.from.max(history.first_visible()) } else { self.from });
        (first > self.from).then_some(End::Forgotten(first))
    }
}

/// Reads changes that are all in memory, up to the version `last`. The watcher may not see those before `visible`.
fn read_recent<T: Item>(recent: &RecentChanges, read: FeedRead, last: Version, visible: Version) -> Page<T> {
    let mut page = Gatherer::new(read, last);
    for change in recent.starting_at(read.from) {
        if !page.enter(change.version) {
            return page.finish(End::More);
        }
        match change.key() {
            _ if change.bucket != *read.bucket => {}
            // Only the store knows the keys that an emptying has removed.
            None if T::NEEDS_HISTORY => return page.finish(End::Stored),
            Some(key) if !read.range.contains(key) => {}
            _ if change.version < visible => return Page::empty(read.from, End::Forgotten(visible)),
            _ => page.add(change),
        }
    }
    page.finish(End::Current)
}
