//! How far the backup of all groups has come, as one node has heard.

use drey_core::internal::shipping::{Progress, Span};
use drey_core::placement::{SYSTEM_GROUP, all_groups};
use drey_core::system::BackupSetting;
use drey_io::NodeHandle;

use crate::now_ms;

/// A backup is late if it may lack writes of this age. Usually, that is a few seconds.
const LATE_MS: u64 = 30_000;

/// The continuous backup of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// What the operator has asked for.
    pub setting: BackupSetting,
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
}

impl Status {
    /// Returns None if the cluster does not back itself up.
    pub fn of(node: &NodeHandle) -> Option<Status> {
        let setting = drey_io::internal::members(node).backup()?.clone();
        let heard = |group| {
            let progress = node.backup_progress(group).clone();
            if progress.place == setting.place_hash() { progress } else { Progress::new(group, 0) }
        };
        let groups: Vec<Progress> = all_groups(node.groups()).map(heard).collect();
        Some(Status::of_groups(setting, &groups, now_ms()))
    }

    fn of_groups(setting: BackupSetting, groups: &[Progress], now_ms: u64) -> Status {
        let latest_ms = groups.iter().map(Progress::complete_ms).min().flatten();
        let earliest: Option<Vec<u64>> = groups.iter().map(|group| group.earliest_ms).collect();
        let earliest_ms = earliest.into_iter().flatten().max();
        let age_ms = now_ms.saturating_sub(latest_ms.unwrap_or(setting.since_ms));
        // The groups begin one after the other, so at first they have no time in common.
        let latest_ms = latest_ms.filter(|latest_ms| earliest_ms.is_some_and(|earliest_ms| earliest_ms <= *latest_ms));
        let is_late = age_ms > LATE_MS;
        let failure = groups.iter().find_map(|group| group.log_problem.clone());
        let failure = failure.or_else(|| groups.iter().find_map(|group| group.base_problem.clone()));
        let slowest = groups.iter().min_by_key(|group| group.complete_ms()).filter(|_| is_late);
        let delay = slowest.map(|slowest| match slowest.group {
            group if slowest.shipped().is_none() => format!("group {group} has no leader that ships it"),
            group if !slowest.has_base() => format!("a whole copy of group {group} is under way"),
            group => format!("the store is slow or does not answer, or group {group} has no leader that ships it"),
        });
        let mut gaps: Vec<Span> = groups
            .iter()
            .filter(|group| group.group != SYSTEM_GROUP)
            .flat_map(|group| group.gaps.iter().copied())
            .collect();
        gaps.retain(|gap| Some(gap.until_ms) > earliest_ms);
        Span::merge(&mut gaps);
        Status { setting, earliest_ms, latest_ms, gaps, age_ms, is_late, problem: failure.or(delay) }
    }
}
