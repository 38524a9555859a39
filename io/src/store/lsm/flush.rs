//! A flush in progress, as its handle sees it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use drey_core::store::StoreError;

use super::buffer::Buffer;
use super::cpu_budget::{Budget, Hurry};

/// A buffer on its way into the tree.
pub(super) struct Flush {
    buffer: Buffer,
    progress: Arc<Progress>,
    is_hurried: bool,
}

/// The state of a flush that its handle shares with the thread.
#[derive(Default)]
pub(super) struct Progress {
    /// The result, which is set when the flush ends.
    outcome: OnceLock<Result<(), StoreError>>,
    hurry: Mutex<Option<Hurry>>,
    is_awaited: AtomicBool,
}

impl Progress {
    /// Ends the flush, and its hurry.
    pub fn end(&self, outcome: Result<(), StoreError>) {
        let mut hurry = self.hurry();
        *hurry = None;
        self.outcome.get_or_init(|| outcome);
    }

    /// Returns whether the handle is blocked until the flush ends.
    pub fn is_awaited(&self) -> bool {
        self.is_awaited.load(Ordering::Relaxed)
    }

    fn hurry(&self) -> MutexGuard<'_, Option<Hurry>> {
        self.hurry.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Flush {
    pub fn new(buffer: Buffer, progress: Arc<Progress>) -> Flush {
        Flush { buffer, progress, is_hurried: false }
    }

    pub fn into_buffer(self) -> Buffer {
        self.buffer
    }

    pub fn buffer(&self) -> &Buffer {
        &self.buffer
    }

    pub fn has_ended(&self) -> bool {
        self.progress.outcome.get().is_some()
    }

    /// Ends the pauses of this flush, and of all work that it waits for.
    pub fn hurry(&mut self, budget: &Budget) {
        if !std::mem::replace(&mut self.is_hurried, true) {
            let mut hurry = self.progress.hurry();
            *hurry = (!self.has_ended()).then(|| budget.hurry());
        }
    }

    /// Hurries, and waits until the buffer is durable.
    pub fn wait(&mut self, budget: &Budget) -> Result<(), StoreError> {
        self.hurry(budget);
        self.progress.is_awaited.store(true, Ordering::Relaxed);
        self.progress.outcome.wait().clone()
    }
}
