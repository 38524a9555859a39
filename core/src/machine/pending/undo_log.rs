//! The undo log: a stack of records with the values that spilled changes have replaced.
//!
//! ```text
//! record  count u32 | count x (key | optional value), as `codec` describes
//! ```
//! Each batch of a spill pushes one record, and each batch of a rollback pops one. So after a crash
//! behind any batch, the stack leads back to the last commit. The first batch also replaces the
//! meta record by a mark that no version can decode, so that none takes half an entry for a state.
//! The commit writes the meta record and removes the stack, in one batch.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::{SortedReads, change_bytes};
use crate::codec::{Codec, DecodeError, SPARE_BYTES, codec};
use crate::machine::keys;
use crate::machine::record::{META_WHILE_SPILLED, damaged};
use crate::store::{Read, Store, StoreError, WriteSet};
use crate::types::GroupId;

/// About the size of a batch, with its record.
const BATCH_BYTES: usize = 1 << 20;

/// What a [`Store`] of any type offers to the applier.
pub(crate) trait Writable: Read {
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
pub(in crate::machine) struct UndoLog<'a> {
    store: &'a mut dyn Writable,
    group: GroupId,
    /// The number of records.
    len: u64,
}

impl<'a> UndoLog<'a> {
    /// Returns the log of a group that has no spilled changes.
    pub(crate) fn empty(store: &'a mut dyn Writable, group: GroupId) -> UndoLog<'a> {
        UndoLog { store, group, len: 0 }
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
        let last = last.ok_or_else(|| damaged(&meta_key, DecodeError("its undo log is missing")))?;
        UndoLog { store, group, len: last.saturating_add(1) }.roll_back_to(0, &mut |_, _| Ok(()))
    }

    /// Returns the keys that one record restores.
    pub(crate) fn keys(reader: &dyn Read, group: GroupId, number: u64) -> Result<Vec<Bytes>, StoreError> {
        Ok(read_record(reader, &keys::undo(group, number))?.into_iter().map(|former| former.key).collect())
    }

    pub(super) fn reader(&self) -> &dyn Read {
        self.store
    }

    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// Writes changes so that they can be taken back.
    pub(super) fn spill(&mut self, writes: WriteSet, observe: Observer) -> Result<(), StoreError> {
        let mark = (self.len == 0).then(|| (keys::meta(self.group), Some(Bytes::from_static(META_WHILE_SPILLED))));
        let mut changes: VecDeque<_> = mark.into_iter().chain(writes.changes).collect();
        let mut reads = SortedReads::default();
        while !changes.is_empty() {
            let mut batch = WriteSet::default();
            let mut record = Vec::new();
            let mut bytes = 0;
            while bytes < BATCH_BYTES && !changes.is_empty() {
                let value = reads.next(self.store, changes.iter().map(|(key, _)| key))?;
                let (key, change) = changes.pop_front().expect("it was read");
                bytes += change_bytes(key.len(), change.as_ref()) + change_bytes(key.len(), value.as_ref());
                record.push(Former { key: key.clone(), value });
                batch.changes.insert(key, change);
            }
            // The store counts the length of a value, and not the capacity of its buffer.
            let mut encoded = Vec::with_capacity(record.encoded_len() + SPARE_BYTES);
            record.put(&mut encoded);
            drop(record);
            batch.changes.insert(keys::undo(self.group, self.len), Some(encoded.into()));
            self.write(batch, observe)?;
            self.len += 1;
        }
        Ok(())
    }

    /// Takes back all changes since the log had this length.
    pub(super) fn roll_back_to(&mut self, len: u64, observe: Observer) -> Result<(), StoreError> {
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
    let record = reader.get(key)?.ok_or(DecodeError("it is missing"));
    record.and_then(Codec::from_bytes).map_err(|error| damaged(key, error))
}
