//! Messages between the Raft nodes of a group.

use drey_types::NodeId;
use drey_types::disk_space::DiskSpaceLevel;
use drey_types::limits::UNAPPLIED_BYTES_MAX;

use crate::output::{Event, Output};
use crate::raft::{Diverged, Message, Refused};
use crate::replica::{Replica, Turn};
use crate::wire::envelope::{Body, Envelope};

impl Replica {
    /// Takes a message from a peer's Raft node, unless this replica cannot process it now. Then the
    /// peer sends it again.
    pub(crate) fn receive_raft_message(&mut self, from: NodeId, message: Message, turn: &mut Turn) {
        if message.term() >= self.raft.term() {
            if let Some(commit) = message.leader_commit() {
                self.lag.hear(commit, &turn.config.timing);
            }
            if message.reports_gap() && !turn.are_links_loaded {
                self.reachability.gaps.leader_had_gap(&turn.config.timing);
            }
            if let Some(rank) = message.sender_rank() {
                self.hear_rank(from, rank);
            }
        }
        if self.can_take(from, &message, turn) {
            self.step_raft(from, message, turn);
        }
    }

    fn can_take(&mut self, from: NodeId, message: &Message, turn: &mut Turn) -> bool {
        if self.is_installing() {
            // Entries after the snapshot would be lost together with the ready that has them.
            return false;
        }
        if message.requests_snapshot() && self.has_just_sent_snapshot(from, turn) {
            // The request has crossed the announcement, and would cause a second transfer.
            return false;
        }
        if turn.is_log_stalled() && message.is_timeout_now() {
            // The leader wants to transfer its leadership to this node. It keeps it if there is no
            // answer.
            return false;
        }
        if self.store.unapplied_bytes() > UNAPPLIED_BYTES_MAX && message.has_entries() {
            // The leader sends the entries again after the next answered heartbeat.
            self.refused.unapplied += 1;
            return false;
        }
        let lacks_space = turn.disk_spaces.is_exhausted() && !self.is_taken_on_full_disk(from, message, turn);
        if lacks_space || (message.has_entries() && turn.backlog.refuses_append(self.backlog_bytes())) {
            return false;
        }
        message.snapshot_meta().is_none_or(|meta| self.snapshots.has_received(&meta))
    }

    /// After an election, and when a key expires, reads wait for an entry without commands. So a full disk
    /// still takes those. It also takes the last uncommitted writes of a leader whose own disk is full: they
    /// would block such an entry, and that leader accepts no further data.
    fn is_taken_on_full_disk(&self, from: NodeId, message: &Message, turn: &Turn) -> bool {
        !message.has_commands()
            || (turn.disk_spaces.of_peer(from) == DiskSpaceLevel::Exhausted
                && message.leader_commit().is_some_and(|commit| commit <= self.raft.last_index()))
    }

    fn step_raft(&mut self, from: NodeId, message: Message, turn: &mut Turn) {
        if self.raft.leader() == Some(from) && message.is_pre_vote_after(self.raft.term()) {
            self.peer_gone(from, turn.now.mono_ms);
        }
        if let Err(refused) = self.raft.step(from, message) {
            let event = match refused {
                Refused::Malformed(why) => Event::MessageRejected(from, self.group, why),
                Refused::RolledBack(index) => Event::RolledBack(self.group, from, index),
            };
            turn.out.push(Output::Report(event));
        }
        if let Some(Diverged { leader, common, committed }) = self.raft.take_news_of_divergence() {
            turn.out.push(Output::Report(Event::Diverged { group: self.group, leader, common, committed }));
        }
        if let Some(meta) = self.raft.take_replacement() {
            self.replace_state(meta, turn);
        }
    }

    /// Sends a message of this replica's Raft node. The announcement of a snapshot waits until the
    /// peer has received the snapshot.
    pub(super) fn send_raft_message(&mut self, mut message: Message, turn: &mut Turn) {
        let had_gap = !turn.are_links_loaded && self.reachability.gaps.has_recent_gap(&turn.config.timing);
        message.annotate(self.raft.committed(), had_gap, self.own_rank(turn.leader_rank));
        let peer = message.to();
        if message.is_timeout_now() {
            self.role.hand_over(message.term());
        }
        if message.is_snapshot() {
            self.announce_snapshot(peer, message, turn);
        } else {
            self.send(peer, Body::Raft(message), turn);
        }
    }

    /// Sends any message of this group to a peer.
    pub(super) fn send(&self, peer: NodeId, body: Body, turn: &mut Turn) {
        turn.out.push(Output::Send(peer, Envelope { group: self.group, body }));
    }
}
