//! The services `Cluster` and `Maintenance`. Their leader and their term are those of the keyspace's group.

use std::time::Duration;

use drey_core::name::KeyRange;
use drey_core::operation::keyspace::{self, FIRST_VERSION, Query};
use drey_core::operation::{GroupStatus, ReadMode};
use drey_core::system::{Member as DreyMember, Permission};
use drey_core::{Error, NodeId};
use drey_etcd_api::{
    AlarmAction, AlarmMember, AlarmRequest, AlarmResponse, AlarmType, EmptyRequest, HashKvResponse, Header,
    HeaderResponse, Member, MemberListResponse, MoveLeaderRequest, RevisionRequest, StatusResponse, VersionResponse,
};
use drey_node::{NodeStatus, runtime};
use drey_service::keyspace::Keyspace;
use drey_service::rpc::{Code, TIMEOUT_DEFAULT_MS};
use drey_service::status;
use drey_service::status::probes::{NO_SPACE, lacks_space, means_no_space};
use prost::Message;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::context::header;
use crate::errors::{BAD_TRANSFEREE, Failure, NO_LEADER, Served};
use crate::{requests, responses};

/// The release of etcd whose responses drey gives. Clients choose features by it.
const VERSION: &str = "3.5.30";
const CLUSTER_VERSION: &str = "3.5.0";

/// How often `MoveLeader` checks whether the leader has moved.
const MOVE_CHECK_MS: u64 = 50;

/// Returns the header of a call that does not use the keyspace. Its caller may have no right to.
pub(crate) async fn local_header(keyspace: Keyspace<'_>) -> Served<Option<Header>> {
    let Keyspace { call, name } = keyspace;
    let may_describe =
        call.may(Permission::Read, name).is_ok() || call.restrictions(name).is_some_and(|it| it.has_keys());
    if call.permissions()?.is_served
        && may_describe
        && let Ok(described) = keyspace.describe(ReadMode::Local, TIMEOUT_DEFAULT_MS).await
    {
        return Ok(header(keyspace, described.header));
    }
    Ok(header(keyspace, keyspace::Header::default()))
}

async fn node_and_group(keyspace: Keyspace<'_>) -> Served<(NodeStatus, GroupStatus)> {
    let node = keyspace.call.backend().status().await?;
    let group = node.groups.iter().find(|(_, group)| group.group == keyspace.group()).ok_or(NO_LEADER)?.1.clone();
    Ok((node, group))
}

pub(crate) async fn version(_: Keyspace<'_>, _: EmptyRequest) -> Served<VersionResponse> {
    Ok(VersionResponse { etcdserver: VERSION.to_owned(), etcdcluster: CLUSTER_VERSION.to_owned() })
}

/// A caller without credentials learns only of this node. Patroni asks before it authenticates.
pub(crate) async fn members(keyspace: Keyspace<'_>, _: EmptyRequest) -> Served<MemberListResponse> {
    let ((node, group), sees_all) = (node_and_group(keyspace).await?, keyspace.call.permissions()?.is_served);
    let scheme = if keyspace.call.caller().is_encrypted() { "https" } else { "http" };
    let member = |DreyMember { id, name, address, .. }: &DreyMember| {
        let (urls, is_learner) = (vec![format!("{scheme}://{address}")], !group.voters.contains(id));
        Member { id: id.0, name: name.clone(), peer_ur_ls: urls.clone(), client_ur_ls: urls, is_learner }
    };
    let members = node.members.iter().filter(|member| sees_all || member.id == node.node).map(member).collect();
    let header = local_header(keyspace).await?.map(|header| Header { revision: 0, ..header });
    Ok(MemberListResponse { header, members })
}

pub(crate) async fn status(keyspace: Keyspace<'_>, _: EmptyRequest) -> Served<StatusResponse> {
    let (node, group) = node_and_group(keyspace).await?;
    let no_leader = group.leader.is_none().then(|| Failure::from(NO_LEADER).0.message);
    let no_space = lacks_space(keyspace.call.backend()).then(|| format!("memberID:{} alarm:{NO_SPACE} ", node.node.0));
    Ok(StatusResponse {
        header: local_header(keyspace).await?,
        version: VERSION.to_owned(),
        db_size: node.disk_bytes.cast_signed(),
        db_size_in_use: node.disk_bytes.cast_signed(),
        leader: group.leader.unwrap_or_default().0,
        raft_index: group.committed.0,
        raft_term: group.term.0,
        raft_applied_index: group.applied.0,
        errors: no_leader.into_iter().chain(no_space).collect(),
        is_learner: !group.voters.contains(&node.node),
    })
}

/// A member has the alarm `NOSPACE` while it has no space for new data, or leads a keyspace without any. The alarm ends
/// by itself, so there is nothing to disarm.
pub(crate) async fn alarm(keyspace: Keyspace<'_>, request: AlarmRequest) -> Served<AlarmResponse> {
    let alarms = match request.action() {
        AlarmAction::Activate => return Err(Failure::new(Code::Unimplemented, "drey raises its alarms by itself")),
        AlarmAction::Deactivate => Vec::new(),
        AlarmAction::Get => {
            let own = status::of_member(keyspace.call, Default::default()).await?;
            let others = status::of_others(keyspace.call, &own).await;
            let full = std::iter::once(own).chain(others).filter(|member| {
                member.findings.iter().any(|finding| means_no_space(finding, Some(keyspace.name.as_str())))
            });
            full.map(|member| AlarmMember { member_id: member.node, alarm: AlarmType::Nospace.into() }).collect()
        }
    };
    Ok(AlarmResponse { header: local_header(keyspace).await?, alarms })
}

/// There is nothing to do: the storage engines reuse their space.
pub(crate) async fn defragment(keyspace: Keyspace<'_>, _: EmptyRequest) -> Served<HeaderResponse> {
    Ok(HeaderResponse { header: local_header(keyspace).await? })
}

/// Hashes this node's keys at a revision.
pub(crate) async fn hash(keyspace: Keyspace<'_>, request: RevisionRequest) -> Served<HashKvResponse> {
    let described = keyspace.describe(ReadMode::Local, TIMEOUT_DEFAULT_MS).await?;
    let version = if request.revision > 0 { requests::version(request.revision) } else { described.header.version };
    keyspace.may_read_at(ReadMode::Local, (request.revision > 0).then_some(version)).await?;
    let (mut all, mut hash) = (Query::new(KeyRange::default()), 0);
    all.read.at = Some(version);
    let mut next = Some(all);
    while let Some(query) = next {
        let part = keyspace.call.new_part(TIMEOUT_DEFAULT_MS);
        let (_, page) = Keyspace { call: &part, ..keyspace }.page(ReadMode::Local, query.clone()).await?;
        next = query.after(&page, version);
        for entry in page.entries {
            hash = xxh3_64_with_seed(&responses::key_value(entry).encode_to_vec(), hash);
        }
    }
    Ok(HashKvResponse {
        header: header(keyspace, described.header),
        hash: hash as u32,
        compact_revision: if described.first == FIRST_VERSION { -1 } else { described.first.0.cast_signed() },
        hash_revision: version.0.cast_signed(),
    })
}

pub(crate) async fn move_leader(keyspace: Keyspace<'_>, request: MoveLeaderRequest) -> Served<HeaderResponse> {
    let (administration, to) = (keyspace.call.administration().await?, NodeId(request.target_id));
    if !node_and_group(keyspace).await?.1.voters.contains(&to) {
        return Err(BAD_TRANSFEREE.into());
    }
    administration.transfer_leader(to, Some(keyspace.group())).await?;
    for _ in 0..TIMEOUT_DEFAULT_MS / MOVE_CHECK_MS {
        if node_and_group(keyspace).await?.1.leader == Some(to) {
            return Ok(HeaderResponse { header: local_header(keyspace).await? });
        }
        runtime::sleep(Duration::from_millis(MOVE_CHECK_MS)).await;
    }
    Err(Error::DeadlineExceeded.into())
}
