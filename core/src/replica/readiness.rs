//! The one judgement of whether a replica can serve. Probes, health checks, Sentinel and the status all build on it.
//!
//! A replica can serve if it has caught up with its group, and is [in touch](super::reachability) with a quorum.
//!
//! After a downtime, a node soon knows the leader, but its own data is old until it has applied the
//! entries that it missed. Only the leader knows how many there are. So the replica requests a read
//! index, as a linearizable read does, and has caught up if it reaches that index soon. Otherwise
//! the index is outdated by then, and the replica requests another.
//!
//! A replica that falls behind later still counts as caught up, as long as it advances. Otherwise
//! clients would leave a node that is slow under load, and overload the next one.

use std::fmt;

use drey_types::LogIndex;

use crate::replica::lag::Lag;
use crate::replica::report::ReplicaReport;
use crate::replica::{INITIAL_LOG_POSITION, Replica, Turn};

/// The time after which an unanswered request for a read index is repeated.
const ASK_AGAIN_MS: u64 = 1_000;
/// The time within which a replica must reach its read index.
const REACHED_WITHIN_MS: u64 = 5_000;
/// After this time, a group without a quorum no longer keeps the node from being ready. Until then, a
/// link or an election may only be late.
const EXEMPT_AFTER_MS: u64 = 3_000;

/// Why a replica keeps its node from being ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The replica has not caught up yet.
    Behind,
    /// The replica does not vote yet.
    NoVote,
    /// The replica has stopped advancing.
    Stalled,
    /// The replica reaches a quorum, but no leader, for longer than an election takes.
    NoLeader,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Obstacle::Behind => "is still copying what was written while it was away",
            Obstacle::NoVote => "does not vote yet",
            Obstacle::Stalled => "has stopped applying changes",
            Obstacle::NoLeader => "cannot reach the leader",
        })
    }
}

/// The verdict on a replica.
#[derive(Clone, Debug, Default)]
pub struct ReplicaReadiness {
    /// The state of the replica.
    pub report: ReplicaReport,
    /// Why it is not ready, if it is not.
    pub obstacle: Option<Obstacle>,
    /// Whether it is in touch with a quorum, and has caught up at some time.
    pub is_served: bool,
    /// Whether it waits for its first vote.
    pub is_joining: bool,
    /// How long it has missed the changes of its group, in milliseconds. `None` if it has not caught up since its start.
    pub staleness_ms: Option<u64>,
}

/// How far a replica has come since the start of its node.
#[derive(Debug, Default)]
pub(super) struct Progress {
    stage: Stage,
    /// Whether it has started without any entry of its group.
    has_started_empty: bool,
    /// Whether it has caught up at some time since the start.
    has_caught_up: bool,
    /// Whether its leader has answered a local read for it since it last caught up. Its own state may be older.
    is_behind_reads: bool,
    /// Whether it has had its role. A read replica stays ready when it gets a vote later.
    has_joined: bool,
    /// Since when its group has lacked a quorum that the system group has had.
    cut_off_since_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Unknown,
    /// A read index was requested with this context, at this time.
    Asked(u128, u64),
    /// The replica must apply the entries up to this index, which the group had at this time.
    Behind(LogIndex, u64),
    CaughtUp,
}

/// What decides whether a replica has caught up.
#[derive(Clone, Copy, Default)]
struct Position {
    applied: LogIndex,
    /// Whether its state is missing, wrong or stalled.
    is_outdated: bool,
    has_leader: bool,
    /// If it leads: the last entry of its log.
    led_until: Option<LogIndex>,
}

impl Progress {
    pub(super) fn at_start(is_empty: bool) -> Progress {
        Progress { has_started_empty: is_empty, ..Progress::default() }
    }

    /// Takes a read index, if it is the requested one.
    pub(super) fn confirm(&mut self, context: u128, committed: LogIndex) {
        if let Stage::Asked(asked, at_ms) = self.stage
            && asked == context
        {
            self.stage = Stage::Behind(committed, at_ms);
        }
    }

    /// Follows the replica. `ask` requests a read index, and returns its context.
    fn advance(&mut self, position: Position, now_ms: u64, ask: impl FnOnce() -> u128) {
        self.stage = match (self.stage, position.led_until) {
            _ if position.is_outdated => Stage::Unknown,
            (Stage::CaughtUp, _) => return,
            (Stage::Behind(_, at_ms), _) if now_ms < at_ms + REACHED_WITHIN_MS => self.stage,
            // The leader's own log has all committed entries, but a new leader does not know yet
            // which of them are.
            (_, Some(last)) => Stage::Behind(last, now_ms),
            _ if !position.has_leader => Stage::Unknown,
            (Stage::Asked(_, at_ms), _) if now_ms < at_ms + ASK_AGAIN_MS => return,
            _ => Stage::Asked(ask(), now_ms),
        };
        if matches!(self.stage, Stage::Behind(target, _) if position.applied >= target) {
            self.stage = Stage::CaughtUp;
            self.has_caught_up = true;
            self.is_behind_reads = false;
        }
    }

    fn judge(&mut self, report: ReplicaReport, has_current_members: bool, now_ms: u64) -> ReplicaReadiness {
        self.has_joined |= has_current_members && !report.awaits_vote;
        let is_cut_off = has_current_members && report.is_cut_off && !report.has_leader;
        self.cut_off_since_ms = is_cut_off.then(|| self.cut_off_since_ms.unwrap_or(now_ms));
        let is_exempt =
            !report.lacks_entries && self.cut_off_since_ms.is_some_and(|since_ms| now_ms >= since_ms + EXEMPT_AFTER_MS);
        let is_current = self.stage == Stage::CaughtUp || (self.has_caught_up && self.is_behind_reads);
        let obstacle = if self.has_caught_up && report.lag == Lag::Stalled {
            Some(Obstacle::Stalled)
        } else if report.lacks_state || (!is_current && !is_exempt) {
            Some(Obstacle::Behind)
        } else if !report.is_in_touch && !report.is_cut_off {
            Some(Obstacle::NoLeader)
        } else {
            (!self.has_joined).then_some(Obstacle::NoVote)
        };
        ReplicaReadiness {
            is_served: report.is_in_touch && self.has_caught_up,
            is_joining: report.awaits_vote && !self.has_joined,
            staleness_ms: self.has_caught_up.then_some(report.missed_ms),
            obstacle,
            report,
        }
    }
}

impl Replica {
    /// Finds out whether this replica has caught up.
    pub(super) fn follow_catch_up(&mut self, turn: &Turn) {
        let is_outdated = self.lacks_state() || self.lag.lag == Lag::Stalled;
        if self.readiness.stage == Stage::CaughtUp && !is_outdated {
            return;
        }
        let answers = |leader| turn.peers_up.contains(&leader) && self.raft.may_get_read_index();
        let position = Position {
            applied: self.applied_index(),
            is_outdated,
            has_leader: self.raft.leader().is_some_and(answers),
            led_until: self.leads_durably().then(|| self.raft.last_index()),
        };
        self.readiness.advance(position, turn.now.mono_ms, || {
            let context = self.reads.take_context();
            self.raft.read_index(context);
            context
        });
    }

    /// Returns whether this replica's state is missing or wrong.
    pub(super) fn lacks_state(&self) -> bool {
        self.applied_index() == LogIndex(0) || self.refuses_reads().is_some()
    }

    /// Returns whether local reads must be linearizable here. A replica that has never had the data would say that no key
    /// exists. Later, it must not show an older state than its leader has shown in its place.
    pub(crate) fn confirms_local_reads(&self) -> bool {
        let Progress { has_started_empty, has_caught_up, is_behind_reads, .. } = self.readiness;
        let has_snapshot = || self.raft.truncated().0.min(self.applied_index()) > INITIAL_LOG_POSITION.0;
        is_behind_reads || (has_started_empty && !has_caught_up && !has_snapshot())
    }

    /// Notes that a peer has answered a local read for this replica. Only a later read index covers that answer.
    pub(crate) fn note_local_read_at_peer(&mut self) {
        self.readiness.is_behind_reads = true;
        self.readiness.stage = Stage::Unknown;
    }

    pub(crate) fn judge(&mut self, report: ReplicaReport, has_current_members: bool, now_ms: u64) -> ReplicaReadiness {
        self.readiness.judge(report, has_current_members, now_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Obstacle::*;

    const CONTEXT: u128 = 7;

    fn follower(applied: u64) -> ReplicaReport {
        ReplicaReport { has_leader: true, is_in_touch: true, applied: LogIndex(applied), ..ReplicaReport::default() }
    }

    /// Returns the obstacle, and whether a read index was requested.
    fn look(progress: &mut Progress, report: ReplicaReport, now_ms: u64) -> (Option<Obstacle>, bool) {
        let ReplicaReport { applied, has_leader, led_until, .. } = report;
        let is_outdated = report.lacks_state || report.lag == Lag::Stalled;
        let mut has_asked = false;
        progress.advance(Position { applied, is_outdated, has_leader, led_until }, now_ms, || {
            has_asked = true;
            CONTEXT
        });
        (progress.judge(report, true, now_ms).obstacle, has_asked)
    }

    #[test]
    fn a_follower_has_caught_up_once_it_applied_what_its_leader_had() {
        let progress = &mut Progress::default();
        assert_eq!(look(progress, follower(10), 0), (Some(Behind), true));
        assert_eq!(look(progress, follower(10), ASK_AGAIN_MS - 1), (Some(Behind), false), "the answer is awaited");
        assert_eq!(look(progress, follower(10), ASK_AGAIN_MS), (Some(Behind), true), "it was lost");
        progress.confirm(CONTEXT, LogIndex(20));
        assert_eq!(look(progress, follower(19), ASK_AGAIN_MS), (Some(Behind), false));
        progress.confirm(CONTEXT, LogIndex(90));
        assert_eq!(look(progress, follower(20), ASK_AGAIN_MS), (None, false), "what comes later does not count");
    }

    #[test]
    fn a_read_index_from_before_a_long_copy_does_not_count() {
        let progress = &mut Progress::default();
        look(progress, follower(10), 0);
        progress.confirm(CONTEXT, LogIndex(20));
        assert_eq!(look(progress, follower(20), REACHED_WITHIN_MS), (Some(Behind), true));
    }

    #[test]
    fn a_leader_has_caught_up_once_it_applied_its_log() {
        let progress = &mut Progress::default();
        let leader = |applied, last| ReplicaReport { led_until: Some(LogIndex(last)), ..follower(applied) };
        assert_eq!(look(progress, leader(4, 5), 0), (Some(Behind), false));
        assert_eq!(look(progress, leader(5, 9), 0), (None, false), "what comes later does not count");
    }

    #[test]
    fn readiness_needs_the_vote_outlasts_load_and_ends_with_a_stall() {
        let progress = &mut Progress::default();
        let learner = ReplicaReport { awaits_vote: true, ..follower(20) };
        look(progress, learner.clone(), 0);
        progress.confirm(CONTEXT, LogIndex(20));
        assert_eq!(look(progress, learner, 0).0, Some(NoVote));
        assert_eq!(look(progress, follower(21), 0).0, None);
        let lagging = |lag| ReplicaReport { lag, lacks_entries: true, ..follower(21) };
        assert_eq!(look(progress, lagging(Lag::Behind), 60_000).0, None);
        assert_eq!(look(progress, lagging(Lag::Stalled), 60_000).0, Some(Stalled));
        assert_eq!(look(progress, follower(22), 60_000), (Some(Behind), true), "it must catch up again");
    }

    #[test]
    fn hearing_a_leader_is_not_enough_and_an_election_changes_nothing() {
        let progress = &mut Progress::default();
        look(progress, follower(20), 0);
        progress.confirm(CONTEXT, LogIndex(20));
        look(progress, follower(20), 0);
        let mut verdict = |report| {
            let ReplicaReadiness { is_served, obstacle, .. } = progress.judge(report, true, 0);
            (is_served, obstacle)
        };
        assert_eq!(verdict(ReplicaReport { has_leader: false, ..follower(20) }), (true, None));
        assert_eq!(verdict(ReplicaReport { is_in_touch: false, ..follower(20) }), (false, Some(NoLeader)));
        assert_eq!(verdict(ReplicaReport { is_in_touch: false, is_cut_off: true, ..follower(20) }), (false, None));
    }

    #[test]
    fn a_group_without_a_quorum_is_exempt_only_for_a_voter_with_its_data() {
        let obstacles = |report: ReplicaReport| {
            let progress = &mut Progress::default();
            [0, EXEMPT_AFTER_MS].map(|now_ms| look(progress, report.clone(), now_ms).0)
        };
        let voter = || ReplicaReport { has_leader: false, is_cut_off: true, is_in_touch: false, ..follower(20) };
        assert_eq!(obstacles(voter()), [Some(Behind), None]);
        assert_eq!(obstacles(ReplicaReport { awaits_vote: true, ..voter() }), [Some(Behind), Some(NoVote)]);
        assert_eq!(obstacles(ReplicaReport { lacks_state: true, ..voter() }), [Some(Behind); 2]);
        assert_eq!(obstacles(ReplicaReport { lacks_entries: true, ..voter() }), [Some(Behind); 2]);
        assert_eq!(obstacles(ReplicaReport { is_cut_off: false, ..voter() }), [Some(Behind); 2]);
    }
}
