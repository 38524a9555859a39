//! The status of this node or of another member, as the message that all protocols start from.

use std::time::Duration;

use drey_client::proto::{self, StatusRequest, StatusResponse};
use drey_core::copies::CopyStatus;
use drey_core::name::BucketName;
use drey_core::operation::{GroupStatus, LimitStatus, ScrubStatus};
use drey_core::replica::readiness::ReplicaReadiness;
use drey_core::system::Member;
use drey_core::{DiskSpace, DiskSpaceLevel, Error, NodeId, ShardId};
use drey_node::calls::buckets::join_all;
use drey_node::{NodeStatus, OtherMember, Role, runtime};
use futures_lite::future;

use crate::members::MemberRef;
use crate::{Call, findings};

const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the status of the member that the request names, or of this node.
pub async fn of_member(call: &Call, request: StatusRequest) -> Result<StatusResponse, Error> {
    let mut status = match way_to(call, &request.member)? {
        Some((other, name)) if request.probe_disk => {
            other.ask(|client| async move { client.probed_status(&name).await }).await?
        }
        Some((other, name)) => other.ask(|client| async move { client.status_of(&name).await }).await?,
        None if request.probe_disk => {
            let disk_hangs = drey_node::files::disk_probe::does_disk_hang(call.backend().node()).await;
            StatusResponse { disk_hangs, ..of_this_node(call).await? }
        }
        None => of_this_node(call).await?,
    };
    let rules = call.backend().access();
    if !rules.is_open() {
        status.findings.retain(|finding| finding.bucket.is_empty() || call.caller().may_see(&rules, &finding.bucket));
    }
    Ok(status)
}

/// Returns whom to ask for the status of a member, and for which name. That is the member itself, or the relay of its link.
fn way_to(call: &Call, name: &str) -> Result<Option<(OtherMember, String)>, Error> {
    let Some(member) = call.other_member(name)? else { return Ok(None) };
    let node = call.backend().node();
    let members = drey_node::node::instruments::members(node);
    let mut relayed = drey_node::node::instruments::relayed_members(node).into_iter();
    let relay = relayed.find(|(peer, _)| members.get(*peer).is_some_and(|peer| peer.name == name));
    Ok(match relay.and_then(|(_, relay)| members.get(relay)) {
        Some(relay) => call.other_member(&relay.name)?.map(|relay| (relay, name.to_owned())),
        None => Some((member, String::new())),
    })
}

/// Fails if another member reaches a third one only through this one, whose removal would cut their link.
pub(crate) async fn check_is_no_relay(call: &Call, relay: &MemberRef) -> Result<(), Error> {
    let node = call.backend().node();
    let status = call.backend().status().await?;
    let is_named = |member: &&Member| match relay {
        MemberRef::Id(id) => member.id == *id,
        MemberRef::Name(name) => member.name == *name,
    };
    let Some(relay) = status.members.iter().find(is_named) else { return Ok(()) };
    let relayed_peer = async |member: &Member| {
        if member.id == status.node {
            let mut relayed = drey_node::node::instruments::relayed_members(node).into_iter();
            return relayed.find(|(_, through)| *through == relay.id).map(|(peer, _)| peer);
        }
        let other = call.other_member(&member.name).ok().flatten().filter(|_| status.reachable.contains(&member.id))?;
        let peers = other.ask(|client| async move { client.status().await }).await.ok()?.members;
        peers.iter().find(|peer| peer.relayed_by == relay.id.0).map(|peer| NodeId(peer.id))
    };
    let others: Vec<&Member> = status.members.iter().filter(|member| member.id != relay.id).collect();
    let peers = join_all(others.iter().map(|member| Box::pin(relayed_peer(member)))).await;
    let mut links = others.iter().zip(peers);
    match links.find_map(|(from, peer)| Some((from, others.iter().find(|to| Some(to.id) == peer)?))) {
        Some((from, to)) => Err(Error::Refused(format!(
            "{} reaches {} only through {}: repair that link first",
            from.name, to.name, relay.name
        ))),
        None => Ok(()),
    }
}

/// Returns the statuses of the other members that `own` can reach, without those that do not answer at once.
pub async fn of_others(call: &Call, own: &StatusResponse) -> Vec<StatusResponse> {
    let ask = async |member: &proto::Member| {
        let late = async {
            runtime::sleep(ANSWER_TIMEOUT).await;
            Err(Error::DeadlineExceeded)
        };
        future::or(of_member(call, StatusRequest { member: member.name.clone(), probe_disk: false }), late).await
    };
    let others = own.members.iter().filter(|member| member.reachable && member.id != own.node);
    join_all(others.map(|member| Box::pin(ask(member)))).await.into_iter().flatten().collect()
}

async fn of_this_node(call: &Call) -> Result<StatusResponse, Error> {
    let mut status = response(super::status(call).await?);
    let node = call.backend().node();
    let replicas = drey_node::node::instruments::replicas(node, |_| true);
    for group in &mut status.groups {
        add_readiness(group, replicas.iter().find(|replica| replica.report.group.0 == group.id));
    }
    for (peer, relay) in drey_node::node::instruments::relayed_members(node) {
        status.members.iter_mut().filter(|member| member.id == peer.0).for_each(|member| member.relayed_by = relay.0);
    }
    let members = drey_node::node::instruments::members(node);
    for member in &mut status.members {
        member.region = members.regions().of(NodeId(member.id)).unwrap_or_default().to_owned();
        member.is_standby = members.is_standby(NodeId(member.id));
    }
    Ok(StatusResponse {
        primary_region: members.regions().primary.clone().unwrap_or_default(),
        standby: crate::regions::standby_status(node),
        epoch: drey_node::node::instruments::epoch(node),
        ready: Some(call.backend().readiness().is_ready()),
        // Released clients refuse a node whose `cluster` changes, so it keeps the founding id.
        cluster: node.founding_id(),
        unique_id: Some(node.cluster_id().unwrap_or_default()),
        copies: node.copies().iter().map(|status| copy(status, node.node_id())).collect(),
        backup: drey_backup::Status::of(node).map(|status| backup(status, omissions(call, node))),
        findings: findings::current(node),
        ..status
    })
}

fn response(node: NodeStatus) -> StatusResponse {
    StatusResponse {
        node: node.node.0,
        version: node.version_of(node.node).to_owned(),
        members: node.members.iter().map(|member| self::member(&node, member)).collect(),
        groups: node.groups.iter().map(group).collect(),
        leader_changes: node.leader_changes,
        member_changes: node.member_changes,
        format: node.format.into(),
        next_format: node.next_format().map(Into::into),
        format_held_back_by: node.held_back_by().map(|member| member.id.0).collect(),
        limits: node.limits.iter().map(limit).collect(),
        shards: node.shards,
        uptime_ms: node.uptime_ms,
        disk_bytes: node.disk_bytes,
        memory_bytes: node.memory_bytes,
        cluster: node.cluster,
        unique_id: None,
        ready: None,
        disk_hangs: false,
        primary_region: String::new(),
        standby: None,
        epoch: 0,
        copies: Vec::new(),
        backup: None,
        findings: Vec::new(),
        name: node.name,
        engine: node.engine,
        runtime: node.runtime,
        runtime_reason: node.runtime_reason,
        disk_space: Some(disk_space(node.disk_space)),
    }
}

fn member(node: &NodeStatus, member: &Member) -> proto::Member {
    let role = match node.role(member) {
        Role::Voter => proto::member::Role::Voter,
        Role::Learner => proto::member::Role::Learner,
        Role::Leaving => proto::member::Role::Leaving,
        Role::ReadReplica => proto::member::Role::ReadReplica,
    };
    proto::Member {
        id: member.id.0,
        name: member.name.clone(),
        address: member.address.clone(),
        leader_count: u32::try_from(node.groups_led_by(member.id)).unwrap_or(u32::MAX),
        role: role.into(),
        reachable: node.is_reachable(member.id),
        version: node.version_of(member.id).to_owned(),
        format: node.format_of(member.id).unwrap_or_default().into(),
        relayed_by: 0,
        region: String::new(),
        is_standby: false,
        http_address: String::new(),
        redis_address: String::new(),
    }
}

fn disk_space((DiskSpace { free_bytes, reserve_bytes }, level): (DiskSpace, DiskSpaceLevel)) -> proto::DiskSpace {
    proto::DiskSpace { free_bytes, reserve_bytes, level: level.to_string() }
}

fn limit(limit: &LimitStatus) -> proto::Limit {
    let LimitStatus { name, used, max, refused } = *limit;
    proto::Limit { name: name.to_owned(), used, max, refused }
}

fn group((shard, status): &(ShardId, GroupStatus)) -> proto::GroupStatus {
    proto::GroupStatus {
        id: status.group.0,
        leader: status.leader.map_or(0, |leader| leader.0),
        term: status.term.0,
        committed: status.committed.0,
        applied: status.applied.0,
        shard: shard.0,
        match_index: status.matched.iter().map(|(member, index)| (member.0, index.0)).collect(),
        scrub: status.scrub.as_ref().map(scrub),
        ..proto::GroupStatus::default()
    }
}

fn add_readiness(group: &mut proto::GroupStatus, replica: Option<&ReplicaReadiness>) {
    group.ready = Some(replica.is_some_and(|replica| replica.is_served && replica.obstacle.is_none()));
    let Some(ReplicaReadiness { report, .. }) = replica else { return };
    let ids = |members: &[NodeId]| members.iter().map(|member| member.0).collect();
    group.voters = ids(&report.voters);
    group.outgoing_voters = ids(&report.outgoing_voters);
    group.removal_waits_for = ids(&report.removal_waits_for);
}

fn scrub(scrub: &ScrubStatus) -> proto::Scrub {
    proto::Scrub {
        passes: scrub.passes,
        running: scrub.is_running,
        bytes: scrub.bytes,
        previous_bytes: scrub.previous_bytes,
        finished_ms_ago: scrub.finished_ms_ago,
        differences: scrub.differences,
        skipped: scrub.skipped,
    }
}

fn copy(copy: &CopyStatus, own: NodeId) -> proto::CopyStatus {
    proto::CopyStatus {
        group: copy.group.0,
        from: copy.from.0,
        to: copy.to.0,
        stage: copy.stage.to_string(),
        snapshot_bytes: copy.snapshot_bytes,
        backlog_bytes: (copy.from == own).then_some(copy.backlog_bytes),
        elapsed_ms: copy.elapsed_ms,
    }
}

/// Returns what the backup lacks of the buckets that the caller may see.
fn omissions(call: &Call, node: &drey_node::NodeHandle) -> Vec<String> {
    let rules = call.backend().access();
    let may_see = |bucket: &BucketName| rules.is_open() || call.caller().may_see(&rules, bucket.as_str());
    findings::omissions(node).iter().filter(|it| may_see(&it.bucket)).map(ToString::to_string).collect()
}

fn backup(status: drey_backup::Status, omissions: Vec<String>) -> proto::BackupStatus {
    let gap = |gap: &drey_backup::Span| proto::BackupGap { from_ms: gap.from_ms, until_ms: gap.until_ms };
    proto::BackupStatus {
        omissions,
        place: status.setting.place,
        keep_ms: status.setting.keep_ms,
        encrypt_to: status.setting.recipients,
        earliest_ms: status.earliest_ms,
        latest_ms: status.latest_ms,
        gaps: status.gaps.iter().map(gap).collect(),
        age_ms: status.age_ms,
        is_late: status.is_late,
        problem: status.problem.unwrap_or_default(),
        interval_ms: status.state.interval_ms,
        fork: status.state.fork,
        has_second_writer: status.second_writer.is_some(),
        verified_ms: status.state.verified_ms,
        verification_failure: status.state.verification_failure.unwrap_or_default(),
    }
}
