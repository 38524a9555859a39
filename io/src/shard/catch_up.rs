//! Tracks whether the replicas of a node have caught up with their groups.
//!
//! After a downtime, a node soon knows the leader, but its own data is old until it has applied the
//! entries that it missed. Only the leader knows how many there are. So the replica requests a read
//! index, as a linearizable read does, and has caught up if it reaches that index soon. Otherwise
//! the index is outdated by then, and the replica requests another.
//!
//! A replica that falls behind later still counts as caught up, as long as it advances. Otherwise
//! clients would leave a node that is slow under load, and overload the next one.

use drey_core::internal::sorted::SortedMap;
use drey_core::internal::{Lag, ReplicaReport};
use drey_core::{GroupId, LogIndex};

use crate::node::readiness::{Obstacle, ReplicaReadiness};

/// The time after which an unanswered request for a read index is repeated.
const ASK_AGAIN_MS: u64 = 1_000;
/// The time within which a replica must reach its read index.
const REACHED_WITHIN_MS: u64 = 5_000;
/// After this time, a group without a quorum no longer keeps the node from being ready. Until then, a
/// link or an election may only be late.
const EXEMPT_AFTER_MS: u64 = 3_000;

/// The progress of one shard's replicas.
#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    groups: SortedMap<GroupId, Tracked>,
}

#[derive(Debug, Default)]
struct Tracked {
    progress: Progress,
    /// Whether it has caught up at some time since the start.
    has_caught_up: bool,
    /// Whether it has had its role. A read replica stays ready when it gets a vote later.
    has_joined: bool,
    /// Since when its group has lacked a quorum that the system group has had.
    cut_off_since_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Progress {
    #[default]
    Unknown,
    /// A read index was requested at this time.
    Asked(u64),
    /// The replica must apply the entries up to this index, which the group had at this time.
    Behind(LogIndex, u64),
    CaughtUp,
}

impl CatchUp {
    /// Records the read index of a group.
    pub(crate) fn heard(&mut self, group: GroupId, committed: LogIndex) {
        if let Some(tracked) = self.groups.get_mut(&group)
            && let Progress::Asked(at_ms) = tracked.progress
        {
            tracked.progress = Progress::Behind(committed, at_ms);
        }
    }

    /// Decides whether a replica is ready. Calls `ask` to request a read index for its group.
    pub(crate) fn judge(
        &mut self,
        report: ReplicaReport,
        has_current_members: bool,
        now_ms: u64,
        ask: impl FnOnce(GroupId),
    ) -> ReplicaReadiness {
        let tracked = self.groups.entry(report.group).or_default();
        tracked.advance(&report, now_ms, ask);
        tracked.has_caught_up |= tracked.progress == Progress::CaughtUp;
        tracked.has_joined |= has_current_members && !report.awaits_vote;
        let is_cut_off = has_current_members && report.is_cut_off && !report.has_leader;
        tracked.cut_off_since_ms = is_cut_off.then(|| tracked.cut_off_since_ms.unwrap_or(now_ms));
        let is_exempt = !report.lacks_entries
            && tracked.cut_off_since_ms.is_some_and(|since_ms| now_ms >= since_ms + EXEMPT_AFTER_MS);
        let obstacle = if tracked.has_caught_up && report.lag == Lag::Stalled {
            Some(Obstacle::Stalled)
        } else if report.lacks_state || (tracked.progress != Progress::CaughtUp && !is_exempt) {
            Some(Obstacle::Behind)
        } else {
            (!tracked.has_joined).then_some(Obstacle::NoVote)
        };
        let is_joining = report.awaits_vote && !tracked.has_joined;
        ReplicaReadiness { is_served: report.has_leader && tracked.has_caught_up, is_joining, obstacle, report }
    }
}

impl Tracked {
    fn advance(&mut self, report: &ReplicaReport, now_ms: u64, ask: impl FnOnce(GroupId)) {
        self.progress = match (self.progress, report.led_until) {
            _ if report.lacks_state || report.lag == Lag::Stalled => Progress::Unknown,
            (Progress::CaughtUp, _) => return,
            (Progress::Behind(_, at_ms), _) if now_ms < at_ms + REACHED_WITHIN_MS => self.progress,
            // The leader's own log has all committed entries, but a new leader does not know yet
            // which of them are.
            (_, Some(last)) => Progress::Behind(last, now_ms),
            (Progress::Asked(at_ms), _) if now_ms < at_ms + ASK_AGAIN_MS => return,
            _ if report.has_leader => {
                ask(report.group);
                Progress::Asked(now_ms)
            }
            _ => Progress::Unknown,
        };
        if matches!(self.progress, Progress::Behind(target, _) if report.applied >= target) {
            self.progress = Progress::CaughtUp;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Obstacle::*;

    const GROUP: GroupId = GroupId(3);

    fn follower(applied: u64) -> ReplicaReport {
        ReplicaReport { group: GROUP, has_leader: true, applied: LogIndex(applied), ..ReplicaReport::default() }
    }

    /// Returns the obstacle, and whether a read index was requested.
    fn look(catch_up: &mut CatchUp, report: ReplicaReport, now_ms: u64) -> (Option<Obstacle>, bool) {
        let mut has_asked = false;
        (catch_up.judge(report, true, now_ms, |_| has_asked = true).obstacle, has_asked)
    }

    #[test]
    fn a_follower_has_caught_up_once_it_applied_what_its_leader_had() {
        let catch_up = &mut CatchUp::default();
        assert_eq!(look(catch_up, follower(10), 0), (Some(Behind), true));
        assert_eq!(look(catch_up, follower(10), ASK_AGAIN_MS - 1), (Some(Behind), false), "the answer is awaited");
        assert_eq!(look(catch_up, follower(10), ASK_AGAIN_MS), (Some(Behind), true), "it was lost");
        catch_up.heard(GROUP, LogIndex(20));
        assert_eq!(look(catch_up, follower(19), ASK_AGAIN_MS), (Some(Behind), false));
        catch_up.heard(GROUP, LogIndex(90));
        assert_eq!(look(catch_up, follower(20), ASK_AGAIN_MS), (None, false), "what comes later does not count");
    }

    #[test]
    fn a_read_index_from_before_a_long_copy_does_not_count() {
        let catch_up = &mut CatchUp::default();
        look(catch_up, follower(10), 0);
        catch_up.heard(GROUP, LogIndex(20));
        assert_eq!(look(catch_up, follower(20), REACHED_WITHIN_MS), (Some(Behind), true));
    }

    #[test]
    fn a_leader_has_caught_up_once_it_applied_its_log() {
        let catch_up = &mut CatchUp::default();
        let leader = |applied, last| ReplicaReport { led_until: Some(LogIndex(last)), ..follower(applied) };
        assert_eq!(look(catch_up, leader(4, 5), 0), (Some(Behind), false));
        assert_eq!(look(catch_up, leader(5, 9), 0), (None, false), "what comes later does not count");
    }

    #[test]
    fn readiness_needs_the_vote_outlasts_load_and_ends_with_a_stall() {
        let catch_up = &mut CatchUp::default();
        let learner = ReplicaReport { awaits_vote: true, ..follower(20) };
        look(catch_up, learner.clone(), 0);
        catch_up.heard(GROUP, LogIndex(20));
        assert_eq!(look(catch_up, learner, 0).0, Some(NoVote));
        assert_eq!(look(catch_up, follower(21), 0).0, None);
        let lagging = |lag| ReplicaReport { lag, lacks_entries: true, ..follower(21) };
        assert_eq!(look(catch_up, lagging(Lag::Behind), 60_000).0, None);
        assert_eq!(look(catch_up, lagging(Lag::Stalled), 60_000).0, Some(Stalled));
        assert_eq!(look(catch_up, follower(22), 60_000), (Some(Behind), true), "it must catch up again");
    }

    #[test]
    fn a_group_without_a_quorum_is_exempt_only_for_a_voter_with_its_data() {
        let obstacles = |report: ReplicaReport| {
            let catch_up = &mut CatchUp::default();
            [0, EXEMPT_AFTER_MS].map(|now_ms| look(catch_up, report.clone(), now_ms).0)
        };
        let voter = || ReplicaReport { has_leader: false, is_cut_off: true, ..follower(20) };
        assert_eq!(obstacles(voter()), [Some(Behind), None]);
        assert_eq!(obstacles(ReplicaReport { awaits_vote: true, ..voter() }), [Some(Behind), Some(NoVote)]);
        assert_eq!(obstacles(ReplicaReport { lacks_state: true, ..voter() }), [Some(Behind); 2]);
        assert_eq!(obstacles(ReplicaReport { lacks_entries: true, ..voter() }), [Some(Behind); 2]);
        assert_eq!(obstacles(ReplicaReport { is_cut_off: false, ..voter() }), [Some(Behind); 2]);
    }
}
