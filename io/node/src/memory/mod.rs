//! The memory budget of a node, and how it is divided. [`system`] finds the default, and [`in_use`] has what the parts take.

pub mod in_use;
pub(crate) mod shard_budgets;
mod system;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::store::Engine;
use crate::store::{BtreeOptions, LsmOptions};

/// The smallest budget, in bytes. A node needs about half of it without any data or client.
pub const MEMORY_BUDGET_MIN: u64 = 128 << 20;

/// The most memory that one running task takes, with its reads, its interpreter and its reply.
const RUNNING_TASK_BYTES: u64 = 128 << 20;
/// The memory for which a node gets one more shard by default. Each keeps the end of its log.
const SHARD_BYTES: u64 = 384 << 20;
/// The memory for which a node admits one more client by default.
const CONNECTION_BYTES: u64 = 512 << 10;

/// The store's caches and buffers grow with the part of a budget above this.
const BASIC_BYTES: u64 = 768 << 20;
/// A node without any limit may share its machine. So its store grows as if it had this part of it.
const UNLIMITED_ONE_IN: u64 = 4;
/// The log forces a flush before a larger buffer would be full.
const WRITE_BUFFER_BYTES_MAX: usize = 64 << 20;
/// The memory for which the store gets one more thread that flushes, and one more that compacts.
const STORE_THREADS_BYTES: u64 = 512 << 20;

/// The budget that the program has chosen, or 0.
static CHOSEN: AtomicU64 = AtomicU64::new(0);

/// Sets the memory budget of each node that this process starts from now on, as `--memory` does.
/// The node sizes its caches, its shards and its threads for it. A budget below
/// [`MEMORY_BUDGET_MIN`] is raised to it.
///
/// ```
/// drey_node::set_memory_budget(512 << 20);
/// assert_eq!(drey_node::memory_budget(), 512 << 20);
/// ```
pub fn set_memory_budget(bytes: u64) {
    let bytes = bytes.max(MEMORY_BUDGET_MIN);
    if let Some(available) = system::available().filter(|available| *available < bytes) {
        tracing::warn!(budget = bytes, available, "--memory is more than the system gives this process");
    }
    CHOSEN.store(bytes, Relaxed);
}

/// Returns the memory budget of a node that starts now, in bytes. Without [`set_memory_budget`], it
/// is the least of the limits of the process's cgroups, its `RLIMIT_DATA`, and the machine's memory.
pub fn memory_budget() -> u64 {
    match CHOSEN.load(Relaxed) {
        0 => system::available().map_or(u64::MAX, |available| available.max(MEMORY_BUDGET_MIN)),
        chosen => chosen,
    }
}

/// Returns whether the process has more than two thirds of its budget in use, and so should free what it can.
pub fn is_memory_tight() -> bool {
    crate::metrics::usage::resident_bytes() > memory_budget() / 3 * 2
}

/// Returns the bytes of the machine's memory that no process uses now. Within a limit, such as a container's, none is
/// spare: a node there plans with all of it.
pub fn spare_memory() -> u64 {
    if system::is_limited() { 0 } else { system::unused().unwrap_or(0) }
}

/// The parts of a memory budget. Each is the most that its purpose may take, whatever its own
/// setting says. What they leave is for the log, for applying entries, and for connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryPlan {
    budget: u64,
    /// The part of the budget with which the store grows.
    surplus: u64,
}

/// How many reads of the disk have the memory to run at once.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunningReads {
    pub keys: usize,
    pub ranges: usize,
}

impl MemoryPlan {
    /// Divides this many bytes.
    pub fn new(budget: u64) -> MemoryPlan {
        MemoryPlan { budget, surplus: budget.saturating_sub(BASIC_BYTES) }
    }

    /// Divides the budget of a node that starts now.
    pub fn current() -> MemoryPlan {
        match CHOSEN.load(Relaxed) {
            0 if !system::is_limited() => MemoryPlan::unlimited(system::available()),
            _ => MemoryPlan::new(memory_budget()),
        }
    }

    /// Divides the memory of a machine, if that is known.
    fn unlimited(machine: Option<u64>) -> MemoryPlan {
        MemoryPlan {
            budget: machine.unwrap_or(u64::MAX).max(MEMORY_BUDGET_MIN),
            surplus: machine.unwrap_or(0).saturating_sub(BASIC_BYTES) / UNLIMITED_ONE_IN,
        }
    }

    /// Returns the whole budget.
    pub fn budget(self) -> u64 {
        self.budget
    }

    /// Returns the part for requests, from their first byte until the shards have processed them.
    pub fn request_bytes(self) -> u64 {
        self.budget / 16
    }

    /// Returns the part for replies that are reserved or not received yet.
    pub fn reply_bytes(self) -> u64 {
        self.budget / 12
    }

    /// Returns the size of the largest request, and of the largest reply. One of each may exceed its part.
    pub fn message_size(self) -> u64 {
        self.budget / 8
    }

    /// Returns the size of the very large writes that a node begins at once. A larger one runs alone.
    pub fn oversized_bytes(self) -> u64 {
        (self.budget / 32).min(32 << 20)
    }

    /// Returns the part for the programs of tasks that wait or run.
    pub fn task_bytes(self) -> u64 {
        self.budget / 32
    }

    /// Returns the part for what clients hold as long as they like: subscriptions, watchers, blocked
    /// commands and open transactions.
    pub fn held_bytes(self) -> u64 {
        self.budget / 16
    }

    /// Returns the part for published messages that wait for their subscribers.
    pub fn message_bytes(self) -> u64 {
        self.budget / 24
    }

    /// Returns each shard's part for the keyspace events that wait for their clients.
    pub fn event_bytes(self) -> usize {
        to_usize((self.budget / 48).min(64 << 20))
    }

    /// Returns the part for data in transit that could not wait for a reservation.
    pub fn buffer_bytes(self) -> u64 {
        self.budget / 16
    }

    /// Returns the part for the large flow-control windows of HTTP/2.
    pub fn window_bytes(self) -> u64 {
        self.budget / 32
    }

    /// Returns the flow-control window that each connection gets, also after that part is used up.
    pub fn window_bytes_min(self) -> u64 {
        self.budget / (32 << 10)
    }

    /// Returns the part for each cache of a protocol, such as that of scripts.
    pub fn protocol_cache_bytes(self) -> usize {
        to_usize(self.budget / 128)
    }

    /// Returns the most calls in progress. Each may get a small reply without a reservation.
    pub fn calls(self) -> u64 {
        self.budget / (128 << 10)
    }

    /// Returns the part for the latest changes, which watches read.
    pub(crate) fn change_bytes(self) -> u64 {
        self.budget / 24
    }

    /// Returns the part for the store's indexes. The value cache gives way to them, and above it writes are refused.
    pub(crate) fn index_bytes(self) -> u64 {
        self.budget / 8
    }

    /// Returns the part for the entries that slow members still need.
    pub(crate) fn catch_up_bytes(self) -> u64 {
        self.budget / 16
    }

    /// Returns how many full segments each shard's log may keep. Their entries are in memory, too.
    pub(crate) fn log_segments(self, shards: u32, segment_bytes: u64) -> usize {
        to_usize(self.budget / 12 / u64::from(shards) / segment_bytes.max(1)).max(1)
    }

    /// Returns the part for the entries that are not applied yet.
    pub(crate) fn backlog_bytes(self) -> usize {
        to_usize(self.budget / 16)
    }

    /// Returns the part for the write buffers that the views of scans keep.
    pub(crate) fn scan_view_bytes(self) -> usize {
        to_usize(self.budget / 16)
    }

    /// Returns the number of tasks that run at once. There are at least two, so that one identity
    /// cannot stop the others.
    pub(crate) fn running_tasks(self) -> usize {
        (2 + self.budget.saturating_sub(BASIC_BYTES) / 8 / RUNNING_TASK_BYTES).min(8) as usize
    }

    /// Returns the memory of each of them, which is less than usual in a small budget.
    pub(crate) fn running_task_bytes(self) -> usize {
        to_usize(RUNNING_TASK_BYTES.min(self.budget / 3 / self.running_tasks() as u64))
    }

    /// Divides the part for reads in progress by the most that one takes besides its reply. An engine loads a
    /// whole block before it knows the size of a value in it, and a scan loads each value that it passes.
    pub(crate) fn running_reads(self, engine: Engine) -> RunningReads {
        let fitting = |mib: u64| to_usize(self.budget / 8 / (mib << 20)).max(2);
        match engine {
            Engine::Lsm | Engine::Memory => RunningReads { keys: fitting(12), ranges: fitting(40) },
            Engine::Btree => RunningReads { keys: fitting(48), ranges: fitting(64) },
        }
    }

    /// Returns the most shards that a node runs unless it is told to.
    pub(crate) fn shards(self) -> u32 {
        u32::try_from(self.budget / SHARD_BYTES).unwrap_or(u32::MAX)
    }

    /// Returns the most clients that a node admits unless it is told to.
    pub(crate) fn connections(self) -> usize {
        to_usize(self.budget / CONNECTION_BYTES)
    }

    /// Returns the options of a store with a handle for each shard, with caches and buffers that fit.
    pub(crate) fn store_options(self, shards: u32) -> LsmOptions {
        let basic = self.budget.min(BASIC_BYTES);
        // One buffer is filled while another is flushed.
        let buffer_bytes = to_usize(self.budget / 64 / u64::from(shards));
        let grown_bytes = LsmOptions::default().buffer_bytes.max(to_usize(self.surplus / 64 / u64::from(shards)));
        LsmOptions {
            buffer_bytes: buffer_bytes.min(grown_bytes).clamp(1 << 20, WRITE_BUFFER_BYTES_MAX),
            cache_bytes: basic / 64 + self.surplus / 20,
            value_cache_bytes: to_usize(basic / 32 + self.surplus / 5),
            ..LsmOptions::default()
        }
    }

    /// Returns the number of the store's threads that flush, and of those that compact. Even on two cores, a second
    /// one keeps short work from waiting for long work.
    pub(crate) fn store_threads(self, cores: usize) -> usize {
        to_usize(self.budget / STORE_THREADS_BYTES).clamp(1, (cores / 2 + 1).min(8))
    }

    /// Returns the options of a B-tree, whose cache takes the place of all these.
    pub(crate) fn btree_options(self) -> BtreeOptions {
        BtreeOptions { cache_bytes: to_usize(self.budget.min(BASIC_BYTES) / 16 + self.surplus / 4) }
    }
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_fit_into_the_budget() {
        for budget in [128 << 20, 320 << 20, 768 << 20, 1 << 30, 3 << 30, 64 << 30] {
            let plan = MemoryPlan::new(budget);
            let shards = plan.shards().clamp(1, 8);
            let store = plan.store_options(shards);
            let parts = [
                plan.request_bytes(),
                plan.reply_bytes(),
                plan.task_bytes(),
                plan.held_bytes(),
                plan.message_bytes(),
                plan.buffer_bytes(),
                plan.window_bytes(),
                2 * plan.protocol_cache_bytes() as u64,
                plan.change_bytes(),
                plan.catch_up_bytes(),
                (plan.running_tasks() * plan.running_task_bytes()) as u64,
                store.cache_bytes,
                store.value_cache_bytes as u64,
                u64::from(shards) * 2 * store.buffer_bytes as u64,
            ];
            assert!(parts.iter().sum::<u64>() < budget / 20 * 19, "{budget}: {parts:?}");
        }
    }

    #[test]
    fn the_store_grows_with_the_budget() {
        let mebibytes = |plan: MemoryPlan| {
            let store = plan.store_options(1);
            [store.value_cache_bytes >> 20, store.cache_bytes as usize >> 20, store.buffer_bytes >> 20]
        };
        assert_eq!(mebibytes(MemoryPlan::new(128 << 20)), [4, 2, 2]);
        assert_eq!(mebibytes(MemoryPlan::new(768 << 20)), [24, 12, 12]);
        assert_eq!(mebibytes(MemoryPlan::new(8 << 30)), [1_508, 383, 64]);
        assert_eq!(mebibytes(MemoryPlan::unlimited(None)), [24, 12, 16]);
        assert_eq!(MemoryPlan::new(8 << 30).running_tasks(), 8);
        assert_eq!([1, 2, 8, 64].map(|cores| MemoryPlan::new(8 << 30).store_threads(cores)), [1, 2, 5, 8]);
        assert_eq!(MemoryPlan::new(768 << 20).store_threads(64), 1);
    }

    #[test]
    fn a_small_budget_keeps_a_shorter_log() {
        let segments = |mebibytes: u64, shards| MemoryPlan::new(mebibytes << 20).log_segments(shards, 16 << 20);
        assert_eq!([segments(128, 1), segments(384, 1), segments(768, 2), segments(768, 8)], [1, 2, 2, 1]);
    }

    /// All data can be in the buckets of one shard.
    #[test]
    fn the_caches_of_the_store_do_not_shrink_with_more_shards() {
        let plan = MemoryPlan::new(4 << 30);
        let [one, eight] = [1, 8].map(|shards| plan.store_options(shards));
        assert_eq!((eight.cache_bytes, eight.value_cache_bytes), (one.cache_bytes, one.value_cache_bytes));
    }

    #[test]
    fn the_stores_of_five_nodes_without_limits_leave_half_of_their_machine() {
        for machine in [1 << 30, 8 << 30, 256 << 30] {
            let store = MemoryPlan::unlimited(Some(machine)).store_options(8);
            let bytes = store.cache_bytes + (store.value_cache_bytes + 8 * 2 * store.buffer_bytes) as u64;
            assert!(5 * bytes < machine / 2, "{machine}: {store:?}");
        }
    }
}
