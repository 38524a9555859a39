//! The state of the cluster, and the tasks that keep it up to date.
//!
//! All calls go to one node, which forwards those about other members. If that node fails, the
//! client continues with another one.

use std::collections::BTreeMap;
use std::time::Duration;

use drey_client::proto::{ActivityStep, Finding, GroupStatus, Member, StatusResponse};
use drey_client::{Client, Error};
use drey_service::findings::findings_of_cluster;
use tokio::sync::mpsc::Sender;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{MissedTickBehavior, interval};

use super::series::Series;

/// How often the status and the activity are loaded.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A member's own view of the cluster is loaded with every third call for its activity.
const POLLS_PER_VIEW: u32 = 3;

/// The known state of the cluster.
#[derive(Debug, Default)]
pub(crate) struct Cluster {
    /// The status from the node that answered last.
    pub(crate) status: Option<StatusResponse>,
    /// The status from each member, by name.
    views: BTreeMap<String, StatusResponse>,
    pub(crate) series: Series,
    /// Why there is no current status.
    pub(crate) connection_error: Option<Error>,
}

/// New data about the cluster.
#[derive(Debug)]
pub(crate) enum ClusterUpdate {
    /// The status from the node that answered.
    Status(Result<StatusResponse, Error>),
    /// The status from the named member itself.
    View(String, StatusResponse),
    /// The activity of the named member since the last update.
    Activity(String, Vec<ActivityStep>),
}

impl Cluster {
    pub(crate) fn apply(&mut self, update: ClusterUpdate) {
        match update {
            ClusterUpdate::Status(Ok(status)) => {
                let is_reachable =
                    |name: &str| status.members.iter().any(|member| member.name == name && member.reachable);
                self.views.retain(|name, _| is_reachable(name));
                self.series.retain(|name| status.members.iter().any(|member| member.name == name));
                self.status = Some(status);
                self.connection_error = None;
            }
            ClusterUpdate::Status(Err(error)) => self.connection_error = Some(error),
            ClusterUpdate::View(member, view) => drop(self.views.insert(member, view)),
            ClusterUpdate::Activity(member, steps) => self.series.add(&member, steps),
        }
    }

    pub(crate) fn members(&self) -> &[Member] {
        self.status.as_ref().map_or(&[], |status| &status.members)
    }

    pub(crate) fn groups(&self) -> &[GroupStatus] {
        self.status.as_ref().map_or(&[], |status| &status.groups)
    }

    /// Returns the status from the member itself.
    pub(crate) fn view_of(&self, member: &str) -> Option<&StatusResponse> {
        self.views.get(member)
    }

    /// Returns the findings of all members.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let others = self.views.values().filter(|view| self.status.as_ref().is_none_or(|own| own.node != view.node));
        findings_of_cluster(self.status.iter().chain(others))
    }

    /// Returns the name of a member, or its id if the name is not known.
    pub(crate) fn name_of(&self, id: u64) -> String {
        let member = self.members().iter().find(|member| member.id == id);
        member.map_or_else(|| format!("member {id}"), |member| member.name.clone())
    }

    /// Returns a group's status from its leader. Only the leader knows how far the other members
    /// are.
    pub(crate) fn group_at_leader(&self, group: &GroupStatus) -> Option<&GroupStatus> {
        let leader = self.members().iter().find(|member| member.id == group.leader)?;
        let view = self.views.get(&leader.name)?;
        view.groups.iter().find(|seen| seen.id == group.id && seen.leader == view.node)
    }
}

/// Sends updates about the cluster until the receiver is dropped.
pub(crate) async fn watch<T: From<ClusterUpdate> + Send + 'static>(client: Client, sender: Sender<T>) {
    let mut tasks = JoinSet::new();
    let mut watched: BTreeMap<String, AbortHandle> = BTreeMap::new();
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let status = client.status().await;
        while tasks.try_join_next().is_some() {}
        if let Ok(status) = &status {
            let reachable = status.members.iter().filter(|member| member.reachable);
            let reachable: Vec<&str> = reachable.map(|member| member.name.as_str()).collect();
            watched.retain(|member, task| {
                let stays = reachable.contains(&member.as_str());
                if !stays {
                    task.abort();
                }
                stays
            });
            for member in reachable {
                watched
                    .entry(member.to_owned())
                    .or_insert_with(|| tasks.spawn(watch_member(client.clone(), member.to_owned(), sender.clone())));
            }
        }
        if sender.send(ClusterUpdate::Status(status).into()).await.is_err() {
            return;
        }
    }
}

async fn watch_member<T: From<ClusterUpdate>>(client: Client, member: String, sender: Sender<T>) {
    let mut since_ms = 0;
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for poll in 0_u32.. {
        ticks.tick().await;
        // Older versions do not know this call.
        if let Ok(activity) = client.activity(&member, since_ms).await {
            since_ms = activity.steps.last().map_or(since_ms, |step| step.at_ms);
            let update = ClusterUpdate::Activity(member.clone(), activity.steps);
            if sender.send(update.into()).await.is_err() {
                return;
            }
        }
        if poll.is_multiple_of(POLLS_PER_VIEW)
            && let Ok(view) = client.status_of(&member).await
            && sender.send(ClusterUpdate::View(member.clone(), view).into()).await.is_err()
        {
            return;
        }
    }
}
