//! The status that the nodes of a fake cluster report: members and leaders.

use std::net::SocketAddr;

use drey_client::proto;

/// Number of groups in a fake cluster, without the system group.
pub(super) const GROUPS: u32 = 4;

const FORMAT: u32 = 8;
const OLD_FORMAT: u32 = 5;

/// The cluster as all of its nodes report it.
pub(crate) struct ClusterState {
    pub members: Vec<(u64, String)>,
    /// The leader of all groups, or 0 for none.
    pub leader: u64,
    pub term: u64,
    /// A member that has not been upgraded yet.
    pub old: Option<u64>,
    /// The address of the real node.
    pub store: SocketAddr,
}

impl ClusterState {
    pub(crate) fn new(store: SocketAddr) -> ClusterState {
        ClusterState { members: Vec::new(), leader: 1, term: 1, old: None, store }
    }

    /// Returns the status that node `id` reports.
    pub(crate) fn status(&self, id: u64) -> proto::StatusResponse {
        let groups = (0..=GROUPS).map(|group| proto::GroupStatus {
            id: group,
            leader: self.leader,
            term: self.term,
            shard: group % 2,
            ..proto::GroupStatus::default()
        });
        let members = self.members.iter().map(|(id, address)| proto::Member {
            id: *id,
            name: format!("n{id}"),
            address: address.clone(),
            leader_count: if *id == self.leader { GROUPS + 1 } else { 0 },
            reachable: true,
            version: "0.1.0".to_owned(),
            format: if Some(*id) == self.old { OLD_FORMAT } else { FORMAT },
            ..proto::Member::default()
        });
        proto::StatusResponse {
            node: id,
            name: format!("n{id}"),
            cluster: "fake".to_owned(),
            version: "0.1.0".to_owned(),
            format: if self.old.is_some() { 2 } else { FORMAT },
            next_format: self.old.map(|_| FORMAT),
            format_held_back_by: self.old.into_iter().collect(),
            members: members.collect(),
            groups: groups.collect(),
            shards: 2,
            engine: "memory".to_owned(),
            uptime_ms: 125_000,
            disk_bytes: 12_897_484,
            memory_bytes: 2_048,
            disk_space: Some(proto::DiskSpace {
                free_bytes: 5 << 30,
                reserve_bytes: 256 << 20,
                level: "enough".to_owned(),
            }),
            ..proto::StatusResponse::default()
        }
    }
}
