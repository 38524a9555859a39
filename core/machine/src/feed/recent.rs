//! The latest changes of a group, which every replica keeps in memory for watchers.
//!
//! All replicas apply the same changes under the same versions, so a watcher can continue on any
//! node. They are not stored: a node that starts, or installs a snapshot, has none of the earlier
//! changes. Then, and when the memory is used up, watchers of older versions learn that changes are
//! missing.

use std::collections::{BTreeMap, VecDeque};
use std::mem::size_of;
use std::num::NonZeroU64;

use bytes::Bytes;
use drey_types::Version;
use drey_types::limits::BUCKETS_PER_GROUP_MAX;
use drey_types::name::BucketName;
use drey_types::operation::{Content, Written};

use super::FeedRead;
use crate::entry::Stamp;
use crate::record::{Lineage, StoredRecord, ValueRecord};

/// How many changes keep their previous values after a watcher has asked for them.
const CHANGES_WITH_PREVIOUS: u32 = 100_000;

/// The latest changes of a group.
#[derive(Clone, Debug, Default)]
pub struct RecentChanges {
    /// One element for each log entry that has changed something, the oldest first.
    entries: VecDeque<EntryChanges>,
    /// The sum of [`EntryChanges::bytes`].
    bytes: usize,
    /// No change up to this version is known.
    unknown_until: Version,
    /// The last forgotten change of each bucket. Without it, a bucket that seldom changes would
    /// lose its watchers because of the others.
    forgotten: BTreeMap<BucketName, Version>,
    /// For how many further changes the previous values are kept.
    previous_wanted: u32,
}

/// The changes of a log entry.
#[derive(Clone, Debug)]
struct EntryChanges {
    changes: Vec<RecentChange>,
    /// The memory that they use. Most values share the bytes of the log entry.
    bytes: usize,
    /// The time of the entry, in milliseconds since 1970.
    wall_ms: u64,
}

/// A change as it is kept.
#[derive(Clone, Debug)]
pub struct RecentChange {
    pub bucket: BucketName,
    pub version: Version,
    pub kind: RecentKind,
    pub previous: Option<Box<ValueRecord>>,
    /// Those before and after the change, in a bucket with history.
    pub(crate) lineages: Option<Box<[Lineage; 2]>>,
}

/// See [`ChangeKind`](drey_types::operation::ChangeKind).
#[derive(Clone, Debug)]
pub enum RecentKind {
    Put { key: Bytes, value: Bytes, expiry_ms: Option<NonZeroU64>, content: Content, written: Option<Written> },
    Delete(Bytes),
    Expire(Bytes),
    Clear,
    Drop,
}

impl RecentKind {
    /// No key expires at 0. So the time needs no tag, whose place the content takes.
    pub(crate) fn put(
        key: Bytes,
        value: Bytes,
        expiry_ms: Option<u64>,
        content: Content,
        written: Option<Written>,
    ) -> RecentKind {
        let expiry_ms = expiry_ms.map(|expiry_ms| NonZeroU64::new(expiry_ms).unwrap_or(NonZeroU64::MIN));
        RecentKind::Put { key, value, expiry_ms, content, written }
    }
}

impl RecentChange {
    /// Returns a change of a bucket with history. `lineage` is that of the key afterwards.
    pub(crate) fn of_history(
        bucket: &BucketName,
        version: Version,
        kind: RecentKind,
        lineage: Lineage,
        previous: Option<StoredRecord>,
    ) -> RecentChange {
        let lineages = [previous.as_ref().map(|old| old.header.lineage).unwrap_or_default(), lineage];
        let previous = previous.map(|old| Box::new(old.into()));
        RecentChange { bucket: bucket.clone(), version, kind, previous, lineages: Some(Box::new(lineages)) }
    }

    /// Returns the changed key. None: the change is of the whole bucket.
    pub fn key(&self) -> Option<&Bytes> {
        match &self.kind {
            RecentKind::Put { key, .. } | RecentKind::Delete(key) | RecentKind::Expire(key) => Some(key),
            RecentKind::Clear | RecentKind::Drop => None,
        }
    }

    /// Returns the key's record before the change, if the read wants it.
    pub(super) fn previous_for(&self, read: &FeedRead) -> Option<&ValueRecord> {
        if read.with_previous { self.previous.as_deref() } else { None }
    }

    /// The size of the new value, which can be a part of the log entry.
    fn value_bytes(&self) -> usize {
        match &self.kind {
            RecentKind::Put { value, .. } => value.len(),
            _ => 0,
        }
    }

    /// The memory that the change needs by itself, if it shares nothing with the log entry.
    pub fn bytes(&self) -> usize {
        self.value_bytes() + self.own_bytes()
    }

    /// The memory that is never shared with the log entry.
    fn own_bytes(&self) -> usize {
        let previous = self.previous.as_ref().map_or(0, |record| size_of::<ValueRecord>() + record.value.len());
        size_of::<RecentChange>()
            + self.key().map_or(0, Bytes::len)
            + previous
            + self.lineages.as_deref().map_or(0, size_of_val)
    }
}

impl RecentChanges {
    /// Returns an empty list. The changes up to `version` are unknown.
    pub fn after(version: Version) -> RecentChanges {
        RecentChanges { unknown_until: version, ..RecentChanges::default() }
    }

    /// Adds the changes of a log entry, which has `entry_bytes`.
    pub fn push(&mut self, changes: Vec<RecentChange>, entry_bytes: usize, stamp: Stamp) {
        if changes.is_empty() {
            return;
        }
        // Reads search for their first version.
        let newest = self.entries.back().and_then(|entry| entry.changes.last());
        debug_assert!(newest.into_iter().chain(&changes).is_sorted_by_key(|change| change.version));
        // An append, or a new time to live, keeps a whole value, which can be much larger than the
        // log entry.
        let value_bytes = changes.iter().map(RecentChange::value_bytes).sum::<usize>();
        let bytes = entry_bytes.max(value_bytes) + changes.iter().map(RecentChange::own_bytes).sum::<usize>();
        // Spare capacity would be memory that is not counted.
        let mut exact = Vec::with_capacity(changes.len());
        exact.extend(changes);
        self.bytes += bytes;
        let wall_ms = stamp.clock_ms.saturating_add_signed(stamp.walls_ahead_ms);
        self.entries.push_back(EntryChanges { changes: exact, bytes, wall_ms });
    }

    /// The memory that the changes use.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Forgets all changes up to `version`.
    pub fn forget_all(&mut self, version: Version) {
        *self = RecentChanges { previous_wanted: self.previous_wanted, ..RecentChanges::after(version) };
    }

    /// Returns whether changes after `version` are missing in all buckets.
    pub fn has_forgotten_since(&self, version: Version) -> bool {
        self.unknown_until > version
    }

    /// Forgets the oldest changes until the rest use at most `bytes_max`.
    pub fn shrink(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max
            && let Some(oldest) = self.entries.pop_front()
        {
            self.bytes -= oldest.bytes;
            for change in oldest.changes {
                self.forget(&change.bucket, change.version);
            }
        }
    }

    /// Forgets the changes of a bucket up to `version`.
    pub(crate) fn forget(&mut self, bucket: &BucketName, version: Version) {
        if let Some(forgotten) = self.forgotten.get_mut(bucket) {
            *forgotten = version.max(*forgotten);
            return;
        }
        if self.forgotten.len() >= 2 * BUCKETS_PER_GROUP_MAX {
            // Most of these buckets no longer exist.
            let newest = std::mem::take(&mut self.forgotten).into_values().max();
            self.unknown_until = self.unknown_until.max(newest.unwrap_or_default());
        }
        // The name would keep the bytes of its log entry in memory.
        self.forgotten.insert(bucket.unshared(), version);
    }

    /// Returns the first version from which all changes of a bucket are known.
    pub fn first_known(&self, bucket: &BucketName) -> Version {
        self.unknown_until.max(self.last_forgotten(bucket)).next()
    }

    /// Returns the last version that was forgotten for this bucket in particular, or 0.
    pub fn last_forgotten(&self, bucket: &BucketName) -> Version {
        self.forgotten.get(bucket).copied().unwrap_or_default()
    }

    /// Returns the version after the last change that is older than a time.
    pub(super) fn first_since(&self, wall_ms: u64) -> Version {
        let older = self.entries.partition_point(|entry| entry.wall_ms < wall_ms);
        let last = self.entries.range(..older).next_back().and_then(|entry| entry.changes.last());
        last.map_or(Version(0), |change| change.version.next())
    }

    /// Returns the changes from a version on, in order.
    pub(super) fn starting_at(&self, from: Version) -> impl Iterator<Item = &RecentChange> {
        let last_of = |entry: &EntryChanges| entry.changes.last().map_or(Version(0), |change| change.version);
        let begin = self.entries.partition_point(|entry| last_of(entry) < from);
        let changes = self.entries.range(begin..).flat_map(|entry| &entry.changes);
        changes.skip_while(move |change| change.version < from)
    }

    /// Returns all changes, in order.
    #[cfg(feature = "inspection")]
    pub fn all(&self) -> impl Iterator<Item = &RecentChange> {
        self.starting_at(Version(0))
    }

    /// Returns the changes after `version`.
    pub fn since(&self, version: Version) -> impl Iterator<Item = &RecentChange> {
        let newest = self.entries.iter().rev();
        let entries = newest.take_while(move |entry| entry.changes.last().is_some_and(|last| last.version > version));
        entries.flat_map(|entry| &entry.changes).filter(move |change| change.version > version)
    }

    /// Keeps the previous values of the next changes.
    pub fn want_previous(&mut self) {
        self.previous_wanted = CHANGES_WITH_PREVIOUS;
    }

    /// Returns whether to keep the previous value of the next change.
    pub fn wants_previous(&self) -> bool {
        self.previous_wanted > 0
    }

    /// Returns the same, and counts that change.
    pub fn takes_previous(&mut self) -> bool {
        let is_wanted = self.wants_previous();
        self.previous_wanted = self.previous_wanted.saturating_sub(1);
        is_wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_counts_even_if_its_log_entry_is_small() {
        let mut recent = RecentChanges::default();
        for version in 1..=3 {
            let kind = RecentKind::Put {
                key: "k".into(),
                value: vec![0; 1_000_000].into(),
                expiry_ms: None,
                content: Content::Value,
                written: None,
            };
            let change = RecentChange {
                bucket: BucketName::DEFAULT,
                version: Version(version),
                kind,
                previous: None,
                lineages: None,
            };
            recent.push(vec![change], 20, Stamp::default());
        }
        recent.shrink(2_500_000);
        assert_eq!(recent.first_known(&BucketName::DEFAULT), Version(2));
    }
}
