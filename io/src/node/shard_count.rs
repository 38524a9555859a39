//! Decides how many shards a node runs. The number may differ at each start.

use super::founding::GROUPS_DEFAULT;
use crate::config::Config;
use crate::files::identity::Identity;
use crate::memory::MemoryPlan;

/// The most shards that a node runs unless it is told to. Each costs about five threads and 32 MB,
/// even without data. The 16 groups of a cluster with default settings spread evenly over this
/// many.
const DEFAULT_MAX: u32 = 8;

impl Config {
    /// Returns the number of executors to start.
    pub(crate) fn shard_count(&self) -> u32 {
        // In a container, this is the number of cores that it may use.
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        self.shard_count_with(u32::try_from(cores).unwrap_or(u32::MAX), MemoryPlan::current())
    }

    fn shard_count_with(&self, cores: u32, memory: MemoryPlan) -> u32 {
        let for_cores = if cores < 4 { 1 } else { cores - 1 };
        // A shard without a group would have no data to work on.
        self.shards
            .unwrap_or_else(|| for_cores.min(DEFAULT_MAX).min(memory.shards()).min(self.expected_groups()).max(1))
    }

    /// Returns the number of groups of the node's cluster. The start reports an identity that
    /// cannot be read.
    fn expected_groups(&self) -> u32 {
        let existing = if self.in_memory { None } else { Identity::of(&self.data_dir).ok().flatten() };
        let of_joined = self.joined.as_ref().map(|joined| joined.groups);
        existing.map(|identity| identity.groups).or(of_joined).or(self.groups).unwrap_or(GROUPS_DEFAULT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Node;

    #[test]
    fn the_default_follows_the_cores_up_to_the_groups_the_memory_and_a_maximum() {
        let shards = |config: Config| {
            [1, 3, 4, 8, 32, 512].map(|cores| config.shard_count_with(cores, MemoryPlan::new(8 << 30)))
        };
        assert_eq!(shards(Config::in_memory()), [1, 1, 3, 7, 8, 8]);
        assert_eq!(shards(Config::in_memory().groups(4)), [1, 1, 3, 4, 4, 4]);
        assert_eq!(shards(Config::in_memory().groups(4).shards(20)), [20; 6]);
        let with_memory = |bytes| Config::in_memory().shard_count_with(32, MemoryPlan::new(bytes));
        assert_eq!([128 << 20, 768 << 20, 3 << 30].map(with_memory), [1, 2, 8]);
    }

    #[test]
    fn an_existing_node_counts_the_groups_that_it_has() {
        let directory = tempfile::tempdir().unwrap();
        let config = || Config { min_free_disk: 0, ..Config::new(directory.path()) };
        Node::start_blocking(config().groups(2).shards(1)).unwrap().close_blocking().unwrap();
        assert_eq!(config().shard_count_with(32, MemoryPlan::new(8 << 30)), 2);
    }
}
