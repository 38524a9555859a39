//! The [collections](drey_types::collection) of buckets in the store.
//!
//! A bucket with collections has a *heap*. Behind its prefix, there are:
//! ```text
//! nothing       the heap's own record
//! 'g' | number  garbage: pages that no collection uses, as a stack of lists
//! 'p' | id      a page
//! ```
//! Each entry of the log removes some garbage, so replicas agree on all of this.

mod check;
pub mod deletions;
mod edited_pages;
mod edits;
mod garbage;
mod logged_round;
mod prepared;
mod scan;
mod sweeps;

use bytes::Bytes;
use drey_types::Version;
use drey_types::codec::{Codec, codec};
use drey_types::codec::{Cursor, DecodeError};
use drey_types::collection::Pages;
use drey_types::collection::head::Head;
use drey_types::collection::page::{self, Page, Subtree};
use drey_types::error::failure::Failure;
use drey_types::store::{Read, StoreError};

use crate::keys::{DataPrefix, take_number};
use crate::record::{ValueRecord, damaged};
use crate::state::Machine;
pub(super) use edits::OpenCollections;
pub(super) use prepared::Prepared;
pub use scan::{ElementScan, visit_parts};
pub(super) use sweeps::DueHashes;

const GARBAGE: u8 = b'g';
const PAGE: u8 = b'p';

/// It exists while its bucket has collections or garbage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Heap {
    pub collections: u64,
    last_id: u64,
    /// The number of lists of garbage.
    pub garbage: u64,
}

codec! { struct Heap { collections, last_id, garbage } }

/// The pages of a heap.
#[derive(Clone, Copy)]
pub struct StoredPages<'a> {
    pub reader: &'a dyn Read,
    pub heap: DataPrefix,
}

impl DataPrefix {
    /// Returns the key of a page of this heap.
    pub fn page(&self, id: u64) -> Bytes {
        self.numbered(PAGE, id)
    }
}

impl Pages for StoredPages<'_> {
    fn read(&self, id: u64) -> Result<Bytes, Failure> {
        Ok(self
            .reader
            .get(&self.heap.page(id))?
            .ok_or_else(|| page::damaged(id, DecodeError::Malformed("it is missing")))?)
    }
}

impl ValueRecord {
    /// Returns the head that this value of `key` is.
    pub fn head(&self, key: &[u8]) -> Result<Option<Head>, StoreError> {
        self.is_head.then(|| Head::decode(self.value.clone()).map_err(|error| damaged(key, error))).transpose()
    }
}

impl Machine {
    /// Returns the former heap.
    pub(super) fn set_heap(&mut self, data_version: Version, heap: Option<Heap>) -> Option<Heap> {
        match heap {
            Some(heap) => self.heaps.insert(data_version, heap),
            None => self.heaps.remove(&data_version),
        }
    }

    pub(super) fn load_heaps(&mut self, reader: &dyn Read) -> Result<(), StoreError> {
        self.heaps.clear();
        self.forget_prepared();
        for data_version in self.buckets.records.values().map(|bucket| bucket.data_version()) {
            let key = self.generation().heap(data_version).key(&[]);
            if let Some(record) = reader.get(&key)? {
                self.heaps.insert(data_version, Heap::from_bytes(record).map_err(|error| damaged(&key, error))?);
            }
        }
        Ok(())
    }
}

/// Checks a record of a snapshot. `key` is the part behind the prefix of the heap.
pub fn check_heap_record(key: &[u8], mut value: Bytes) -> Result<(), DecodeError> {
    match key.split_first().map(|(kind, number)| (*kind, take_number(number))) {
        None if Heap::from_bytes(value.clone())
            .is_ok_and(|heap| (heap.collections | heap.last_id | heap.garbage) >> 62 == 0) =>
        {
            Ok(())
        }
        Some((GARBAGE, Some((_, [])))) => Vec::<Subtree>::from_bytes(value).map(drop),
        Some((PAGE, Some((_, [])))) => Page::take(&mut value).and_then(|_| Cursor::new(value).finish()),
        _ => Err(DecodeError::Malformed("a bad record of a collection")),
    }
}
