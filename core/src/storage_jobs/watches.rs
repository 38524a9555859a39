//! Reads of changes that wait, because their keys have not changed yet.
//!
//! Only the changes in its range end the wait of a read. So a thousand watchers of different keys
//! cost a write no more than one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use interavl::IntervalTree;

use crate::error::Error;
use crate::machine::{Histories, History, Machine, RecentChange};
use crate::name::{BucketName, KeyRange};
use crate::operation::ChangesRead;
use crate::operation::typed::{Changes, Reply};
use crate::storage_jobs::StorageWorker;
use crate::store::{Store, StoreError};
use crate::types::{GroupId, Ticket, Version};

/// The waiting reads of a shard.
#[derive(Default)]
pub(super) struct Watches {
    waiting: BTreeMap<Ticket, (GroupId, ChangesRead)>,
    ranges: BTreeMap<GroupId, BTreeMap<BucketName, Ranges>>,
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
    pub(super) fn insert(&mut self, ticket: Ticket, group: GroupId, read: ChangesRead) {
        let range = positions(&read.range);
        if !range.is_empty() {
            let ranges = self.ranges.entry(group).or_default().entry(read.bucket.clone()).or_default();
            match ranges.get_mut(&range) {
                Some(tickets) => drop(tickets.insert(ticket)),
                None => drop(ranges.insert(range, [ticket].into())),
            }
        }
        self.waiting.insert(ticket, (group, read));
    }

    pub(super) fn is_idle(&self) -> bool {
        let Watches { waiting, ranges } = self;
        waiting.is_empty() && ranges.is_empty()
    }

    /// Returns the number of waiting reads.
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Ends the wait of a read.
    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<ChangesRead> {
        let (group, read) = self.waiting.remove(&ticket)?;
        let range = positions(&read.range);
        if let Some(buckets) = self.ranges.get_mut(&group)
            && let Some(ranges) = buckets.get_mut(&read.bucket)
            && let Some(tickets) = ranges.get_mut(&range)
        {
            tickets.remove(&ticket);
            if tickets.is_empty() {
                ranges.remove(&range);
            }
            if ranges.iter().next().is_none() {
                buckets.remove(&read.bucket);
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
                    found.extend(ranges.iter_overlaps(&key).flat_map(|(_, tickets)| tickets));
                }
                None => found.extend(ranges.iter().flat_map(|(_, tickets)| tickets)),
            }
        }
        found
    }

    /// Returns a group's reads of some buckets, also those of an empty range.
    fn all_of(&self, group: GroupId, which: &dyn Fn(&BucketName) -> bool) -> BTreeSet<Ticket> {
        let found = self.waiting.iter().filter(|(_, (of, read))| *of == group && which(&read.bucket));
        found.map(|(ticket, _)| *ticket).collect()
    }

    /// Ends the wait of a group's reads of some buckets. Returns their tickets.
    pub(super) fn remove_all(&mut self, group: GroupId, which: &dyn Fn(&BucketName) -> bool) -> BTreeSet<Ticket> {
        let tickets = self.all_of(group, which);
        tickets.iter().for_each(|ticket| drop(self.remove(*ticket)));
        tickets
    }
}

/// A group before some entries were applied.
pub(super) struct Before {
    epoch: u64,
    version: Version,
    pub(super) histories: Arc<Histories>,
}

impl Before {
    pub(super) fn of(machine: &Machine) -> Before {
        Before { epoch: machine.epoch(), version: machine.version(), histories: Arc::clone(machine.histories()) }
    }
}

impl<S: Store> StorageWorker<S> {
    /// Reads changes. If there are none yet, the read waits under its ticket.
    pub(super) fn read_changes(
        &mut self,
        group: GroupId,
        ticket: Ticket,
        read: &ChangesRead,
        clock_ms: u64,
    ) -> Result<Result<Reply, Error>, StoreError> {
        let Some(machine) = self.machines.get_mut(&group) else {
            return Err(StoreError::Failed(format!("group {group} is not on this shard")));
        };
        if let Some(Err(error)) = machine.histories().get(&read.bucket).map(History::check_complete) {
            return Ok(Err(error));
        }
        if let Some(reply) = self.watches.read_history(machine, ticket, read, clock_ms) {
            return Ok(Ok(reply));
        }
        let next = Version(machine.version().0 + 1);
        if read.with_previous {
            machine.recent_changes_mut().want_previous();
        }
        let exists = machine.buckets().contains_key(&read.bucket);
        let not_found = || Err(Error::BucketNotFound(read.bucket.to_string()));
        let Some(from) = read.from else {
            let changes = Changes { changes: Vec::new(), next };
            return Ok(if exists { Ok(Reply::Changes(changes)) } else { not_found() });
        };
        // There is no change of version 0.
        let from = from.max(Version(1));
        if from < next {
            let first = machine.recent_changes().first_known(&read.bucket);
            if from < first {
                return Ok(Ok(Reply::ChangesForgotten { first }));
            }
            let changes = machine.recent_changes().read(read, from, machine.version(), clock_ms);
            if !changes.changes.is_empty() || changes.next < next {
                return Ok(Ok(Reply::Changes(changes)));
            }
        }
        // A replica that is behind may not know the bucket yet.
        if !exists && from <= next {
            return Ok(not_found());
        }
        let next = next.max(from);
        if !read.waits {
            return Ok(Ok(Reply::Changes(Changes { changes: Vec::new(), next })));
        }
        self.watches.insert(ticket, group, ChangesRead { from: Some(next), ..read.clone() });
        Ok(Ok(Reply::ChangesAwaited { next }))
    }

    /// Answers the reads that wait for the changes since `before`.
    pub(super) fn answer_watches(&mut self, group: GroupId, before: Before) -> Vec<(Ticket, Reply)> {
        let Some(machine) = self.machines.get(&group).filter(|_| self.watches.has(group)) else {
            return Vec::new();
        };
        let Before { epoch, version, histories } = before;
        let mut watched = match Arc::ptr_eq(&histories, machine.histories()) {
            true => Vec::new(),
            false => self.watches.answer_histories(machine, &histories, version),
        };
        let recent = machine.recent_changes();
        let has_no_history = |name: &BucketName| !machine.histories().contains_key(name);
        if machine.epoch() != epoch {
            let forgotten = |ticket| (ticket, Reply::ChangesForgotten { first: Version(machine.version().0 + 1) });
            watched.extend(self.watches.remove_all(group, &has_no_history).into_iter().map(forgotten));
            return watched;
        }
        let tickets = if recent.has_forgotten_since(version) {
            self.watches.all_of(group, &has_no_history)
        } else {
            self.watches.that_want(group, recent.since(version))
        };
        for ticket in tickets {
            let Some(read) = self.watches.remove(ticket) else { continue };
            // Earlier changes would have ended the wait.
            let from = read.from.unwrap_or_default().max(Version(version.0 + 1));
            let first = recent.first_known(&read.bucket);
            watched.push((
                ticket,
                match from < first {
                    true => Reply::ChangesForgotten { first },
                    false => Reply::Changes(recent.read(&read, from, machine.version(), machine.clock_ms())),
                },
            ));
        }
        watched
    }
}
