//! The pages of a bucket as the applier edits them. All its edits read through here, so this bounds the memory of
//! each write and of each sweep.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use bytes::Bytes;
use drey_types::Version;
use drey_types::collection::Pages;
use drey_types::collection::head::Head;
use drey_types::collection::spill::SpillSpace;
use drey_types::error::failure::Failure;
use drey_types::store::StoreError;

use super::StoredPages;
use crate::applier::Applier;
use crate::keys::DataPrefix;

/// It is a part of the format, because it decides where a sweep ends, and which logged rounds are refused.
pub(super) const LARGE_PAGE_BYTES_MIN: usize = 16 << 10;

pub(super) struct EditedPages<'a, 'b> {
    applier: RefCell<&'a mut Applier<'b>>,
    heap: DataPrefix,
    /// The large pages that were read. Each counts once.
    large_ids: RefCell<BTreeSet<u64>>,
    large_bytes: Cell<usize>,
}

impl<'b> Applier<'b> {
    pub(super) fn pages(&mut self, data_version: Version) -> EditedPages<'_, 'b> {
        EditedPages {
            heap: self.machine.generation().heap(data_version),
            applier: RefCell::new(self),
            large_ids: RefCell::default(),
            large_bytes: Cell::new(0),
        }
    }
}

impl EditedPages<'_, '_> {
    /// Returns the size of the large pages that were first read since the last call.
    pub(super) fn take_large_bytes(&self) -> usize {
        self.large_bytes.take()
    }

    /// Stores the changed pages of a collection, and returns the bytes of its head.
    pub(super) fn store(&self, head: Head, last_id: &mut u64) -> Result<Bytes, StoreError> {
        let mut put = |id, page| self.applier.borrow_mut().put_record(self.heap.page(id), Some(page));
        Ok(Failure::split(head.store(self, last_id, &mut put))?.expect("only the store can fail"))
    }
}

impl Pages for EditedPages<'_, '_> {
    fn read(&self, id: u64) -> Result<Bytes, Failure> {
        let page = StoredPages { reader: *self.applier.borrow(), heap: self.heap }.read(id)?;
        if page.len() >= LARGE_PAGE_BYTES_MIN && self.large_ids.borrow_mut().insert(id) {
            self.large_bytes.update(|bytes| bytes + page.len());
        }
        Ok(page)
    }

    fn spill_space(&self) -> Option<&dyn SpillSpace> {
        Some(self)
    }
}

impl SpillSpace for EditedPages<'_, '_> {
    fn hold(&self, bytes: usize) {
        self.applier.borrow_mut().page_bytes += bytes;
    }

    fn is_over_limit(&self) -> bool {
        let applier = self.applier.borrow();
        applier.page_bytes / 2 > applier.bounds.pending_bytes_max && applier.can_spill()
    }

    fn release(&self, bytes: usize) {
        self.applier.borrow_mut().page_bytes -= bytes;
    }

    fn write(&self, record: Bytes, former: Option<u64>) -> u64 {
        self.applier.borrow_mut().write_scratch(record, former)
    }

    fn read(&self, number: u64) -> Result<Bytes, Failure> {
        Ok(self.applier.borrow().read_scratch(number)?)
    }
}
