//! Whether a node can serve, given the [verdicts on its replicas](crate::replica::readiness).

use drey_types::placement::SYSTEM_GROUP;

use crate::replica::readiness::ReplicaReadiness;

/// What a node can serve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeReadiness {
    /// Whether it serves the system group.
    pub cluster: bool,
    /// Whether it serves most groups of buckets. It would not help to take the node out of service for a few groups
    /// without a quorum, because no other node serves those either.
    pub buckets: bool,
    /// Whether a replica has an obstacle.
    pub is_catching_up: bool,
}

impl NodeReadiness {
    /// Judges a node by the verdicts on the replicas of all its shards. `groups` is the number of groups that hold
    /// buckets. A replica without a verdict is not ready.
    pub fn of<'a>(replicas: impl IntoIterator<Item = &'a ReplicaReadiness>, groups: u32) -> NodeReadiness {
        let mut node = NodeReadiness::default();
        let mut served_groups = 0;
        let mut unhindered = 0;
        for replica in replicas {
            let is_system = replica.report.group == SYSTEM_GROUP;
            node.cluster |= is_system && replica.is_served;
            served_groups += u32::from(!is_system && replica.is_served);
            unhindered += u32::from(replica.obstacle.is_none());
            // A node that has no leaders at all lacks a quorum, and is not catching up.
            node.is_catching_up |= replica.obstacle.is_some() && replica.report.has_leader;
        }
        node.buckets = 2 * served_groups > groups;
        node.is_catching_up |= node.cluster && node.buckets && unhindered <= groups;
        node
    }

    /// Returns whether the node can serve, and has caught up in every group.
    pub fn is_ready(self) -> bool {
        self.cluster && self.buckets && !self.is_catching_up
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::readiness::Obstacle;
    use crate::replica::report::ReplicaReport;
    use drey_types::GroupId;

    fn replica(group: u32, has_quorum: bool, obstacle: Option<Obstacle>) -> ReplicaReadiness {
        let report = ReplicaReport { group: GroupId(group), has_leader: has_quorum, ..ReplicaReport::default() };
        ReplicaReadiness { report, obstacle, is_served: has_quorum && obstacle.is_none(), ..Default::default() }
    }

    /// Judges a node with four groups of buckets, which serves the groups before `served`.
    fn node(served: u32, others: &[ReplicaReadiness]) -> NodeReadiness {
        let served: Vec<_> = (0..served).map(|group| replica(group, true, None)).collect();
        NodeReadiness::of(served.iter().chain(others), 4)
    }

    #[test]
    fn a_node_serves_with_the_system_group_and_most_others() {
        assert_eq!(node(0, &[]), NodeReadiness::default());
        let behind = [replica(3, true, Some(Obstacle::Behind))];
        assert_eq!(node(3, &behind), NodeReadiness { cluster: true, buckets: false, is_catching_up: true });
        assert!(node(5, &[]).is_ready());
    }

    #[test]
    fn a_node_is_ready_only_if_no_replica_has_an_obstacle() {
        assert!(!node(4, &[]).is_ready(), "one shard has not reported yet");
        assert!(!node(4, &[replica(4, false, Some(Obstacle::Behind))]).is_ready());
        assert!(node(4, &[replica(4, false, None)]).is_ready(), "no other node serves that group either");
    }
}
