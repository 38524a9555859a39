//! The means by which an interpreter keeps its commands within their limits, and without effects beyond.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry::{Occupied, Vacant};
use std::sync::Arc;

use bytes::Bytes;
use drey_types::Version;
use drey_types::collection::operation::TaskPosition;
use drey_types::error::Error;
use drey_types::format::FORMAT_WITH_FORKS;
use drey_types::limits::BATCH_BYTES_MAX;
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::Key;
use drey_types::operation::Entry;
use drey_types::operation::replication::Token;
use drey_types::system::access::BucketRights;

use super::{Overlay, Pending, Unread, WRITTEN};
use crate::absent_keys::AbsentKeys;
use crate::executor::meter::TimeCheck;
use crate::executor::source::Source;

/// The writes of a task at an earlier moment.
#[derive(Debug, Default)]
pub(super) struct Savepoint {
    /// Whether the task had written something. Otherwise no former write needs to be kept.
    has_writes: bool,
    /// The keys that were written since, with their former writes.
    replaced: BTreeMap<Key, Option<Pending>>,
    bytes: usize,
    steps: usize,
    deletions: usize,
    growth: i64,
}

impl Savepoint {
    /// Takes the write of a key that another one replaces.
    pub(super) fn keep(&mut self, key: &Key, former: Option<Pending>) {
        if self.has_writes {
            self.replaced.entry(key.clone()).or_insert(former);
        }
    }
}

/// The view of a task.
pub trait TaskView {
    /// Counts the following steps as those of a new command. Now and then, they call `time_check`.
    fn begin_command(&self, time_check: TimeCheck);

    /// Counts work that no collection does, before it is done. Fails if the command must stop.
    fn spend(&self, steps: u64) -> Result<(), Error>;

    /// Returns the steps of the round so far.
    fn steps(&self) -> u64;

    /// Returns the version of a key, which is 0 if it does not exist. Unlike [`Overlay::get`], it keeps no
    /// value in memory.
    fn current_version(&mut self, key: &Key) -> Result<Version, Unread>;

    /// Returns the Unix time from which the times to live of this view count. All rounds of a leader convert alike, so
    /// a time of expiry is read back as it was set.
    fn unix_ms(&self) -> u64;

    /// Returns whether the bucket has a history.
    fn has_history(&self) -> bool;

    /// Returns a mark that a key keeps until it is written, even if it does not exist before or afterwards.
    fn mark(&mut self, key: &Key) -> u64;

    /// Returns whether a key still has a mark. No comparison covers that, so the round's write then needs a fence.
    fn has_mark(&mut self, key: &Key, mark: u64) -> bool;

    /// Like [`Overlay::entry`], for a caller that needs only the type, the size and the time to live of a key. It loads no
    /// value. Unlike [`TaskView::current_version`], it need not wait for the commit of an earlier round.
    fn outline(&mut self, key: &Key) -> Result<Option<&Entry>, Unread>;

    /// Returns the functions of the bucket, which are empty if it has none. They are at least as new as the
    /// task, but no comparison covers them.
    fn functions(&mut self) -> Result<Bytes, Unread>;

    /// Marks the moment to which [`TaskView::roll_back`] returns, in place of any earlier one.
    fn set_savepoint(&mut self);

    /// Takes back the writes since the savepoint.
    fn roll_back(&mut self);

    /// Lowers what one command of the task may write to a collection.
    fn limit_edits(&mut self, bytes: usize);

    /// Returns about the memory of what the task has read and written.
    fn held_bytes(&self) -> usize;

    /// Returns a number that each write changes.
    fn writes(&self) -> u64;

    /// Says that the task begins by taking something out of its bucket, as the worker of a queue
    /// does. It may then use the reserve of a full bucket.
    fn mark_as_worker(&mut self);

    /// Returns the data version of the bucket, and the position of the last write.
    fn position(&self) -> Option<(Version, TaskPosition)>;

    /// Returns whether this replica knows that a list, set or sorted set was deleted or replaced since an
    /// earlier [`TaskView::position`], alone or with its bucket. The removal of its elements does not count.
    fn was_deleted_since(&self, key: &Key, data_version: Version, since: TaskPosition) -> bool;

    /// Returns the time to live of the collection that was saved last, even if that has ended it.
    fn saved_ttl_ms(&self) -> Option<u64>;

    /// Makes the task a step of its bucket's import. Its writes and this progress are applied together.
    fn advance_import(&mut self, token: Token, progress: Bytes);

    /// Fails if the bucket is importing, and the task is no step of that import.
    fn check_writable(&self) -> Result<(), Error>;

    /// Checks each key that the task uses against these rights, whether its command declares that key or not.
    fn confine(&mut self, rights: Arc<BucketRights>);

    /// Returns whether the task has exceeded its rights since the last call. If so, the interpreter must take back the
    /// writes of that command, and drop its reply.
    fn take_trespass(&mut self) -> bool;

    /// Notes that a written key has got its time to live from another key, and not from the client.
    fn carry_ttl(&mut self, key: &Key);

    /// Returns the keys that the task has written.
    fn written_keys(&self) -> Vec<Bytes>;
}

impl TaskView for Overlay {
    fn carry_ttl(&mut self, key: &Key) {
        if let Some(pending) = self.pending.by_key.get_mut(key) {
            pending.is_ttl_carried = self.format >= FORMAT_WITH_FORKS;
        }
    }

    fn confine(&mut self, rights: Arc<BucketRights>) {
        self.rights = Some(rights);
    }

    fn take_trespass(&mut self) -> bool {
        std::mem::take(&mut self.has_trespassed)
    }

    fn written_keys(&self) -> Vec<Bytes> {
        self.pending.by_key.keys().map(|key| key.as_bytes().clone()).collect()
    }

    fn advance_import(&mut self, token: Token, progress: Bytes) {
        self.advance = Some((token, progress));
    }

    fn check_writable(&self) -> Result<(), Error> {
        match &self.refusal_of_writes {
            Some(error) if self.advance.is_none() => Err(error.clone()),
            _ => Ok(()),
        }
    }

    fn begin_command(&self, time_check: TimeCheck) {
        self.source.iter().for_each(|source| source.begin_command(time_check));
    }

    fn spend(&self, steps: u64) -> Result<(), Error> {
        self.source.as_ref().map_or(Ok(()), |source| source.meter().spend(steps))
    }

    fn steps(&self) -> u64 {
        self.source.as_ref().map_or(0, |source| source.meter().steps())
    }

    fn current_version(&mut self, key: &Key) -> Result<Version, Unread> {
        self.check_rights(|rights| rights.knows(key.as_bytes()));
        if let Some(pending) = self.pending.by_key.get(key) {
            return Ok(if pending.entry.is_some() { WRITTEN } else { Version(0) });
        }
        if let Some(source) = self.source.as_mut().filter(|_| !self.written.contains_key(key)) {
            source.check_has_version(key)?;
        }
        Ok(self.outline(key)?.map_or(Version(0), |entry| entry.version))
    }

    fn unix_ms(&self) -> u64 {
        self.clock_ms().saturating_add_signed(self.source.as_ref().map_or(0, |source| source.unix_offset_ms))
    }

    fn has_history(&self) -> bool {
        self.source.as_ref().is_some_and(Source::has_history)
    }

    fn mark(&mut self, key: &Key) -> u64 {
        let mark = |source: &Source| Some(source.absent_keys()?.mark(source.fingerprint(key), source.executor_term));
        self.source.as_ref().and_then(mark).unwrap_or_default()
    }

    fn has_mark(&mut self, key: &Key, mark: u64) -> bool {
        let Some(source) = &mut self.source else { return false };
        // A stand-in has no fence, and relies on the comparison of the key's version.
        source.reads.has_scanned |= source.executor_term.is_some();
        let is_intact = |watched: &AbsentKeys| watched.is_intact(source.fingerprint(key), mark, source.executor_term);
        !self.written.contains_key(key) && source.absent_keys().is_some_and(is_intact)
    }

    fn outline(&mut self, key: &Key) -> Result<Option<&Entry>, Unread> {
        let is_known =
            self.pending.by_key.contains_key(key) || self.written.contains_key(key) || self.read.contains_key(key);
        if is_known || self.source.as_ref().is_none_or(|source| source.is_being_written(key)) {
            return self.entry(key);
        }
        self.check_rights(|rights| rights.knows(key.as_bytes()));
        let outline = match self.outlines.entry(key.clone()) {
            Occupied(known) => known.into_mut(),
            Vacant(place) => place.insert(self.source.as_mut().ok_or(Unread)?.outline(key)?),
        };
        Ok(outline.as_ref())
    }

    fn functions(&mut self) -> Result<Bytes, Unread> {
        self.source.as_mut().ok_or(Unread)?.functions()
    }

    fn set_savepoint(&mut self) {
        let savepoint = &mut self.savepoint;
        savepoint.has_writes = !self.pending.by_key.is_empty();
        // Unlike `clear`, this keeps the map's memory for the next command.
        while savepoint.replaced.pop_first().is_some() {}
        savepoint.bytes = self.pending.bytes;
        savepoint.steps = self.pending.steps;
        savepoint.deletions = self.pending.deletions;
        savepoint.growth = self.pending.growth;
    }

    fn roll_back(&mut self) {
        if !self.savepoint.has_writes {
            self.pending.by_key.clear();
        }
        while let Some((key, former)) = self.savepoint.replaced.pop_first() {
            match former {
                Some(former) => self.pending.by_key.insert(key, former),
                None => self.pending.by_key.remove(&key),
            };
        }
        self.pending.bytes = self.savepoint.bytes;
        self.pending.steps = self.savepoint.steps;
        self.pending.growth = self.savepoint.growth;
        self.pending.deletions = self.savepoint.deletions;
        self.steps.truncate(self.savepoint.steps);
        if !is_on(Mutation::RolledBackDeletionCounts) {
            self.deletions.truncate(self.savepoint.deletions);
        }
    }

    fn held_bytes(&self) -> usize {
        self.pending.bytes + self.head_bytes + self.source.as_ref().map_or(0, Source::held_bytes)
    }

    fn writes(&self) -> u64 {
        self.write_count
    }

    fn limit_edits(&mut self, bytes: usize) {
        self.edit_bytes_max = Some(bytes.min(BATCH_BYTES_MAX));
    }

    fn mark_as_worker(&mut self) {
        self.is_worker = true;
    }

    fn position(&self) -> Option<(Version, TaskPosition)> {
        self.source.as_ref()?.position(self.write_count)
    }

    fn was_deleted_since(&self, key: &Key, data_version: Version, since: TaskPosition) -> bool {
        self.source.as_ref().and_then(|source| source.was_deleted_since(key, data_version, since)).unwrap_or(true)
    }

    fn saved_ttl_ms(&self) -> Option<u64> {
        self.saved_ttl_ms
    }
}
