//! The statuses of all members at about the same moment. Only each member knows whether it is ready, and only
//! a group's leader knows its followers.

use std::collections::BTreeMap;
use std::time::Duration;

use drey_client::Client;
use drey_client::proto::{GroupStatus, StatusResponse};
use drey_service::text::numbers::format_bytes;
use futures_util::future::join_all;

/// How long the other members have to answer.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);
/// The most groups that a sentence names.
const NAMED_GROUPS_MAX: usize = 4;

pub(super) struct Survey {
    /// The status of the node that was asked first.
    pub own: StatusResponse,
    /// The statuses of the other members that have answered.
    pub others: Vec<StatusResponse>,
}

impl Survey {
    /// Asks the members that a node can reach.
    pub(super) async fn around(own: StatusResponse, client: &Client) -> Survey {
        let client = client.with_timeout(ANSWERS_WITHIN);
        let others = own.members.iter().filter(|member| member.id != own.node && member.reachable);
        let answers = join_all(others.map(|member| client.status_of(&member.name))).await;
        Survey { own, others: answers.into_iter().flatten().collect() }
    }

    /// Like [`Survey::around`], and lets each member test its disks.
    pub(super) async fn probed(own: StatusResponse, client: &Client) -> Survey {
        let client = client.with_timeout(ANSWERS_WITHIN);
        let members = own.members.iter().filter(|member| member.id == own.node || member.reachable);
        let answers = join_all(members.map(|member| client.probed_status(&member.name))).await;
        let mut others: Vec<_> = answers.into_iter().flatten().collect();
        let probed = others.extract_if(.., |status| status.node == own.node).next();
        Survey { own: probed.unwrap_or(StatusResponse { disk_hangs: true, ..own }), others }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &StatusResponse> {
        [&self.own].into_iter().chain(&self.others)
    }

    /// Returns the status of a member, if it has answered.
    pub(super) fn of(&self, member: u64) -> Option<&StatusResponse> {
        self.all().find(|status| status.node == member)
    }

    /// Returns whether all members that are reachable have answered.
    pub(super) fn is_complete(&self) -> bool {
        self.own.members.iter().all(|member| !member.reachable || self.of(member.id).is_some())
    }

    /// Returns the status with the latest list of members.
    pub(super) fn newest(&self) -> &StatusResponse {
        self.all().max_by_key(|status| status.member_changes).unwrap_or(&self.own)
    }

    /// Returns the status of a group's leader, and of the group there.
    pub(super) fn leader_of(&self, group: u32) -> Option<(&StatusResponse, &GroupStatus)> {
        let replicas = self.all().filter_map(|status| Some((status, replica_of(status, group)?)));
        replicas.filter(|(status, replica)| replica.leader == status.node).max_by_key(|(_, replica)| replica.term)
    }

    pub(super) fn name_of(&self, member: u64) -> String {
        let known = self.all().flat_map(|status| &status.members).find(|known| known.id == member);
        known.map_or_else(|| format!("node {member}"), |known| known.name.clone())
    }

    /// Says why a member that lacks the data of a group does so, as far as the statuses tell.
    pub(super) fn describe_lag(&self, member: u64, group: u32) -> String {
        let name = self.name_of(member);
        let Some(status) = self.of(member) else { return format!("{name} does not answer") };
        match status.copies.iter().find(|copy| copy.group == group && copy.to == member) {
            _ if status.disk_hangs => format!("the disk of {name} does not respond"),
            _ if lacks_space(status) => format!("{name} is short of disk space"),
            Some(copy) => format!("{name} is copying the data ({} so far)", format_bytes(copy.snapshot_bytes)),
            None => format!("{name} has not caught up"),
        }
    }
}

pub(super) fn replica_of(status: &StatusResponse, group: u32) -> Option<&GroupStatus> {
    status.groups.iter().find(|replica| replica.id == group)
}

pub(super) fn lacks_space(status: &StatusResponse) -> bool {
    status.disk_space.as_ref().is_some_and(|space| matches!(space.level.as_str(), "low" | "exhausted"))
}

/// Returns one line for all groups that have the same problem, such as `groups 1, 4: n2 does not answer`.
pub(super) fn summarize(problems: impl IntoIterator<Item = (u32, String)>) -> Vec<String> {
    let mut groups_by_problem: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (group, problem) in problems {
        groups_by_problem.entry(problem).or_default().push(group.to_string());
    }
    let sentence = |(problem, groups): (String, Vec<String>)| match groups.len() {
        1 => format!("group {}: {problem}", groups[0]),
        ..=NAMED_GROUPS_MAX => format!("groups {}: {problem}", groups.join(", ")),
        count => format!("{count} groups: {problem}"),
    };
    groups_by_problem.into_iter().map(sentence).collect()
}
