//! Reads many keys that are in ascending order.
//!
//! A get searches each layer of a store, and a large write has more keys than the caches. Neighboring keys
//! are several times cheaper in one scan.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::Bytes;
use drey_types::knobs::Knob;
use drey_types::store::{Detail, Outline, Read, StoreError};

use crate::keys::numbered_prefix;

/// Fewer keys are not worth the start of a scan.
const SCANNED_KEYS_MIN: usize = 64;
const SCANNED_KEYS_MAX: usize = 2_000;
/// A scan ends after values of this size.
const SCANNED_BYTES_MAX: usize = 512 << 10;
/// A scan ends when it has passed more than so many other records for each key that it has answered.
const OTHERS_PER_KEY_MAX: usize = 4;

/// The values of the next keys. None of these keys may change until it is read.
pub(crate) struct SortedReads {
    detail: Detail,
    ahead: VecDeque<Option<Outline>>,
    /// The number of keys after these that need gets, because they are few or far apart.
    gets: usize,
}

impl SortedReads {
    pub(crate) fn of(detail: Detail) -> SortedReads {
        SortedReads { detail, ahead: VecDeque::new(), gets: 0 }
    }

    /// Returns the value of the first key. The next call must have the others.
    pub(crate) fn next<'k>(
        &mut self,
        reader: &dyn Read,
        mut keys: impl Iterator<Item = &'k Bytes>,
    ) -> Result<Option<Outline>, StoreError> {
        let first = keys.next().expect("there is a key");
        if self.ahead.is_empty() && self.gets == 0 {
            let prefix = numbered_prefix(first);
            let neighbors = keys.take_while(|key| prefix.is_some_and(|prefix| key.starts_with(prefix)));
            self.read_ahead(reader, &[first].into_iter().chain(neighbors).take(SCANNED_KEYS_MAX).collect::<Vec<_>>())?;
        }
        if let Some(value) = self.ahead.pop_front() {
            return Ok(value);
        }
        self.gets -= 1;
        self.detail.get(reader, first)
    }

    fn read_ahead(&mut self, reader: &dyn Read, keys: &[&Bytes]) -> Result<(), StoreError> {
        let keys_min = Knob::ScannedKeys.or(SCANNED_KEYS_MIN);
        if keys.len() < keys_min {
            self.gets = keys.len();
            return Ok(());
        }
        let end = [&keys[keys.len() - 1][..], &[0]].concat();
        let (mut bytes, mut others, mut has_ended_early) = (0, 0, false);
        self.detail.scan(reader, (keys[0], &end), false, &mut |key, Outline { start, len }| {
            while keys[self.ahead.len()][..] < *key {
                self.ahead.push_back(None);
            }
            bytes += start.len();
            if keys[self.ahead.len()][..] == *key {
                self.ahead.push_back(Some(Outline { start: Bytes::copy_from_slice(start), len }));
            } else {
                others += 1;
            }
            has_ended_early = bytes > SCANNED_BYTES_MAX || others > OTHERS_PER_KEY_MAX * (keys_min + self.ahead.len());
            if has_ended_early { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        if !has_ended_early {
            self.ahead.resize(keys.len(), None);
        } else if self.ahead.len() < keys_min || bytes <= SCANNED_BYTES_MAX {
            self.gets = keys.len() - self.ahead.len();
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::cell::Cell;

    use proptest::prelude::*;

    use super::*;
    use crate::keys::Generation;
    use drey_types::store::{MemoryStore, Store, WriteSet};
    use drey_types::{GroupId, Version};

    /// Counts the gets, and the records of scans.
    struct Counting(MemoryStore, Cell<usize>, Cell<usize>);

    impl Read for Counting {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
            self.1.update(|gets| gets + 1);
            self.0.get(key)
        }

        fn scan(
            &self,
            start: &[u8],
            end: &[u8],
            reverse: bool,
            visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
        ) -> Result<(), StoreError> {
            self.0.scan(start, end, reverse, &mut |key, value| {
                self.2.update(|records| records + 1);
                visit(key, value)
            })
        }
    }

    /// Reads every `asked`th of 9,000 keys in three buckets, which have every `stored`th. Returns the counts.
    fn read(asked: usize, stored: usize, value_bytes: usize) -> (usize, usize) {
        let key = |at: u64| Generation::new(GroupId(1), 0).data(Version(at / 3_000)).key(&at.to_be_bytes());
        let pairs = (0..9_000).step_by(stored).map(|at| (key(at), Some(vec![at as u8; value_bytes].into())));
        let mut store = Counting(MemoryStore::default(), Cell::new(0), Cell::new(0));
        store.0.write(WriteSet { changes: pairs.collect() }).unwrap();
        let keys: Vec<Bytes> = (1..9_000).step_by(asked).map(key).collect();
        let mut reads = SortedReads::of(Detail::Values);
        for at in 0..keys.len() {
            assert_eq!(
                reads.next(&store, keys[at..].iter()).unwrap(),
                store.0.get(&keys[at]).unwrap().map(Outline::whole)
            );
        }
        (store.1.get(), store.2.get())
    }

    #[test]
    fn neighbors_need_no_gets_and_distant_keys_only_short_scans() {
        assert_eq!(read(1, 1, 10), (0, 8_999));
        let (gets, records) = read(40, 1, 10);
        assert!(gets > 190 && records < 1_000, "{gets} gets, {records} records");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]
        #[test]
        fn each_key_gets_its_value(asked in 1..12_usize, stored in 1..12_usize, value_bytes in 0..12_000_usize) {
            read(asked, stored, value_bytes);
        }
    }
}
