//! The undo log: a stack of records with the values that spilled changes have replaced.
//!
//! ```text
//! record  count u32 | count x (key | optional value), as `codec` describes
//! ```
//! Each batch of a spill pushes one record, and each batch of a rollback pops one. So after a crash
//! behind any batch, the stack leads back to the last commit. The first batch also replaces the
//! meta record by a mark that no version can decode, so that none takes half an entry for a state.
//! The commit writes the meta record and removes the stack, in one batch.
//!
//! A *scratch record* has bytes that the applier needs later. They are the former value of the record's own key, so
//! a rollback restores nothing, and they disappear with the stack.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::Bytes;
use drey_types::GroupId;
use drey_types::codec::{Codec, DecodeError, SPARE_BYTES, codec};
use drey_types::knobs::Knob;
use drey_types::store::{Detail, Outline, Read, Store, StoreError, WriteSet};

use super::{PendingWrites, SortedReads, change_bytes};
use crate::keys;
use crate::record::{META_WHILE_SPILLED, damaged};

/// About the size of a batch, with its record.
const BATCH_BYTES: usize = 1 << 20;

/// What a [`Store`] of any type offers to the applier.
pub trait Writable: Read {
    fn write_batch(&mut self, batch: WriteSet) -> Result<(), StoreError>;
}

impl<S: Store> Writable for S {
    fn write_batch(&mut self, batch: WriteSet) -> Result<(), StoreError> {
        self.write(batch)
    }
}

/// Sees each batch before the store has it.
pub(super) type Observer<'a> = &'a mut dyn FnMut(&dyn Read, &WriteSet) -> Result<(), StoreError>;

/// The value of a key before a spill.
struct Former {
    key: Bytes,
    value: Option<Bytes>,
}

codec! { struct Former { key, value } }

/// A store with the undo log of one group.
pub(crate) struct UndoLog<'a> {
    store: &'a mut dyn Writable,
    group: GroupId,
    /// The number of records.
    len: u64,
    /// The last scratch records, which wait to share a batch.
    scratch: PendingWrites,
}

impl<'a> UndoLog<'a> {
    /// Returns the log of a group that has no spilled changes.
    pub(crate) fn empty(store: &'a mut dyn Writable, group: GroupId) -> UndoLog<'a> {
        UndoLog { store, group, len: 0, scratch: PendingWrites::default() }
    }

    /// Takes back the spilled changes that a crash has left.
    pub(crate) fn recover(store: &mut dyn Writable, group: GroupId) -> Result<(), StoreError> {
        let meta_key = keys::meta(group);
        if store.get(&meta_key)?.as_deref() != Some(META_WHILE_SPILLED) {
            return Ok(());
        }
        let (start, end) = keys::undo_range(group);
        let mut last = None;
        store.scan_borrowed(&start, &end, true, &mut |key, _| {
            last = keys::take_number(&key[start.len()..]).map(|(number, _)| number);
            ControlFlow::Break(())
        })?;
        let last = last.ok_or_else(|| damaged(&meta_key, DecodeError::Malformed("its undo log is missing")))?;
        UndoLog { len: last.saturating_add(1), ..UndoLog::empty(store, group) }.roll_back_to(0, &mut |_, _| Ok(()))
    }

    /// Returns the keys that one record restores.
    pub(crate) fn keys(reader: &dyn Read, group: GroupId, number: u64) -> Result<Vec<Bytes>, StoreError> {
        let own = keys::undo(group, number);
        Ok(read_record(reader, &own)?.into_iter().map(|former| former.key).filter(|key| *key != own).collect())
    }

    pub(super) fn reader(&self) -> &dyn Read {
        self.store
    }

    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// Writes changes so that they can be taken back.
    pub(super) fn spill(&mut self, writes: WriteSet, observe: Observer) -> Result<(), StoreError> {
        self.spill_or_defer(writes, &mut |_| false, observe)
    }

    /// Like [`UndoLog::spill`]. Before it loads a large value only to take its deletion back, it offers the key to
    /// `defer`. If that returns true, the deletion is left to the caller.
    pub(super) fn spill_or_defer(
        &mut self,
        writes: WriteSet,
        defer: &mut dyn FnMut(&Bytes) -> bool,
        observe: Observer,
    ) -> Result<(), StoreError> {
        self.flush_scratch(observe)?;
        let mark = (self.len == 0).then(|| (keys::meta(self.group), Some(Bytes::from_static(META_WHILE_SPILLED))));
        let mut changes: VecDeque<_> = mark.into_iter().chain(writes.changes).collect();
        let mut reads = SortedReads::of(Detail::Outlines);
        while !changes.is_empty() {
            let mut batch = WriteSet::default();
            let mut record = Vec::new();
            let mut bytes = 0;
            while bytes < BATCH_BYTES && !changes.is_empty() {
                let former = reads.next(self.store, changes.iter().map(|(key, _)| key))?;
                let (key, change) = changes.pop_front().expect("it was read");
                let value = if former.as_ref().is_none_or(Outline::is_whole) {
                    former.map(|whole| whole.start)
                } else if change.is_none() && defer(&key) {
                    continue;
                } else {
                    self.store.get(&key)?
                };
                bytes += change_bytes(key.len(), change.as_ref()) + change_bytes(key.len(), value.as_ref());
                record.push(Former { key: key.clone(), value });
                batch.changes.insert(key, change);
            }
            if record.is_empty() {
                break;
            }
            batch.changes.insert(keys::undo(self.group, self.len), Some(encode_record(record)));
            self.write(batch, observe)?;
            self.len += 1;
        }
        Ok(())
    }

    /// Pushes a scratch record, or replaces a former one. Returns its number.
    pub(super) fn write_scratch(
        &mut self,
        bytes: Bytes,
        former: Option<u64>,
        observe: Observer,
    ) -> Result<u64, StoreError> {
        if self.len == 0 {
            // A start looks for the stack only if the meta record has the mark.
            self.spill(WriteSet::default(), observe)?;
        }
        let number = former.unwrap_or(self.len);
        assert!(former < Some(self.len), "a rollback ends the command that has the record");
        let key = keys::undo(self.group, number);
        self.scratch.insert(key.clone(), Some(encode_record(vec![Former { key, value: Some(bytes) }])));
        self.len = self.len.max(number + 1);
        if self.scratch.bytes() >= Knob::PendingBytes.or(BATCH_BYTES) {
            self.flush_scratch(observe)?;
        }
        Ok(number)
    }

    pub(super) fn read_scratch(&self, number: u64) -> Result<Bytes, StoreError> {
        let key = keys::undo(self.group, number);
        let mut record = match self.scratch.get(&key) {
            Some(waiting) => decode_record(&key, waiting.clone())?,
            None => read_record(self.store, &key)?,
        };
        record
            .pop()
            .and_then(|former| former.value)
            .ok_or_else(|| damaged(&key, DecodeError::Malformed("it has no bytes")))
    }

    /// The stack in the store must have no gap, so this precedes each other change of it.
    fn flush_scratch(&mut self, observe: Observer) -> Result<(), StoreError> {
        let batch = self.scratch.take();
        if batch.changes.is_empty() { Ok(()) } else { self.write(batch, observe) }
    }

    /// Takes back all changes since the log had this length.
    pub(super) fn roll_back_to(&mut self, len: u64, observe: Observer) -> Result<(), StoreError> {
        self.flush_scratch(observe)?;
        while self.len > len {
            let key = keys::undo(self.group, self.len - 1);
            let record = read_record(self.store, &key)?;
            // A small part of the record would keep all of it in the store's memory.
            let copy = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
            let restored = record.into_iter().map(|Former { key, value }| (copy(key), value.map(copy)));
            self.write(WriteSet { changes: restored.chain([(key, None)]).collect() }, observe)?;
            self.len -= 1;
        }
        Ok(())
    }

    /// Writes the last changes, which include the meta record, and ends the log.
    pub(super) fn commit(&mut self, mut batch: WriteSet, observe: Observer) -> Result<(), StoreError> {
        self.scratch.take();
        let records = 0..std::mem::take(&mut self.len);
        batch.changes.extend(records.map(|number| (keys::undo(self.group, number), None)));
        self.write(batch, observe)
    }

    fn write(&mut self, batch: WriteSet, observe: Observer) -> Result<(), StoreError> {
        observe(self.store, &batch)?;
        self.store.write_batch(batch)
    }
}

fn read_record(reader: &dyn Read, key: &[u8]) -> Result<Vec<Former>, StoreError> {
    decode_record(key, reader.get(key)?)
}

fn encode_record(record: Vec<Former>) -> Bytes {
    // The store counts the length of a value, and not the capacity of its buffer.
    let mut encoded = Vec::with_capacity(record.encoded_len() + SPARE_BYTES);
    record.put(&mut encoded);
    encoded.into()
}

fn decode_record(key: &[u8], stored: Option<Bytes>) -> Result<Vec<Former>, StoreError> {
    let record = stored.ok_or(DecodeError::Malformed("it is missing"));
    record.and_then(Codec::from_bytes).map_err(|error| damaged(key, error))
}
