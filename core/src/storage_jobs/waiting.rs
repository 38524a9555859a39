//! Reads of changes that wait, because their keys have not changed yet.
//!
//! Only the changes in its range end the wait of a read. So a thousand watchers of different keys
//! cost a write no more than one.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drey_machine::{RecentChange, Watch};
use drey_types::name::{BucketName, KeyRange};
use drey_types::{GroupId, Ticket};
use rb_interval_map::{Interval, IntervalMap};

/// The waiting reads of a shard.
#[derive(Default)]
pub(super) struct Watches {
    waiting: BTreeMap<Ticket, (GroupId, Watch)>,
    ranges: BTreeMap<GroupId, BTreeMap<BucketName, Ranges>>,
    by_watcher: BTreeMap<(GroupId, u64), Ticket>,
}

/// The ranges of a bucket that reads wait for.
type Ranges = IntervalMap<Position, BTreeSet<Ticket>>;

/// A position between keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Position {
    /// Directly before a key, or directly after it.
    At(Bytes, bool),
    /// After all keys.
    End,
}

/// Returns `None` for an empty range.
fn positions(range: &KeyRange) -> Option<Interval<Position>> {
    let before = |key: &Bytes| Position::At(key.clone(), false);
    let start = range.start.as_ref().map_or(Position::At(Bytes::new(), false), before);
    let end = range.end.as_ref().map_or(Position::End, before);
    (start < end).then(|| Interval::new(start, end))
}

/// Returns the values of the ranges that overlap a key. It allocates only if there are some.
fn overlapping<'a, P: Ord, V>(ranges: &'a IntervalMap<P, V>, key: &Interval<P>) -> impl Iterator<Item = &'a V> {
    let found = if ranges.overlaps(key) { ranges.find_all_overlap(key) } else { Vec::new() };
    found.into_iter().map(|(_, value)| value)
}

impl Watches {
    /// Lets a read wait.
    pub(super) fn insert(&mut self, ticket: Ticket, group: GroupId, read: Watch) {
        if let Some(range) = positions(read.range()) {
            let ranges = self.ranges.entry(group).or_default().entry(read.bucket().clone()).or_default();
            ranges.entry(range).or_insert(BTreeSet::new()).insert(ticket);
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
        if let Some(range) = positions(read.range())
            && let Some(buckets) = self.ranges.get_mut(&group)
            && let Some(ranges) = buckets.get_mut(read.bucket())
            && let Some(tickets) = ranges.get_mut(&range)
        {
            tickets.remove(&ticket);
            if tickets.is_empty() {
                ranges.remove(&range);
            }
            if ranges.is_empty() {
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
                    let key = Interval::new(Position::At(key.clone(), false), Position::At(key.clone(), true));
                    for tickets in overlapping(ranges, &key) {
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use std::cell::Cell;
    use std::cmp::Ordering;

    use proptest::prelude::*;

    use super::*;

    thread_local! {
        static COMPARISONS: Cell<usize> = const { Cell::new(0) };
    }

    #[derive(PartialEq, Eq)]
    struct Counted(u32);

    impl Ord for Counted {
        fn cmp(&self, other: &Self) -> Ordering {
            COMPARISONS.set(COMPARISONS.get() + 1);
            self.0.cmp(&other.0)
        }
    }

    impl PartialOrd for Counted {
        fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
            Some(self.cmp(other))
        }
    }

    /// Some interval trees visit every range that begins before the key.
    #[test]
    fn a_change_is_compared_with_few_of_the_other_ranges() {
        let at = |key| Interval::new(Counted(key), Counted(key + 1));
        let mut ranges = IntervalMap::new();
        for key in (0..10_000).step_by(2) {
            ranges.insert(at(key), ());
        }
        for key in 0..10_000 {
            COMPARISONS.set(0);
            assert_eq!(overlapping(&ranges, &at(key)).count(), usize::from(key % 2 == 0));
            assert!(COMPARISONS.get() < 300, "{} comparisons for {key}", COMPARISONS.get());
        }
    }

    proptest! {
        #[test]
        fn all_ranges_of_a_key_are_found(steps in prop::collection::vec((0..24_u8, 1..6_u8, 0..30_u8), 400)) {
            let mut ranges = IntervalMap::new();
            let mut model = BTreeSet::new();
            for (start, length, key) in steps {
                let bounds = (start, start + length);
                let range = Interval::new(start, start + length);
                if model.insert(bounds) {
                    ranges.entry(range).or_insert(bounds);
                } else {
                    prop_assert_eq!(ranges.remove(&range), model.take(&bounds));
                }
                let found = BTreeSet::from_iter(overlapping(&ranges, &Interval::new(key, key + 1)));
                prop_assert_eq!(found, model.iter().filter(|(start, end)| (*start..*end).contains(&key)).collect());
                prop_assert!(ranges.iter().map(|(_, bounds)| bounds).eq(&model));
            }
        }
    }
}
