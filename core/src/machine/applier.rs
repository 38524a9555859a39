//! The state that writes see and change while entries are applied.
//!
//! The write set under construction overlays the store, so that a command sees the changes of the
//! commands before it. A blind put (without a condition, a time to live, or the previous value in
//! its reply) reads nothing.
//!
//! Every change of a key goes through [`Applier::change`], whether a command or the clock causes
//! it. Only a bucket that is dropped or emptied loses all its keys at once
//! ([`Applier::leave_to_purge`]).

use std::collections::BTreeSet;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;

use crate::error::Error;
use crate::limits::CHANGES_APPLIED_BYTES_MAX;
use crate::machine::cursor::DecodeError;
use crate::machine::keys::DataPrefix;
use crate::machine::recent_changes::{RecentChange, RecentKind};
use crate::machine::record::{ValueRecord, damaged};
use crate::machine::state::Machine;
use crate::name::{BucketName, Key, KeyRange};
use crate::operation::{Entry, Reply};
use crate::store::{Read, StoreError, WriteSet, scan_with_changes};
use crate::types::{LogIndex, Version};

/// Why a write is not applied.
pub(super) enum Failure {
    /// The write is refused. The error is its reply, the same on every replica.
    Refused(Error),
    /// The store failed: the shard must stop.
    Store(StoreError),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Refused(error)
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Failure {
        Failure::Store(error)
    }
}

/// The result of applying a write.
pub(super) type Outcome = Result<Reply, Failure>;

/// Applies the commands of entries to a group's state.
pub(super) struct Applier<'a> {
    pub(super) machine: &'a mut Machine,
    reader: &'a dyn Read,
    pub(super) writes: WriteSet,
    /// The index of the entry that is being applied.
    pub(super) index: LogIndex,
    /// The changes of this entry, for watchers.
    pub(super) changes: Vec<RecentChange>,
    /// The size of all changes of this entry. Above [`CHANGES_APPLIED_BYTES_MAX`], none are kept.
    pub(super) changes_bytes: usize,
    /// Some while the present command can still be refused.
    undo: Option<Undo>,
}

/// The state that [`Applier::roll_back`] restores.
struct Undo {
    version: Version,
    /// The changed keys of the store, each with its former change in the write set.
    writes: Vec<(Bytes, Option<Option<Bytes>>)>,
    /// The keys for which `writes` has a former value. One is enough: a batch can append to a large
    /// value thousands of times.
    with_value: BTreeSet<Bytes>,
    /// The length of [`Applier::changes`].
    changes: usize,
}

/// The effect of a write on a key.
#[derive(Clone, Copy)]
pub(super) enum NewValue<'a> {
    /// It replaces what is stored.
    Put(&'a ValueRecord),
    /// It removes the value.
    Delete,
    /// It removes a value whose time to live has ended.
    Expire,
}

/// The bucket whose keys a command reads and changes.
#[derive(Clone, Copy)]
pub(super) struct TargetBucket<'a> {
    pub(super) name: &'a BucketName,
    /// See [`crate::machine::Bucket::data_version`].
    pub(super) data_version: Version,
    pub(super) data: DataPrefix,
    pub(super) default_ttl_ms: Option<u64>,
}

impl TargetBucket<'_> {
    /// Returns the key of the store for a user's key.
    pub(super) fn store_key(&self, key: &Key) -> Bytes {
        self.data.key(key.as_bytes())
    }
}

/// The stored value of a key before a command changes it.
#[derive(Default)]
pub(super) struct StoredValue {
    /// The value, unless it has expired.
    pub(super) record: Option<ValueRecord>,
    /// The expiry time of the stored value, whether it has expired or not. None also if a blind put
    /// did not read the value.
    pub(super) expiry_ms: Option<u64>,
}

impl<'a> Applier<'a> {
    pub(super) fn new(machine: &'a mut Machine, reader: &'a dyn Read) -> Applier<'a> {
        let (writes, changes) = (WriteSet::default(), Vec::new());
        Applier { machine, reader, writes, index: LogIndex(0), changes, changes_bytes: 0, undo: None }
    }

    /// Returns the version of the next write that changes something. Refused conditions, deletes
    /// that find nothing and batches without a change take no version.
    pub(super) fn next_version(&self) -> Version {
        Version(self.machine.meta.version.0 + 1)
    }

    pub(super) fn target<'n>(&self, name: &'n BucketName) -> Result<TargetBucket<'n>, Error> {
        let bucket = self.machine.bucket(name)?;
        let (data_version, default_ttl_ms) = (bucket.data_version(), bucket.default_ttl_ms);
        Ok(TargetBucket { name, data_version, data: self.machine.generation().data(data_version), default_ttl_ms })
    }

    /// Returns the expiry time of a value that is written now.
    pub(super) fn expiry_ms(&self, target: &TargetBucket, ttl_ms: Option<u64>) -> Option<u64> {
        self.expiry_without_default_ms(ttl_ms.or(target.default_ttl_ms))
    }

    /// Returns the end of a time to live that starts now. The bucket's default does not apply.
    pub(super) fn expiry_without_default_ms(&self, ttl_ms: Option<u64>) -> Option<u64> {
        ttl_ms.map(|ttl_ms| self.machine.meta.stamp.clock_ms.saturating_add(ttl_ms))
    }

    /// Reads a user's key.
    pub(super) fn existing(&self, target: &TargetBucket, key: &Key) -> Result<StoredValue, StoreError> {
        let record = self.find_value(&target.store_key(key))?;
        let expiry_ms = record.as_ref().and_then(|record| record.expiry_ms);
        let clock_ms = self.machine.meta.stamp.clock_ms;
        Ok(StoredValue { record: record.filter(|record| record.lives_at(clock_ms)), expiry_ms })
    }

    /// Returns a value as the reply to a write has it, the same on every replica.
    pub(super) fn entry_of(&self, key: &Key, record: ValueRecord) -> Entry {
        record.entry(key.as_bytes(), self.machine.meta.stamp.clock_ms)
    }

    /// Reads a value, expired or not.
    pub(super) fn find_value(&self, store_key: &Bytes) -> Result<Option<ValueRecord>, StoreError> {
        self.find(store_key)?
            .map(|bytes| ValueRecord::decode(bytes).map_err(|error| damaged(store_key, error)))
            .transpose()
    }

    /// Reads a record that must exist.
    pub(super) fn find_kept(&self, store_key: &Bytes) -> Result<Bytes, StoreError> {
        self.find(store_key)?.ok_or_else(|| damaged(store_key, DecodeError("it is missing")))
    }

    fn find(&self, store_key: &Bytes) -> Result<Option<Bytes>, StoreError> {
        match self.writes.changes.get(store_key) {
            Some(change) => Ok(change.clone()),
            None => self.reader.get(store_key),
        }
    }

    /// Visits the records of a range in order, with the changes of this write set, until `visit`
    /// breaks.
    pub(super) fn visit_range(
        &self,
        start: &[u8],
        end: &[u8],
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let range = (Bound::Included(start), Bound::Excluded(end));
        let changes = self.writes.changes.range::<[u8], _>(range).map(|(key, change)| (&key[..], change));
        scan_with_changes(self.reader, changes, (start, end), false, visit)
    }

    /// Changes a user's key. `version` is that of the write, and becomes the group's.
    ///
    /// All changes of keys go through here: those of commands, of ranges and of expiry. Watchers
    /// get them from here, too.
    ///
    /// `old_expiry_ms` is [`StoredValue::expiry_ms`]. After a blind put, which does not know it, the
    /// expiry index keeps an entry that is out of date.
    pub(super) fn change(
        &mut self,
        target: &TargetBucket,
        store_key: Bytes,
        old_expiry_ms: Option<u64>,
        new: NewValue<'_>,
        version: Version,
    ) -> Result<(), StoreError> {
        self.note_change(target, &store_key, new, version)?;
        let new = match new {
            NewValue::Put(record) => Some(record),
            NewValue::Delete | NewValue::Expire => None,
        };
        let new_expiry_ms = new.and_then(|record| record.expiry_ms);
        if old_expiry_ms != new_expiry_ms {
            let index = self.machine.generation().expiries(target.data_version);
            let key = &store_key[target.data.len()..];
            if let Some(expiry_ms) = old_expiry_ms {
                self.put_record(index.key(expiry_ms, key), None);
            }
            if let Some(expiry_ms) = new_expiry_ms {
                self.put_record(index.key(expiry_ms, key), Some(Bytes::new()));
                self.machine.due.add(target.data_version, expiry_ms);
            }
        }
        let record = new.map(|record| ValueRecord::encode(record.version, record.expiry_ms, &record.value));
        self.put_record(store_key, record);
        self.machine.meta.version = version;
        Ok(())
    }

    /// Keeps a change of a key for watchers. The store must still have the old value.
    fn note_change(
        &mut self,
        target: &TargetBucket,
        store_key: &Bytes,
        new: NewValue<'_>,
        version: Version,
    ) -> Result<(), StoreError> {
        let previous = match self.machine.recent_changes.takes_previous() {
            true => self.find_value(store_key)?.map(Box::new),
            false => None,
        };
        let clock_ms = self.machine.meta.stamp.clock_ms;
        let key = store_key.slice(target.data.len()..);
        let (kind, previous) = match new {
            NewValue::Put(ValueRecord { expiry_ms, value, .. }) => {
                let kind = RecentKind::Put { key, value: value.clone(), expiry_ms: *expiry_ms };
                (kind, previous.filter(|record| record.lives_at(clock_ms)))
            }
            NewValue::Delete => (RecentKind::Delete(key), previous),
            NewValue::Expire => (RecentKind::Expire(key), previous),
        };
        let change = RecentChange { bucket: target.name.clone(), version, kind, previous };
        self.changes_bytes += change.bytes();
        if self.changes_bytes > CHANGES_APPLIED_BYTES_MAX {
            self.changes = Vec::new();
        } else {
            self.changes.push(change);
        }
        Ok(())
    }

    /// Keeps a change of a whole bucket for watchers.
    pub(super) fn note_bucket_change(&mut self, name: &BucketName, kind: RecentKind, version: Version) {
        self.changes.push(RecentChange { bucket: name.clone(), version, kind, previous: None });
    }

    /// Changes a record of the store, so that [`Applier::roll_back`] can restore it.
    fn put_record(&mut self, store_key: Bytes, change: Option<Bytes>) {
        match &mut self.undo {
            Some(undo) => {
                let before = self.writes.changes.insert(store_key.clone(), change);
                if !matches!(before, Some(Some(_))) || undo.with_value.insert(store_key.clone()) {
                    undo.writes.push((store_key, before));
                }
            }
            None => {
                self.writes.changes.insert(store_key, change);
            }
        }
    }

    /// Returns whether no key has this data version.
    pub(super) fn is_empty(&self, data_version: Version) -> Result<bool, StoreError> {
        let (start, end) = self.machine.generation().data(data_version).range(&KeyRange::default());
        let mut is_empty = true;
        self.visit_range(&start, &end, &mut |_, _| {
            is_empty = false;
            ControlFlow::Break(())
        })?;
        Ok(is_empty)
    }

    /// Leaves all keys with this data version to the purge, however many there are.
    pub(super) fn leave_to_purge(&mut self, data_version: Version) {
        self.writes.changes.insert(self.machine.generation().dropped(data_version), Some(Bytes::new()));
        self.machine.dropped.insert(data_version);
        self.machine.due.forget(data_version);
        self.machine.sizes.forget(data_version);
    }

    /// Begins a command that may be refused after it has changed keys.
    /// [`Applier::commit`] or [`Applier::roll_back`] must follow.
    pub(super) fn begin(&mut self) {
        let (version, changes) = (self.machine.meta.version, self.changes.len());
        self.undo = Some(Undo { version, writes: Vec::new(), with_value: BTreeSet::new(), changes });
    }

    /// Ends a command that is not refused.
    pub(super) fn commit(&mut self) {
        self.undo = None;
    }

    /// Restores all keys that the command has changed.
    pub(super) fn roll_back(&mut self) {
        let Some(undo) = self.undo.take() else { return };
        self.machine.meta.version = undo.version;
        self.changes.truncate(undo.changes);
        for (key, before) in undo.writes.into_iter().rev() {
            match before {
                Some(change) => self.writes.changes.insert(key, change),
                None => self.writes.changes.remove(&key),
            };
        }
    }
}
