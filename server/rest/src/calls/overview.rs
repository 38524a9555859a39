//! An overview of all nodes, for the dashboard.
//!
//! Browsers open few connections, and report each failed request as an error. So a single call asks
//! all members, and succeeds even if some of them do not answer.

use std::marker::PhantomData;
use std::time::Duration;

use drey_client::proto::{ActivityRequest, ActivityResponse, StatusRequest, StatusResponse, TailRequest, TailResponse};
use drey_core::Error;
use drey_node::calls::buckets::join_all;
use drey_node::runtime;
use drey_service::findings::findings_of_cluster;
use drey_service::json::backup::BackupView;
use drey_service::json::findings::FindingView;
use drey_service::json::live::{ActivityView, EventView, events};
use drey_service::json::regions::RegionView;
use drey_service::json::status::{ClusterView, NodeView, cluster_view, node_view};
use drey_service::{Call, live, status};
use futures_lite::{StreamExt, future};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::answer::{Rendered, json};
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;

calls! {
    /// Returns the state of all nodes, what they did in the last minutes, and for administrators
    /// what they logged.
    Overview: GET "/v1/overview" => overview;
}

/// The time limit for the answer of a member. Slow members delay the reply.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// The maximum number of log lines of each node.
const LINES_MAX: u32 = 100;

/// The period to return.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct OverviewQuery {
    /// Leaves out everything before this time, in milliseconds since 1970.
    #[serde(default)]
    since_ms: u64,
    /// Returns `null` instead of an error to a caller without access, because browsers report each
    /// failed request in the console.
    #[serde(default)]
    if_served: bool,
}

/// The cluster and all its nodes.
#[derive(Serialize, JsonSchema)]
pub(crate) struct OverviewView<'a> {
    /// The cluster, as seen by the node that received the request.
    cluster: ClusterView<'a>,
    /// Missing if the cluster does not back itself up.
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<BackupView<'a>>,
    /// What those nodes find wrong, the most likely causes first.
    findings: Vec<FindingView<'a>>,
    /// Missing if no member has a region.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(default)]
    regions: Vec<RegionView<'a>>,
    /// The nodes that answered.
    nodes: Vec<NodeOverview<'a>>,
}

/// The state of one node.
#[derive(Serialize, JsonSchema)]
struct NodeOverview<'a> {
    name: &'a str,
    node: NodeView<'a>,
    /// The number of log entries that it has yet to apply, in the group in which it is furthest
    /// behind.
    lag_entries: u64,
    activity: ActivityView,
    log: Vec<EventView<'a>>,
}

/// The data from one member.
struct MemberReport {
    status: StatusResponse,
    activity: ActivityResponse,
    log: Vec<TailResponse>,
}

pub(crate) async fn overview(
    call: &Call,
    input: Input<(), OverviewQuery>,
) -> Result<Rendered<Option<OverviewView<'static>>>, Refusal> {
    let OverviewQuery { since_ms, if_served } = input.query;
    if if_served && !call.permissions()?.is_served {
        return Ok(Rendered(json(&None::<OverviewView<'_>>), PhantomData));
    }
    call.authenticate()?;
    // The reply is large, and costs the client nothing to request.
    call.catch_up().await?;
    let status = status::of_member(call, StatusRequest::default()).await?;
    let reachable = status.members.iter().filter(|member| member.reachable);
    let reports = join_all(reachable.map(|member| ask(call, &member.name, since_ms))).await;
    let reports: Vec<MemberReport> = reports.into_iter().flatten().collect();
    let nodes = reports.iter().map(|one| NodeOverview {
        name: &one.status.name,
        node: node_view(&one.status),
        lag_entries: lag(&one.status, &reports),
        activity: one.activity.clone().into(),
        log: one.log.iter().flat_map(events).filter(|event| event.is_since(since_ms)).collect(),
    });
    let backup = status.backup.as_ref().map(BackupView::from);
    let findings = findings_of_cluster(reports.iter().map(|one| &one.status));
    let findings = findings.iter().map(FindingView::from).collect();
    let regions = RegionView::all_of(&status, reports.iter().map(|one| &one.status));
    Ok(Rendered(
        json(&OverviewView { cluster: cluster_view(&status), backup, findings, regions, nodes: nodes.collect() }),
        PhantomData,
    ))
}

/// Requests the data of a member. Returns `None` if the member does not answer in time.
async fn ask(call: &Call, name: &str, since_ms: u64) -> Option<MemberReport> {
    let member = || name.to_owned();
    let report = async {
        let status = status::of_member(call, StatusRequest { member: member(), probe_disk: false });
        let activity = live::activity(call, ActivityRequest { member: member(), since_ms });
        let (status, (activity, log)) = future::zip(status, future::zip(activity, log(call, member()))).await;
        // Older versions may support only the status.
        Some(MemberReport {
            status: status.ok()?,
            activity: activity.unwrap_or_default(),
            log: log.unwrap_or_default(),
        })
    };
    future::or(report, async {
        runtime::sleep(ANSWER_TIMEOUT).await;
        None
    })
    .await
}

async fn log(call: &Call, member: String) -> Result<Vec<TailResponse>, Error> {
    if !call.permissions()?.is_administrator {
        return Ok(Vec::new());
    }
    let request = TailRequest {
        member,
        logs: true,
        recent: LINES_MAX,
        level: "info".to_owned(),
        follow: Some(false),
        ..TailRequest::default()
    };
    live::follow(call, request).await?.try_collect().await
}

/// Returns how far a node is behind the highest commit index that any node knows.
fn lag(status: &StatusResponse, all: &[MemberReport]) -> u64 {
    let committed = |group| {
        let groups = all.iter().flat_map(|one| &one.status.groups).filter(|known| known.id == group);
        groups.map(|known| known.committed).max().unwrap_or_default()
    };
    status.groups.iter().map(|group| committed(group.id).saturating_sub(group.applied)).max().unwrap_or_default()
}
