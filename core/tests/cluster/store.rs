//! A memory store that the shards of a node share, like the database of a storage engine.

use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use drey_core::store::{MemoryStore, MemoryView, Read, Store, StoreError, WriteSet};

/// A handle to the store.
#[derive(Clone)]
pub(crate) struct SharedStore(Arc<Mutex<MemoryStore>>);

impl SharedStore {
    pub(crate) fn new() -> SharedStore {
        SharedStore(Arc::new(Mutex::new(MemoryStore::with_crashes())))
    }

    /// Keeps only the first `keep` of the batches that were not persisted, or all if none is given.
    pub(crate) fn crash(&self, keep: Option<usize>) {
        let mut store = self.lock();
        let batches = store.batches_since_persist();
        store.crash(keep.unwrap_or(batches).min(batches));
    }

    /// Returns an independent copy of the present state.
    pub(crate) fn copy(&self) -> SharedStore {
        SharedStore(Arc::new(Mutex::new(self.lock().clone())))
    }

    fn lock(&self) -> MutexGuard<'_, MemoryStore> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Read for SharedStore {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.lock().get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.lock().view().scan(start, end, reverse, visit)
    }
}

impl Store for SharedStore {
    type View = MemoryView;

    fn view(&self) -> MemoryView {
        self.lock().view()
    }

    fn write(&mut self, batch: WriteSet) -> Result<(), StoreError> {
        self.lock().write(batch)
    }

    fn persist(&mut self) -> Result<(), StoreError> {
        self.lock().persist()
    }
}
