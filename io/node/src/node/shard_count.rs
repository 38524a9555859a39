//! Decides how many shards a node runs. The number may differ at each start.

use crate::config::Config;
use crate::memory::MemoryPlan;

/// The most shards that a node runs unless it is told to. Each costs about five threads and 32 MB,
/// even without data.
const DEFAULT_MAX: u32 = 32;

impl Config {
    /// Returns the number of executors to start.
    pub(crate) fn shard_count(&self) -> u32 {
        // In a container, this is the number of cores that it may use.
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        self.shard_count_with(u32::try_from(cores).unwrap_or(u32::MAX), MemoryPlan::current())
    }

    fn shard_count_with(&self, cores: u32, memory: MemoryPlan) -> u32 {
        let for_cores = if cores < 4 { 1 } else { cores - 1 };
        // A shard without a group still serves connections, and answers their reads.
        self.shards.unwrap_or_else(|| for_cores.min(DEFAULT_MAX).min(memory.shards()).max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_follows_the_cores_up_to_the_memory_and_a_maximum() {
        let shards = |config: Config| {
            [1, 3, 4, 8, 32, 512].map(|cores| config.shard_count_with(cores, MemoryPlan::new(64 << 30)))
        };
        assert_eq!(shards(Config::in_memory()), [1, 1, 3, 7, 31, 32]);
        assert_eq!(shards(Config::in_memory().groups(4)), [1, 1, 3, 7, 31, 32]);
        assert_eq!(shards(Config::in_memory().groups(4).shards(20)), [20; 6]);
        let with_memory = |bytes| Config::in_memory().shard_count_with(32, MemoryPlan::new(bytes));
        assert_eq!([128 << 20, 768 << 20, 3 << 30].map(with_memory), [1, 2, 8]);
    }
}
