//! The writes that change collections: the edits of a round, and the parts of an import.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use drey_types::Version;
use drey_types::collection::field_expiry::Clock;
use drey_types::collection::head::Head;
use drey_types::collection::page::Subtree;
use drey_types::collection::{Collection, Kind, Part, Summary};
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::format::FORMAT_WITH_FORKS;
use drey_types::name::{BucketName, Key};
use drey_types::operation::Written;
use drey_types::operation::{BatchOp, Content, Reply};
use drey_types::store::StoreError;

use super::Heap;
use super::prepared::Edited;
use crate::applier::{Applier, NewValue, Outcome, TargetBucket};
use crate::evaluator::Conditional;
use crate::feed::RecentKind;
use crate::record::{Lineage, ValueRecord};

/// The size of the large pages that one import may rewrite. Each small element can fall into such a page.
const LOADED_PAGE_BYTES_MAX: usize = 128 << 20;
const TOO_MANY_PAGES: &str = "these elements are stored beside too many large ones: load them in steps";

/// A collection that a write changes. Its pages are stored once, however many edits it gets.
pub(super) struct Opened {
    store_key: Bytes,
    pub head: Head,
    pub unused: Vec<Subtree>,
    /// Those after the next steps, if the head has their edits already.
    summaries: VecDeque<Summary>,
    /// Whether its heap does not count it yet.
    is_new: bool,
    old_expiry_ms: Option<u64>,
    old_sweep_ms: Option<u64>,
    pub expiry_ms: Option<u64>,
    /// That of the write.
    version: Version,
}

/// The collections that the steps of a round have changed so far.
pub(crate) struct OpenCollections {
    open: BTreeMap<Key, Opened>,
    /// Those that were edited before the entry was committed.
    prepared: BTreeMap<Key, Edited>,
    /// That of the write.
    version: Version,
}

impl Applier<'_> {
    pub(crate) fn load_parts(&mut self, name: &BucketName, parts: &[Part], is_restore: bool) -> Outcome {
        let (target, version) = (self.target(name)?, self.next_version());
        let is_limited = self.format >= FORMAT_WITH_FORKS && !is_restore;
        let mut room = Some(if is_limited { LOADED_PAGE_BYTES_MAX } else { usize::MAX });
        let mut load = |applier: &mut Self, part: &Part| {
            let loaded = Failure::split(applier.load_part(&target, part, is_restore, version, &mut room))?;
            if room.is_none() {
                return Err(Error::invalid(TOO_MANY_PAGES).into());
            }
            Ok(loaded.map_err(|error| {
                Error::invalid(format!("key {:?}: {error}", String::from_utf8_lossy(part.key.as_bytes())))
            })?)
        };
        if target.has_history {
            return Err(Error::no_collections(name).into());
        }
        self.begin(&target);
        parts.iter().try_for_each(|part| load(self, part)).inspect_err(|_: &Failure| self.roll_back())?;
        self.commit();
        Ok(Reply::Batch { version: self.version_of(&target), results: Vec::new() })
    }

    /// Begins a write that may change collections.
    pub(crate) fn open_collections(&mut self, target: &TargetBucket, write: Conditional) -> OpenCollections {
        self.page_bytes = 0;
        let prepared = match write {
            Conditional::Edits(edits) => self.machine.take_prepared(target.data_version, edits),
            Conditional::Txn { .. } | Conditional::Transaction(_) => BTreeMap::new(),
        };
        OpenCollections { open: BTreeMap::new(), prepared, version: self.next_version() }
    }

    /// Stores the collections that a write has changed.
    pub(crate) fn close_collections(
        &mut self,
        target: &TargetBucket,
        collections: OpenCollections,
    ) -> Result<(), StoreError> {
        self.close(target, collections.open.into_values())
    }

    /// Stores the collection whose key an operation is about to change.
    pub(crate) fn close_collection_under(
        &mut self,
        target: &TargetBucket,
        collections: &mut OpenCollections,
        op: &BatchOp,
    ) -> Result<(), Failure> {
        let key = key_of(op).ok_or_else(|| Error::invalid("a round has no such operation"))?;
        self.close(target, collections.open.remove(key))?;
        Ok(())
    }

    /// Edits the collection at a key, or a `new` one that replaces what is there.
    pub(crate) fn edit_collection(
        &mut self,
        target: &TargetBucket,
        OpenCollections { open, prepared, version }: &mut OpenCollections,
        key: &Key,
        new: Option<Kind>,
        event: &Bytes,
        edits: &Bytes,
    ) -> Result<(), Failure> {
        let mut opened = match open.remove(key) {
            Some(opened) if new.is_none() && opened.head.exists() => opened,
            replaced => {
                self.close(target, replaced)?;
                self.open(target, key, new, *version)?
            }
        };
        let expired_fields = self.count_expired_fields(target, &opened)?;
        if let Some(Edited { head, unused, summaries }) = prepared.remove(key) {
            opened = Opened { head, unused, summaries, ..opened };
        }
        if opened.summaries.is_empty() {
            opened.head.repeat(&self.pages(target.data_version), edits.clone(), &mut opened.unused)?;
        }
        opened.head.plan_sweep(&self.pages(target.data_version))?;
        // The edits have overwritten an expired field before a sweep could remove and report it.
        if expired_fields > 0 && opened.head.exists() && self.count_expired_fields(target, &opened)? < expired_fields {
            self.note_event(target, &opened, "hexpired".into())?;
        }
        self.note_event(target, &opened, event.clone())?;
        opened.summaries.pop_front();
        opened.head.make_room(&self.pages(target.data_version), None);
        open.insert(key.clone(), opened);
        Ok(())
    }

    fn count_expired_fields(&mut self, target: &TargetBucket, opened: &Opened) -> Result<u64, Failure> {
        if !opened.head.has_deadlines() {
            return Ok(0);
        }
        let clock = Clock { now_ms: self.machine.clock_ms(), hidden_ms: target.hidden_ms };
        let mut hash = Collection::open(opened.head.clone(), self.pages(target.data_version));
        hash.clock = clock;
        hash.count_expired()
    }

    pub(crate) fn rename_collection(
        &mut self,
        target: &TargetBucket,
        collections: &mut OpenCollections,
        from: &Key,
        to: &Key,
    ) -> Result<(), Failure> {
        let version = collections.version;
        self.close(target, [from, to].map(|key| collections.open.remove(key)).into_iter().flatten())?;
        let source = self.open(target, from, None, version)?;
        self.note_event(target, &source, "rename_from".into())?;
        self.note_change(target, &source.store_key, NewValue::Delete, version)?;
        self.remove_sweep(target, &source.store_key, source.old_sweep_ms, source.old_expiry_ms);
        self.store_value(target, source.store_key, source.old_expiry_ms, None, Lineage::first(version));
        let replaced = self.open(target, to, Some(source.head.kind), version)?;
        let moved = Opened { head: source.head, expiry_ms: source.expiry_ms, is_new: false, ..replaced };
        self.note_event(target, &moved, "rename_to".into())?;
        self.close(target, [moved])?;
        Ok(())
    }

    /// Takes the large pages that it reads from `room`, and gives up if that does not suffice.
    fn load_part(
        &mut self,
        target: &TargetBucket,
        part: &Part,
        is_restore: bool,
        version: Version,
        room: &mut Option<usize>,
    ) -> Result<(), Failure> {
        let is_new = part.position == 0 && !(is_restore && self.existing(target, &part.key)?.record.is_some());
        let mut opened = self.open(target, &part.key, is_new.then_some(part.summary.kind), version)?;
        if opened.head.kind != part.summary.kind {
            return Err(Error::invalid("its parts have different types").into());
        }
        self.page_bytes = 0;
        let has_format_17 = self.has_bounds();
        let clock = Clock { now_ms: self.machine.clock_ms(), hidden_ms: target.hidden_ms };
        let mut collection = Collection::open(opened.head, self.pages(target.data_version));
        // The log has the part instead of its edits.
        collection.edit_bytes_max = usize::MAX;
        collection.has_format_17 = has_format_17;
        collection.clock = clock;
        for (position, element) in (part.position..u64::MAX).zip(part.elements.chunks(1)) {
            collection.load(position, element)?;
            *room = room.and_then(|bytes| bytes.checked_sub(collection.pages.take_large_bytes()));
            if room.is_none() {
                return Ok(());
            }
        }
        (opened.head, opened.unused) = (collection.head, collection.unused);
        // It must not expire between its parts, and nor must all of its fields.
        match part.more {
            true => opened.head.sweep_ms = None,
            false => opened.head.plan_sweep(&self.pages(target.data_version))?,
        }
        let ttl_ms = part.ttl_ms.or(target.default_ttl_ms.filter(|_| !is_restore)).filter(|_| !part.more);
        opened.expiry_ms = self.expiry_without_default_ms(ttl_ms);
        self.note_event(target, &opened, "restore".into())?;
        self.close(target, [opened])?;
        Ok(())
    }

    /// Opens the collection at a key, or a `new` one that replaces what is there.
    pub(super) fn open(
        &mut self,
        target: &TargetBucket,
        key: &Key,
        new: Option<Kind>,
        version: Version,
    ) -> Result<Opened, Failure> {
        let (existing, store_key) = (self.existing(target, key)?, target.store_key(key));
        let (head, expiry_ms) = match new {
            Some(kind) => {
                if existing.record.is_some() || existing.expiry_ms.is_some() {
                    self.release(target, &store_key)?;
                }
                (Head::new(kind), self.expiry_ms(target, None))
            }
            None => {
                let head = existing.record.map(|record| record.head(&store_key)).transpose()?.flatten();
                (
                    head.ok_or_else(|| Error::invalid("the collection does not exist, or lacks its first part"))?,
                    existing.expiry_ms,
                )
            }
        };
        let (unused, is_new, old_expiry_ms) = (Vec::new(), new.is_some(), existing.expiry_ms);
        let (summaries, old_sweep_ms) = (VecDeque::new(), head.sweep_ms);
        Ok(Opened { store_key, head, unused, summaries, is_new, old_expiry_ms, old_sweep_ms, expiry_ms, version })
    }

    /// Keeps a change of elements for watchers.
    pub(super) fn note_event(&mut self, target: &TargetBucket, opened: &Opened, event: Bytes) -> Result<(), Failure> {
        let Opened { store_key, head, expiry_ms, version, .. } = opened;
        let summary = opened.summaries.front().cloned().unwrap_or_else(|| head.summary());
        let key = store_key.slice(target.data.len()..);
        let value = Summary { event, ..summary }.to_value();
        let kind = RecentKind::put(key, value, *expiry_ms, Content::Collection, Some(Written::Value));
        self.note_kind(target, store_key, kind, *version)?;
        if !head.exists() {
            // A collection that one write creates and empties is never stored.
            self.touch_watched(target, store_key);
            self.note_change(target, store_key, NewValue::Delete, *version)?;
        }
        Ok(())
    }

    pub(super) fn close(
        &mut self,
        target: &TargetBucket,
        opened: impl IntoIterator<Item = Opened>,
    ) -> Result<(), StoreError> {
        for Opened { store_key, head, unused, is_new, old_expiry_ms, old_sweep_ms, expiry_ms, version, .. } in opened {
            let sweep_ms = head.sweep_ms.filter(|_| head.exists());
            let mut heap = self.heap(target.data_version);
            let collections = (heap.collections + u64::from(is_new)).saturating_sub((!head.exists()).into());
            let value = head.exists().then(|| self.pages(target.data_version).store(head, &mut heap.last_id));
            let record = value
                .transpose()?
                .map(|value| ValueRecord { is_head: true, ..ValueRecord::plain(version, expiry_ms, value) });
            self.remove_sweep(target, &store_key, old_sweep_ms, old_expiry_ms);
            self.store_value(target, store_key.clone(), old_expiry_ms, record.as_ref(), Lineage::first(version));
            self.add_sweep(target, &store_key[target.data.len()..], sweep_ms);
            self.put_heap(target.data_version, Heap { collections, ..heap }, &unused);
        }
        Ok(())
    }
}

/// Returns the key of an operation that a round can have.
pub(super) fn key_of(op: &BatchOp) -> Option<&Key> {
    use BatchOp::{Delete, Expire, Put, Replace};
    match op {
        Put { key, .. } | Replace { key, .. } | Delete { key } | Expire { key, .. } => Some(key),
        _ => None,
    }
}
