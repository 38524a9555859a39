//! Publishes whether a node can serve. Core judges [each replica](ReplicaReadiness) and [the node](NodeReadiness).

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

use drey_core::GroupId;
use drey_core::readiness::NodeReadiness;
use drey_core::replica::readiness::ReplicaReadiness;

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
        let Readiness { cluster, buckets, is_catching_up } = self;
        NodeReadiness { cluster, buckets, is_catching_up }.is_ready()
    }
}

/// How current a node's replica of a group is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contact {
    /// See [`ReplicaReadiness::is_served`].
    pub is_served: bool,
    /// See [`ReplicaReadiness::staleness_ms`].
    pub staleness_ms: Option<u64>,
}

/// The bits of the verdict on a node.
const CLUSTER: u8 = 1;
const BUCKETS: u8 = 2;
const CATCHING_UP: u8 = 4;
const JOINING: u8 = 8;

/// The latest verdicts of a node's shards. Calls read the results without taking the lock.
#[derive(Debug)]
pub(crate) struct ShardReadiness {
    by_shard: Mutex<Vec<Vec<ReplicaReadiness>>>,
    node: AtomicU8,
    /// For each group: 0 if its staleness is unknown, and otherwise twice that plus 2, plus 1 if it is served.
    contacts: Vec<AtomicU64>,
}

impl ShardReadiness {
    /// `groups` is the number of groups that hold buckets.
    pub(crate) fn new(shards: u32, groups: u32) -> ShardReadiness {
        ShardReadiness {
            by_shard: Mutex::new(vec![Vec::new(); shards as usize]),
            node: AtomicU8::new(0),
            contacts: (0..=groups).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    /// Records the verdicts on all replicas of a shard.
    pub(crate) fn report(&self, shard: u32, replicas: Vec<ReplicaReadiness>) {
        for ReplicaReadiness { report, is_served, staleness_ms, .. } in &replicas {
            let contact = staleness_ms.map_or(0, |staleness_ms| 2 * staleness_ms + 2 + u64::from(*is_served));
            self.contacts[report.group.0 as usize].store(contact, Relaxed);
        }
        let mut by_shard = self.lock();
        by_shard[shard as usize] = replicas;
        let node = NodeReadiness::of(by_shard.iter().flatten(), self.contacts.len() as u32 - 1);
        let is_joining = by_shard.iter().flatten().any(|replica| replica.is_joining);
        let bits = [
            (node.cluster, CLUSTER),
            (node.buckets, BUCKETS),
            (node.is_catching_up, CATCHING_UP),
            (is_joining, JOINING),
        ];
        self.node.store(bits.into_iter().filter(|(is_set, _)| *is_set).map(|(_, bit)| bit).sum(), Relaxed);
    }

    /// Returns the readiness of the node.
    pub(crate) fn now(&self) -> Readiness {
        let bits = self.node.load(Relaxed);
        Readiness {
            cluster: bits & CLUSTER != 0,
            buckets: bits & BUCKETS != 0,
            is_catching_up: bits & CATCHING_UP != 0,
        }
    }

    /// Returns whether the node waits for its first vote in any group.
    pub(crate) fn is_joining(&self) -> bool {
        self.node.load(Relaxed) & JOINING != 0
    }

    pub(crate) fn contact(&self, group: GroupId) -> Contact {
        let contact = self.contacts.get(group.0 as usize).map_or(0, |contact| contact.load(Relaxed));
        Contact { is_served: contact % 2 == 1, staleness_ms: (contact / 2).checked_sub(1) }
    }

    /// Returns the replicas that fulfill a condition, in the order of their groups.
    pub(crate) fn replicas(&self, is_wanted: impl Fn(&ReplicaReadiness) -> bool) -> Vec<ReplicaReadiness> {
        let mut wanted: Vec<_> = self.lock().iter().flatten().filter(|replica| is_wanted(replica)).cloned().collect();
        wanted.sort_by_key(|replica| replica.report.group);
        wanted
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Vec<ReplicaReadiness>>> {
        self.by_shard.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use drey_core::replica::report::ReplicaReport;

    use super::*;

    fn replica(group: u32, is_served: bool, staleness_ms: Option<u64>) -> ReplicaReadiness {
        let report = ReplicaReport { group: GroupId(group), ..ReplicaReport::default() };
        ReplicaReadiness { report, is_served, staleness_ms, ..ReplicaReadiness::default() }
    }

    #[test]
    fn the_verdicts_of_all_shards_are_published() {
        let readiness = ShardReadiness::new(2, 3);
        readiness.report(0, vec![replica(0, true, Some(0)), replica(2, true, Some(700))]);
        assert_eq!(readiness.now(), Readiness { cluster: true, buckets: false, is_catching_up: false });
        assert_eq!(readiness.contact(GroupId(1)), Contact { is_served: false, staleness_ms: None });
        readiness.report(1, vec![replica(1, true, Some(0)), replica(3, false, Some(9_000))]);
        assert!(readiness.now().is_ready());
        assert_eq!(readiness.contact(GroupId(2)), Contact { is_served: true, staleness_ms: Some(700) });
        assert_eq!(readiness.contact(GroupId(3)), Contact { is_served: false, staleness_ms: Some(9_000) });
    }
}
