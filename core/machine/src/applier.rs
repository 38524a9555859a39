//! The state that writes see and change while entries are applied.
//!
//! The pending writes overlay the store, so that a command sees the changes of the
//! commands before it. A blind put (without a condition, a time to live, or the previous value in
//! its reply) reads nothing.
//!
//! Every change of a key goes through [`Applier::change`], whether a command or the clock causes
//! it. Only a bucket that is dropped or emptied loses all its keys at once
//! ([`Applier::leave_to_purge`]). The edits of a collection call its two halves: each edit is a change
//! for watchers, but the head is stored once.

use bytes::Bytes;
use drey_types::codec::DecodeError;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::format::{FORMAT_WITH_BOUNDS, FORMAT_WITH_FORKS};
use drey_types::name::{BucketName, Key, KeyRange};
use drey_types::operation::keyspace::locks::Attributes;
use drey_types::operation::{Entry, Reply, Written};
use drey_types::store::{Detail, Outline, StoreError};
use drey_types::unfinished_buckets::is_unfinished;
use drey_types::{LogIndex, Term, Version};

use crate::feed::{RecentChange, RecentKind};
use crate::history::{Recorder, State};
use crate::keys::DataPrefix;
use crate::outlines::{KeyOutline, first_key};
use crate::pending::reply_sizes::ReplySizes;
use crate::pending::{Access, Footprint, MemoryBounds, PendingWrites, SortedReads, Undo};
use crate::quotas::eviction::{Evictable, SET_BY_CLIENT};
use crate::record::{Bucket, Lineage, ValueHeader, ValueRecord, damaged};
use crate::state::Machine;

/// The result of applying a write.
pub(crate) type Outcome = Result<Reply, Failure>;

/// Applies the commands of entries to a group's state.
pub(crate) struct Applier<'a> {
    pub(crate) machine: &'a mut Machine,
    pub(crate) store: Access<'a>,
    pub(crate) writes: PendingWrites,
    /// The size of the deletions among them that the last spill has deferred.
    pub(crate) deferred_bytes: usize,
    /// The size of the stored pages that the open collections have in memory.
    pub(crate) page_bytes: usize,
    pub(crate) bounds: &'a MemoryBounds,
    /// The store has failed during a spill or a rollback. Each later read fails, too.
    pub(crate) spill_failure: Option<StoreError>,
    pub(crate) footprint: Footprint<'a>,
    /// The index and the term of the entry that is being applied.
    pub(crate) index: LogIndex,
    pub(crate) term: Term,
    /// The format of that entry. It selects the rules: see [`drey_types::format`].
    pub(crate) format: u16,
    /// The changes of this entry, for watchers.
    pub(crate) changes: Vec<RecentChange>,
    /// Their size, with those of earlier entries of this job. Above their bound, none are kept.
    pub(crate) changes_bytes: usize,
    /// The size of the changes that this job has kept for the watchers of histories.
    pub(crate) watched_history_bytes: usize,
    pub(crate) recorder: Recorder,
    pub(crate) replies: ReplySizes,
    /// Some while the present command can still be refused.
    pub(crate) undo: Option<Undo>,
    /// The key that is about to change, with its record from [`SortedReads`].
    pub(crate) read_ahead: Option<(Bytes, Option<Outline>)>,
}

/// The effect of a write on a key.
#[derive(Clone, Copy)]
pub(crate) enum NewValue<'a> {
    /// It replaces what is stored.
    Put(&'a ValueRecord),
    /// The same for a write that keeps the time to live of the key, and so also its lease.
    Updated(&'a ValueRecord),
    /// The same for a write that keeps the value of the key, and sets its time to live.
    Retimed(&'a ValueRecord),
    /// The same with a lease, or 0, in a bucket with history.
    Leased(&'a ValueRecord, u64),
    /// The same with its attributes.
    Whole(&'a ValueRecord, u64, &'a Attributes),
    /// It removes the value.
    Delete,
    /// It removes a value whose time to live has ended.
    Expire,
}

impl NewValue<'_> {
    pub(crate) fn recent_kind(self, key: Bytes) -> RecentKind {
        match self {
            NewValue::Put(record)
            | NewValue::Updated(record)
            | NewValue::Retimed(record)
            | NewValue::Leased(record, _)
            | NewValue::Whole(record, ..) => {
                let (value, content) = record.shown();
                let written = match self {
                    NewValue::Updated(_) => Written::Value,
                    NewValue::Retimed(_) => Written::Ttl,
                    _ => Written::Both,
                };
                RecentKind::put(key, value, record.expiry_ms, content, Some(written))
            }
            NewValue::Delete => RecentKind::Delete(key),
            NewValue::Expire => RecentKind::Expire(key),
        }
    }
}

/// The bucket whose keys a command reads and changes.
#[derive(Clone, Copy)]
pub(crate) struct TargetBucket<'a> {
    pub(crate) name: &'a BucketName,
    /// See [`crate::Bucket::data_version`].
    pub(crate) data_version: Version,
    pub(crate) data: DataPrefix,
    pub(crate) default_ttl_ms: Option<u64>,
    pub(crate) has_history: bool,
    /// Keys that expire up to this time do not exist, even if the store still has them.
    pub(crate) hidden_ms: u64,
}

impl TargetBucket<'_> {
    /// Returns the key of the store for a user's key.
    pub(crate) fn store_key(&self, key: &Key) -> Bytes {
        self.data.key(key.as_bytes())
    }
}

/// The stored value of a key before a command changes it.
#[derive(Default)]
pub(crate) struct StoredValue {
    /// The value, unless it has expired.
    pub(crate) record: Option<ValueRecord>,
    /// The expiry time of the stored value, whether it has expired or not. None also if a blind put
    /// did not read the value.
    pub(crate) expiry_ms: Option<u64>,
}

impl StoredValue {
    fn of(record: Option<ValueRecord>, target: &TargetBucket) -> StoredValue {
        let expiry_ms = record.as_ref().and_then(|record| record.expiry_ms);
        StoredValue { record: record.filter(|record| record.lives_at(target.hidden_ms)), expiry_ms }
    }
}

impl<'a> Applier<'a> {
    pub(crate) fn new(machine: &'a mut Machine, store: Access<'a>, bounds: &'a MemoryBounds) -> Applier<'a> {
        Applier {
            machine,
            store,
            writes: PendingWrites::default(),
            deferred_bytes: 0,
            page_bytes: 0,
            bounds,
            spill_failure: None,
            footprint: Footprint::new(&bounds.large_entries),
            index: LogIndex(0),
            term: Term(0),
            format: 0,
            changes: Vec::new(),
            changes_bytes: 0,
            watched_history_bytes: 0,
            recorder: Recorder::default(),
            replies: ReplySizes::default(),
            undo: None,
            read_ahead: None,
        }
    }

    /// Returns whether the entry is applied by the rules of [`FORMAT_WITH_BOUNDS`].
    pub(crate) fn has_bounds(&self) -> bool {
        self.format >= FORMAT_WITH_BOUNDS
    }

    /// Returns the version of the next write that changes something. Refused conditions, deletes
    /// that find nothing and batches without a change take no version.
    pub(crate) fn next_version(&self) -> Version {
        Version(self.machine.meta.version.0 + 1)
    }

    /// Uses the group's next version.
    pub(crate) fn take_version(&mut self) -> Version {
        self.machine.meta.version = self.next_version();
        self.machine.meta.version
    }

    /// Returns the current version of a bucket: its own if it has history, or else the group's.
    pub(crate) fn version_of(&self, target: &TargetBucket) -> Version {
        if target.has_history { self.machine.version_of(target.name) } else { self.machine.version() }
    }

    pub(crate) fn target<'n>(&self, name: &'n BucketName) -> Result<TargetBucket<'n>, Error> {
        let (bucket, history) = (self.machine.bucket(name)?, self.machine.buckets.histories.get(name));
        let clock_ms =
            super::imports::frozen_ms(&self.machine.buckets.imports, name).unwrap_or(self.machine.clock_ms());
        Ok(TargetBucket {
            name,
            data_version: bucket.data_version(),
            data: self.machine.generation().data(bucket.data_version()),
            default_ttl_ms: bucket.default_ttl_ms,
            has_history: history.is_some(),
            hidden_ms: history.map_or(clock_ms, |history| history.hidden_ms),
        })
    }

    /// Adds or replaces a bucket's record.
    pub(crate) fn put_bucket(&mut self, name: &BucketName, bucket: Bucket) {
        self.writes.insert(self.machine.generation().bucket(name), Some(bucket.encode()));
        self.machine.buckets_mut().insert(name.unshared(), bucket);
    }

    /// Returns the expiry time of a value that is written now.
    pub(crate) fn expiry_ms(&self, target: &TargetBucket, ttl_ms: Option<u64>) -> Option<u64> {
        self.expiry_without_default_ms(ttl_ms.or(target.default_ttl_ms))
    }

    /// Returns the end of a time to live that starts now. The bucket's default does not apply.
    pub(crate) fn expiry_without_default_ms(&self, ttl_ms: Option<u64>) -> Option<u64> {
        ttl_ms.map(|ttl_ms| self.machine.meta.stamp.clock_ms.saturating_add(ttl_ms))
    }

    /// Returns a bucket's keys, with the changes so far.
    pub(crate) fn current(&self, target: &TargetBucket) -> State<'_> {
        State::current(self, target.data, target.hidden_ms)
    }

    /// Reads a user's key.
    pub(crate) fn existing(&self, target: &TargetBucket, key: &Key) -> Result<StoredValue, StoreError> {
        Ok(StoredValue::of(self.find_value(&target.store_key(key))?, target))
    }

    /// Like [`Applier::existing`], for a write that replaces or removes the key. Unless the write `needs_value`, the
    /// record may come with an empty value.
    pub(crate) fn replaced(
        &self,
        target: &TargetBucket,
        key: &Key,
        needs_value: bool,
    ) -> Result<StoredValue, StoreError> {
        if needs_value || self.replaced_detail(target) == Detail::Values {
            return self.existing(target, key);
        }
        let record = KeyOutline::read(self, &target.store_key(key))?.map(KeyOutline::record_without_value);
        Ok(StoredValue::of(record, target))
    }

    /// Reads a user's key for an operation that a collection does not have.
    pub(crate) fn existing_plain(&self, target: &TargetBucket, key: &Key) -> Result<StoredValue, Failure> {
        let existing = self.existing(target, key)?;
        if let Some(record) = existing.record.as_ref().filter(|record| record.is_head) {
            self.entry_of(key, record.clone()).check_plain()?;
        }
        Ok(existing)
    }

    /// Returns a value as the reply to a write has it, the same on every replica.
    pub(crate) fn entry_of(&self, key: &Key, record: ValueRecord) -> Entry {
        record.entry(key.as_bytes(), self.machine.meta.stamp.clock_ms)
    }

    /// Reads a value, expired or not.
    pub(crate) fn find_value(&self, store_key: &Bytes) -> Result<Option<ValueRecord>, StoreError> {
        self.find(store_key)?
            .map(|bytes| ValueRecord::decode(bytes).map_err(|error| damaged(store_key, error)))
            .transpose()
    }

    /// Reads a record that must exist.
    pub(crate) fn find_kept(&self, store_key: &Bytes) -> Result<Bytes, StoreError> {
        self.find(store_key)?.ok_or_else(|| damaged(store_key, DecodeError::Malformed("it is missing")))
    }

    /// Changes a user's key. `version` is that of the write, and becomes the bucket's.
    ///
    /// All changes of keys go through here: those of commands, of ranges and of expiry. Watchers
    /// get them from here, too.
    ///
    /// `old_expiry_ms` is [`StoredValue::expiry_ms`]. After a blind put, which does not know it, the
    /// expiry index keeps an entry that is out of date.
    pub(crate) fn change(
        &mut self,
        target: &TargetBucket,
        store_key: Bytes,
        old_expiry_ms: Option<u64>,
        new: NewValue<'_>,
        version: Version,
    ) -> Result<(), StoreError> {
        let lineage = if target.has_history {
            if let Some(record) = self.without_default_ttl(target, &store_key, new)? {
                return self.change(target, store_key, old_expiry_ms, NewValue::Put(&record), version);
            }
            self.record_change(target, &store_key, new, version)?
        } else {
            self.note_change(target, &store_key, new, version)?;
            Lineage::first(version)
        };
        let new = match new {
            NewValue::Put(record)
            | NewValue::Updated(record)
            | NewValue::Retimed(record)
            | NewValue::Leased(record, _)
            | NewValue::Whole(record, ..) => Some(record),
            NewValue::Delete | NewValue::Expire => None,
        };
        // A head comes here only for another time to live.
        if let Some(head) = new.map(|record| record.head(&store_key)).transpose()?.flatten() {
            self.store_value(target, store_key.clone(), old_expiry_ms, new, lineage);
            self.add_sweep(target, &store_key[target.data.len()..], head.sweep_ms);
        } else {
            self.release(target, &store_key)?;
            self.store_value(target, store_key, old_expiry_ms, new, lineage);
        }
        Ok(())
    }

    /// Returns whether each [change](Applier::change) reads the record that it replaces.
    pub(crate) fn reads_replaced_records(&self, target: &TargetBucket) -> bool {
        self.replaced_detail(target) == Detail::Values || self.heap(target.data_version).collections > 0
    }

    /// Returns how much of that record a change needs. Only a history and watchers need its value.
    pub(crate) fn replaced_detail(&self, target: &TargetBucket) -> Detail {
        Detail::values_if(target.has_history || self.machine.recent_changes.wants_previous())
    }

    /// Removes keys that are in ascending order. Each has the expiry time of its stored value.
    pub(crate) fn remove_keys(
        &mut self,
        target: &TargetBucket,
        keys: Vec<(Bytes, Option<u64>)>,
        version: Version,
    ) -> Result<(), StoreError> {
        let reads_records = self.reads_replaced_records(target);
        let mut reads = SortedReads::of(self.replaced_detail(target));
        let mut keys = keys.into_iter();
        while let Some((store_key, expiry_ms)) = keys.next() {
            if reads_records {
                let later = keys.as_slice().iter().map(|(key, _)| key);
                self.read_ahead = Some((store_key.clone(), reads.next(self, [&store_key].into_iter().chain(later))?));
            }
            let has_expired = expiry_ms.is_some_and(|expiry_ms| expiry_ms <= target.hidden_ms);
            let change = if has_expired { NewValue::Expire } else { NewValue::Delete };
            self.change(target, store_key, expiry_ms, change, version)?;
        }
        Ok(())
    }

    /// Stores the value of a key, and its entry in the expiry index.
    pub(crate) fn store_value(
        &mut self,
        target: &TargetBucket,
        store_key: Bytes,
        old_expiry_ms: Option<u64>,
        new: Option<&ValueRecord>,
        lineage: Lineage,
    ) {
        if new.is_some() {
            self.touch_watched(target, &store_key);
        }
        let new_expiry_ms = new.and_then(|record| record.expiry_ms);
        // A restore names the time to live of each key, wherever it came from.
        let origin = if self.format >= FORMAT_WITH_FORKS { new.and_then(|record| record.has_client_ttl) } else { None };
        let has_client_ttl = origin == Some(true) && !is_unfinished(target.name);
        // A replayed value has no entry, so the write that replaces it cannot rely on one.
        if (old_expiry_ms != new_expiry_ms || ((origin.is_some() || target.has_history) && new_expiry_ms.is_some()))
            && self.recorder.replayed_ms.is_none()
        {
            let index = self.machine.generation().expiries(target.data_version);
            let key = &store_key[target.data.len()..];
            if let Some(expiry_ms) = old_expiry_ms {
                self.put_record(index.key(expiry_ms, key), None);
            }
            if let Some(expiry_ms) = new_expiry_ms {
                self.put_record(
                    index.key(expiry_ms, key),
                    Some(Bytes::from_static(if has_client_ttl { SET_BY_CLIENT } else { &[] })),
                );
                self.machine.due.add(target.data_version, expiry_ms);
                if has_client_ttl || self.machine.policy(target.name).is_none_or(|policy| !policy.had_default_ttl) {
                    self.machine.sizes.set_evictable(target.data_version, Evictable::Unknown);
                }
            }
        }
        self.put_record(store_key, new.map(|record| ValueHeader { lineage, ..record.header() }.encode(&record.value)));
    }

    /// Lets the transactions fail that watch a key which is being written.
    pub(crate) fn touch_watched(&self, target: &TargetBucket, store_key: &[u8]) {
        self.machine
            .absent_keys
            .touch(|| super::absent_keys::fingerprint(target.name, &store_key[target.data.len()..]));
    }

    /// Keeps a change of a key for watchers, and uses its version. The store must still have the old value.
    pub(crate) fn note_change(
        &mut self,
        target: &TargetBucket,
        store_key: &Bytes,
        new: NewValue<'_>,
        version: Version,
    ) -> Result<(), StoreError> {
        self.note_kind(target, store_key, new.recent_kind(store_key.slice(target.data.len()..)), version)
    }

    pub(crate) fn note_kind(
        &mut self,
        target: &TargetBucket,
        store_key: &Bytes,
        kind: RecentKind,
        version: Version,
    ) -> Result<(), StoreError> {
        self.machine.meta.version = version;
        let previous = match self.machine.recent_changes.takes_previous() {
            true => self.find_value(store_key)?.map(Box::new),
            false => None,
        };
        let is_put = matches!(kind, RecentKind::Put { .. });
        let previous = previous.filter(|record| !is_put || record.lives_at(target.hidden_ms));
        let change = RecentChange { bucket: target.name.clone(), version, kind, previous, lineages: None };
        self.changes_bytes += change.bytes();
        if self.changes_bytes > self.bounds.changes_bytes_max {
            self.changes = Vec::new();
        } else {
            self.changes.push(change);
        }
        Ok(())
    }

    /// Keeps a change of a whole bucket for watchers.
    pub(crate) fn note_bucket_change(&mut self, name: &BucketName, kind: RecentKind, version: Version) {
        self.changes.push(RecentChange { bucket: name.clone(), version, kind, previous: None, lineages: None });
    }

    /// Returns whether no key has this data version.
    pub(crate) fn is_empty(&self, data_version: Version) -> Result<bool, StoreError> {
        let (start, end) = self.machine.generation().data(data_version).range(&KeyRange::default());
        Ok(first_key(self, &start, &end, false)?.is_none())
    }

    /// Leaves all keys with this data version to the purge, however many there are.
    pub(crate) fn leave_to_purge(&mut self, data_version: Version) {
        self.writes.insert(self.machine.generation().dropped(data_version), Some(Bytes::new()));
        self.machine.dropped.insert(data_version);
        self.machine.due.forget(data_version);
        self.machine.sizes.forget(data_version);
        self.machine.tallies.forget(data_version);
        self.machine.last_rounds.forget(data_version);
        self.machine.heaps.remove(&data_version);
    }
}
