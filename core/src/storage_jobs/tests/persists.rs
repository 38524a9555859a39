//! Persists that continue in the background.

use std::ops::ControlFlow;

use drey_types::store::{MemoryView, Read, Store, StoreError, WriteSet};

use super::*;

/// A store whose persists are in progress at their first check.
#[derive(Default)]
struct SlowStore {
    data: MemoryStore,
    is_persisting: bool,
}

impl Read for SlowStore {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.data.get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.data.scan(start, end, reverse, visit)
    }
}

impl Store for SlowStore {
    type View = MemoryView;

    fn view(&self) -> MemoryView {
        self.data.view()
    }

    fn write(&mut self, batch: WriteSet) -> Result<(), StoreError> {
        self.data.write(batch)
    }

    fn persist(&mut self) -> Result<(), StoreError> {
        self.is_persisting = false;
        Ok(())
    }

    fn begin_persist(&mut self) -> Result<(), StoreError> {
        self.is_persisting = true;
        Ok(())
    }

    fn is_persisting(&mut self) -> Result<bool, StoreError> {
        Ok(std::mem::take(&mut self.is_persisting))
    }
}

/// Returns a worker that applied entry 1, began a persist, and then applied entry 2.
fn persisting() -> StorageWorker<SlowStore> {
    let store = SlowStore::default();
    let machine = Machine::load(&store, GROUP, GROUPS).unwrap();
    let mut worker = StorageWorker::new(store, [machine], 1);
    worker.perform(apply_job(1, &[]));
    assert_eq!(worker.perform(StorageJob::Persist), StorageDone::Persisting);
    worker.perform(apply_job(2, &[]));
    worker
}

fn persisted(index: u64) -> StorageDone {
    StorageDone::Persisted { applied: vec![(GROUP, LogIndex(index))] }
}

#[test]
fn a_persist_only_covers_the_entries_before_its_beginning() {
    let mut worker = persisting();
    let answers = [(); 3].map(|()| worker.perform(StorageJob::Persist));
    assert_eq!(answers, [persisted(1), StorageDone::Persisting, persisted(2)]);
}

#[test]
fn a_persist_does_not_report_a_state_that_was_replaced_meanwhile() {
    let mut worker = persisting();
    worker.wipe(GROUP).unwrap();
    let answers = [(); 2].map(|()| worker.perform(StorageJob::Persist));
    assert_eq!(answers, [StorageDone::Persisting, persisted(0)]);
}

#[test]
fn waiting_for_a_persist_covers_all_entries() {
    assert_eq!(persisting().persist_all(), persisted(2));
}
