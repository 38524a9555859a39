//! Reads of changes that wait, because their keys have not changed yet.
//!
//! Only the changes in its range end the wait of a read. So a thousand watchers of different keys
//! cost a write no more than one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use interavl::IntervalTree;

use crate::machine::{RecentChange, Watch};
use crate::name::{BucketName, KeyRange};
use crate::types::{GroupId, Ticket};

/// The waiting reads of a shard.
#[derive(Default)]
pub(super) struct Watches {
    waiting: BTreeMap<Ticket, (GroupId, Watch)>,
    ranges: BTreeMap<GroupId, BTreeMap<BucketName, Ranges>>,
    by_watcher: BTreeMap<(GroupId, u64), Ticket>,
}

/// The ranges of a bucket that reads wait for.
type Ranges = IntervalTree<Position, BTreeSet<Ticket>>;

/// A position between keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Position {
    /// Directly before a key, or directly after it.
    At(Bytes, bool),
    /// After all keys.
    End,
}

fn positions(range: &KeyRange) -> Range<Position> {
    let before = |key: &Bytes| Position::At(key.clone(), false);
    let start = range.start.as_ref().map_or(Position::At(Bytes::new(), false), before);
    start..range.end.as_ref().map_or(Position::End, before)
}

impl Watches {
    /// Lets a read wait.
    pub(super) fn insert(&mut self, ticket: Ticket, group: GroupId, read: Watch) {
        let range = positions(read.range());
        if !range.is_empty() {
            let ranges = self.ranges.entry(group).or_default().entry(read.bucket().clone()).or_default();
            match ranges.get_mut(&range) {
                Some(tickets) => drop(tickets.insert(ticket)),
                None => drop(ranges.insert(range, [ticket].into())),
            }
        }
        self.by_watcher.extend(read.watcher().map(|watcher| ((group, watcher), ticket)));
        self.waiting.insert(ticket, (group, read));
    }

    pub(super) fn is_idle(&self) -> bool {
        let Watches { waiting, ranges, by_watcher } = self;
        waiting.is_empty() && ranges.is_empty() && by_watcher.is_empty()
    }

    /// Returns the number of waiting reads.
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Ends the wait of a read.
    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<Watch> {
        let (group, read) = self.waiting.remove(&ticket)?;
        if let Some(watcher) = read.watcher()
            && self.of_watcher(group, watcher) == Some(ticket)
        {
            self.by_watcher.remove(&(group, watcher));
        }
        let range = positions(read.range());
        if let Some(buckets) = self.ranges.get_mut(&group)
            && let Some(ranges) = buckets.get_mut(read.bucket())
            && let Some(tickets) = ranges.get_mut(&range)
        {
            tickets.remove(&ticket);
            if tickets.is_empty() {
                ranges.remove(&range);
            }
            if ranges.iter().next().is_none() {
                buckets.remove(read.bucket());
            }
            if buckets.is_empty() {
                self.ranges.remove(&group);
            }
        }
        Some(read)
    }

    /// Returns whether any read waits for changes of this group.
    pub(super) fn has(&self, group: GroupId) -> bool {
        self.ranges.contains_key(&group)
    }

    /// Returns the buckets of a group for whose changes reads wait.
    pub(super) fn buckets(&self, group: GroupId) -> Vec<BucketName> {
        self.ranges.get(&group).into_iter().flat_map(BTreeMap::keys).cloned().collect()
    }

    /// Returns the reads that wait for changes of a bucket.
    pub(super) fn of_bucket(&self, group: GroupId, bucket: &BucketName) -> BTreeSet<Ticket> {
        let ranges = self.ranges.get(&group).and_then(|buckets| buckets.get(bucket));
        ranges.into_iter().flat_map(Ranges::iter).flat_map(|(_, tickets)| tickets).copied().collect()
    }

    /// Returns the reads that wait for one of these changes, in the order of tickets.
    pub(super) fn that_want<'a>(
        &self,
        group: GroupId,
        changes: impl Iterator<Item = &'a RecentChange>,
    ) -> BTreeSet<Ticket> {
        let mut found = BTreeSet::new();
        let Some(buckets) = self.ranges.get(&group) else { return found };
        for change in changes {
            let Some(ranges) = buckets.get(&change.bucket) else { continue };
            match change.key() {
                Some(key) => {
                    let key = Position::At(key.clone(), false)..Position::At(key.clone(), true);
                    for (_, tickets) in ranges.iter_overlaps(&key) {
                        // The reads of a range are found together, so a large write adds them only once.
                        if tickets.first().is_some_and(|first| !found.contains(first)) {
                            found.extend(tickets);
                        }
                    }
                }
                None => found.extend(ranges.iter().flat_map(|(_, tickets)| tickets)),
            }
        }
        found
    }

    /// Returns a group's reads of some buckets, also those of an empty range.
    pub(super) fn all_of(&self, group: GroupId, which: impl Fn(&BucketName) -> bool) -> BTreeSet<Ticket> {
        let found = self.waiting.iter().filter(|(_, (of, read))| *of == group && which(read.bucket()));
        found.map(|(ticket, _)| *ticket).collect()
    }

    /// Returns the read of a watcher.
    pub(super) fn of_watcher(&self, group: GroupId, watcher: u64) -> Option<Ticket> {
        self.by_watcher.get(&(group, watcher)).copied()
    }

    /// Forgets the reads of a group, which the shard has answered.
    pub(super) fn forget_group(&mut self, group: GroupId) {
        for ticket in self.all_of(group, |_| true) {
            self.remove(ticket);
        }
    }
}
