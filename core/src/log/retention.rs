//! The rule for releasing a segment: which entries must be truncated, and which must be written
//! again. It has no state.
//!
//! The shard releases its oldest segment in one turn, after the store was persisted:
//! 1. It calls [`plan`] with the segment's contents ([`super::LogWriter::oldest`]) and each
//!    replica's [`Span`].
//! 2. For each replica, it truncates the entries up to [`Plan::truncate`], if there is such an
//!    index. Then it pushes [`super::Record::Checkpoint`] with the replica's state, and
//!    [`super::Record::Carried`] with the entries of [`Plan::carry`].
//! 3. It calls [`super::LogWriter::release_oldest`], which itself waits for the sync.
//!
//! Every replica of the shard gets a checkpoint, whatever the segment holds of it. So an older file
//! that still exists never adds anything to what the newer ones say.

use std::collections::BTreeMap;

use drey_types::{GroupId, LogIndex};

use super::{OldestSegment, Ranges};

/// The range of a replica's entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The last truncated entry.
    pub truncated: LogIndex,
    /// The last entry.
    pub last: LogIndex,
    /// The last entry whose effects the store still has after a power loss.
    pub durable: LogIndex,
}

/// The steps for a replica before a segment is released.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The replica's group.
    pub group: GroupId,
    /// The last entry to truncate; none if nothing is to be truncated.
    pub truncate: Option<LogIndex>,
    /// The entries that must be written again.
    pub carry: Ranges,
}

/// Returns what to do for each replica before this segment is released. Only entries in this
/// segment are truncated. The others cost nothing, and stay for followers that are behind. Only
/// entries that no newer segment holds are written again. If a newer segment holds an entry with
/// the same index, that entry is the valid one: later records override earlier ones, and whatever
/// removed it would have removed this one too.
pub fn plan(oldest: &OldestSegment, replicas: &BTreeMap<GroupId, Span>) -> Vec<Plan> {
    let plan = |(&group, span): (&GroupId, &Span)| {
        // Entries behind the last one have been overwritten since.
        let held = oldest.held.get(&group).and_then(Ranges::last).unwrap_or_default().min(span.last);
        let truncate = Some(held.min(span.durable)).filter(|index| *index > span.truncated);
        let first = LogIndex(truncate.unwrap_or(span.truncated).0 + 1);
        let carry = oldest.only.get(&group).map(|only| only.within(first, held)).unwrap_or_default();
        Plan { group, truncate, carry }
    };
    replicas.iter().map(plan).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::log::SegmentId;

    const GROUP: GroupId = GroupId(3);

    fn oldest(group: GroupId, held: Ranges, newer: &Ranges) -> OldestSegment {
        let mut only = held.clone();
        only.remove(newer);
        let segment = SegmentId { epoch: 1, shard: 0, number: 0 };
        OldestSegment { segment, held: [(group, held)].into(), only: [(group, only)].into() }
    }

    /// Plans the release of a segment that holds all entries up to `highest`. Newer segments hold
    /// `newer`.
    fn plan_with(highest: Option<u64>, newer: Ranges, span: (u64, u64, u64)) -> (Option<u64>, Vec<(u64, u64)>) {
        let held = highest.map_or(Ranges::default(), |highest| Ranges::of(LogIndex(1), LogIndex(highest)));
        let (truncated, last, durable) = span;
        let span = Span { truncated: LogIndex(truncated), last: LogIndex(last), durable: LogIndex(durable) };
        let plans = plan(&oldest(GROUP, held, &newer), &BTreeMap::from([(GROUP, span)]));
        assert_eq!(plans.len(), 1);
        assert_eq!(plans[0].group, GROUP);
        let carry = plans[0].carry.iter().map(|(first, last)| (first.0, last.0)).collect();
        (plans[0].truncate.map(|index| index.0), carry)
    }

    fn plan_of(highest: Option<u64>, truncated: u64, last: u64, durable: u64) -> (Option<u64>, Option<(u64, u64)>) {
        let (truncate, carry) = plan_with(highest, Ranges::default(), (truncated, last, durable));
        assert!(carry.len() < 2);
        (truncate, carry.first().copied())
    }

    #[test]
    fn entries_in_newer_segments_are_not_carried() {
        let newer = Ranges::of(LogIndex(12), LogIndex(14));
        assert_eq!(plan_with(Some(20), newer.clone(), (5, 50, 9)), (Some(9), vec![(10, 11), (15, 20)]));
        assert_eq!(plan_with(Some(20), newer, (5, 50, 13)), (Some(13), vec![(15, 20)]));
        assert_eq!(plan_with(Some(20), Ranges::of(LogIndex(6), LogIndex(30)), (5, 50, 5)), (None, vec![]));
    }

    #[test]
    fn durable_entries_are_truncated_and_not_carried() {
        assert_eq!(plan_of(Some(20), 5, 50, 40), (Some(20), None));
        assert_eq!(plan_of(Some(20), 5, 20, 20), (Some(20), None));
    }

    #[test]
    fn entries_that_the_store_may_lose_are_carried() {
        assert_eq!(plan_of(Some(20), 5, 50, 12), (Some(12), Some((13, 20))));
        assert_eq!(plan_of(Some(20), 5, 50, 5), (None, Some((6, 20))));
        assert_eq!(plan_of(Some(20), 5, 50, 0), (None, Some((6, 20))), "the store has lost truncated entries");
    }

    #[test]
    fn truncated_and_missing_entries_need_nothing() {
        assert_eq!(plan_of(Some(20), 20, 50, 40), (None, None));
        assert_eq!(plan_of(Some(20), 30, 50, 40), (None, None));
        assert_eq!(plan_of(None, 5, 50, 40), (None, None));
        assert_eq!(plan_of(None, 0, 0, 0), (None, None));
    }

    #[test]
    fn overwritten_entries_are_not_carried() {
        assert_eq!(plan_of(Some(20), 5, 15, 5), (None, Some((6, 15))));
        assert_eq!(plan_of(Some(20), 5, 15, 30), (Some(15), None));
        assert_eq!(plan_of(Some(20), 5, 5, 5), (None, None));
    }

    #[test]
    fn groups_without_a_replica_need_nothing() {
        let oldest = oldest(GroupId(9), Ranges::of(LogIndex(1), LogIndex(7)), &Ranges::default());
        assert_eq!(plan(&oldest, &BTreeMap::new()), vec![]);
    }
}
