//! The calls that show and change the cluster.

use std::marker::PhantomData;
use std::sync::Arc;

use drey_client::proto::StatusRequest;
use drey_core::system::Members;
use drey_core::{Error, GroupId, NodeId};
use drey_service::Call;
use drey_service::json::copies::WithCopies;
use drey_service::json::regions::RegionView;
use drey_service::json::status::{ClusterView, MemberView, NodeView, cluster_view, node_view};
use drey_service::members::{MemberRef, NewMember};
use drey_service::status;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::answer::{Json, Rendered, json};
use crate::body::JsonBody;
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;

calls! {
    /// Returns the state of a node, as `drey node` prints it.
    NodeStatus: GET "/status" => node;
    /// Returns the members and groups, as `drey cluster` prints them.
    ClusterStatus: GET "/cluster" => cluster;
    /// The same as `/cluster`.
    ClusterStatusAlias: GET "/cluster/status" => cluster;
    /// Lists the members.
    ListMembers: GET "/v1/members" => members;
    /// Adds a running, empty node to the cluster.
    Join: POST "/join" => join;
    /// Removes a member from the cluster: the named one, or the node that receives the request.
    Leave: POST "/leave" => leave;
    /// Removes a member from the cluster.
    RemoveMember: DELETE "/v1/members/{name}" => remove;
    /// Makes a member the leader of one group, or of all.
    TransferLeader: POST "/v1/members/{name}/transfer" => transfer;
}

/// Selects the node that describes itself or the cluster.
#[derive(Debug, Default, Deserialize, JsonSchema)]
pub(crate) struct ViewQuery {
    /// The name of a member. The default is the node that receives the request.
    member: Option<String>,
}

impl From<ViewQuery> for StatusRequest {
    fn from(ViewQuery { member }: ViewQuery) -> StatusRequest {
        StatusRequest { member: member.unwrap_or_default(), probe_disk: false }
    }
}

pub(crate) async fn node(
    call: &Call,
    input: Input<(), ViewQuery>,
) -> Result<Rendered<WithCopies<'static, NodeView<'static>>>, Refusal> {
    let status = status::of_member(call, input.query.into()).await?;
    Ok(Rendered(json(&WithCopies::of(node_view(&status), &status)), PhantomData))
}

pub(crate) async fn cluster(
    call: &Call,
    input: Input<(), ViewQuery>,
) -> Result<Rendered<WithCopies<'static, ClusterView<'static>>>, Refusal> {
    let status = status::of_member(call, input.query.into()).await?;
    let mut cluster = WithCopies::of(cluster_view(&status), &status);
    if !status.primary_region.is_empty() {
        cluster.regions = RegionView::all_of(&status, &status::of_others(call, &status).await);
    }
    Ok(Rendered(json(&cluster), PhantomData))
}

/// The members.
#[derive(Serialize, JsonSchema)]
pub(crate) struct MemberList<'a> {
    members: Vec<MemberView<'a>>,
}

pub(crate) async fn members(call: &Call, _: Input<()>) -> Result<Rendered<MemberList<'static>>, Refusal> {
    let status = status::of_member(call, StatusRequest::default()).await?;
    Ok(Rendered(json(&MemberList { members: cluster_view(&status).members }), PhantomData))
}

/// A running node that has no data, and its name in the cluster.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct JoinBody {
    // Other stores use this name.
    #[serde(alias = "id")]
    name: String,
    /// `HOST:PORT`
    #[serde(alias = "addr")]
    address: String,
}

/// The state of a member after the call.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct MemberState {
    id: u64,
    name: String,
    /// `joined`, `member` if it was one already, `leaving` or `removed`.
    state: &'static str,
}

pub(crate) async fn join(
    call: &Call,
    input: Input<(), (), (), JsonBody<JoinBody>>,
) -> Result<Json<MemberState>, Refusal> {
    let JsonBody(JoinBody { name, address }) = input.body;
    let joined = call.administration().await?.join(NewMember::invited(name.clone(), address)).await?;
    let state = if joined.already_member { "member" } else { "joined" };
    Ok(Json(MemberState { id: joined.id.0, name, state }))
}

/// The member to remove.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct LeaveBody {
    /// The name of a member.
    #[serde(alias = "id")]
    name: String,
}

pub(crate) async fn leave(
    call: &Call,
    input: Input<(), (), (), Option<JsonBody<LeaveBody>>>,
) -> Result<Json<MemberState>, Refusal> {
    match input.body {
        Some(JsonBody(LeaveBody { name })) => remove_member(call, MemberRef::Name(name.clone()), name).await,
        None => {
            let own = call.backend().status().await?;
            remove_member(call, MemberRef::Id(own.node), own.name).await
        }
    }
}

/// The parameters in the path of a member.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct MemberPath {
    /// The name of the member.
    name: String,
}

pub(crate) async fn remove(call: &Call, input: Input<MemberPath>) -> Result<Json<MemberState>, Refusal> {
    let name = input.path.name;
    remove_member(call, MemberRef::Name(name.clone()), name).await
}

async fn remove_member(call: &Call, member: MemberRef, name: String) -> Result<Json<MemberState>, Refusal> {
    let (id, remaining): (NodeId, Arc<Members>) = call.administration().await?.remove(member).await?;
    let state = if remaining.iter().any(|member| member.id == id) { "leaving" } else { "removed" };
    Ok(Json(MemberState { id: id.0, name, state }))
}

/// The groups to transfer.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct TransferQuery {
    /// Transfers only this group. The default is all groups.
    group: Option<u32>,
}

/// A transfer that was requested. `/cluster` shows when it is done.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Transferred {
    id: u64,
    name: String,
}

pub(crate) async fn transfer(
    call: &Call,
    input: Input<MemberPath, TransferQuery>,
) -> Result<Json<Transferred>, Refusal> {
    let Input { path: MemberPath { name }, query, .. } = input;
    let administration = call.administration().await?;
    let members = call.backend().status().await?.members;
    let member = members.iter().find(|member| member.name == name);
    let id = member.ok_or_else(|| Error::NotFound(format!("there is no member named {name:?}")))?.id;
    administration.transfer_leader(id, query.group.map(GroupId)).await?;
    Ok(Json(Transferred { id: id.0, name }))
}
