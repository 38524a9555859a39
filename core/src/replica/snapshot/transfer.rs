//! The steps of a snapshot's transfer, for both sides: reads, sends, receives and confirms chunks.

use bytes::Bytes;

use crate::config::Timing;
use crate::output::{Event, Output};
use crate::raft::Message;
use crate::replica::snapshot::state::{ChunkVerdict, Step, Transfer};
use crate::replica::{Replica, Turn};
use crate::storage_jobs::{Origin, SnapshotMeta, StorageJob, is_chunk_of};
use crate::types::{NodeId, Ticket};
use crate::wire::Body;

/// The time within which a request for a snapshot is repeated.
fn requests_repeat_ms(timing: &Timing) -> u64 {
    3 * timing.tick_ms * timing.heartbeat_ticks as u64
}

impl Replica {
    /// Starts, continues and ends transfers.
    pub(in crate::replica) fn continue_snapshots(&mut self, turn: &mut Turn) {
        // This runs for every group in every turn, and nearly always has nothing to do.
        if !self.raft.wants_snapshots() && self.snapshots.is_quiet() {
            return;
        }
        let timing = &turn.config.timing;
        let now_ms = turn.now.mono_ms;
        let ago = |ms: u64| now_ms.saturating_sub(ms);
        let asked_ms = requests_repeat_ms(timing);
        self.take_snapshot_requests(turn);
        self.end_obsolete_transfers(turn);
        for peer in self.snapshots.sending.wanted_since(ago(asked_ms)) {
            // If this member's state is wrong, another one will lead soon.
            if !self.health.is_wrong() && turn.transfers.begin(peer, self.group, now_ms, asked_ms) {
                self.open_snapshot(peer, turn);
            }
        }
        let (unlinked_ms, otherwise_ms) = (timing.snapshot_resume_timeout_ms, timing.snapshot_ack_timeout_ms);
        for peer in self.snapshots.sending.stuck(ago(asked_ms), ago(unlinked_ms), ago(otherwise_ms)) {
            self.abort_snapshot(peer, turn);
        }
        for peer in self.snapshots.sending.due() {
            self.read_chunk(peer, turn);
        }
        // The sender abandons a transfer after little more than half of this time.
        if self.snapshots.receiving.is_abandoned(ago(2 * timing.snapshot_resume_timeout_ms)) && !self.is_installing() {
            self.snapshots.receiving.clear();
            turn.out.push(Output::Storage(StorageJob::SnapshotForget { group: self.group }));
        }
    }

    /// Returns whether the announcement of a snapshot may still be on its way to a peer.
    pub(in crate::replica) fn has_just_sent_snapshot(&mut self, peer: NodeId, turn: &Turn) -> bool {
        let since_ms = turn.now.mono_ms.saturating_sub(requests_repeat_ms(&turn.config.timing));
        self.snapshots.sending.to(peer).is_some_and(|transfer| transfer.is_announced() && transfer.active_ms > since_ms)
    }

    /// Notes the peers to which Raft needs to send a snapshot.
    fn take_snapshot_requests(&mut self, turn: &mut Turn) {
        for peer in self.raft.take_wanted_snapshots() {
            if self.snapshots.sending.to(peer).is_some_and(|transfer| transfer.is_only_offered()) {
                // The peer wants a snapshot that has all entries of its log. This view was opened
                // a little too early.
                self.close_view(peer, turn);
                self.open_snapshot(peer, turn);
            } else {
                self.snapshots.sending.want(peer, turn.now.mono_ms);
            }
        }
    }

    /// Ends the transfers that are complete, and those of snapshots that are too old.
    fn end_obsolete_transfers(&mut self, turn: &mut Turn) {
        let truncated = self.raft.truncated().0;
        // The log after such a snapshot is gone, so the peer would need another one.
        let is_too_old = |_, transfer: &Transfer, index| index < truncated && !transfer.is_only_offered();
        for peer in self.snapshots.sending.peers_with(is_too_old) {
            self.abort_snapshot(peer, turn);
        }
        let raft = &self.raft;
        let is_confirmed = |peer, transfer: &Transfer, index| transfer.is_announced() && raft.matched_by(peer) >= index;
        for peer in self.snapshots.sending.peers_with(is_confirmed) {
            self.snapshots.sending.end(peer);
        }
    }

    fn close_view(&mut self, peer: NodeId, turn: &mut Turn) {
        self.raft.offer_snapshot(peer, None);
        if let Some(transfer) = self.snapshots.sending.end(peer) {
            turn.out.push(Output::Storage(StorageJob::SnapshotClose { ticket: transfer.ticket }));
        }
    }

    fn open_snapshot(&mut self, peer: NodeId, turn: &mut Turn) {
        let ticket = turn.ticket();
        self.snapshots.sending.start(peer, ticket, turn.now.mono_ms);
        turn.out.push(Output::Storage(StorageJob::SnapshotOpen { group: self.group, ticket }));
    }

    /// A view is open: offers the snapshot to Raft.
    pub fn snapshot_opened(&mut self, ticket: Ticket, meta: SnapshotMeta, turn: &mut Turn) {
        match self.snapshots.sending.by_ticket(ticket) {
            Some((peer, transfer)) => {
                transfer.active_ms = turn.now.mono_ms;
                self.raft.offer_snapshot(peer, Some(&meta));
                turn.out.push(Output::Report(Event::SnapshotStarted(self.group, peer, meta.index)));
                transfer.meta = Some(meta);
                self.raft.send_append(peer);
            }
            None => turn.out.push(Output::Storage(StorageJob::SnapshotClose { ticket })),
        }
    }

    /// Raft announces a snapshot: sends its chunks first.
    pub(in crate::replica) fn announce_snapshot(&mut self, peer: NodeId, message: Message, turn: &mut Turn) {
        self.raft.offer_snapshot(peer, None);
        match self.snapshots.sending.to(peer) {
            Some(transfer) if transfer.meta == message.snapshot_meta() && transfer.announcement.is_none() => {
                transfer.announcement = Some(message);
                transfer.active_ms = turn.now.mono_ms;
                transfer.step = Step::Due;
                self.read_chunk(peer, turn);
            }
            _ => self.abort_snapshot(peer, turn),
        }
    }

    /// Reads the next chunk, unless other transfers come first.
    fn read_chunk(&mut self, peer: NodeId, turn: &mut Turn) {
        let Some(transfer) = self.snapshots.sending.to(peer) else { return };
        let limits = &turn.config.transfer;
        let bytes_max = limits.chunk_bytes;
        // A transfer that waits here is not stuck.
        let now_ms = turn.now.mono_ms;
        transfer.active_ms = now_ms;
        if !turn.transfers.may_continue(peer, self.group, transfer.bytes) {
            // After a long wait, a new transfer costs less than keeping the view and the log after
            // it.
            if now_ms >= *transfer.waits_ms.get_or_insert(now_ms) + turn.config.timing.snapshot_resume_timeout_ms {
                self.abort_snapshot(peer, turn);
            }
            return;
        }
        transfer.waits_ms = None;
        match turn.transfers.take((peer, self.group), bytes_max, limits.bytes_per_second, now_ms) {
            Ok(()) => {
                transfer.step = Step::Reading;
                let ticket = transfer.ticket;
                turn.out.push(Output::Storage(StorageJob::SnapshotRead { ticket, bytes_max }));
            }
            Err(at_ms) => turn.wake_at(at_ms),
        }
    }

    /// The store has read a chunk from a view.
    pub fn snapshot_chunk_read(&mut self, ticket: Ticket, data: Bytes, last: bool, turn: &mut Turn) {
        let Some((peer, transfer)) = self.snapshots.sending.by_ticket(ticket) else { return };
        let limits = &turn.config.transfer;
        turn.transfers.correct(limits.chunk_bytes, data.len(), limits.bytes_per_second);
        transfer.step = Step::Sent(data, last);
        transfer.active_ms = turn.now.mono_ms;
        self.send_chunk(peer, turn);
    }

    /// Sends the current chunk, for the first time or again.
    fn send_chunk(&mut self, peer: NodeId, turn: &mut Turn) {
        let transfer_id = self.transfer_id(peer);
        let Some(transfer) = self.snapshots.sending.to(peer).filter(|transfer| transfer.linked) else { return };
        let (Some(meta), Step::Sent(data, last)) = (&transfer.meta, &transfer.step) else { return };
        let body = Body::SnapshotChunk {
            transfer: transfer_id,
            meta: meta.clone(),
            chunk: transfer.chunk,
            last: *last,
            data: data.clone(),
        };
        self.send(peer, body, turn);
    }

    /// The number of a transfer on the wire. It is unique across restarts of this node.
    fn transfer_id(&mut self, peer: NodeId) -> u64 {
        let seed = self.seed;
        self.snapshots.sending.to(peer).map_or(0, |transfer| seed.wrapping_add(transfer.ticket.0))
    }

    /// The link to a peer broke: its transfer waits for a new link, unless a new transfer is as
    /// good.
    pub fn transfer_unlinked(&mut self, peer: NodeId, turn: &mut Turn) {
        // The peer can continue with the log alone, and has asked for a snapshot nevertheless. If
        // it has restarted, it has forgotten that.
        let needs_none = self.raft.matched_by(peer) >= self.raft.truncated().0;
        let Some(transfer) = self.snapshots.sending.to(peer) else { return };
        if transfer.announcement.is_none() || (needs_none && !transfer.is_announced()) {
            return self.abort_snapshot(peer, turn);
        }
        (transfer.linked, transfer.active_ms) = (false, turn.now.mono_ms);
        turn.transfers.stop_waiting(peer, self.group);
    }

    /// There is a new link to a peer. The last message of the transfer may have been lost, so both
    /// sides repeat theirs: a link goes one way only, and the two do not come up at the same time.
    pub fn transfer_linked(&mut self, peer: NodeId, turn: &mut Turn) {
        if let Some((transfer, chunk)) = self.snapshots.receiving.last_of(peer) {
            self.send(peer, Body::SnapshotAck { transfer, chunk, accepted: true }, turn);
        }
        let Some(transfer) = self.snapshots.sending.to(peer) else { return };
        (transfer.linked, transfer.active_ms) = (true, turn.now.mono_ms);
        if let (Some(meta), Some(_)) = (&transfer.meta, &transfer.announcement) {
            turn.out.push(Output::Report(Event::SnapshotResumed(self.group, peer, meta.index)));
        }
        match &transfer.announcement {
            Some(announcement) if transfer.is_announced() => {
                let announcement = announcement.clone();
                self.send(peer, Body::Raft(announcement), turn);
            }
            _ => self.send_chunk(peer, turn),
        }
    }

    /// The peer has staged or refused a chunk.
    pub fn snapshot_ack(&mut self, peer: NodeId, transfer: u64, chunk: u64, accepted: bool, turn: &mut Turn) {
        let is_known = self.transfer_id(peer) == transfer;
        let Some(transfer) = self.snapshots.sending.to(peer).filter(|known| is_known && known.chunk == chunk) else {
            return;
        };
        let Step::Sent(data, last) = &transfer.step else { return };
        if !accepted {
            return self.abort_snapshot(peer, turn);
        }
        transfer.active_ms = turn.now.mono_ms;
        transfer.bytes += data.len() as u64;
        if !last {
            transfer.chunk += 1;
            transfer.step = Step::Due;
            return self.read_chunk(peer, turn);
        }
        transfer.step = Step::Announced;
        let Transfer { ticket, meta, announcement, bytes, begun_ms, .. } = transfer;
        let (ticket, bytes, took_ms) = (*ticket, *bytes, turn.now.mono_ms.saturating_sub(*begun_ms));
        let index = meta.as_ref().map(|meta| meta.index).unwrap_or_default();
        let announcement = announcement.clone();
        turn.transfers.end(peer, self.group, turn.now.mono_ms);
        turn.out.push(Output::Report(Event::SnapshotSent(self.group, peer, index, bytes, took_ms)));
        if let Some(announcement) = announcement {
            self.send(peer, Body::Raft(announcement), turn);
        }
        self.raft.snapshot_sent(peer, true);
        turn.out.push(Output::Storage(StorageJob::SnapshotClose { ticket }));
    }

    /// Ends the transfer to a peer. Raft asks for a new one if the peer still needs it.
    fn abort_snapshot(&mut self, peer: NodeId, turn: &mut Turn) {
        if self.snapshots.sending.to(peer).is_some_and(|transfer| transfer.is_announced()) {
            self.snapshots.sending.end(peer);
            return;
        }
        self.raft.snapshot_sent(peer, false);
        turn.transfers.end(peer, self.group, turn.now.mono_ms);
        self.close_view(peer, turn);
    }

    /// Ends all transfers.
    pub(in crate::replica) fn abort_snapshots(&mut self, turn: &mut Turn) {
        for peer in self.snapshots.sending.peers() {
            self.abort_snapshot(peer, turn);
        }
    }

    /// Receives a chunk from the leader.
    pub fn receive_chunk(
        &mut self,
        from: NodeId,
        (transfer, chunk, last): (u64, u64, bool),
        meta: &SnapshotMeta,
        data: Bytes,
        turn: &mut Turn,
    ) {
        // During an installation, the staged chunks must not be replaced.
        if self.is_installing() || self.raft.is_leader() {
            return;
        }
        if turn.disk_spaces.is_exhausted() || !is_chunk_of(data.clone(), self.group, meta, chunk, last) {
            return self.send(from, Body::SnapshotAck { transfer, chunk, accepted: false }, turn);
        }
        let origin = Origin { from, transfer, meta: meta.clone() };
        match self.snapshots.receiving.chunk(&origin, chunk, last, turn.now.mono_ms) {
            ChunkVerdict::Ignore => {}
            ChunkVerdict::Refuse => self.send(from, Body::SnapshotAck { transfer, chunk, accepted: false }, turn),
            ChunkVerdict::Confirm => self.send(from, Body::SnapshotAck { transfer, chunk, accepted: true }, turn),
            ChunkVerdict::Stage => {
                turn.out.push(Output::Storage(StorageJob::SnapshotStage { group: self.group, origin, chunk, data }));
            }
        }
    }

    /// The store has staged or refused a chunk.
    pub fn chunk_staged(&mut self, chunk: u64, accepted: bool, turn: &mut Turn) {
        // The first chunk makes those of earlier transfers useless.
        if chunk == 0 {
            self.purge.request();
        }
        if let Some(Origin { from, transfer, .. }) = self.snapshots.receiving.staged(chunk, accepted) {
            self.send(from, Body::SnapshotAck { transfer, chunk, accepted }, turn);
            if !accepted {
                turn.out.push(Output::Storage(StorageJob::SnapshotForget { group: self.group }));
            }
        }
    }
}
