//! The status of a node and of its cluster in JSON.

use drey_client::proto::member::Role;
use drey_client::proto::{GroupStatus, Limit, StatusResponse};
use schemars::JsonSchema;
use serde::Serialize;

use super::scrub::ScrubView;

/// A node in JSON.
#[derive(JsonSchema, Serialize)]
pub struct NodeView<'a> {
    pub id: u64,
    pub name: &'a str,
    pub address: &'a str,
    pub state: &'static str,
    pub leader_count: usize,
    pub groups: usize,
    pub metadata: Metadata<'a>,
}

/// How a node is set up, and the resources that it uses.
#[derive(JsonSchema, Serialize)]
pub struct Metadata<'a> {
    pub cluster: &'a str,
    pub version: &'a str,
    pub engine: &'a str,
    pub runtime: &'a str,
    pub runtime_reason: &'a str,
    pub shards: u32,
    pub uptime_ms: u64,
    pub disk_bytes: u64,
    pub memory_bytes: u64,
    pub free_bytes: u64,
    pub reserve_bytes: u64,
    pub disk_space: &'a str,
    pub leader_changes: u64,
    pub scrub: ScrubView,
    pub limits: Vec<LimitView<'a>>,
}

/// A limit and its use.
#[derive(JsonSchema, Serialize)]
pub struct LimitView<'a> {
    pub name: &'a str,
    pub used: u64,
    pub max: u64,
    pub refused: u64,
}

/// A cluster in JSON.
#[derive(JsonSchema, Serialize)]
pub struct ClusterView<'a> {
    pub cluster: &'a str,
    pub seen_by: &'a str,
    /// The format of the cluster's data. 0 if `seen_by` runs an older version, which does not say.
    pub format: u32,
    /// The newer format that the cluster uses once all members are reachable and can read it.
    pub next_format: Option<u32>,
    /// The members that are not reachable or cannot read the next format.
    pub format_held_back_by: Vec<&'a str>,
    pub members: Vec<MemberView<'a>>,
    pub groups: Vec<GroupView<'a>>,
}

#[derive(JsonSchema, Serialize)]
pub struct MemberView<'a> {
    pub id: u64,
    pub name: &'a str,
    pub address: &'a str,
    pub role: &'static str,
    pub leader_count: usize,
    pub reachable: bool,
    pub version: &'a str,
    /// The newest data format that this version reads, if the member is reachable.
    pub format: Option<u32>,
}

#[derive(JsonSchema, Serialize)]
pub struct GroupView<'a> {
    pub id: u32,
    /// The leader's name, if the group has a leader.
    pub leader: Option<&'a str>,
    pub term: u64,
    pub committed: u64,
    pub applied: u64,
    pub shard: u32,
}

/// Describes the node that reported this status.
pub fn node_view(status: &StatusResponse) -> NodeView<'_> {
    let address = status.members.iter().find(|member| member.id == status.node).map_or("", |member| &member.address);
    NodeView {
        id: status.node,
        name: &status.name,
        address,
        state: state(&status.groups),
        leader_count: leader_count(&status.groups, status.node),
        groups: status.groups.len(),
        metadata: Metadata {
            cluster: status.cluster_id(),
            version: &status.version,
            engine: &status.engine,
            runtime: &status.runtime,
            runtime_reason: &status.runtime_reason,
            shards: status.shards,
            uptime_ms: status.uptime_ms,
            disk_bytes: status.disk_bytes,
            memory_bytes: status.memory_bytes,
            free_bytes: status.disk_space.as_ref().map_or(0, |space| space.free_bytes),
            reserve_bytes: status.disk_space.as_ref().map_or(0, |space| space.reserve_bytes),
            disk_space: status.disk_space.as_ref().map_or("", |space| &space.level),
            leader_changes: status.leader_changes,
            scrub: ScrubView::of(status),
            limits: status.limits.iter().map(limit_view).collect(),
        },
    }
}

impl LimitView<'_> {
    /// Returns whether the amounts are bytes.
    pub fn is_bytes(&self) -> bool {
        self.name.ends_with("_bytes") || self.name == "disk_reserve"
    }
}

fn limit_view(limit: &Limit) -> LimitView<'_> {
    LimitView { name: &limit.name, used: limit.used, max: limit.max, refused: limit.refused }
}

/// Describes the cluster as the node that reported this status sees it.
pub fn cluster_view(status: &StatusResponse) -> ClusterView<'_> {
    let name = |id: u64| status.members.iter().find(|member| member.id == id).map(|member| member.name.as_str());
    let members = status
        .members
        .iter()
        .map(|found| MemberView {
            id: found.id,
            name: &found.name,
            address: &found.address,
            role: match found.role() {
                Role::Voter => "voter",
                Role::Learner => "learner",
                Role::Leaving => "leaving",
                Role::ReadReplica if found.is_standby => "standby",
                Role::ReadReplica => "read replica",
            },
            leader_count: leader_count(&status.groups, found.id),
            reachable: found.reachable,
            version: &found.version,
            format: Some(found.format).filter(|format| *format > 0),
        })
        .collect();
    let mut groups: Vec<GroupView<'_>> = status
        .groups
        .iter()
        .map(|group| GroupView {
            id: group.id,
            leader: name(group.leader),
            term: group.term,
            committed: group.committed,
            applied: group.applied,
            shard: group.shard,
        })
        .collect();
    groups.sort_by_key(|group| group.id);
    ClusterView {
        cluster: status.cluster_id(),
        seen_by: &status.name,
        format: status.format,
        next_format: status.next_format,
        format_held_back_by: status.format_held_back_by.iter().filter_map(|id| name(*id)).collect(),
        members,
        groups,
    }
}

fn leader_count(groups: &[GroupStatus], node: u64) -> usize {
    groups.iter().filter(|group| group.leader == node && node != 0).count()
}

/// Returns `serving` if all groups have a leader, `degraded` if some have, and `no_leader` if none
/// has. Without any groups yet, the node is `starting`.
fn state(groups: &[GroupStatus]) -> &'static str {
    match groups.iter().filter(|group| group.leader == 0).count() {
        0 if groups.is_empty() => "starting",
        0 => "serving",
        leaderless if leaderless == groups.len() => "no_leader",
        _ => "degraded",
    }
}
