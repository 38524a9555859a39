//! `drey node` and `drey cluster`: the status of one node, and of the cluster as that node sees it.

use super::duration;
use super::output::format_bytes;
use super::scrub::ScrubView;
use super::{Context, Failure, WithFormerNames};
use drey_client::proto::{GroupStatus, Limit, StatusResponse, member::Role};
use schemars::JsonSchema;
use serde::Serialize;

/// A node in JSON.
#[derive(JsonSchema, Serialize)]
pub(crate) struct NodeView<'a> {
    id: u64,
    name: &'a str,
    address: &'a str,
    state: &'static str,
    leader_count: usize,
    groups: usize,
    metadata: Metadata<'a>,
}

/// How a node is set up, and the resources that it uses.
#[derive(JsonSchema, Serialize)]
struct Metadata<'a> {
    cluster: &'a str,
    version: &'a str,
    engine: &'a str,
    runtime: &'a str,
    runtime_reason: &'a str,
    shards: u32,
    uptime_ms: u64,
    disk_bytes: u64,
    memory_bytes: u64,
    free_bytes: u64,
    reserve_bytes: u64,
    disk_space: &'a str,
    leader_changes: u64,
    scrub: ScrubView,
    limits: Vec<LimitView<'a>>,
}

/// A limit and its use.
#[derive(JsonSchema, Serialize)]
struct LimitView<'a> {
    name: &'a str,
    used: u64,
    max: u64,
    refused: u64,
}

/// A cluster in JSON.
#[derive(JsonSchema, Serialize)]
pub(crate) struct ClusterView<'a> {
    cluster: &'a str,
    seen_by: &'a str,
    /// The format of the cluster's data. 0 if `seen_by` runs an older version, which does not say.
    format: u32,
    /// The newer format that the cluster uses once all members are reachable and can read it.
    next_format: Option<u32>,
    /// The members that are not reachable or cannot read the next format.
    format_held_back_by: Vec<&'a str>,
    pub(crate) members: Vec<MemberView<'a>>,
    groups: Vec<GroupView<'a>>,
}

#[derive(JsonSchema, Serialize)]
pub(crate) struct MemberView<'a> {
    id: u64,
    name: &'a str,
    address: &'a str,
    role: &'static str,
    leader_count: usize,
    reachable: bool,
    version: &'a str,
    /// The newest data format that this version reads, if the member is reachable.
    format: Option<u32>,
}

#[derive(JsonSchema, Serialize)]
struct GroupView<'a> {
    id: u32,
    /// The leader's name, if the group has a leader.
    leader: Option<&'a str>,
    term: u64,
    committed: u64,
    applied: u64,
    shard: u32,
}

pub(super) async fn node(context: &mut Context) -> Result<(), Failure> {
    let status = status(context, "cannot show the node").await?;
    let view = node_view(&status);
    if context.output.is_json() {
        context.output.json(&WithFormerNames(&view))?;
        return Ok(());
    }
    let metadata = &view.metadata;
    let lines = [
        ("node", format!("{} (id {})", view.name, view.id)),
        ("address", view.address.to_owned()),
        ("state", view.state.replace('_', " ")),
        ("leads", format!("{} of {} groups", view.leader_count, view.groups)),
        ("leader changes", metadata.leader_changes.to_string()),
        ("cluster", metadata.cluster.to_owned()),
        ("version", metadata.version.to_owned()),
        ("engine", metadata.engine.to_owned()),
        ("runtime", describe_runtime(metadata)),
        ("shards", metadata.shards.to_string()),
        ("uptime", duration::format(metadata.uptime_ms)),
        ("memory", format_bytes(metadata.memory_bytes)),
        ("disk used", format_bytes(metadata.disk_bytes)),
        ("disk free", describe_disk_space(metadata)),
        ("scrub", metadata.scrub.describe()),
    ];
    for (name, value) in lines {
        context.output.line(&format!("{name:<16}{value}"))?;
    }
    context.output.line("")?;
    let (used, unused): (Vec<_>, Vec<_>) = metadata.limits.iter().partition(|limit| limit.used + limit.refused > 0);
    if !used.is_empty() {
        let row = |limit: &&LimitView<'_>| {
            let amount = |amount| if limit.is_bytes() { format_bytes(amount) } else { amount.to_string() };
            vec![limit.name.to_owned(), amount(limit.used), amount(limit.max), limit.refused.to_string()]
        };
        context.output.table(&["LIMIT", "USED", "MAX", "REFUSED"], &[1, 2, 3], used.iter().map(row).collect())?;
    }
    context.output.line(&format!("{} limits are unused. --output json lists them.", unused.len()))?;
    Ok(())
}

pub(super) async fn cluster(context: &mut Context) -> Result<(), Failure> {
    let status = status(context, "cannot show the cluster").await?;
    let view = cluster_view(&status);
    if context.output.is_json() {
        context.output.json(&WithFormerNames(&view))?;
        return Ok(());
    }
    context.output.line(&format!("cluster {}, seen from {}", view.cluster, view.seen_by))?;
    context.output.line(&describe_format(&view))?;
    context.output.line("")?;
    let row = |member: &MemberView<'_>| {
        vec![
            member.id.to_string(),
            member.name.to_owned(),
            member.address.to_owned(),
            member.role.to_owned(),
            member.leader_count.to_string(),
            if member.reachable { "yes" } else { "no" }.to_owned(),
            if member.version.is_empty() { "-" } else { member.version }.to_owned(),
        ]
    };
    let rows = view.members.iter().map(row).collect();
    context.output.table(&["ID", "NAME", "ADDRESS", "ROLE", "LEADS", "REACHABLE", "VERSION"], &[0, 4], rows)?;
    context.output.line("")?;
    let row = |group: &GroupView<'_>| {
        vec![
            group.id.to_string(),
            group.leader.unwrap_or("none").to_owned(),
            group.term.to_string(),
            group.committed.to_string(),
            group.applied.to_string(),
        ]
    };
    let rows = view.groups.iter().map(row).collect();
    context.output.table(&["GROUP", "LEADER", "TERM", "COMMITTED", "APPLIED"], &[0, 2, 3, 4], rows)?;
    Ok(())
}

async fn status(context: &Context, what: &str) -> Result<StatusResponse, Failure> {
    let answer = context.client.status().await;
    answer.map_err(|error| Failure::of_call(what, &error, |code| context.suggest_for(code)))
}

pub(crate) fn node_view(status: &StatusResponse) -> NodeView<'_> {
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

fn describe_runtime(node: &Metadata<'_>) -> String {
    match node.runtime_reason {
        "" => node.runtime.to_owned(),
        why => format!("{}: {why}", node.runtime),
    }
}

fn describe_disk_space(node: &Metadata<'_>) -> String {
    let (free, kept) = (format_bytes(node.free_bytes), format_bytes(node.reserve_bytes));
    match node.disk_space {
        "" => "unknown".to_owned(),
        "low" => format!("{free}: LOW, below the reserve of {kept}; other members take over as leaders"),
        "exhausted" => format!("{free}: FULL, the node accepts no data until there is space"),
        _ => format!("{free}, with a reserve of {kept}"),
    }
}

impl LimitView<'_> {
    fn is_bytes(&self) -> bool {
        self.name.ends_with("_bytes") || self.name == "disk_reserve"
    }
}

fn limit_view(limit: &Limit) -> LimitView<'_> {
    LimitView { name: &limit.name, used: limit.used, max: limit.max, refused: limit.refused }
}

pub(crate) fn cluster_view(status: &StatusResponse) -> ClusterView<'_> {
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

/// Describes the format of the cluster's data and, during an upgrade, why the next format is not in
/// use yet.
fn describe_format(cluster: &ClusterView<'_>) -> String {
    let ClusterView { format, next_format, seen_by, .. } = cluster;
    let Some(next) = next_format else {
        return match format {
            0 => format!("data format unknown: {seen_by} runs an older version"),
            _ => format!("data format {format}"),
        };
    };
    let holding_back = |reachable: bool| -> Vec<&str> {
        let members = cluster.members.iter().filter(|member| member.reachable == reachable);
        members.map(|member| member.name).filter(|name| cluster.format_held_back_by.contains(name)).collect()
    };
    let reasons = [("older version", holding_back(true)), ("not reachable", holding_back(false))];
    let reasons = reasons.into_iter().filter(|(_, names)| !names.is_empty());
    let reasons: Vec<_> = reasons.map(|(reason, names)| format!("{reason}: {}", names.join(", "))).collect();
    match reasons.is_empty() {
        true => format!("data format {format}, and {next} in a moment"),
        false => format!("data format {format}, not {next} yet ({})", reasons.join("; ")),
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
