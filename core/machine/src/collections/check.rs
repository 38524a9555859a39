//! Finds pages without a head. For tests and the simulator: it reads all collections.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use drey_types::codec::Codec;
use drey_types::collection::page::{Page, Subtree};
use drey_types::error::failure::Failure;
use drey_types::name::KeyRange;
use drey_types::store::{Read, StoreError};

use super::{GARBAGE, StoredPages};
use crate::keys::DataPrefix;
use crate::record::{ValueRecord, damaged};
use crate::state::Machine;

impl Machine {
    /// Returns the key of a page that does not belong to exactly one head or list of garbage, or that
    /// of a heap that miscounts its heads.
    pub(crate) fn stray_page(&self, reader: &dyn Read) -> Result<Option<Bytes>, StoreError> {
        for (&data_version, counts) in &self.heaps {
            let heap = self.generation().heap(data_version);
            let (mut left, mut used, mut heads) = (read_all(reader, heap)?, Vec::new(), 0);
            for (key, record) in read_all(reader, self.generation().data(data_version))? {
                let head = ValueRecord::decode(record).map_err(|error| damaged(&key, error))?.head(&key)?;
                heads += u64::from(head.is_some());
                used.extend(head.iter().flat_map(|head| head.subtrees()));
            }
            if heads == counts.collections {
                left.remove(&heap.key(&[]));
            }
            let lists = (1..=counts.garbage).filter_map(|number| left.remove(&heap.numbered(GARBAGE, number)));
            used.extend(lists.flat_map(Vec::<Subtree>::from_bytes).flatten());
            while let Some(Subtree { id, has_links }) = used.pop() {
                if left.remove(&heap.page(id)).is_none() {
                    return Ok(Some(heap.page(id)));
                }
                if has_links && let Ok(page) = Failure::split(Page::load(&StoredPages { reader, heap }, id))? {
                    page.list_below(&mut used);
                }
            }
            if let Some((stray, _)) = left.pop_first() {
                return Ok(Some(stray));
            }
        }
        Ok(None)
    }
}

fn read_all(reader: &dyn Read, prefix: DataPrefix) -> Result<BTreeMap<Bytes, Bytes>, StoreError> {
    let ((start, end), mut records) = (prefix.range(&KeyRange::default()), BTreeMap::new());
    reader.scan(&start, &end, false, &mut |key, value| {
        records.insert(key, value);
        ControlFlow::Continue(())
    })?;
    Ok(records)
}
