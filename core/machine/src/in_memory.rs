//! Reads of what a store has in memory, for threads that must not wait for a disk. Every other read fails with an
//! error that nobody sees, and its caller repeats it on another thread.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use drey_types::store::{Read, StoreError};

use crate::view::StateView;

pub const NOT_IN_MEMORY: StoreError = StoreError::Failed(String::new());

/// A lookup takes about as long as the use of this many bytes.
const LOOKUP_BYTES: usize = 128;

/// The records that a store has in memory.
pub struct InMemory<'a>(pub &'a dyn Read);

/// Like [`InMemory`], for a reader that keeps its view and does not know how much it will read.
pub struct Rationed(pub Arc<StateView>, pub Allowance);

/// The bytes that a [`Rationed`] view still returns. One thread uses it at a time.
#[derive(Clone, Default)]
pub struct Allowance(Arc<AtomicUsize>);

impl Allowance {
    pub fn set(&self, bytes: usize) {
        self.0.store(bytes, Relaxed);
    }
}

type VisitOwned<'a> = &'a mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>;

impl Read for InMemory<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.0.get_from_memory(key).ok_or(NOT_IN_MEMORY)
    }

    fn scan(&self, _: &[u8], _: &[u8], _: bool, _: VisitOwned<'_>) -> Result<(), StoreError> {
        Err(NOT_IN_MEMORY)
    }
}

impl Read for Rationed {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let Rationed(view, allowance) = self;
        let record = InMemory(&*view.store).get(key)?;
        let bytes = LOOKUP_BYTES + record.as_ref().map_or(0, Bytes::len);
        allowance.set(allowance.0.load(Relaxed).checked_sub(bytes).ok_or(NOT_IN_MEMORY)?);
        Ok(record)
    }

    fn scan(&self, _: &[u8], _: &[u8], _: bool, _: VisitOwned<'_>) -> Result<(), StoreError> {
        Err(NOT_IN_MEMORY)
    }
}
