//! The feed as drey's own watchers see it.

use std::num::NonZeroU64;

use drey_types::error::Error;
use drey_types::knobs::Knob;
use drey_types::operation::{Change, ChangeKind, Changes, ChangesRead, Entry, ReadOp, Reply};
use drey_types::store::StoreError;

use super::page::{End, Item, Limits, Page, Size};
use super::{FeedRead, Polled, RecentChange, RecentKind};
use crate::Machine;
use crate::history::{History, Past};
use crate::record::ValueRecord;

/// After so many changes from the store, a reply takes no further version.
const STORED_CHANGES_MAX: usize = 512;
/// How far a version from the store may take a reply beyond its limit. For more, the caller must
/// reserve memory.
const EXCESS_BYTES_MAX: usize = 256 << 10;
/// The same for changes in memory, of which all waiting watchers get theirs at once.
const UNRESERVED_BYTES_MAX: usize = 8 << 10;

impl Item for Change {
    const NEEDS_HISTORY: bool = false;
    const OVERHEAD_BYTES: usize = Change::OVERHEAD_BYTES;

    fn of(change: &RecentChange, read: &FeedRead) -> Change {
        let key = change.key().cloned().unwrap_or_default();
        let previous = change.previous_for(read).map(|record| record.clone().entry(&key, read.clock_ms));
        let kind = match &change.kind {
            RecentKind::Put { value, expiry_ms, content, .. } => {
                let record = ValueRecord::plain(change.version, expiry_ms.map(NonZeroU64::get), value.clone());
                ChangeKind::Put(Entry { content: *content, ..record.entry(&key, read.clock_ms) })
            }
            RecentKind::Delete(_) => ChangeKind::Delete(key),
            RecentKind::Expire(_) => ChangeKind::Expire(key),
            RecentKind::Clear => ChangeKind::Clear,
            RecentKind::Drop => ChangeKind::Drop,
        };
        let written = if let RecentKind::Put { written, .. } = change.kind { written } else { None };
        Change { version: change.version, kind, previous, written }
    }

    fn bytes(&self) -> usize {
        self.size()
    }
}

impl<'a> FeedRead<'a> {
    /// Returns the read of the feed. The size of the reply is only a hint.
    pub(super) fn of_changes(changes: &'a ChangesRead, clock_ms: u64) -> FeedRead<'a> {
        FeedRead {
            bucket: &changes.bucket,
            range: &changes.range,
            from: changes.from.unwrap_or_default(),
            origin: None,
            with_previous: changes.with_previous,
            limits: Limits {
                enough: Size { bytes: changes.bytes_max, ..Size::UNLIMITED },
                held_bytes_max: usize::MAX,
                measured_bytes_max: usize::MAX,
                version_max: Size::UNLIMITED,
            },
            clock_ms,
            since_ms: 0,
        }
    }

    /// Returns the read of the feed for a caller that reserves memory. Thousands of them may wait for the same large
    /// write, so none measures much more of it than it has reserved.
    pub(super) fn of_bounded_changes(changes: &'a ChangesRead, clock_ms: u64) -> FeedRead<'a> {
        let mut read = FeedRead::of_changes(changes, clock_ms);
        read.limits.held_bytes_max = changes.bytes_max.saturating_add(UNRESERVED_BYTES_MAX);
        read.limits.measured_bytes_max = read.limits.held_bytes_max.saturating_mul(16);
        read
    }
}

/// Returns the reply with a page of a bucket that has this history.
fn reply_to(read: &ChangesRead, Page { items, next, end }: Page<Change>, history: Option<&History>) -> Reply {
    let from_store = || Reply::ChangesOnDisk(Box::new(ChangesRead { from: Some(next), ..read.clone() }));
    match end {
        End::Forgotten(first) => Reply::ChangesForgotten { first },
        End::Needs(bytes) => Reply::TooLarge { bytes, read: Box::new(ReadOp::changes(read.clone().into())) },
        End::Stored => from_store(),
        // A read of a history returns no changes only if there are none.
        End::More if items.is_empty() && history.is_some_and(|history| next >= history.first_change) => from_store(),
        End::More | End::Current => Reply::Changes(Changes { changes: items, next }),
    }
}

impl Machine {
    pub(super) fn poll_changes(
        &self,
        read: &ChangesRead,
        of_feed: FeedRead,
        has_waited: bool,
    ) -> Result<Polled, Error> {
        let history = self.buckets.histories.get(&read.bucket);
        let next = self.version_of(&read.bucket).next();
        let origin = history.filter(|_| has_waited).map(|history| history.origin);
        let page = self.read_feed(FeedRead { from: read.from.unwrap_or(next), origin, ..of_feed })?;
        // A replica that is behind may not know the bucket yet.
        if page.awaits() == Some(next) && !self.buckets.records.contains_key(&read.bucket) {
            return Err(Error::BucketNotFound(read.bucket.to_string()));
        }
        let awaits = read.from.and(page.awaits());
        Ok(Polled { reply: reply_to(read, page, history), awaits })
    }
}

impl Past<'_> {
    pub(crate) fn stored_changes(&self, read: &ChangesRead) -> Result<Reply, StoreError> {
        let mut of_feed = FeedRead::of_changes(read, self.clock_ms);
        of_feed.limits.enough.items = Knob::FetchedChanges.or(STORED_CHANGES_MAX);
        of_feed.limits.held_bytes_max = read.bytes_max.saturating_add(EXCESS_BYTES_MAX);
        Ok(reply_to(read, self.read_feed(of_feed)?, Some(self.history)))
    }
}
