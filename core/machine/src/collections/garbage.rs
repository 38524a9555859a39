//! Removes the pages that no collection uses, in bounded steps. It follows their links, so it never
//! scans over deleted records.

use bytes::Bytes;
use drey_types::Version;
use drey_types::codec::Codec;
use drey_types::collection::page::{Page, Subtree};
use drey_types::error::failure::Failure;
use drey_types::knobs::Knob;
use drey_types::mutation::{Mutation, is_on};
use drey_types::store::StoreError;

use super::{GARBAGE, Heap};
use crate::applier::{Applier, TargetBucket};
use crate::deletions::Deleted;
use crate::outlines::KeyOutline;
use crate::record::damaged;

/// The length of a list of garbage.
const LIST_MAX: usize = 128;

impl Applier<'_> {
    pub(crate) fn heap(&self, data_version: Version) -> Heap {
        self.machine.heaps.get(&data_version).copied().unwrap_or_default()
    }

    /// Stores a heap, with more garbage.
    pub(super) fn put_heap(&mut self, data_version: Version, mut heap: Heap, unused: &[Subtree]) {
        let prefix = self.machine.generation().heap(data_version);
        for list in unused.chunks(Knob::GarbageListPages.or(LIST_MAX)) {
            heap.garbage += 1;
            self.put_record(prefix.numbered(GARBAGE, heap.garbage), Some(list.to_vec().to_bytes()));
        }
        let heap = (heap.collections + heap.garbage > 0).then_some(heap);
        if self.machine.set_heap(data_version, heap) != heap {
            self.put_record(prefix.key(&[]), heap.map(|heap| heap.to_bytes()));
        }
    }

    /// Makes garbage of the collection at a key, if there is one. The caller replaces its head.
    pub(crate) fn release(&mut self, target: &TargetBucket, store_key: &Bytes) -> Result<(), StoreError> {
        let heap = self.heap(target.data_version);
        if heap.collections > 0
            && KeyOutline::read(self, store_key)?.is_some_and(|outline| outline.header.is_head)
            && let Some(record) = self.find_value(store_key)?
            && let Some(head) = record.head(store_key)?
        {
            let unused = if is_on(Mutation::ReplacedCollectionStays) { Vec::new() } else { head.subtrees() };
            self.put_heap(target.data_version, Heap { collections: heap.collections - 1, ..heap }, &unused);
            self.remove_sweep(target, store_key, head.sweep_ms, record.expiry_ms);
            self.note_deletion(target, Deleted::Collection(&store_key[target.data.len()..], head.kind));
        }
        Ok(())
    }

    /// Removes at most `left` pages.
    pub(crate) fn remove_garbage(&mut self, mut left: usize) -> Result<(), StoreError> {
        while left > 0
            && let Some((&data_version, &heap)) = self.machine.heaps.iter().find(|(_, heap)| heap.garbage > 0)
        {
            let prefix = self.machine.generation().heap(data_version);
            let key = prefix.numbered(GARBAGE, heap.garbage);
            let mut unused = Vec::<Subtree>::from_bytes(self.find_kept(&key)?).map_err(|error| damaged(&key, error))?;
            self.put_record(key, None);
            while left > 0
                && let Some(Subtree { id, has_links }) = unused.pop()
            {
                if has_links && let Ok(page) = Failure::split(Page::load(&self.pages(data_version), id))? {
                    page.list_below(&mut unused);
                }
                self.put_record(prefix.page(id), None);
                left -= 1;
            }
            self.put_heap(data_version, Heap { garbage: heap.garbage - 1, ..heap }, &unused);
        }
        Ok(())
    }
}
