//! The times that the status of a backup calls restorable.

use drey_types::mutation::{Mutation, is_on};
use drey_types::placement::SYSTEM_GROUP;

use super::{Progress, Span};

/// The times to which all buckets can be restored, even if the cluster is lost now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// The earliest one.
    pub earliest_ms: Option<u64>,
    /// The latest one.
    pub latest_ms: Option<u64>,
    /// The periods between them to which some bucket cannot be restored, without their ends.
    pub gaps: Vec<Span>,
    /// A restore of the latest state has all writes before this time.
    pub complete_ms: Option<u64>,
}

impl Coverage {
    /// `saved_ms` is the time up to which the last manifest is complete. Only a manifest tells a restore that an
    /// idle group had no further write.
    pub fn of(groups: &[Progress], saved_ms: Option<u64>) -> Coverage {
        let heard_ms = groups.iter().map(Progress::complete_ms).min().flatten();
        let complete_ms = if is_on(Mutation::UnsavedProgressPromised) { heard_ms } else { heard_ms.min(saved_ms) };
        let with_buckets = groups.iter().filter(|group| group.group != SYSTEM_GROUP);
        let mut gaps: Vec<Span> = with_buckets.flat_map(|group| group.gaps.iter().copied()).collect();
        Span::merge(&mut gaps);
        let gap_at = |time_ms: u64| gaps.iter().find(|gap| gap.from_ms < time_ms && time_ms < gap.until_ms);
        let earliest: Option<Vec<u64>> = groups.iter().map(|group| group.earliest_ms).collect();
        let earliest_ms = earliest.into_iter().flatten().max().map(|ms| gap_at(ms).map_or(ms, |gap| gap.until_ms));
        let latest_ms = complete_ms.map(|ms| gap_at(ms).map_or(ms, |gap| gap.from_ms));
        // The groups begin one after the other, so at first they have no time in common.
        let common = earliest_ms.zip(latest_ms).filter(|(earliest_ms, latest_ms)| earliest_ms <= latest_ms);
        gaps.retain(|gap| Some(gap.until_ms) > earliest_ms);
        let (earliest_ms, latest_ms) = common.unzip();
        Coverage { earliest_ms, latest_ms, gaps, complete_ms }
    }
}
