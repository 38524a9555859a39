//! Stores a very large value in parts, apart from the other keys.
//!
//! A block of a table has whole values, and each search that ends in it reads all of it. So one value of
//! many megabytes would slow every read of the keys around it, and of the missing keys before it.
//!
//! ```text
//! key                                   the stub: MARK | length u64
//! PREFIX | 'k' | hash of the key        parts u32 | key, so that a start finds the large values
//! PREFIX | 'p' | hash of the key | n    part n of the value
//! ```
//! Core has no such key, and no value that begins like a stub. Any other value that does is stored in parts, too.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use drey_core::store::{StoreError, Visit, WriteSet};
use xxhash_rust::xxh3::xxh3_128;

/// Data before format 17 has no larger value, so earlier versions can still read a store with only that.
const WHOLE_BYTES_MAX: usize = 7 << 19;
const PART_BYTES: usize = 32 << 10;
const PREFIX: &[u8] = b"\xff\xff\xff\xffparts";
const MARK: &[u8] = b"\xff\xff\xff\xffvalue in parts";

/// The records of a handle or a view, as they are stored.
pub(super) trait Records {
    fn scan_stored(&self, start: &[u8], end: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), StoreError>;

    /// Returns the value that a stored one stands for.
    fn whole(&self, key: &[u8], stored: Option<Bytes>) -> Result<Option<Bytes>, StoreError> {
        match stored {
            Some(stub) if is_stub(&stub) => self.join(key, &stub).map(Some),
            stored => Ok(stored),
        }
    }

    fn join(&self, key: &[u8], stub: &[u8]) -> Result<Bytes, StoreError> {
        let damaged = || StoreError::Damaged(format!("a part of the value of \"{}\" is missing", key.escape_ascii()));
        let len = len_in_stub(stub).ok_or_else(damaged)?;
        let (mut value, hash) = (Vec::new(), xxh3_128(key));
        value.try_reserve_exact(len).map_err(|error| StoreError::Failed(error.to_string()))?;
        self.scan_stored(&part_key(hash, 0), &part_key(hash, len.div_ceil(PART_BYTES)), false, &mut |_, part| {
            value.extend_from_slice(part);
            ControlFlow::Continue(())
        })?;
        if value.len() == len { Ok(value.into()) } else { Err(damaged()) }
    }

    /// Visits keys with their whole values.
    fn scan_whole(&self, start: &[u8], end: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), StoreError> {
        let (may_have_parts, mut outcome) = (end > PREFIX, Ok(()));
        self.scan_stored(start, end, reverse, &mut |key, stored| match stored {
            _ if may_have_parts && is_reserved(key) => ControlFlow::Continue(()),
            stub if is_stub(stub) => match self.join(key, stub) {
                Ok(value) => visit(key, &value),
                Err(error) => {
                    outcome = Err(error);
                    ControlFlow::Break(())
                }
            },
            value => visit(key, value),
        })?;
        outcome
    }
}

#[inline]
pub(super) fn is_stub(stored: &[u8]) -> bool {
    stored.starts_with(MARK)
}

/// Returns the length of the value that a stored one stands for.
pub(super) fn whole_len(stored: &[u8]) -> usize {
    len_in_stub(stored).unwrap_or(stored.len())
}

fn len_in_stub(stored: &[u8]) -> Option<usize> {
    Some(u64::from_le_bytes(stored.strip_prefix(MARK)?.try_into().ok()?) as usize)
}

pub(super) fn is_reserved(key: &[u8]) -> bool {
    key.starts_with(PREFIX)
}

fn part_key(hash: u128, part: usize) -> Bytes {
    [PREFIX, b"p", &hash.to_be_bytes(), &(part as u32).to_be_bytes()].concat().into()
}

/// The keys with large values, each with the number of its parts. A write removes these without a read.
#[derive(Default)]
pub(super) struct LargeValues(BTreeMap<Bytes, usize>);

impl LargeValues {
    pub(super) fn load(records: &impl Records) -> Result<LargeValues, StoreError> {
        let (mut keys, mut large) = (Vec::new(), LargeValues::default());
        records.scan_stored(&[PREFIX, b"k"].concat(), &[PREFIX, b"l"].concat(), false, &mut |_, listed| {
            keys.push(Bytes::copy_from_slice(listed));
            ControlFlow::Continue(())
        })?;
        for listed in keys {
            let damaged = || StoreError::Damaged("the list of large values has a bad entry".to_owned());
            let parts = u32::from_le_bytes(*listed.first_chunk().ok_or_else(damaged)?);
            large.0.insert(listed.slice(size_of::<u32>()..), parts as usize);
        }
        Ok(large)
    }

    /// Turns changes of values into those of records.
    pub(super) fn split(&mut self, writes: &mut WriteSet) {
        let mut records = Vec::new();
        for (key, change) in &mut writes.changes {
            let value = change.take_if(|value| value.len() > WHOLE_BYTES_MAX || is_stub(value));
            let former_parts = self.0.remove(key).unwrap_or(0);
            if value.is_none() && former_parts == 0 {
                continue;
            }
            let (hash, parts) = (xxh3_128(key), value.as_ref().map_or(0, |value| value.len().div_ceil(PART_BYTES)));
            let listed = value.as_ref().map(|_| [&(parts as u32).to_le_bytes(), &key[..]].concat().into());
            records.push(([PREFIX, b"k", &hash.to_be_bytes()].concat().into(), listed));
            records.extend((parts..former_parts).map(|part| (part_key(hash, part), None)));
            if let Some(value) = value {
                let of_part = |(part, bytes)| (part_key(hash, part), Some(value.slice_ref(bytes)));
                records.extend(value.chunks(PART_BYTES).enumerate().map(of_part));
                *change = Some([MARK, &(value.len() as u64).to_le_bytes()].concat().into());
                self.0.insert(Bytes::copy_from_slice(key), parts);
            }
        }
        writes.changes.extend(records);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use drey_core::store::{Read, Store};

    use super::*;
    use crate::store::{LsmOptions, LsmStore};

    fn set(store: &mut LsmStore, value: Option<&Bytes>) {
        store.write(WriteSet { changes: [("key".into(), value.cloned())].into() }).unwrap();
    }

    fn count_records(store: &LsmStore) -> usize {
        let mut count = 0;
        let mut visit = |_: &[u8], _: &[u8]| {
            count += 1;
            ControlFlow::Continue(())
        };
        store.scan_stored(b"", &[0xff; 9], false, &mut visit).unwrap();
        count
    }

    #[test]
    fn the_parts_come_and_go_with_their_value_also_after_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let open = || LsmStore::open(directory.path(), LsmOptions::default()).unwrap();
        let large: Bytes = (0..2 * WHOLE_BYTES_MAX + 1).map(|at| (at % 251) as u8).collect();
        let values = [large.clone(), large.slice(WHOLE_BYTES_MAX..), MARK.into(), large.slice(..9), large];
        let mut store = open();
        for (value, parts) in values.iter().zip([225, 113, 1, 0, 225]) {
            let (view, former) = (store.view(), store.get(b"key").unwrap());
            set(&mut store, Some(value));
            assert!(view.get(b"key").unwrap() == former && store.view().get(b"key").unwrap().as_ref() == Some(value));
            assert_eq!(count_records(&store), if parts == 0 { 1 } else { 2 + parts });
            store.persist().unwrap();
            drop((view, store));
            store = open();
            let mut found = Vec::new();
            let mut visit = |key, value| {
                found.push((key, value));
                ControlFlow::Continue(())
            };
            store.scan(b"", &[0xff; 9], true, &mut visit).unwrap();
            assert!(found == [("key".into(), value.clone())]);
        }
        set(&mut store, None);
        assert_eq!(count_records(&store), 0);
    }
}
