//! How far the backup of all groups has come, as one node has heard.

use drey_core::format::FORMAT_WITH_FORKS;
use drey_core::placement::all_groups;
use drey_core::printable::printable;
use drey_core::shipping::{Coverage, Progress, Published, Span};
use drey_core::system::Destination;
use drey_core::system::{BackupSetting, BackupState};
use drey_node::NodeHandle;

use crate::{locked, now_ms};

/// A backup is late if it is two intervals and this time behind, which allows for an election and a retry.
const LATE_MARGIN_MS: u64 = 22_000;
const RIVAL_CHARS_MAX: usize = 400;

/// The continuous backup of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// What the operator has asked for.
    pub setting: BackupSetting,
    /// What else the cluster stores about it.
    pub state: BackupState,
    /// The earliest time to which all buckets can be restored.
    pub earliest_ms: Option<u64>,
    /// The latest one.
    pub latest_ms: Option<u64>,
    /// The last periods between them to which some bucket cannot be restored.
    pub gaps: Vec<Span>,
    /// The backup has all writes that are older.
    pub age_ms: u64,
    /// Whether that is far more than usual.
    pub is_late: bool,
    /// What fails, or why the backup is late.
    pub problem: Option<String>,
    /// Describes another cluster that has written to the same backup recently.
    pub second_writer: Option<String>,
}

/// Returns the last manifest of a destination that a node has heard of.
pub(crate) fn published(node: &NodeHandle, destination: &Destination) -> Option<Published> {
    Some(locked(&node.shipped().published).clone()).filter(|published| published.place == destination.hash())
}

impl Status {
    /// Returns None if the cluster does not back itself up.
    pub fn of(node: &NodeHandle) -> Option<Status> {
        let members = drey_node::node::instruments::members(node);
        let destination = members.backup_destination()?;
        let heard = |group| {
            let progress = node.backup_progress(group).clone();
            if progress.place == destination.hash() { progress } else { Progress::new(group, 0) }
        };
        let groups: Vec<Progress> = all_groups(node.groups()).map(heard).collect();
        let published = published(node, &destination).unwrap_or_default();
        // A leader of an older version announces no manifests.
        let saved_ms = if members.format() < FORMAT_WITH_FORKS { Some(u64::MAX) } else { published.complete_ms };
        let Coverage { earliest_ms, latest_ms, gaps, complete_ms } = Coverage::of(&groups, saved_ms);
        let age_ms = now_ms().saturating_sub(complete_ms.unwrap_or(destination.setting.since_ms));
        let failure = groups.iter().find_map(|group| group.log_problem.clone());
        let failure = failure.or_else(|| groups.iter().find_map(|group| group.base_problem.clone()));
        // After a restart of all members, it takes a few seconds until they know how far the backup is.
        let is_starting =
            complete_ms.is_none() && failure.is_none() && node.uptime().as_millis() < LATE_MARGIN_MS.into();
        let is_late = !is_starting && age_ms > 2 * destination.interval_ms + LATE_MARGIN_MS;
        let slowest = groups.iter().min_by_key(|group| group.complete_ms()).filter(|_| is_late);
        let delay = slowest.map(|slowest| match slowest.group {
            group if slowest.shipped().is_some() && !slowest.has_base() => {
                format!("a full backup of group {group} is under way")
            }
            group => format!(
                "the backup destination is slow or does not answer, or group {group} has no leader that ships it"
            ),
        });
        let second_writer = published.rival.map(|rival| printable(&rival, RIVAL_CHARS_MAX).to_string());
        Some(Status {
            setting: destination.setting,
            state: members.backup_state().clone(),
            earliest_ms,
            latest_ms,
            gaps,
            age_ms,
            is_late,
            problem: failure.or(delay).or(second_writer.clone()),
            second_writer,
        })
    }
}
