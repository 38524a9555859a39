//! The parts of the memory budget that the shards of a node share.

use drey_core::budget::Budget;

use super::{MemoryPlan, to_usize};
use crate::config::Config;

/// One shard's access to each of these parts.
pub(crate) struct ShardBudgets {
    pub changes: Budget,
    pub catch_up: Budget,
    pub backlog: Budget,
    pub scan_views: Budget,
    pub write_buffers: Budget,
}

impl ShardBudgets {
    /// Returns those of each shard. A shard without a group uses none of this memory, and gets no share.
    pub(crate) fn of_all(config: &Config, shards: u32, groups: u32) -> Vec<ShardBudgets> {
        let plan = MemoryPlan::current();
        let with_groups = shards.min(groups + 1);
        let share = |bytes| Budget::shared(bytes, with_groups as usize);
        let changes = share(to_usize(config.watch_memory.min(plan.change_bytes())));
        let catch_up = share(to_usize(config.log.catch_up_bytes_max.min(plan.catch_up_bytes())));
        let backlog = share(plan.backlog_bytes());
        let scan_views = share(plan.scan_view_bytes());
        let write_buffers = share(plan.store_options(with_groups).buffer_bytes * with_groups as usize);
        let of_shard = |shard: usize| {
            let own = |budgets: &[Budget]| budgets.get(shard).cloned().unwrap_or_else(|| Budget::of_one(0));
            ShardBudgets {
                changes: own(&changes),
                catch_up: own(&catch_up),
                backlog: own(&backlog),
                scan_views: own(&scan_views),
                write_buffers: own(&write_buffers),
            }
        };
        (0..shards as usize).map(of_shard).collect()
    }
}
