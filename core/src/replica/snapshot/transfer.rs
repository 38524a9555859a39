//! The steps of a snapshot's transfer, for both sides: reads, sends, receives and confirms chunks.

use bytes::Bytes;
use drey_types::format::FORMAT_WITH_FLOW_CONTROL;
use drey_types::{NodeId, Ticket};

use crate::config::Timing;
use crate::copies::{ChunkStart, CopyBody, CopyProblem, RestartReason};
use crate::output::{Event, Output};
use crate::raft::Message;
use crate::replica::snapshot::pacing::BESIDE_BYTES_MAX;
use crate::replica::snapshot::state::{ChunkVerdict, Step, Transfer, continued_id};
use crate::replica::{Replica, Turn};
use crate::storage_jobs::job::StorageJob;
use crate::storage_jobs::{Origin, SnapshotMeta, is_chunk_of, last_key_in_chunk};
use crate::wire::envelope::{Body, Envelope};

/// How many times longer a member may take to install a snapshot than to stage a chunk. One that has
/// diverged first reads all its data.
const INSTALL_PATIENCE: u64 = 60;

/// The time for which a transfer may make no progress.
fn patience_ms(transfer: &Transfer, timing: &Timing) -> u64 {
    let linked_ms = timing.snapshot_resume_timeout_ms.max(timing.snapshot_ack_timeout_ms);
    match transfer {
        _ if transfer.is_only_offered() => requests_repeat_ms(timing),
        Transfer { linked: false, .. } => timing.snapshot_resume_timeout_ms,
        Transfer { step: Step::Announced, .. } => INSTALL_PATIENCE * linked_ms,
        _ => linked_ms,
    }
}

/// Returns whether a peer takes further chunks before it has confirmed the first.
fn has_window(peer: NodeId, turn: &Turn) -> bool {
    turn.formats.get(&peer).is_some_and(|format| turn.config.format.min(*format) >= FORMAT_WITH_FLOW_CONTROL)
}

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
        for peer in self.snapshots.sending.stuck(now_ms, |transfer| patience_ms(transfer, timing)) {
            self.abandon_snapshot(peer, RestartReason::NoProgress, turn);
        }
        // A full outbox may have dropped the chunk or its answer.
        for peer in self.snapshots.sending.unanswered(ago(timing.snapshot_ack_timeout_ms)) {
            self.send_chunks(peer, 0, turn);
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
            if self.is_served_by_spool(peer) || self.take_over_catch_up(peer, turn) {
                continue;
            }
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

    /// Ends the transfers that are complete, and those to members that have left.
    fn end_obsolete_transfers(&mut self, turn: &mut Turn) {
        for peer in self.snapshots.sending.peers_with(|peer, _, _| !self.raft.has_peer(peer)) {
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
        let view = self.snapshots.sending.end(peer).map(|transfer| transfer.ticket);
        self.snapshots.standby.close(view, turn);
    }

    fn open_snapshot(&mut self, peer: NodeId, turn: &mut Turn) {
        self.snapshots.catch_up.members.remove(&peer);
        let id = self.seed.wrapping_add(turn.ticket().0);
        if let Some((ticket, meta)) = self.take_over_view(peer, turn) {
            self.snapshots.sending.start(peer, (ticket, meta.index), id, turn.now.mono_ms);
            // This replica may have read from the view in an earlier term.
            turn.transfers.outputs.seeks.push((ticket, ChunkStart::default()));
            return self.snapshot_opened(ticket, meta, turn);
        }
        // No other voter can have applied a later entry yet.
        let index = self.raft.committed();
        let ticket = self.open_view_at(index, turn);
        self.snapshots.sending.start(peer, (ticket, index), id, turn.now.mono_ms);
    }

    /// A view is open: offers the snapshot to Raft.
    pub(crate) fn snapshot_opened(&mut self, ticket: Ticket, meta: SnapshotMeta, turn: &mut Turn) {
        match self.snapshots.sending.by_ticket(ticket) {
            Some((peer, transfer)) => {
                transfer.active_ms = turn.now.mono_ms;
                self.raft.offer_snapshot(peer, Some(&meta));
                turn.out.push(Output::Report(Event::SnapshotStarted(self.group, peer, meta.index)));
                transfer.meta = Some(meta);
                self.raft.send_append(peer);
            }
            None if self.snapshots.standby.opened(ticket, meta.clone()) => {}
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
        if !turn.transfers.may_continue(peer, self.group, transfer.bytes + transfer.unconfirmed.bytes() as u64) {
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
    pub(crate) fn snapshot_chunk_read(&mut self, ticket: Ticket, data: Bytes, last: bool, turn: &mut Turn) {
        let Some((peer, transfer)) = self.snapshots.sending.by_ticket(ticket) else {
            return self.snapshots.standby.has_read(ticket);
        };
        let limits = &turn.config.transfer;
        turn.transfers.correct(limits.chunk_bytes, data.len(), limits.bytes_per_second);
        let earlier = transfer.unconfirmed.0.len();
        transfer.unconfirmed.0.push_back((data, last));
        transfer.step = transfer.next_step(has_window(peer, turn));
        transfer.active_ms = turn.now.mono_ms;
        self.send_chunks(peer, earlier, turn);
    }

    /// Sends the unconfirmed chunks after the first `skipped` ones, for the first time or again.
    fn send_chunks(&mut self, peer: NodeId, skipped: usize, turn: &mut Turn) {
        let Some(transfer) = self.snapshots.sending.to(peer).filter(|transfer| transfer.linked) else { return };
        let Some(meta) = &transfer.meta else { return };
        for (chunk, (data, last)) in (transfer.chunk..).zip(transfer.unconfirmed.0.iter().cloned()).skip(skipped) {
            let body = Body::SnapshotChunk { transfer: transfer.id, meta: meta.clone(), chunk, last, data };
            turn.out.push(Output::Send(peer, Envelope { group: self.group, body }));
        }
        if skipped == 0 {
            transfer.sent_ms = turn.now.mono_ms;
        }
    }

    /// The link to a peer broke: its transfer waits for a new link, unless a new transfer is as
    /// good.
    pub(crate) fn transfer_unlinked(&mut self, peer: NodeId, turn: &mut Turn) {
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
    pub(crate) fn transfer_linked(&mut self, peer: NodeId, turn: &mut Turn) {
        self.confirm_last_chunk(peer, turn);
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
            _ => self.send_chunks(peer, 0, turn),
        }
    }

    /// Tells the sender of a snapshot how far this replica is.
    fn confirm_last_chunk(&self, peer: NodeId, turn: &mut Turn) {
        if let Some((transfer, chunk)) = self.snapshots.receiving.last_of(peer) {
            self.send(peer, Body::SnapshotAck { transfer, chunk, accepted: true }, turn);
        }
    }

    /// Continues where the peer is: it has chunks from a former leader, or has lost some in a restart.
    pub(super) fn continue_transfer_at(
        &mut self,
        peer: NodeId,
        id: u64,
        start: ChunkStart,
        bytes: u64,
        turn: &mut Turn,
    ) {
        let Some(transfer) = self.snapshots.sending.to(peer).filter(|transfer| transfer.id == id) else { return };
        // The peer repeats its position when it gets the chunk that is being read.
        let (Some(meta), Step::Due | Step::Held) = (&transfer.meta, &transfer.step) else { return };
        turn.out.push(Output::Report(Event::SnapshotResumed(self.group, peer, meta.index)));
        transfer.id = continued_id(meta, &start);
        // A peer that has restarted does not know the size of the chunks that it has kept.
        transfer.bytes = bytes.max(transfer.bytes / transfer.chunk.max(1) * start.chunk.min(transfer.chunk));
        transfer.chunk = start.chunk;
        transfer.unconfirmed.0.clear();
        transfer.step = Step::Due;
        transfer.pace = Default::default();
        turn.transfers.outputs.seeks.push((transfer.ticket, start));
    }

    /// The peer has staged or refused a chunk.
    pub(crate) fn snapshot_ack(&mut self, peer: NodeId, id: u64, chunk: u64, accepted: bool, turn: &mut Turn) {
        let Some(transfer) = self.snapshots.sending.to(peer).filter(|transfer| transfer.id == id) else { return };
        if accepted && chunk < transfer.chunk.saturating_sub(1) {
            // The peer has lost chunks in a restart. It answers the current ones with its position.
            return self.send_chunks(peer, 0, turn);
        }
        if chunk < transfer.chunk || transfer.unconfirmed.0.is_empty() {
            return;
        }
        if !accepted {
            return self.abandon_snapshot(peer, RestartReason::Refused, turn);
        }
        let mut is_complete = false;
        while let Some((data, last)) = transfer.unconfirmed.0.pop_front_if(|_| transfer.chunk <= chunk) {
            transfer.bytes += data.len() as u64;
            transfer.chunk += u64::from(!last);
            is_complete = last;
        }
        (transfer.active_ms, transfer.sent_ms) = (turn.now.mono_ms, turn.now.mono_ms);
        if !is_complete {
            if transfer.step == Step::Held {
                transfer.step = transfer.next_step(has_window(peer, turn));
            }
            return;
        }
        transfer.step = Step::Announced;
        let Transfer { ticket, meta, announcement, bytes, begun_ms, .. } = transfer;
        let (ticket, bytes, begun_ms) = (*ticket, *bytes, *begun_ms);
        let took_ms = turn.now.mono_ms.saturating_sub(begun_ms);
        let index = meta.as_ref().map(|meta| meta.index).unwrap_or_default();
        let announcement = announcement.clone();
        turn.transfers.end(peer, self.group, turn.now.mono_ms);
        turn.out.push(Output::Report(Event::SnapshotSent(self.group, peer, index, bytes, took_ms)));
        if let Some(announcement) = announcement {
            self.send(peer, Body::Raft(announcement), turn);
        }
        self.raft.snapshot_sent(peer, true);
        let member = self.snapshots.catch_up.begin(peer, index, turn);
        member.begun_ms = begun_ms;
        member.snapshot_bytes = bytes;
        turn.out.push(Output::Storage(StorageJob::SnapshotClose { ticket }));
    }

    /// Ends a transfer that the peer still needs, with a warning if it had begun.
    pub(super) fn abandon_snapshot(&mut self, peer: NodeId, reason: RestartReason, turn: &mut Turn) {
        let sending = &mut self.snapshots.sending;
        let since_ms = turn.now.mono_ms.saturating_sub(turn.config.timing.snapshot_ack_timeout_ms);
        let has_begun = sending.to(peer).is_some_and(|transfer| transfer.announcement.is_some());
        if has_begun && sending.may_warn(peer, since_ms, turn.now.mono_ms) {
            turn.transfers.outputs.warn(self.group, peer, CopyProblem::BeginsAgain(reason));
        }
        self.abort_snapshot(peer, turn);
    }

    /// Ends the transfer to a peer. Raft asks for a new one if the peer still needs it.
    fn abort_snapshot(&mut self, peer: NodeId, turn: &mut Turn) {
        if self.snapshots.sending.to(peer).is_some_and(|transfer| transfer.is_announced()) {
            self.snapshots.sending.end(peer);
            self.snapshots.catch_up.members.remove(&peer);
            return;
        }
        self.raft.snapshot_sent(peer, false);
        turn.transfers.end(peer, self.group, turn.now.mono_ms);
        self.close_view(peer, turn);
    }

    /// Notes the last key of the chunks that the store had staged before a restart.
    pub(crate) fn note_last_staged_key(&mut self, key: Bytes) {
        self.snapshots.receiving.last_key = Some(key);
    }

    /// Receives a chunk from the leader.
    pub(crate) fn receive_chunk(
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
        let origin = Origin { from, transfer, meta: meta.clone() };
        if self.snapshots.receiving.defer(&origin, chunk, last, &data) {
            return;
        }
        if turn.disk_spaces.is_exhausted() || !is_chunk_of(data.clone(), self.group, meta, chunk, last) {
            return self.send(from, Body::SnapshotAck { transfer, chunk, accepted: false }, turn);
        }
        let bytes = self.snapshots.receiving.progress().map_or(0, |(_, bytes, _)| bytes);
        // While a chunk is being staged, the position is open, and without a link it cannot be told. The sender
        // repeats its chunk.
        if let Some(start) = self.snapshots.receiving.redirect(&origin, chunk)
            && (self.snapshots.receiving.is_staging()
                || !turn.peers_up.contains(&from)
                || self.send_about_copies(from, CopyBody::Staged { transfer, start, bytes }, turn))
        {
            return;
        }
        let staged_bytes = self.snapshots.receiving.chunks().saturating_mul(turn.config.transfer.chunk_bytes as u64);
        match self.snapshots.receiving.chunk(&origin, chunk, last, turn.now.mono_ms) {
            ChunkVerdict::Ignore => {}
            ChunkVerdict::Refuse => self.send(from, Body::SnapshotAck { transfer, chunk, accepted: false }, turn),
            ChunkVerdict::Confirm => {
                // The number of an earlier chunk would tell the sender that the later ones were lost.
                let chunk = chunk.max(self.snapshots.receiving.chunks().saturating_sub(1));
                self.send(from, Body::SnapshotAck { transfer, chunk, accepted: true }, turn);
            }
            ChunkVerdict::Stage => {
                // A snapshot that waits for another one begins again as a matter of course.
                if chunk == 0 && staged_bytes > 4 * BESIDE_BYTES_MAX {
                    turn.transfers.outputs.warn(self.group, from, CopyProblem::BeginsAgain(RestartReason::Replaced));
                }
                let receiving = &mut self.snapshots.receiving;
                receiving.count(data.len());
                receiving.last_key = last_key_in_chunk(&data).or(receiving.last_key.take());
                turn.out.push(Output::Storage(StorageJob::SnapshotStage { group: self.group, origin, chunk, data }));
            }
        }
    }

    /// The store has staged or refused a chunk.
    pub(crate) fn chunk_staged(&mut self, chunk: u64, accepted: bool, turn: &mut Turn) {
        // The first chunk makes those of earlier transfers useless.
        if chunk == 0 {
            self.purge.request();
        }
        let deferred = self.snapshots.receiving.take_deferred();
        let Some(Origin { from, transfer, meta }) = self.snapshots.receiving.staged(chunk, accepted) else { return };
        self.send(from, Body::SnapshotAck { transfer, chunk, accepted }, turn);
        if !accepted {
            return turn.out.push(Output::Storage(StorageJob::SnapshotForget { group: self.group }));
        }
        for (next, (data, last)) in (chunk + 1..).zip(deferred.0) {
            self.receive_chunk(from, (transfer, next, last), &meta, data, turn);
        }
    }
}
