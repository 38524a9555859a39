//! Whether a node can serve. Each shard reports which of its groups it can serve: those that have a
//! leader, and whose replica on this node has [caught up](crate::shard::catch_up).
//!
//! A leader that has lost its quorum steps down within an election timeout, and a follower that
//! does not hear from its leader forgets it. So a group with a leader has a quorum, or had one a
//! moment ago.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use drey_core::GroupId;
use drey_core::placement::SYSTEM_GROUP;

/// What a node can serve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Readiness {
    /// Membership changes: the system group can be served.
    pub cluster: bool,
    /// Reads and writes: most groups of buckets can be served. An election only takes about a
    /// second. It would not help to take the node out of service for that, because the other nodes
    /// have no leader for the group either.
    pub buckets: bool,
    /// A replica is still applying what it missed before the node started.
    pub is_catching_up: bool,
}

/// The latest reports of a node's shards.
#[derive(Debug)]
pub(crate) struct ShardReadiness {
    /// One entry for each shard.
    shards: Vec<ServedGroups>,
}

/// The number of groups that one shard can serve.
#[derive(Debug, Default)]
struct ServedGroups {
    system: AtomicU64,
    buckets: AtomicU64,
    is_catching_up: AtomicBool,
}

impl ShardReadiness {
    pub(crate) fn new(shards: u32) -> ShardReadiness {
        ShardReadiness { shards: (0..shards).map(|_| ServedGroups::default()).collect() }
    }

    /// Records which groups a shard can serve, and whether it is catching up. A shard that stops
    /// reports no groups.
    pub(crate) fn report(&self, shard: u32, served: impl Iterator<Item = GroupId>, is_catching_up: bool) {
        let (mut system, mut buckets) = (0, 0);
        served.for_each(|group| *if group == SYSTEM_GROUP { &mut system } else { &mut buckets } += 1);
        if let Some(shard) = self.shards.get(shard as usize) {
            shard.system.store(system, Ordering::Relaxed);
            shard.buckets.store(buckets, Ordering::Relaxed);
            shard.is_catching_up.store(is_catching_up, Ordering::Relaxed);
        }
    }

    /// Returns the readiness of the node. `groups` is the number of groups that hold buckets.
    pub(crate) fn now(&self, groups: u32) -> Readiness {
        let sum = |count: fn(&ServedGroups) -> &AtomicU64| -> u64 {
            self.shards.iter().map(|shard| count(shard).load(Ordering::Relaxed)).sum()
        };
        Readiness {
            cluster: sum(|served| &served.system) > 0,
            buckets: 2 * sum(|served| &served.buckets) > u64::from(groups),
            is_catching_up: self.shards.iter().any(|served| served.is_catching_up.load(Ordering::Relaxed)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_ready_while_most_groups_are_served() {
        let readiness = ShardReadiness::new(2);
        assert_eq!(readiness.now(4), Readiness::default());
        readiness.report(0, [0, 2].map(GroupId).into_iter(), false);
        readiness.report(1, [1].map(GroupId).into_iter(), true);
        assert_eq!(readiness.now(4), Readiness { cluster: true, buckets: false, is_catching_up: true });
        readiness.report(1, [1, 3].map(GroupId).into_iter(), false);
        assert_eq!(readiness.now(4), Readiness { cluster: true, buckets: true, is_catching_up: false });
        readiness.report(0, [].into_iter(), false);
        assert_eq!(readiness.now(4), Readiness::default());
    }
}
