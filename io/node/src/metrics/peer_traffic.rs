//! The traffic on the links to other members.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use drey_core::NodeId;

use super::Counter;

/// The traffic of one shard.
#[derive(Debug, Default)]
pub(crate) struct ShardTraffic {
    pub(crate) sent_bytes: Counter,
    pub(crate) received_bytes: Counter,
    failures: Mutex<BTreeMap<NodeId, u64>>,
}

/// The traffic of a node since it started.
#[derive(Clone, Debug, Default)]
pub struct PeerTraffic {
    /// To all members.
    pub sent_bytes: u64,
    /// From all members.
    pub received_bytes: u64,
    /// How often the link to each member broke, or could not be opened.
    pub failures: BTreeMap<NodeId, u64>,
}

impl ShardTraffic {
    pub(crate) fn count_failure(&self, peer: NodeId) {
        *self.failures().entry(peer).or_default() += 1;
    }

    pub(super) fn forget(&self, peer: NodeId) {
        self.failures().remove(&peer);
    }

    fn failures(&self) -> MutexGuard<'_, BTreeMap<NodeId, u64>> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PeerTraffic {
    pub(crate) fn of<'a>(shards: impl Iterator<Item = &'a ShardTraffic>) -> PeerTraffic {
        let mut sum = PeerTraffic::default();
        for shard in shards {
            sum.sent_bytes += shard.sent_bytes.get();
            sum.received_bytes += shard.received_bytes.get();
            shard.failures().iter().for_each(|(peer, count)| *sum.failures.entry(*peer).or_default() += count);
        }
        sum
    }
}
