//! A view of a bucket's keys for a transaction that reads, computes and then writes.
//!
//! Writes stay pending in the view, and later reads see them. In the end, the reads become the
//! comparisons of one transaction, and the writes become its operations. So several commands, or a
//! whole script, are atomic, although only one node runs them.

pub(super) mod bound;
mod collections;
mod deletions;
pub(super) mod limits;
#[cfg(test)]
mod tests;

use std::collections::btree_map::Entry::{Occupied, Vacant};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use drey_types::Version;
use drey_types::collection::Edits;
use drey_types::collection::operation::TaskPosition;
use drey_types::collection::write::{Expected, Step};
use drey_types::error::Error;
use drey_types::limits::{BATCH_BYTES_MAX, BATCH_OPS_MAX, EDITS_MAX};
use drey_types::name::{Key, KeyRange};
use drey_types::operation::replication::Token;
use drey_types::operation::ttl_flags::CARRIED_TTL;
use drey_types::operation::{BatchOp, Condition, Content, Entry, Owner};
use drey_types::system::access::BucketRights;

use super::predecessor::Predecessor;
use super::source::{Reads, Source, ViewHead};
use super::waiters::{Waiter, Waiters};
use crate::deletions::{Deleted, DeletedKey};
use crate::rounds::links::OF_PREDECESSOR;
use bound::FullBucket;
use limits::{Savepoint, TaskView};

/// The version of a key that an earlier task has written. Its real one is not known yet.
const WRITTEN: Version = OF_PREDECESSOR;

/// The error for a key that the view cannot read. The computation must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unread;

/// The pending writes of a view, which can be saved and restored.
#[derive(Clone, Debug, Default)]
pub struct Writes {
    by_key: BTreeMap<Key, Pending>,
    bytes: usize,
    /// The length of [`Overlay::steps`].
    steps: usize,
    /// The length of [`Overlay::deletions`].
    deletions: usize,
    /// How many bytes the collections have gained.
    growth: i64,
}

/// The keys that a computation uses, with its pending writes.
#[derive(Debug, Default)]
pub struct Overlay {
    /// Entries as they are in the bucket.
    read: BTreeMap<Key, Option<Entry>>,
    /// Keys whose entries the computation has used.
    used: BTreeSet<Key>,
    pending: Writes,
    unread: BTreeSet<Key>,
    /// In a round: the bucket, from which further keys are read.
    source: Option<Source>,
    /// The writes of the round's earlier tasks.
    written: BTreeMap<Key, Option<Entry>>,
    /// The keys that the current task was the first to read.
    newly_read: Vec<Key>,
    /// The keys that the current task has read without their values.
    outlines: BTreeMap<Key, Option<Entry>>,
    savepoint: Savepoint,
    write_count: u64,
    /// See [`TaskView::saved_ttl_ms`].
    saved_ttl_ms: Option<u64>,
    /// The collections among the keys that were read, or that earlier tasks have written.
    heads: BTreeMap<Key, ViewHead>,
    /// The writes of the current task that come before those in [`Writes::by_key`].
    steps: Vec<Step>,
    /// The deletions of the current task that keep earlier pops from going back.
    deletions: Vec<(DeletedKey, TaskPosition)>,
    /// The keys that the last task may have created and deleted again.
    passing_keys: Vec<Key>,
    pub(super) uses_collections: bool,
    /// The error for a task that writes, if the bucket is importing.
    refusal_of_writes: Option<Error>,
    /// See [`TaskView::advance_import`].
    pub(super) advance: Option<(Token, Bytes)>,
    /// Whether a task of the round has said that a key lives for ever.
    has_persisted: bool,
    /// The format of the cluster.
    pub(super) format: u16,
    full_bucket: Option<FullBucket>,
    /// Whether the current task may use the reserve of a full bucket.
    is_worker: bool,
    pub(super) waiters: Waiters,
    /// Those of the current task.
    owner: Option<Owner>,
    waiter: Option<Waiter>,
    edit_bytes_max: Option<usize>,
    /// See [`TaskView::confine`].
    rights: Option<Arc<BucketRights>>,
    has_trespassed: bool,
    /// About the memory of the collections that it has changed, without their edits.
    head_bytes: usize,
}

/// A pending write of a key.
#[derive(Clone, Debug)]
struct Pending {
    /// `None` if the key was deleted.
    entry: Option<Entry>,
    head: Option<ViewHead>,
    value_changed: bool,
    ttl_changed: bool,
    /// Its time to live is the default of the bucket in which the write is applied.
    has_default_ttl: bool,
    /// See [`TaskView::carry_ttl`].
    is_ttl_carried: bool,
    /// The task has deleted the key before this write. [`Overlay::write`] sets this.
    follows_delete: bool,
}

impl Pending {
    fn bytes(&self) -> usize {
        self.entry.as_ref().filter(|_| self.head.is_none()).map_or(0, |entry| entry.value.len())
    }
}

impl Overlay {
    pub(super) fn on(source: Source, waiters: Waiters, format: u16) -> Overlay {
        let full_bucket = source.full_bucket();
        let refusal_of_writes = source.refusal_of_writes();
        Overlay { source: Some(source), waiters, format, full_bucket, refusal_of_writes, ..Overlay::default() }
    }

    fn check_rights(&mut self, allows: impl FnOnce(&BucketRights) -> bool) {
        self.has_trespassed |= !self.rights.as_deref().is_none_or(allows);
    }

    /// All writes of keys go through here.
    fn write(&mut self, key: &Key, mut pending: Pending) {
        let earlier = self.pending.by_key.get(key);
        pending.follows_delete = earlier.is_some_and(|earlier| earlier.entry.is_none() || earlier.follows_delete);
        self.check_rights(|rights| rights.write.contains(key.as_bytes()));
        self.write_count += 1;
        self.pending.bytes += pending.bytes();
        let former = self.pending.by_key.insert(key.clone(), pending);
        match &former {
            Some(former) => self.pending.bytes -= former.bytes(),
            None => self.pending.bytes += key.as_bytes().len(),
        }
        self.savepoint.keep(key, former);
    }

    /// Returns the value and the time to live of a key, including the writes so far. The version is
    /// meaningful only for a key that was not written.
    pub fn entry(&mut self, key: &Key) -> Result<Option<&Entry>, Unread> {
        self.check_rights(|rights| rights.knows(key.as_bytes()));
        // A key that was written is known, even if it was not read.
        if let Some(pending) = self.pending.by_key.get(key) {
            return Ok(pending.entry.as_ref());
        }
        if let Some(entry) = self.written.get(key) {
            return Ok(entry.as_ref());
        }
        let entry = match (self.read.entry(key.clone()), &mut self.source) {
            (Occupied(known), _) => known.into_mut(),
            (Vacant(place), Some(source)) => {
                let (entry, head) = source.get(key)?.unzip();
                self.heads.extend(head.flatten().map(|head| (key.clone(), head)));
                self.newly_read.push(key.clone());
                place.insert(entry)
            }
            (Vacant(_), None) => {
                self.unread.insert(key.clone());
                return Err(Unread);
            }
        };
        if self.source.is_none() && !self.used.contains(key) {
            self.used.insert(key.clone());
        }
        Ok(entry.as_ref())
    }

    /// Returns the first `limit` entries of a range, including the writes so far. With `keys_only`,
    /// their values may be empty. Only the view of a round can do this.
    ///
    /// An entry may expire before the round is applied. Comparing it would starve the task in a
    /// bucket whose keys expire all the time.
    pub fn entries(&mut self, range: &KeyRange, limit: usize, keys_only: bool) -> Result<Vec<Entry>, Unread> {
        self.check_rights(|rights| rights.read.covers(range));
        let pending = self.pending.by_key.iter().map(|(key, pending)| (key, &pending.entry));
        let changes = self.written.iter().chain(pending).filter(|(key, _)| range.contains(key.as_bytes()));
        let changes: BTreeMap<_, _> = changes.map(|(key, entry)| (key.as_bytes().clone(), entry.clone())).collect();
        let source = self.source.as_mut().ok_or(Unread)?;
        let mut entries = source.scan(range, limit.saturating_add(changes.len()).max(1), keys_only)?;
        entries.retain(|entry| !changes.contains_key(&entry.key));
        entries.extend(changes.into_values().flatten());
        entries.sort_by(|one, other| one.key.cmp(&other.key));
        entries.truncate(limit);
        Ok(entries)
    }

    /// Sets a key. Without a time to live, it gets the bucket's default.
    pub fn put(&mut self, key: &Key, value: Bytes, ttl_ms: Option<u64>) {
        let (has_default_ttl, ttl_ms) = (ttl_ms.is_none(), ttl_ms.or_else(|| self.default_ttl_ms()));
        let entry = Entry::plain(key.as_bytes().clone(), value, Version(0), ttl_ms);
        self.write(
            key,
            Pending {
                entry: Some(entry),
                head: None,
                value_changed: true,
                ttl_changed: true,
                has_default_ttl,
                is_ttl_carried: false,
                follows_delete: false,
            },
        );
    }

    /// Sets a key. If it exists, it keeps its time to live.
    pub fn replace(&mut self, key: &Key, value: Bytes) -> Result<(), Unread> {
        let Some(before) = self.entry(key)?.cloned() else {
            self.put(key, value, None);
            return Ok(());
        };
        let of_ttl = |pending: &Pending| (pending.ttl_changed, pending.has_default_ttl, pending.is_ttl_carried);
        let (ttl_changed, has_default_ttl, is_ttl_carried) =
            self.pending.by_key.get(key).map(of_ttl).unwrap_or_default();
        let entry = Some(Entry { value, content: Content::Value, ..before });
        self.write(
            key,
            Pending {
                entry,
                head: None,
                value_changed: true,
                ttl_changed,
                has_default_ttl,
                is_ttl_carried,
                follows_delete: false,
            },
        );
        Ok(())
    }

    /// Sets the time to live of a key. Returns whether the key exists.
    pub fn expire(&mut self, key: &Key, ttl_ms: Option<u64>) -> Result<bool, Unread> {
        let Some(before) = self.entry(key)?.cloned() else { return Ok(false) };
        let value_changed = self.pending.by_key.get(key).is_some_and(|pending| pending.value_changed);
        let entry = Some(Entry { ttl_ms, ..before });
        self.has_persisted |= ttl_ms.is_none();
        self.write(
            key,
            Pending {
                entry,
                head: self.head(key).cloned(),
                value_changed,
                ttl_changed: true,
                has_default_ttl: false,
                is_ttl_carried: false,
                follows_delete: false,
            },
        );
        Ok(true)
    }

    /// Deletes a key. Returns whether it existed.
    pub fn delete(&mut self, key: &Key) -> Result<bool, Unread> {
        let has_value = self.outline(key)?.is_some_and(|outline| outline.collection().is_none());
        let existed = has_value || self.entry(key)?.is_some();
        match self.head(key) {
            Some(found) => self.add_deletion(Deleted::Collection(key.as_bytes(), found.head.kind)),
            None if !existed => self.add_deletion(Deleted::MissingKey(key.as_bytes())),
            None => {}
        }
        if existed {
            self.write(
                key,
                Pending {
                    entry: None,
                    head: None,
                    value_changed: true,
                    ttl_changed: true,
                    has_default_ttl: false,
                    is_ttl_carried: false,
                    follows_delete: false,
                },
            );
        }
        Ok(existed)
    }

    /// Returns the writes so far.
    pub fn pending(&self) -> Writes {
        self.pending.clone()
    }

    /// Restores the writes of an earlier moment.
    pub fn set_pending(&mut self, pending: Writes) {
        self.steps.truncate(pending.steps);
        self.deletions.truncate(pending.deletions);
        self.pending = pending;
        self.set_savepoint();
    }

    /// Returns the size of the keys and values that were written so far.
    pub fn pending_bytes(&self) -> usize {
        self.pending.bytes
    }

    /// Returns whether there are more writes than one transaction may have.
    pub fn is_too_large(&self) -> bool {
        self.pending.by_key.len() > BATCH_OPS_MAX
            || self.steps.len() > EDITS_MAX / 2
            || self.pending.bytes > BATCH_BYTES_MAX
    }

    /// Starts again, with the entries that were read so far.
    pub fn restart(&mut self) {
        self.used.clear();
        self.set_pending(Writes::default());
        self.unread.clear();
    }

    /// Starts again without any entries. Returns the keys that were read.
    pub fn forget(&mut self) -> Vec<Key> {
        std::mem::take(self).read.into_keys().collect()
    }

    /// Adds entries as they are in the bucket.
    #[cfg(test)]
    pub fn add_entries(&mut self, keys: Vec<Key>, entries: Vec<Option<Entry>>) {
        self.read.extend(keys.into_iter().zip(entries));
    }

    /// Returns the version of a key that was read. Version 0 means that the key does not exist.
    pub fn version(&self, key: &Key) -> Option<Version> {
        self.written
            .get(key)
            .or_else(|| self.read.get(key))
            .map(|entry| entry.as_ref().map_or(Version(0), |entry| entry.version))
    }

    /// Returns the keys that the computation needed, but that were not read.
    pub fn take_unread(&mut self) -> Vec<Key> {
        std::mem::take(&mut self.unread).into_iter().collect()
    }

    /// Returns the conditions under which the writes are valid.
    pub fn comparisons(&self) -> impl Iterator<Item = (Key, Condition)> {
        let used = self.used.iter();
        used.filter_map(|key| Some((key.clone(), Condition::VersionIs(self.version(key)?))))
    }

    /// Returns the writes, one for each key.
    pub fn operations(&self) -> Vec<BatchOp> {
        self.pending.by_key.iter().flat_map(|(key, pending)| self.operations_on(key, pending)).collect()
    }

    fn operations_on(&self, key: &Key, pending: &Pending) -> impl Iterator<Item = BatchOp> + use<> {
        let (key, Pending { entry, value_changed, ttl_changed, has_default_ttl, .. }) = (key.clone(), pending);
        let flagged = |ttl_ms| if pending.is_ttl_carried { ttl_ms | CARRIED_TTL } else { ttl_ms };
        let operation = match entry {
            _ if !value_changed && !ttl_changed => None,
            // A key that was never in the bucket needs no deletion.
            None if self.steps.is_empty() && self.version(&key) == Some(Version(0)) => None,
            None => Some(BatchOp::Delete { key }),
            Some(Entry { value, .. }) if !ttl_changed => Some(BatchOp::Replace { key, value: value.clone() }),
            Some(Entry { ttl_ms, .. }) if !value_changed => Some(BatchOp::Expire { key, ttl_ms: ttl_ms.map(flagged) }),
            Some(Entry { value, ttl_ms, .. }) => Some(BatchOp::Put {
                key,
                value: value.clone(),
                ttl_ms: ttl_ms.filter(|_| !has_default_ttl).map(flagged),
            }),
        };
        // A put cannot say that its key lives for ever.
        let persist = match &operation {
            Some(BatchOp::Put { key, ttl_ms: None, .. }) if !has_default_ttl && self.default_ttl_ms().is_some() => {
                Some(BatchOp::Expire { key: key.clone(), ttl_ms: None })
            }
            _ => None,
        };
        // A put alone would keep the lock, the flags and the creation of the deleted key. Only a history has those.
        let delete = match &operation {
            Some(BatchOp::Put { key, .. }) if pending.follows_delete && self.has_history() => {
                Some(BatchOp::Delete { key: key.clone() })
            }
            _ => None,
        };
        delete.into_iter().chain(operation).chain(persist)
    }

    fn default_ttl_ms(&self) -> Option<u64> {
        self.source.as_ref()?.default_ttl_ms()
    }

    /// Returns the bucket's default time to live, or 0 for none, if the writes would be others with another one.
    pub(super) fn assumed_default_ttl_ms(&self) -> Option<u64> {
        self.default_ttl_ms().or(self.has_persisted.then_some(0))
    }

    pub(super) fn take_reads(&mut self) -> Reads {
        self.source.as_mut().map(Source::take_reads).unwrap_or_default()
    }

    /// Returns the effects of a round that has read and written so many bytes, if another may run on them.
    pub(super) fn take_effects(&mut self, bytes: usize) -> Option<Predecessor> {
        // The next view would not show how much of its reserve a full bucket has left.
        let chain = self.source.as_ref().filter(|_| self.full_bucket.is_none())?.chain()?.extended(bytes)?;
        let (written, mut heads) = (std::mem::take(&mut self.written), std::mem::take(&mut self.heads));
        heads.retain(|key, _| written.contains_key(key));
        Some(Predecessor { number: 0, began_ms: self.clock_ms(), written, heads, chain })
    }

    /// Returns the time on the group's clock from which all times to live of this view count.
    pub(super) fn clock_ms(&self) -> u64 {
        self.source.as_ref().map_or(0, |source| source.clock().now_ms)
    }

    /// Returns whether the current task writes a key that an earlier one of the round has written.
    pub(super) fn rewrites_earlier_task(&self) -> bool {
        self.pending.by_key.keys().any(|key| self.written.contains_key(key))
    }

    pub(super) fn is_untouched_by_task(&self) -> bool {
        self.newly_read.is_empty() && self.outlines.is_empty() && self.pending.by_key.is_empty()
    }

    /// Returns the comparisons and operations that a task adds to its round. Later tasks see its
    /// writes.
    pub(super) fn end_task(&mut self) -> Edits {
        let is_admitted = self.admit_to_full_bucket();
        let version_of = |entry: &Option<Entry>| entry.as_ref().map_or(Version(0), |entry| entry.version);
        let comparison = |key: Key| Expected { version: version_of(&self.read[&key]), key };
        let mut compare: Vec<Expected> = self.newly_read.drain(..).map(comparison).collect();
        let outlines = std::mem::take(&mut self.outlines).into_iter().filter(|(key, _)| !self.read.contains_key(key));
        compare.extend(outlines.map(|(key, outline)| Expected { key, version: version_of(&outline) }));
        let operations = self.operations();
        let (Writes { by_key, growth, .. }, mut steps) =
            (std::mem::take(&mut self.pending), std::mem::take(&mut self.steps));
        steps.extend(operations.into_iter().map(Step::Op));
        self.passing_keys.clear();
        for (key, Pending { entry, head, .. }) in by_key {
            if entry.is_none() && self.version(&key).is_none_or(|version| version == Version(0)) {
                self.passing_keys.push(key.clone());
            }
            match head {
                Some(head) => self.heads.insert(key.clone(), head),
                None => self.heads.remove(&key),
            };
            self.written.insert(key, entry.map(|entry| Entry { version: WRITTEN, ..entry }));
        }
        let puts = steps.iter().any(|step| matches!(step, Step::Op(BatchOp::Put { .. } | BatchOp::Replace { .. })));
        self.uses_collections |= puts && is_admitted == Some(true);
        self.set_savepoint();
        Edits { adds_data: is_admitted.map_or(growth > 0 || puts, |is_admitted| !is_admitted), compare, steps }
    }
}
