//! A part of a node's memory that its shards share. Most users have one busy bucket, so a shard may use what the others
//! leave, and always has an equal share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A shard announces its use in steps of this fraction of an equal share, so that the others seldom see a change.
const STEPS_PER_SHARE: usize = 16;

/// One shard's access to a budget.
#[derive(Clone, Debug)]
pub struct Budget {
    total_bytes: usize,
    /// What each shard has last announced.
    used: Arc<[AtomicUsize]>,
    own: usize,
}

impl Budget {
    /// Returns the access of each shard to a new budget.
    pub fn shared(total_bytes: usize, shards: usize) -> Vec<Budget> {
        let used: Arc<[AtomicUsize]> = (0..shards).map(|_| AtomicUsize::new(0)).collect();
        (0..shards).map(|own| Budget { total_bytes, used: Arc::clone(&used), own }).collect()
    }

    /// Returns a budget that a shard has for itself.
    pub fn of_one(total_bytes: usize) -> Budget {
        Budget { total_bytes, used: Arc::new([AtomicUsize::new(0)]), own: 0 }
    }

    /// Returns the size of the whole budget.
    pub fn total_bytes(&self) -> usize {
        self.total_bytes
    }

    /// Returns the number of shards that share it.
    pub fn shards(&self) -> usize {
        self.used.len()
    }

    /// Returns what a shard may use, whatever the others do.
    pub fn equal_share_bytes(&self) -> usize {
        self.total_bytes / self.shards()
    }

    /// Tells the other shards what this one uses now.
    pub fn announce(&self, used_bytes: usize) {
        let step_bytes = (self.equal_share_bytes() / STEPS_PER_SHARE).max(1);
        let rounded = used_bytes - used_bytes % step_bytes;
        if self.used[self.own].load(Relaxed) != rounded {
            self.used[self.own].store(rounded, Relaxed);
        }
    }

    /// Returns what this shard may use of memory that the others cannot give back on demand. All shards together then
    /// stay below twice the budget, and exceed it only while one that has come first has more than an equal share.
    pub fn free_bytes(&self) -> usize {
        let others: usize = self.of_others().sum();
        self.total_bytes.saturating_sub(others).max(self.equal_share_bytes())
    }

    /// Returns what this shard may use of a cache. The shards that want most get equal parts of what the others leave,
    /// and each shrinks to its part when it next asks.
    pub fn fair_bytes(&self) -> usize {
        let mut level_bytes = self.equal_share_bytes();
        loop {
            let modest: usize = self.of_others().filter(|used| *used <= level_bytes).sum();
            let greedy = 1 + self.of_others().filter(|used| *used > level_bytes).count();
            let next_bytes = self.total_bytes.saturating_sub(modest) / greedy;
            if next_bytes <= level_bytes {
                return level_bytes;
            }
            level_bytes = next_bytes;
        }
    }

    fn of_others(&self) -> impl Iterator<Item = usize> {
        self.used.iter().enumerate().filter(|(shard, _)| *shard != self.own).map(|(_, used)| used.load(Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn one_busy_shard_gets_all_that_the_others_leave() {
        for shards in [1, 8, 32] {
            let budgets = Budget::shared(32 * MIB, shards);
            budgets[0].announce(20 * MIB);
            assert_eq!([budgets[0].free_bytes(), budgets[0].fair_bytes()], [32 * MIB; 2]);
        }
    }

    #[test]
    fn a_shard_that_comes_later_gets_its_share() {
        let budgets = Budget::shared(32 * MIB, 32);
        budgets[0].announce(32 * MIB);
        budgets[1].announce(2 * MIB);
        assert_eq!([budgets[2].free_bytes(), budgets[2].fair_bytes()], [MIB, 15 * MIB]);
        budgets[2].announce(15 * MIB);
        assert_eq!(budgets[0].fair_bytes(), 15 * MIB);
    }
}
