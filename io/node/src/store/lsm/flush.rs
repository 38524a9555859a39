//! A flush in progress, as its handle sees it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use drey_core::store::StoreError;

use super::background::Freeing;
use super::buffer::Buffer;
use super::cpu_budget::{CpuBudget, FullSpeed};

/// A buffer on its way into the tree.
pub(super) struct Flush {
    frozen: Arc<Frozen>,
    progress: Arc<Progress>,
    is_at_full_speed: bool,
}

/// The buffer of a flush, which views share. Dropping a buffer takes milliseconds, so its last user
/// leaves that to the background.
pub(super) struct Frozen {
    buffer: Buffer,
    freeing: Freeing,
}

impl Frozen {
    pub(super) fn buffer(&self) -> &Buffer {
        &self.buffer
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        self.freeing.free(std::mem::take(&mut self.buffer));
    }
}

/// The state of a flush that its handle shares with the thread.
#[derive(Default)]
pub(super) struct Progress {
    /// The result, which is set when the flush ends.
    outcome: OnceLock<Result<(), StoreError>>,
    full_speed: Mutex<Option<FullSpeed>>,
    is_awaited: AtomicBool,
}

impl Progress {
    /// Ends the flush, and lets other work pause again.
    pub(super) fn end(&self, outcome: Result<(), StoreError>) {
        let mut full_speed = self.full_speed();
        *full_speed = None;
        self.outcome.get_or_init(|| outcome);
    }

    /// Returns whether the handle is blocked until the flush ends.
    pub(super) fn is_awaited(&self) -> bool {
        self.is_awaited.load(Ordering::Relaxed)
    }

    fn full_speed(&self) -> MutexGuard<'_, Option<FullSpeed>> {
        self.full_speed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Flush {
    pub(super) fn new(buffer: Buffer, freeing: Freeing, progress: Arc<Progress>) -> Flush {
        Flush { frozen: Arc::new(Frozen { buffer, freeing }), progress, is_at_full_speed: false }
    }

    pub(super) fn share(&self) -> Arc<Frozen> {
        Arc::clone(&self.frozen)
    }

    pub(super) fn buffer(&self) -> &Buffer {
        &self.frozen.buffer
    }

    pub(super) fn has_ended(&self) -> bool {
        self.progress.outcome.get().is_some()
    }

    /// Ends the pauses of this flush, and of all work that it waits for.
    pub(super) fn unthrottle(&mut self, budget: &CpuBudget) {
        if !std::mem::replace(&mut self.is_at_full_speed, true) {
            let mut full_speed = self.progress.full_speed();
            *full_speed = (!self.has_ended()).then(|| budget.full_speed());
        }
    }

    /// Ends the pauses, and waits until the buffer is durable.
    pub(super) fn wait(&mut self, budget: &CpuBudget) -> Result<(), StoreError> {
        self.unthrottle(budget);
        self.progress.is_awaited.store(true, Ordering::Relaxed);
        self.progress.outcome.wait().clone()
    }
}
