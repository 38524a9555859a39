//! Writes the records of changes while entries are applied.
//!
//! What a faulty peer's snapshot could break is only asserted in tests, since it must end no node.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use drey_types::Version;
use drey_types::codec::Codec;
use drey_types::error::Error;
use drey_types::format::corrections;
use drey_types::limits::{HISTORY_PER_BOUND, HISTORY_WRITE_BYTES_MAX};
use drey_types::name::BucketName;
use drey_types::operation::replay::Kind;
use drey_types::store::{StoreError, WriteSet};
use drey_types::unfinished_buckets::is_unfinished;

use super::records::{HistoryKeys, Listed, encode_changes, last_list_start};
use super::state::is_filed_by_version;
use super::{Emptying, History, Mark, Position, Schedule};
use crate::Machine;
use crate::applier::{Applier, NewValue, TargetBucket};
use crate::feed::{RecentChange, RecentKind};
use crate::record::{Lineage, StoredRecord};

/// The memory of listed changes above which full `c` records are written before the entry ends.
const LISTED_BYTES_MAX: usize = 1 << 20;

/// The changes of histories in the entry that is being applied.
#[derive(Default)]
pub(crate) struct Recorder {
    /// Each history that has changed in any way.
    changed: BTreeMap<BucketName, Unwritten>,
    /// The size of the entry.
    entry_bytes: usize,
    /// The number of its changes.
    pub count: usize,
    /// The size of the keys and the replaced values of its changes. Small commands can replace much.
    pub bytes: u64,
    /// The memory of the changes that were listed since [`Applier::write_full_lists`].
    listed_bytes: usize,
    /// During a restore, the time of the next change.
    pub replayed_ms: Option<u64>,
}

#[derive(Default)]
struct Unwritten {
    /// The changes that are in no `c` record yet.
    listed: Vec<Listed>,
    /// The end of the first `c` record, if [`Applier::write_full_lists`] has written one.
    first_written: Option<Mark>,
    /// What the changes add to [`History::bytes`].
    bytes: u64,
    /// The changes, if the bucket has watchers.
    recent: Vec<RecentChange>,
}

/// A history before a command that may be refused.
pub(crate) struct Savepoint {
    name: BucketName,
    last: Mark,
    listed: usize,
    recent: usize,
    bytes: u64,
}

impl Recorder {
    pub(crate) fn of_entry(entry_bytes: usize) -> Recorder {
        Recorder { entry_bytes, ..Recorder::default() }
    }

    /// Returns whether the entry must replace no more values.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes > HISTORY_WRITE_BYTES_MAX
    }

    /// Fails if a command has replaced too much since [`Recorder::bytes`] was `before`.
    pub(crate) fn check_growth(&self, before: u64) -> Result<(), Error> {
        if self.bytes - before <= HISTORY_WRITE_BYTES_MAX {
            return Ok(());
        }
        let max = HISTORY_WRITE_BYTES_MAX >> 20;
        Err(Error::invalid(format!("the write replaces more than {max} MiB in a bucket with history: split it")))
    }

    /// Returns the histories that have changed.
    pub(super) fn changed_names(&self) -> impl Iterator<Item = &BucketName> {
        self.changed.keys()
    }

    fn of(&mut self, name: &BucketName) -> &mut Unwritten {
        self.changed.entry(name.clone()).or_default()
    }
}

impl Machine {
    /// Continues in a later epoch, with versions above all that an earlier epoch can have used.
    ///
    /// An importing keyspace has the versions of its source, and could neither be read nor continue after a skip. So
    /// it skips when the import ends, unless the entries of an earlier `format` rely on a skip now.
    pub(crate) fn enter_epoch(&mut self, epoch: u64, format: u16, writes: &mut WriteSet) {
        self.meta.enter_epoch(epoch);
        self.watched_histories.clear();
        let generation = self.generation();
        for (name, mut history) in Arc::unwrap_or_clone(std::mem::take(&mut self.buckets.histories)) {
            if history.import().is_none() || format < corrections::RECOVERY_SKIPS_ALL_INDEXES {
                history.skip_to(self.meta.version);
            }
            writes.changes.insert(generation.history(&name), Some(history.to_bytes()));
            Arc::make_mut(&mut self.buckets.histories).insert(name, history);
        }
    }
}

impl Applier<'_> {
    /// Returns a history, which must exist, in order to change it.
    pub(crate) fn history_mut(&mut self, name: &BucketName) -> &mut History {
        self.recorder.of(name);
        Arc::make_mut(&mut self.machine.buckets.histories).get_mut(name).expect("the bucket has history")
    }

    /// Returns the schedule, with the changes of this entry so far.
    pub(crate) fn schedule(&mut self) -> &Schedule {
        let Machine { schedule, buckets, .. } = &mut *self.machine;
        self.recorder.changed.keys().for_each(|name| schedule.update(name, buckets.histories.get(name)));
        schedule
    }

    /// Gives a history to a bucket that has none.
    pub(crate) fn attach_history(&mut self, name: &BucketName, history: History) {
        debug_assert!(self.machine.buckets.records.contains_key(name), "only a bucket has a history");
        self.recorder.of(name);
        let replaced = Arc::make_mut(&mut self.machine.buckets.histories).insert(name.unshared(), history);
        debug_assert!(replaced.is_none(), "the records of a replaced history would stay forever");
    }

    /// Takes a bucket's history from it. The records of its changes stay.
    pub(crate) fn detach_history(&mut self, name: &BucketName) -> Option<History> {
        self.machine.buckets.histories.get(name)?;
        self.write_histories();
        let history = Arc::make_mut(&mut self.machine.buckets.histories).remove(name)?;
        self.machine.schedule.update(name, None);
        self.machine.ended_histories += 1;
        self.writes.insert(self.machine.generation().history(name), None);
        self.machine.watched_histories.remove(name);
        if history.keyspace.0.is_some() {
            self.remember_former_keyspace(name);
        }
        // Watchers continue with the group's recent changes, which lack those of the history.
        self.machine.recent_changes.forget(name, history.version());
        Some(history)
    }

    /// Removes a bucket's history, if it has one, and returns its [`History::origin`].
    pub(crate) fn remove_history(&mut self, name: &BucketName) -> Option<u64> {
        let history = self.detach_history(name)?;
        history.former_data_versions().chain([history.id]).for_each(|number| self.leave_to_purge(number));
        Some(history.origin)
    }

    /// Records a change of a key. The store must still have the old value. Returns the lineage for
    /// a new value.
    pub(crate) fn record_change(
        &mut self,
        target: &TargetBucket,
        store_key: &Bytes,
        new: NewValue<'_>,
        version: Version,
    ) -> Result<Lineage, StoreError> {
        let stored = self.find(store_key)?;
        let old = stored.clone().map(|bytes| StoredRecord::decode(store_key, bytes)).transpose()?;
        let old = old.filter(|old| old.header.lives_at(target.hidden_ms));
        let kind = match new {
            NewValue::Put(_)
            | NewValue::Retimed(_)
            | NewValue::Updated(_)
            | NewValue::Leased(..)
            | NewValue::Whole(..) => Kind::Put,
            NewValue::Delete => Kind::Delete,
            NewValue::Expire => Kind::Expire,
        };
        let (id, mark) = self.advance_history(target.name, version);
        let replaced_bytes = old.as_ref().map(|old| old.value.len() as u32);
        let is_by_version =
            kind == Kind::Put && self.has_bounds() && old.as_ref().is_some_and(|old| is_filed_by_version(old, version));
        let change = Listed { mark, kind, key: store_key.slice(target.data.len()..), replaced_bytes, is_by_version };
        let before = old.as_ref().map_or(Lineage { puts: 0, ..Lineage::first(version) }, |old| old.header.lineage);
        let lineage = match new {
            NewValue::Whole(_, lease, &attributes) => Lineage { attributes, ..before.next(lease) },
            NewValue::Updated(_) => before.next(before.lease),
            // A lock is advisory: a put of another protocol does not take it from its holder.
            NewValue::Put(_) | NewValue::Retimed(_) | NewValue::Leased(_, 0) if before.attributes.lock.is_some() => {
                before.next(before.lease)
            }
            NewValue::Leased(_, lease) => before.next(lease),
            // A restore writes each key once more, which must not make it permanent.
            NewValue::Put(_) | NewValue::Retimed(_) if before.lease != 0 && is_unfinished(target.name) => {
                before.next(before.lease)
            }
            NewValue::Put(_) | NewValue::Retimed(_) => before.next(0),
            NewValue::Delete | NewValue::Expire => Lineage::default(),
        };
        self.move_between_leases(target.name, &change.key, before.lease, lineage.lease);
        if old.is_some() {
            self.put_record(HistoryKeys::new(self.machine.generation(), id).replaced(&change), stored);
        }
        self.list(target.name, change, lineage, |key| (new.recent_kind(key), old));
        Ok(lineage)
    }

    /// Records that a bucket loses all its keys.
    pub(crate) fn record_emptying(&mut self, target: &TargetBucket, version: Version) {
        let (_, mark) = self.advance_history(target.name, version);
        let history = self.history_mut(target.name);
        history.last.position = Position::end_of(version);
        history.emptyings.push(Emptying { version, data_version: target.data_version });
        self.machine.due.forget(target.data_version);
        let change = Listed { mark, kind: Kind::Clear, key: Bytes::new(), replaced_bytes: None, is_by_version: false };
        self.list(target.name, change, Lineage::default(), |_| (RecentKind::Clear, None));
    }

    /// Returns the id of a history, and the mark of its next change.
    fn advance_history(&mut self, name: &BucketName, version: Version) -> (Version, Mark) {
        let clock_ms = self.recorder.replayed_ms.unwrap_or(self.machine.clock_ms());
        let History { id, last, .. } = self.history_mut(name);
        if version == last.position.version {
            last.position = last.position.next();
            return (*id, *last);
        }
        debug_assert!(version > last.position.version, "the state at a version never changes");
        *last = Mark { position: Position::first_of(version), clock_ms: clock_ms.max(last.clock_ms) };
        let advanced = (*id, *last);
        self.machine.meta.version = self.next_version();
        advanced
    }

    fn list(
        &mut self,
        name: &BucketName,
        change: Listed,
        lineage: Lineage,
        for_watchers: impl FnOnce(Bytes) -> (RecentKind, Option<StoredRecord>),
    ) {
        self.recorder.count += 1;
        self.recorder.bytes += change.bytes();
        self.recorder.listed_bytes += size_of::<Listed>() + change.key.len();
        let unwritten = self.recorder.of(name);
        unwritten.bytes += change.bytes();
        if self.machine.watched_histories.contains_key(name) {
            let (kind, previous) = for_watchers(change.key.clone());
            let recent = RecentChange::of_history(name, change.mark.position.version, kind, lineage, previous);
            self.watched_history_bytes += recent.bytes();
            unwritten.recent.push(recent);
            if self.watched_history_bytes > self.bounds.changes_bytes_max {
                // Its watchers continue from the store.
                let of_entry = std::mem::take(&mut unwritten.recent).iter().map(RecentChange::bytes).sum::<usize>();
                let earlier = self.machine.watched_histories.remove(name).map_or(0, |watched| watched.bytes());
                self.watched_history_bytes = self.watched_history_bytes.saturating_sub(of_entry + earlier);
            }
        }
        unwritten.listed.push(change);
    }

    pub(crate) fn savepoint(&self, name: &BucketName) -> Option<Savepoint> {
        let last = self.machine.buckets.histories.get(name)?.last;
        let none = Unwritten::default();
        let Unwritten { listed, recent, bytes, .. } = self.recorder.changed.get(name).unwrap_or(&none);
        Some(Savepoint { name: name.clone(), last, listed: listed.len(), recent: recent.len(), bytes: *bytes })
    }

    pub(crate) fn return_to(&mut self, Savepoint { name, last, listed, recent, bytes }: Savepoint) {
        self.history_mut(&name).last = last;
        let unwritten = self.recorder.of(&name);
        assert!(listed <= unwritten.listed.len(), "a command's changes are not written before it ends");
        unwritten.listed.truncate(listed);
        unwritten.recent.truncate(recent);
        unwritten.bytes = bytes;
    }

    /// Refuses to write a value if the bucket's history is full. `recorded_before` is
    /// [`Recorder::bytes`] when the command began.
    ///
    /// The leader refuses writes that add data, but cannot know what a write replaces. A command
    /// that begins below the bound may exceed it by the bucket's maximum size.
    pub(crate) fn check_history_room(&self, target: &TargetBucket, recorded_before: u64) -> Result<(), Error> {
        if !target.has_history || !self.has_bounds() || self.machine.buckets.histories[target.name].yields() {
            return Ok(());
        }
        let Some(max_bytes) = self.machine.bucket(target.name)?.max_bytes else { return Ok(()) };
        let unwritten = self.recorder.changed.get(target.name).map_or(0, |unwritten| unwritten.bytes);
        let bytes = self.machine.buckets.histories[target.name].bytes.saturating_add(unwritten);
        let excused = (self.recorder.bytes - recorded_before).min(max_bytes);
        // A restore passes through all past states, and writes each current key once more.
        if bytes.saturating_sub(excused) / HISTORY_PER_BOUND < max_bytes || is_unfinished(target.name) {
            return Ok(());
        }
        Err(Error::QuotaExceeded(format!(
            "the history of bucket {:?} has no room for this write: it may have {HISTORY_PER_BOUND} times the \
             bucket's maximum size of {max_bytes} bytes (max_bytes); `drey compact {}` removes its old changes; reads \
             and deletes still work",
            target.name.as_str(),
            target.name
        )))
    }

    /// Between two commands, writes the `c` records that no later change can join, if the changes
    /// take much memory. The histories themselves change only in [`Applier::write_histories`].
    pub(crate) fn write_full_lists(&mut self) {
        if self.recorder.listed_bytes <= LISTED_BYTES_MAX.min(self.bounds.pending_bytes_max) {
            return;
        }
        self.recorder.listed_bytes = 0;
        let mut changed = std::mem::take(&mut self.recorder.changed);
        for (name, unwritten) in &mut changed {
            let Some(id) = self.machine.buckets.histories.get(name).map(|history| history.id) else { continue };
            let open = unwritten.listed.split_off(last_list_start(&unwritten.listed));
            let first = self.write_lists(id, &std::mem::replace(&mut unwritten.listed, open));
            unwritten.first_written = unwritten.first_written.or(first);
        }
        self.recorder.changed = changed;
    }

    /// Writes the `c` records of changes of the history `id`. Returns the end of the first one.
    fn write_lists(&mut self, id: Version, listed: &[Listed]) -> Option<Mark> {
        let keys = HistoryKeys::new(self.machine.generation(), id);
        let mut first = None;
        for (last, record) in encode_changes(listed) {
            first.get_or_insert(last);
            self.put_record(keys.changes(last.position).into(), Some(record));
        }
        first
    }

    /// Writes the `c` records of all changes so far, and the records of the changed histories.
    pub(crate) fn write_histories(&mut self) {
        for (name, Unwritten { listed, first_written, bytes, recent }) in std::mem::take(&mut self.recorder.changed) {
            let generation = self.machine.generation();
            let Some(id) = self.machine.buckets.histories.get(&name).map(|history| history.id) else { continue };
            let first = self.write_lists(id, &listed);
            let history = Arc::make_mut(&mut self.machine.buckets.histories).get_mut(&name).expect("it was just found");
            history.bytes = history.bytes.saturating_add(bytes);
            history.oldest = history.oldest.or(first_written).or(first);
            self.writes.insert(generation.history(&name), Some(history.to_bytes()));
            self.machine.schedule.update(&name, Some(history));
            if let Some(watched) = self.machine.watched_histories.get_mut(&name) {
                watched.push(recent, self.recorder.entry_bytes, self.machine.meta.stamp);
            }
        }
    }
}
