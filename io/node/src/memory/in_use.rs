//! The memory that the parts of a node take now. What is resident beyond their sum belongs to no part of the budget.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};

use drey_core::disk_space::IndexMemory;
use drey_core::store::outline::StoreMemory;

use crate::NodeHandle;

/// What one shard has last reported.
#[derive(Debug, Default)]
pub(crate) struct ShardMemory {
    /// The memory of its store, and that of the changes for its watchers.
    stored: Mutex<(StoreMemory, usize)>,
    scan_view_bytes: AtomicUsize,
    log_bytes: AtomicUsize,
}

impl ShardMemory {
    pub(crate) fn report_store(&self, store: StoreMemory, changes_bytes: usize) {
        *self.stored.lock().unwrap_or_else(PoisonError::into_inner) = (store, changes_bytes);
    }

    pub(crate) fn report_scans(&self, bytes: usize) {
        self.scan_view_bytes.store(bytes, Relaxed);
    }

    pub(crate) fn report_log(&self, bytes: usize) {
        self.log_bytes.store(bytes, Relaxed);
    }

    fn stored(&self) -> (StoreMemory, usize) {
        *self.stored.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn index_bytes(node: &NodeHandle) -> usize {
    node.shared.metrics.iter().map(|metrics| metrics.memory.stored().0.index_bytes).max().unwrap_or(0)
}

/// Returns the memory of the store's indexes, as it was a few seconds ago, and their part of the budget.
pub(crate) fn index_memory(node: &NodeHandle) -> IndexMemory {
    IndexMemory { used_bytes: index_bytes(node) as u64, max_bytes: node.shared.index_bytes_max }
}

/// Returns the name and the size of each part of a node's memory that no limit counts. Some are a few seconds old.
pub fn memory_in_use(node: &NodeHandle) -> Vec<(&'static str, u64)> {
    let shards = || node.shared.metrics.iter().map(|metrics| &metrics.memory);
    let stores = || shards().map(|shard| shard.stored().0);
    let parts = [
        ("program", crate::metrics::usage::mapped_file_bytes()),
        ("store_buffers", stores().map(|store| store.own_bytes).sum()),
        ("store_caches", stores().map(|store| store.cache_bytes).max().unwrap_or(0)),
        ("store_indexes", index_bytes(node)),
        ("log", shards().map(|shard| shard.log_bytes.load(Relaxed)).sum()),
        ("changes", shards().map(|shard| shard.stored().1).sum()),
        ("scan_views", shards().map(|shard| shard.scan_view_bytes.load(Relaxed)).sum()),
    ];
    parts.into_iter().map(|(name, bytes)| (name, bytes as u64)).collect()
}
