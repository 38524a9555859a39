//! A replica: this node's member of one Raft group.
//!
//! A shard calls its replicas for each message, completion and tick, and at the end of each turn
//! ([`Replica::finish`]). A replica answers with outputs, through its [`Turn`].
//!
//! # Where to find what
//!
//! The way of a write:
//! - [`admission`] accepts or refuses it, as leader. [`backlog`] has the limit for all groups of the shard.
//! - [`proposals`] gathers the writes of a turn into an entry, and answers them.
//! - [`ready`] writes entries to the log, and sends and receives Raft's messages with [`messages`].
//! - [`apply`] passes committed entries on to the store. [`purge`] cleans up after them.
//!
//! Reads: [`reads`] has the steps, [`read_index`] the queue.
//!
//! Leaders:
//! - [`role`] notices elections.
//! - [`leader_loss`] replaces a leader whose process is gone.
//! - [`leadership_transfer`] transfers the leadership to another member.
//! - [`reachability`] tells whether there is a leader in reach, and who relays requests otherwise.
//!   [`gaps`] notices a leader whose links keep failing.
//! - [`membership`] changes the group's voters and learners.
//!
//! State:
//! - [`lag`] notices that it has stopped advancing. [`readiness`] judges whether it can serve, and [`report`]
//!   describes it for the node.
//! - [`group_clock`] is the clock for times to live, [`clock_sync`] keeps it in sync.
//! - [`scrub`] compares the states of the replicas, [`scrub_steps`] has the messages for it.
//! - [`snapshot`] sends, receives and installs snapshots.
//! - [`start`] restores a replica from disk.

mod admission;
mod apply;
pub(crate) mod backlog;
mod clock_sync;
mod gaps;
mod group_clock;
pub mod lag;
mod large_writes;
mod leader_loss;
mod leadership_transfer;
mod membership;
mod messages;
pub(crate) mod proposals;
mod purge;
mod reachability;
pub(crate) mod read_index;
pub mod readiness;
mod reads;
mod ready;
pub mod report;
mod role;
pub(crate) mod scrub;
mod scrub_steps;
pub(crate) mod snapshot;
mod standby_lag;
pub(crate) mod start;
mod turn;

use drey_machine::BucketBounds;
use drey_types::name::BucketName;
use drey_types::operation::{Command, GroupStatus};

use crate::config::Timing;
use crate::raft::RaftNode;
use crate::replica::admission::RefusedCounts;
use crate::replica::apply::StoreProgress;
use crate::replica::clock_sync::ProposedStamps;
use crate::replica::group_clock::GroupClock;
use crate::replica::lag::LagDetector;
use crate::replica::leader_loss::LeaderLoss;
use crate::replica::leadership_transfer::Succession;
use crate::replica::membership::Membership;
use crate::replica::proposals::Proposals;
use crate::replica::purge::Purge;
use crate::replica::reachability::Reachability;
use crate::replica::read_index::Reads;
use crate::replica::readiness::Progress;
use crate::replica::ready::LogProgress;
use crate::replica::role::Role;
use crate::replica::scrub::Scrub;
use crate::replica::snapshot::Snapshots;
use crate::replica::snapshot::replacement::StateHealth;
pub(crate) use crate::replica::turn::Turn;
use std::sync::Arc;

use drey_types::{GroupId, LogIndex, NodeId, Term};

use crate::scheduler::pace::Pace;
use crate::scheduler::window::Window;

/// The log position of a newly founded group, as if an entry there had set up its members.
///
/// A member that joins later starts at index 0. So it needs a snapshot, which has the members.
pub const INITIAL_LOG_POSITION: (LogIndex, Term) = (LogIndex(1), Term(1));

/// This node's member of a group.
pub(crate) struct Replica {
    group: GroupId,
    /// This node.
    node: NodeId,
    /// A random number, drawn at each start of the node.
    seed: u64,
    pub raft: RaftNode,
    role: Role,
    /// Set while the group replaces a leader whose process is gone.
    leader_loss: Option<LeaderLoss>,
    pub reachability: Reachability,
    succession: Succession,
    lag: LagDetector,
    standby_lag: standby_lag::StandbyLag,
    readiness: Progress,
    membership: Membership,
    /// The buckets with a maximum size.
    bounds: Arc<BucketBounds>,
    /// The buckets that have no room for the waiters of locks.
    nearly_full: Vec<BucketName>,
    /// The evictions that are due, each with the time of its next proposal.
    evictions: Vec<(Command, u64)>,
    pub(crate) refused: RefusedCounts,
    proposals: Proposals,
    pub(crate) window: Window,
    pace: Pace,
    log: LogProgress,
    store: StoreProgress,
    pub purge: Purge,
    reads: Reads,
    clock: GroupClock,
    stamps: ProposedStamps,
    /// Whether a round of one of its buckets has a fence.
    pub is_fenced: bool,
    snapshots: Snapshots,
    scrub: Scrub,
    health: StateHealth,
}

impl Replica {
    /// Lets a tick of Raft pass.
    pub(crate) fn tick(&mut self, timing: &Timing) {
        let was_leader = self.raft.is_leader();
        self.raft.tick();
        self.pace.tick();
        self.update_reachability(timing);
        if was_leader && !self.raft.is_leader() {
            // It has lost its majority. Its requests for pre-votes tell the members that still hear
            // it. They would otherwise wait for another election timeout.
            self.raft.campaign();
        }
    }

    /// Ends a turn: proposes the writes of the turn, asks for read indexes, and then does what Raft
    /// asks for until there is nothing left to do.
    pub(crate) fn finish(&mut self, turn: &mut Turn) {
        self.replace_lost_leader(turn);
        self.notice_role(turn);
        self.settle_clock(turn);
        self.survey_wall_clocks(turn);
        self.propose_evictions(turn);
        self.propose(turn);
        self.confirm_configuration(turn);
        self.stamp_when_due(turn);
        self.ask_read_index(turn);
        self.follow_catch_up(turn);
        self.continue_catching_up(turn);
        self.process_readies(turn);
        self.apply(turn);
        self.serve_reads(turn);
        self.continue_snapshots(turn);
        self.report_copies(turn);
        self.check_pace_of_copies(turn);
        if !self.snapshots.is_install_running() {
            self.purge.start_if_due(self.group, turn.out);
        }
    }

    /// Returns whether it has nothing to do until it gets an input or a tick.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.proposals.is_idle()
            && self.reads.is_empty()
            && self.store.is_idle()
            && self.log.is_synced()
            && !self.raft.wants_snapshots()
            && self.snapshots.is_quiet()
            && self.snapshots.idle_parts().into_iter().all(|(_, is_idle)| is_idle)
    }

    /// The status of this replica and its group, for operators.
    pub(crate) fn status(&self, now_ms: u64) -> GroupStatus {
        GroupStatus {
            group: self.group,
            leader: self.known_leader(),
            term: self.raft.term(),
            committed: self.raft.committed(),
            applied: self.applied_index(),
            voters: self.confirmed_voters(),
            learners: self.raft.learners(),
            matched: self.raft.matched(),
            scrub: self.raft.is_leader().then(|| self.scrub.status(now_ms)),
        }
    }

    /// Lists the kinds of work that this replica has not finished.
    pub(crate) fn unfinished(&self) -> Vec<&'static str> {
        // The pattern names every field, so that a new table cannot escape this check.
        let Replica {
            proposals,
            window,
            reads,
            store,
            log,
            snapshots,
            // The simulator checks the length of the log, the end of purges, and that no retry is endless.
            raft: _,
            purge: _,
            scrub: _,
            // These have a fixed size, or an entry for each member or bucket at most.
            group: _,
            node: _,
            seed: _,
            role: _,
            leader_loss: _,
            reachability: _,
            succession: _,
            lag: _,
            readiness: _,
            standby_lag: _,
            pace: _,
            membership: _,
            bounds: _,
            nearly_full: _,
            evictions: _,
            refused: _,
            clock: _,
            stamps: _,
            is_fenced: _,
            health: _,
        } = self;
        let parts =
            [("writes", proposals.is_idle()), ("expensive writes", window.is_idle()), ("reads", reads.is_idle())];
        let progress = [("unapplied entries", store.is_idle()), ("unsynced records", log.is_synced())];
        let parts = parts.into_iter().chain(snapshots.idle_parts()).chain(progress);
        parts.filter(|(_, is_idle)| !is_idle).map(|(what, _)| what).collect()
    }
}
