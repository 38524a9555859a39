//! A leader's view of the other members: how far their logs match, and which need a snapshot.

use std::collections::BTreeSet;

use drey_types::{LogIndex, NodeId};
use raft::SnapshotStatus;

use super::configuration::Configuration;
use super::node::RaftNode;
use crate::storage_jobs::SnapshotMeta;

/// For how many election timeouts a member that keeps up may lack a committed entry. A number of
/// entries would say little: they may have a few bytes or megabytes, and may arrive once a day.
const BEHIND_TIMEOUTS_MAX: usize = 3;

impl RaftNode {
    /// Remembers the commit index of this tick.
    pub(super) fn record_commit(&mut self) {
        self.recent_commits.push_front(self.committed());
        self.recent_commits.truncate(BEHIND_TIMEOUTS_MAX * self.timeout.base_ticks);
    }

    /// Returns the last entry that was committed so long ago that each member should have it.
    pub(crate) fn overdue_index(&self) -> LogIndex {
        self.recent_commits.back().map_or(self.committed(), |index| self.committed().min(*index))
    }

    /// Returns whether a follower answers, accepts appends, and lacks only recent entries. Known to
    /// a leader only.
    pub(crate) fn has_caught_up(&self, id: NodeId) -> bool {
        let keeps_up = |progress: &raft::Progress| match progress.state {
            _ if progress.pending_request_snapshot != raft::INVALID_INDEX => false,
            raft::ProgressState::Replicate => progress.matched >= self.overdue_index().max(self.truncated().0).0,
            // The link broke and is up again. Without new entries to send, raft-rs does not notice
            // that the member accepts appends.
            raft::ProgressState::Probe => progress.matched == self.raw.raft.raft_log.last_index(),
            raft::ProgressState::Snapshot => false,
        };
        self.is_leader() && self.is_heard(id.0) && self.raw.raft.prs().get(id.0).is_some_and(keeps_up)
    }

    /// Tells Raft that the link to a peer broke.
    pub(crate) fn unreachable(&mut self, peer: NodeId) {
        self.raw.report_unreachable(peer.0);
        self.adjust_election();
    }

    /// Returns whether a node is a member of the group.
    pub(crate) fn has_peer(&self, peer: NodeId) -> bool {
        self.raw.raft.prs().get(peer.0).is_some()
    }

    /// Returns whether a peer needs a snapshot.
    pub(crate) fn wants_snapshots(&self) -> bool {
        self.raw.raft.store().wants_snapshots()
    }

    /// Returns the peers that need a snapshot.
    pub(crate) fn take_wanted_snapshots(&mut self) -> BTreeSet<NodeId> {
        self.raw.raft.mut_store().take_wanted_snapshots()
    }

    /// Makes an open snapshot available for a peer, or withdraws it. Raft's next append to the peer
    /// becomes a snapshot.
    pub(crate) fn offer_snapshot(&mut self, peer: NodeId, meta: Option<&SnapshotMeta>) {
        let meta = meta.and_then(|meta| Some((meta, Configuration::decode(&meta.configuration).ok()?.0)));
        self.raw.raft.mut_store().offer_snapshot(peer, meta);
    }

    /// Sends a peer the entries that it lacks, or the snapshot that was just offered, unless
    /// something is on its way already.
    pub(crate) fn send_append(&mut self, peer: NodeId) {
        if self.is_leader() && self.raw.raft.prs().get(peer.0).is_some() {
            self.raw.raft.send_append(peer.0);
        }
    }

    /// Whether Raft has taken a snapshot that no ready has handed out yet.
    pub(crate) fn has_new_snapshot(&self) -> bool {
        self.raw.raft.raft_log.unstable.snapshot.is_some()
    }

    /// Tells Raft that the transfer of a snapshot has ended.
    pub(crate) fn snapshot_sent(&mut self, peer: NodeId, arrived: bool) {
        let status = if arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.raw.report_snapshot(peer.0, status);
        self.adjust_election();
    }

    /// Whether a member has sent something within two election timeouts. raft-rs forgets that at
    /// each check of the quorum, until the next answer.
    pub(super) fn is_heard(&self, member: u64) -> bool {
        let lately = 2 * self.timeout.base_ticks as u64;
        self.heard.get(&NodeId(member)).is_some_and(|tick| self.ticks - tick <= lately)
    }

    /// Returns the highest index that every recently active member has, or will have after its
    /// snapshot. Members that have not acknowledged their snapshot yet are included. None if no
    /// member's log continues within the entries that are not truncated here. Known to a leader
    /// only.
    pub(crate) fn matched_by_others(&self) -> Option<LogIndex> {
        let (own, truncated) = (self.raw.raft.id, self.truncated().0);
        let progress = self.raw.raft.prs().iter().filter(|(id, _)| **id != own && self.is_leader());
        let has = |(id, progress): (&u64, &raft::Progress)| match progress.state {
            raft::ProgressState::Snapshot => Some(progress.pending_snapshot),
            raft::ProgressState::Probe => self.is_heard(*id).then_some(progress.next_idx.saturating_sub(1)),
            raft::ProgressState::Replicate => self.is_heard(*id).then_some(progress.matched),
        };
        progress.filter_map(has).map(LogIndex).filter(|index| *index >= truncated).min()
    }

    /// Returns how far each member's log is known to match. Known to a leader only.
    pub(crate) fn matched(&self) -> Vec<(NodeId, LogIndex)> {
        if !self.is_leader() {
            return Vec::new();
        }
        let progress = self.raw.raft.prs().iter();
        let mut matched: Vec<_> = progress.map(|(&id, progress)| (NodeId(id), LogIndex(progress.matched))).collect();
        matched.sort_unstable();
        matched
    }

    /// Returns how far a member's log is known to match. Known to a leader only.
    pub(crate) fn matched_by(&self, peer: NodeId) -> LogIndex {
        let progress = self.raw.raft.prs().get(peer.0).filter(|_| self.is_leader());
        LogIndex(progress.map_or(0, |progress| progress.matched))
    }
}
