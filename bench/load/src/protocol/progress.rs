//! The replication progress of a node: its committed and applied indexes.

use std::collections::BTreeMap;

use super::{drey, etcd};

/// The progress of one node. etcd has a single group, with number 0 here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Whether the node knows a leader of every group.
    pub knows_leaders: bool,
    /// Whether the node reaches every member. Always true for etcd, which does not report it.
    pub reaches_all: bool,
    /// The highest committed index that the node knows, by group.
    committed: BTreeMap<u32, u64>,
    /// The highest applied index, by group.
    applied: BTreeMap<u32, u64>,
}

impl Progress {
    /// Returns whether this node has applied everything that `other` had committed.
    pub fn has_reached(&self, other: &Progress) -> bool {
        other.committed.iter().all(|(group, committed)| self.applied.get(group) >= Some(committed))
    }
}

impl From<&drey::StatusResponse> for Progress {
    fn from(status: &drey::StatusResponse) -> Self {
        Self {
            knows_leaders: status.knows_leaders(),
            reaches_all: status.members.iter().all(|member| member.reachable),
            committed: status.groups.iter().map(|group| (group.id, group.committed)).collect(),
            applied: status.groups.iter().map(|group| (group.id, group.applied)).collect(),
        }
    }
}

impl From<&etcd::StatusResponse> for Progress {
    fn from(status: &etcd::StatusResponse) -> Self {
        Self {
            knows_leaders: status.leader != 0,
            reaches_all: true,
            committed: BTreeMap::from([(0, status.raft_index)]),
            applied: BTreeMap::from([(0, status.raft_applied_index)]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_caught_up_only_if_it_has_in_every_group() {
        let progress = |applied: [u64; 2], committed: [u64; 2]| {
            let group = |id: u32| drey::GroupStatus {
                id,
                leader: 1,
                committed: committed[id as usize],
                applied: applied[id as usize],
            };
            let groups = (0..2).map(group).collect();
            Progress::from(&drey::StatusResponse { members: Vec::new(), groups })
        };
        let ahead = progress([9, 7], [9, 7]);
        assert!(progress([9, 7], [9, 7]).has_reached(&ahead) && progress([10, 7], [9, 7]).has_reached(&ahead));
        assert!(!progress([9, 6], [9, 7]).has_reached(&ahead));
        assert!(!Progress::default().has_reached(&ahead), "missing groups have not caught up");
        let etcd = |raft_index, raft_applied_index| {
            Progress::from(&etcd::StatusResponse { header: None, leader: 1, raft_index, raft_applied_index })
        };
        assert!(etcd(5, 5).has_reached(&etcd(5, 4)) && !etcd(5, 4).has_reached(&etcd(5, 4)));
    }
}
