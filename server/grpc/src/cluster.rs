//! The calls that change the cluster.

use drey_client::proto::{
    ClaimPromotionRequest, ClaimPromotionResponse, InviteRequest, InviteResponse, JoinRequest, JoinResponse, Member,
    MemberKey, PromoteRequest, PromoteResponse, ReloadConfigRequest, ReloadConfigResponse, RemoveRequest,
    RemoveResponse, SettingChange, TransferLeaderRequest, TransferLeaderResponse, member::Role,
};
use drey_core::system::Members;
use drey_core::{Error, GroupId, Incarnation, NodeId};
use drey_node::Invitation;
use drey_service::members::{MemberRef, NewMember};
use drey_service::{Call, Change};

/// The data format of nodes that do not report one: that of the last version before the field.
const FORMAT_UNREPORTED: u16 = 5;

/// `Cluster.Join`.
pub(crate) async fn join(call: &Call, request: JoinRequest) -> Result<JoinResponse, Error> {
    let JoinRequest { name, address, cluster, incarnation, non_voting, format } = request;
    // Nodes know their cluster by its founding id.
    let node = call.backend().node();
    let founding_id = node.founding_id();
    let cluster = Some(cluster).filter(|cluster| !cluster.is_empty() && *cluster != founding_id);
    let incarnation = (incarnation != 0).then_some(Incarnation(incarnation));
    let format = if format == 0 { FORMAT_UNREPORTED } else { u16::try_from(format).unwrap_or(u16::MAX) };
    let new = NewMember { name, address, cluster, incarnation, non_voting, format };
    let joined = call.administration().await?.join(new).await?;
    // The new member learns the unique id when it connects. It repeats the request.
    if incarnation.is_some() && node.cluster_id().is_none() {
        return Err(Error::NotReady("the founders have not agreed on the id of the cluster yet".to_owned()));
    }
    let keys = node.member_keys();
    Ok(JoinResponse {
        id: joined.id.0,
        cluster: founding_id,
        members: members(&joined.members),
        groups: joined.groups,
        epoch: joined.epoch,
        already_member: joined.already_member,
        member_keys: keys.into_iter().map(|(id, key)| MemberKey { id, key: key.to_vec().into() }).collect(),
    })
}

/// `Cluster.Invite`.
pub(crate) async fn invite(call: &Call, request: InviteRequest) -> Result<InviteResponse, Error> {
    let InviteRequest { name, address, cluster, seeds } = request;
    call.administration().await?.accept_invitation(Invitation { name, address, cluster, seeds }).await?;
    Ok(InviteResponse {})
}

/// `Cluster.Remove`.
pub(crate) async fn remove(call: &Call, request: RemoveRequest) -> Result<RemoveResponse, Error> {
    let member = match request.id {
        0 => MemberRef::Name(request.name),
        id => MemberRef::Id(NodeId(id)),
    };
    let (id, remaining) = call.administration().await?.remove(member).await?;
    Ok(RemoveResponse { id: id.0, members: members(&remaining) })
}

/// `Cluster.TransferLeader`.
pub(crate) async fn transfer_leader(
    call: &Call,
    request: TransferLeaderRequest,
) -> Result<TransferLeaderResponse, Error> {
    call.administration().await?.transfer_leader(NodeId(request.to), request.group.map(GroupId)).await?;
    Ok(TransferLeaderResponse {})
}

/// `Cluster.Promote`.
pub(crate) async fn promote(call: &Call, request: PromoteRequest) -> Result<PromoteResponse, Error> {
    drey_service::regions::promote(call, request).await
}

/// `Cluster.ClaimPromotion`.
pub(crate) async fn claim_promotion(
    call: &Call,
    request: ClaimPromotionRequest,
) -> Result<ClaimPromotionResponse, Error> {
    drey_service::regions::claim(call, request).await
}

/// `Cluster.ReloadConfig`.
pub(crate) async fn reload_config(call: &Call, _: ReloadConfigRequest) -> Result<ReloadConfigResponse, Error> {
    let changes = call.administration().await?.reload_config().await?;
    let change = |Change { key, from, to, needs_restart }| SettingChange { setting: key, from, to, needs_restart };
    let mut response =
        ReloadConfigResponse { changes: changes.into_iter().map(change).collect(), ..Default::default() };
    // The settings have changed by now, so this must not fail the call.
    if let Ok(node) = call.backend().status().await {
        response.other_members = node.members.into_iter().filter(|it| it.id != node.node).map(|it| it.name).collect();
        response.member = node.name;
    }
    Ok(response)
}

/// Converts the members as the system group has them. Only the groups know which of them vote
/// already: see `Cluster.Status`.
fn members(members: &Members) -> Vec<Member> {
    let member = |member: &drey_core::system::Member| Member {
        id: member.id.0,
        name: member.name.clone(),
        address: member.address.clone(),
        role: if member.leaving.is_some() { Role::Leaving } else { Role::Voter }.into(),
        ..Member::default()
    };
    members.iter().map(member).collect()
}
