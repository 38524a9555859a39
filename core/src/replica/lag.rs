//! Notices that a replica has stopped advancing while its group goes on.
//!
//! The cause does not matter: a full or hanging disk, a snapshot that takes long, or a broken link to
//! the leader. The state of such a replica is outdated, so nothing may wait for it to change.
//!
//! A replica that is slow but advances is not stalled. Neither is one whose whole group stands
//! still, because no other node has a newer state.

use drey_types::LogIndex;
use drey_types::error::Error;
use drey_types::mutation::{Mutation, is_on};

use crate::config::Timing;
use crate::replica::Replica;

/// An entry that is on its way is applied within so many ticks.
const BEHIND_TICKS: u64 = 2;
/// After so many election timeouts without a new entry to apply, a replica is stalled.
const LOG_PATIENCE: u64 = 5;
/// The same while the store has entries to apply. Under load, they may wait for long jobs.
const STORE_PATIENCE: u64 = 15;

/// Whether a replica follows its group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lag {
    /// It applies entries, or knows of none that it lacks.
    #[default]
    None,
    /// It lacks entries, and has applied none for a moment.
    Behind,
    /// That has lasted for longer than load can explain.
    Stalled,
}

/// Compares a replica's progress with that of its group. Time is counted in ticks, so that a pause of
/// the process is not taken for a stall of the replica.
#[derive(Debug, Default)]
pub(super) struct LagDetector {
    pub(super) lag: Lag,
    /// The group's commit index according to its leader, and the ticks since it said so.
    leader_commit: LogIndex,
    leader_commit_ticks: u64,
    /// The applied index at the last tick, and for how many ticks it has been stuck there.
    applied: LogIndex,
    stuck_ticks: u64,
}

impl LagDetector {
    /// Takes a commit index from a leader. A higher one expires unless it is repeated, so that one
    /// wrong message has no lasting effect.
    pub(super) fn hear(&mut self, commit: LogIndex, timing: &Timing) {
        if commit >= self.leader_commit || self.is_leader_silent(timing) {
            self.leader_commit = commit;
            self.leader_commit_ticks = 0;
        }
    }

    /// Returns for how long the replica has been stuck, if it is stalled.
    pub(super) fn stalled_ms(&self, timing: &Timing) -> u64 {
        if self.lag == Lag::Stalled { self.stuck_ticks * timing.tick_ms } else { 0 }
    }

    fn is_leader_silent(&self, timing: &Timing) -> bool {
        self.leader_commit_ticks > timing.election_ticks as u64
    }
}

impl Replica {
    /// Updates the lag. Called once per tick, even while Raft's time stands still.
    pub(crate) fn measure_lag(&mut self, timing: &Timing) {
        if self.raft.is_leader() {
            self.lag.hear(self.raft.committed(), timing);
        }
        self.lag.leader_commit_ticks += 1;
        // The group may go on without this replica's knowledge, or may have removed it.
        let is_out_of_touch = self.lag.is_leader_silent(timing) && !self.reachability.is_cut_off();
        let applied = self.applied_index();
        let is_stuck = applied == self.lag.applied && (is_out_of_touch || self.lacks_entries());
        let patience = if self.store.is_idle() { LOG_PATIENCE } else { STORE_PATIENCE };
        self.lag.applied = applied;
        self.lag.stuck_ticks = if is_stuck { self.lag.stuck_ticks + 1 } else { 0 };
        self.lag.lag = match self.lag.stuck_ticks {
            ..BEHIND_TICKS => Lag::None,
            // No other node is ahead of the only member.
            _ if self.raft.voters() == [self.node] => Lag::None,
            ticks if ticks >= patience * timing.election_ticks as u64 => Lag::Stalled,
            _ => self.lag.lag.max(Lag::Behind),
        };
    }

    /// Returns whether the group is known to have committed entries that this replica has not applied.
    pub(super) fn lacks_entries(&self) -> bool {
        self.applied_index() < self.lag.leader_commit.max(self.raft.committed())
    }

    /// Returns the error for watches if this replica is stalled, and another node may serve them.
    pub(crate) fn refuses_watches(&self) -> Option<Error> {
        let is_refused = self.lag.lag == Lag::Stalled
            && !self.reachability.is_cut_off()
            && !is_on(Mutation::StalledReplicaKeepsWatches);
        let why = || format!("group {}: node {} has stopped applying changes: ask another node", self.group, self.node);
        is_refused.then(|| Error::NotReady(why()))
    }
}
