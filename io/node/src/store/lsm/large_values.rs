//! Stores a very large value in parts, apart from the other keys.
//!
//! A block of a table has whole values, and each search that ends in it reads all of it. So one value of
//! many megabytes would slow every read of the keys around it, and of the missing keys before it.
//!
//! ```text
//! key                                   the stub: MARK | length u64 | header of the value, since format 19
//! PREFIX | 'k' | hash of the key        parts u32 | key, so that a start finds the large values
//! PREFIX | 'p' | hash of the key | n    part n of the value
//! ```
//! Core has no such key, and no value that begins like a stub. Any other value that does is stored in parts, too.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use drey_core::format::FORMAT_WITH_OUTLINES;
use drey_core::machine::outlines::header_len;
use drey_core::store::outline::{Detail, Outline, VisitOutline};
use drey_core::store::{StoreError, Visit, WriteSet};
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_128;

/// Data before format 17 has no larger value, so earlier versions can still read a store with only that.
const WHOLE_BYTES_MAX: usize = 7 << 19;
const PART_BYTES: usize = 32 << 10;
const PREFIX: &[u8] = b"\xff\xff\xff\xffparts";
const MARK: &[u8] = b"\xff\xff\xff\xffvalue in parts";

/// The records of a handle or a view, as they are stored.
pub(super) trait Records {
    /// With [`Detail::Outlines`], any large value may be a stub.
    fn scan_stored(
        &self,
        range: (&[u8], &[u8]),
        reverse: bool,
        detail: Detail,
        visit: Visit<'_>,
    ) -> Result<(), StoreError>;

    /// Returns the outline of the value that a stored one stands for.
    fn outline(&self, key: &[u8], stored: Option<Bytes>) -> Result<Option<Outline>, StoreError> {
        match stored.as_ref().and_then(|stored| Some((stored, outline_in_stub(stored)?))) {
            Some((stub, Outline { start, len })) => Ok(Some(Outline { start: stub.slice_ref(start), len })),
            None => Ok(self.whole(key, stored)?.map(Outline::whole)),
        }
    }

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
        let end = part_key(hash, len.div_ceil(PART_BYTES));
        self.scan_stored((&part_key(hash, 0), &end), false, Detail::Values, &mut |_, part| {
            value.extend_from_slice(part);
            ControlFlow::Continue(())
        })?;
        if value.len() == len { Ok(value.into()) } else { Err(damaged()) }
    }

    /// Visits keys with their whole values.
    fn scan_whole(&self, start: &[u8], end: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), StoreError> {
        self.scan_in((start, end), reverse, Detail::Values, &mut |key, whole| visit(key, whole.start))
    }

    /// Visits keys with at least so much of their values.
    #[inline]
    fn scan_in(
        &self,
        range: (&[u8], &[u8]),
        reverse: bool,
        detail: Detail,
        visit: VisitOutline<'_>,
    ) -> Result<(), StoreError> {
        let may_have_parts = range.1 > PREFIX;
        let mut outcome = Ok(());
        self.scan_stored(range, reverse, detail, &mut |key, stored| {
            if may_have_parts && is_reserved(key) {
                return ControlFlow::Continue(());
            }
            if !is_stub(stored) {
                return visit(key, Outline::whole(stored));
            }
            if let (Detail::Outlines, Some(outline)) = (detail, outline_in_stub(stored)) {
                return visit(key, outline);
            }
            match self.join(key, stored) {
                Ok(value) => visit(key, Outline::whole(&value)),
                Err(error) => {
                    outcome = Err(error);
                    ControlFlow::Break(())
                }
            }
        })?;
        outcome
    }
}

/// Returns the stub of a value with this outline.
pub(super) fn stub_of(Outline { start, len }: Outline<&[u8]>) -> SmallVec<u8, 96> {
    let mut stub = SmallVec::from(MARK);
    stub.extend((len as u64).to_le_bytes());
    stub.extend(start);
    stub
}

/// Returns the outline that a stub has, unless it is of an earlier format.
fn outline_in_stub(stored: &[u8]) -> Option<Outline<&[u8]>> {
    let start = stored.strip_prefix(MARK)?.get(size_of::<u64>()..)?;
    if start.is_empty() { None } else { Some(Outline { start, len: len_in_stub(stored)? }) }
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
    Some(u64::from_le_bytes(*stored.strip_prefix(MARK)?.first_chunk()?) as usize)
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
        records.scan_stored(
            (&[PREFIX, b"k"].concat(), &[PREFIX, b"l"].concat()),
            false,
            Detail::Values,
            &mut |_, listed| {
                keys.push(Bytes::copy_from_slice(listed));
                ControlFlow::Continue(())
            },
        )?;
        for listed in keys {
            let damaged = || StoreError::Damaged("the list of large values has a bad entry".to_owned());
            let parts = u32::from_le_bytes(*listed.first_chunk().ok_or_else(damaged)?);
            large.0.insert(listed.slice(size_of::<u32>()..), parts as usize);
        }
        Ok(large)
    }

    /// Returns about the memory that the keys take.
    pub(super) fn memory_bytes(&self) -> usize {
        self.0.keys().map(|key| 2 * size_of::<(Bytes, usize)>() + key.len()).sum()
    }

    /// Turns changes of values into those of records, which all programs for `format` can read.
    pub(super) fn split(&mut self, writes: &mut WriteSet, format: u16) {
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
                let header = if format >= FORMAT_WITH_OUTLINES { header_len(key, &value) } else { 0 };
                *change = Some(Bytes::copy_from_slice(&stub_of(Outline { start: &value[..header], len: value.len() })));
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
        store.scan_stored((b"", &[0xff; 9]), false, Detail::Values, &mut visit).unwrap();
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
