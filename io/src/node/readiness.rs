//! Whether a node can serve. Each shard reports which of its groups it can serve: those that have a
//! leader, and whose replica on this node has [caught up](crate::shard::catch_up). The node is ready
//! if it can serve, and none of its replicas has an [`Obstacle`].
//!
//! A leader that has lost its quorum steps down within an election timeout, and a follower that
//! does not hear from its leader forgets it. So a group with a leader has a quorum, or had one a
//! moment ago.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use drey_core::internal::ReplicaReport;
use drey_core::internal::sorted::IndirectSort;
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
    /// A replica is still applying what it missed, waits for its vote, or has stopped advancing.
    pub is_catching_up: bool,
}

impl Readiness {
    /// Returns whether the node can serve, and has caught up in every group. This is what `/readyz` says.
    pub fn is_ready(self) -> bool {
        self.cluster && self.buckets && !self.is_catching_up
    }
}

/// Why a replica is not ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// It has not caught up yet.
    Behind,
    /// It does not vote yet.
    NoVote,
    /// It has stopped advancing.
    Stalled,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Obstacle::Behind => "is still copying what was written while it was away",
            Obstacle::NoVote => "does not vote yet",
            Obstacle::Stalled => "has stopped applying changes",
        })
    }
}

/// A shard's verdict on one of its replicas.
#[derive(Clone, Debug, Default)]
pub struct ReplicaReadiness {
    /// The state of the replica.
    pub report: ReplicaReport,
    /// Why it is not ready, if it is not.
    pub obstacle: Option<Obstacle>,
    /// Whether it has a leader, and has caught up at some time.
    pub(crate) is_served: bool,
    /// Whether it waits for its first vote.
    pub(crate) is_joining: bool,
}

/// The latest reports of a node's shards.
#[derive(Debug)]
pub(crate) struct ShardReadiness {
    /// One entry for each shard.
    shards: Vec<ServedGroups>,
}

/// The report of one shard. Calls read its sums without taking the lock.
#[derive(Debug, Default)]
struct ServedGroups {
    replicas: Mutex<Vec<ReplicaReadiness>>,
    system: AtomicU64,
    buckets: AtomicU64,
    /// Whether a replica has a leader, and an obstacle.
    is_catching_up: AtomicBool,
    /// Whether no replica has an obstacle.
    is_complete: AtomicBool,
    is_joining: AtomicBool,
}

impl ShardReadiness {
    pub(crate) fn new(shards: u32) -> ShardReadiness {
        ShardReadiness { shards: (0..shards).map(|_| ServedGroups::default()).collect() }
    }

    /// Records the state of all replicas of a shard.
    pub(crate) fn report(&self, shard: u32, replicas: Vec<ReplicaReadiness>) {
        let Some(shard) = self.shards.get(shard as usize) else { return };
        let served = || replicas.iter().filter(|replica| replica.is_served);
        let hindered = || replicas.iter().filter(|replica| replica.obstacle.is_some());
        let system = served().filter(|replica| replica.report.group == SYSTEM_GROUP).count();
        shard.is_complete.store(hindered().next().is_none(), Ordering::Relaxed);
        shard.is_catching_up.store(hindered().any(|replica| replica.report.has_leader), Ordering::Relaxed);
        shard.is_joining.store(replicas.iter().any(|replica| replica.is_joining), Ordering::Relaxed);
        shard.system.store(system as u64, Ordering::Relaxed);
        shard.buckets.store((served().count() - system) as u64, Ordering::Relaxed);
        *shard.replicas.lock().unwrap_or_else(PoisonError::into_inner) = replicas;
    }

    /// Returns the readiness of the node. `groups` is the number of groups that hold buckets.
    pub(crate) fn now(&self, groups: u32) -> Readiness {
        let sum = |count: fn(&ServedGroups) -> &AtomicU64| -> u64 {
            self.shards.iter().map(|shard| count(shard).load(Ordering::Relaxed)).sum()
        };
        let cluster = sum(|served| &served.system) > 0;
        let buckets = 2 * sum(|served| &served.buckets) > u64::from(groups);
        // A node that has no leaders at all lacks a quorum, and is not catching up.
        let is_catching_up = self.shards.iter().any(|served| {
            served.is_catching_up.load(Ordering::Relaxed)
                || (cluster && buckets && !served.is_complete.load(Ordering::Relaxed))
        });
        Readiness { cluster, buckets, is_catching_up }
    }

    /// Returns whether the node waits for its first vote in any group.
    pub(crate) fn is_joining(&self) -> bool {
        self.shards.iter().any(|served| served.is_joining.load(Ordering::Relaxed))
    }

    /// Returns the replicas that fulfill a condition, in the order of their groups.
    pub(crate) fn replicas(&self, is_wanted: impl Fn(&ReplicaReadiness) -> bool) -> Vec<ReplicaReadiness> {
        let mut wanted = Vec::new();
        for shard in &self.shards {
            let replicas = shard.replicas.lock().unwrap_or_else(PoisonError::into_inner);
            wanted.extend(replicas.iter().filter(|replica| is_wanted(replica)).cloned());
        }
        wanted.indirect_sort_by_key(|replica| replica.report.group);
        wanted
    }
}

#[cfg(test)]
mod tests {
    use drey_core::GroupId;

    use super::*;

    fn replica(group: u32, has_leader: bool, obstacle: Option<Obstacle>) -> ReplicaReadiness {
        let report = ReplicaReport { group: GroupId(group), has_leader, ..ReplicaReport::default() };
        ReplicaReadiness { report, obstacle, is_served: has_leader && obstacle.is_none(), is_joining: false }
    }

    fn served(groups: &[u32]) -> Vec<ReplicaReadiness> {
        groups.iter().map(|group| replica(*group, true, None)).collect()
    }

    #[test]
    fn buckets_are_ready_while_most_groups_are_served() {
        let readiness = ShardReadiness::new(2);
        assert_eq!(readiness.now(4), Readiness::default());
        readiness.report(0, served(&[0, 2]));
        readiness.report(1, vec![replica(1, true, None), replica(3, true, Some(Obstacle::Behind))]);
        assert_eq!(readiness.now(4), Readiness { cluster: true, buckets: false, is_catching_up: true });
        readiness.report(1, served(&[1, 3]));
        assert_eq!(readiness.now(4), Readiness { cluster: true, buckets: true, is_catching_up: false });
        readiness.report(0, Vec::new());
        assert_eq!(readiness.now(4), Readiness::default());
    }

    #[test]
    fn every_group_counts_for_the_readiness_of_the_node() {
        let readiness = ShardReadiness::new(2);
        readiness.report(0, served(&[0, 1, 2, 3]));
        assert!(!readiness.now(4).is_ready(), "one shard has not reported yet");
        readiness.report(1, vec![replica(4, false, Some(Obstacle::Behind))]);
        assert!(!readiness.now(4).is_ready());
        readiness.report(1, vec![replica(4, false, None)]);
        assert!(readiness.now(4).is_ready(), "an election takes no node out of service");
    }
}
