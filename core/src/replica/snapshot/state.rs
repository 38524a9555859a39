//! What the two sides of a snapshot's transfer remember. Each peer that needs a snapshot gets one
//! transfer, with a bounded window of chunks under way, so that distance does not limit its rate.
//!
//! A transfer survives a broken link: the sender keeps the view and the chunks under way for a
//! while, and sends these chunks again on the next link. The receiver knows from its store how far it
//! is, so it may even restart meanwhile. If that has cost it chunks, the sender goes back to them.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use drey_types::codec::Codec;
use drey_types::mutation::{Mutation, is_on};
use drey_types::{LogIndex, NodeId, Ticket};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::copies::{ChunkStart, CopyStage};
use crate::raft::Message;
use crate::replica::snapshot::progress::Pace;
use crate::storage_jobs::{Origin, SnapshotMeta, Staged};

/// A sender reads no further chunk while so many are not confirmed, or while they have so many bytes. The default rate of
/// 64 MiB per second needs 5 MiB at a round trip of 80 ms.
const WINDOW_CHUNKS_MAX: usize = 32;
const WINDOW_BYTES_MAX: usize = 8 << 20;

/// Chunks with consecutive numbers, each with whether it is the last one of its snapshot.
#[derive(Default)]
pub(super) struct Chunks(pub VecDeque<(Bytes, bool)>);

impl Chunks {
    pub(super) fn bytes(&self) -> usize {
        self.0.iter().map(|(data, _)| data.len()).sum()
    }

    fn fills_window(&self) -> bool {
        self.0.len() >= WINDOW_CHUNKS_MAX || self.bytes() >= WINDOW_BYTES_MAX
    }
}

/// The snapshots that a replica sends.
#[derive(Default)]
pub(super) struct Sending {
    transfers: BTreeMap<NodeId, Transfer>,
    /// When Raft last asked for a snapshot for each peer, in ms.
    wanted: BTreeMap<NodeId, u64>,
    /// When the operator was last warned that a transfer to each peer begins again, in ms.
    warned: BTreeMap<NodeId, u64>,
}

/// The transfer of a snapshot to a peer.
pub(super) struct Transfer {
    /// The ticket of the view.
    pub ticket: Ticket,
    /// The number of the transfer on the wire. It is unique across restarts of this node.
    pub id: u64,
    /// The entry at which the view is opened.
    pub index: LogIndex,
    /// Known once the view is open.
    pub meta: Option<SnapshotMeta>,
    /// Raft's message about the snapshot. It waits until all chunks have arrived.
    pub announcement: Option<Message>,
    /// The number of the first chunk that is not confirmed.
    pub chunk: u64,
    /// The chunks from that one on that are under way. Their data is kept for the case that the link breaks.
    pub unconfirmed: Chunks,
    pub step: Step,
    /// Whether there is a link to the peer.
    pub linked: bool,
    /// The time of the last progress, in ms.
    pub active_ms: u64,
    /// Since when the first unconfirmed chunk has been awaited, in ms.
    pub sent_ms: u64,
    /// Since when it waits for another transfer to the same peer, in ms.
    pub waits_ms: Option<u64>,
    pub begun_ms: u64,
    /// The size of the chunks that have arrived.
    pub bytes: u64,
    pub pace: Pace,
}

/// The progress of a transfer's next chunk.
#[derive(PartialEq, Eq)]
pub(super) enum Step {
    /// It waits to be read.
    Due,
    /// It is being read. Also the step of a transfer that Raft has not announced yet.
    Reading,
    /// There is none, or the window has no room for it.
    Held,
    /// All chunks have arrived, and Raft's announcement is under way. The view is closed. The
    /// entries after the snapshot are kept for the peer.
    Announced,
}

impl Transfer {
    /// Returns whether the peer has all chunks, but has not confirmed the snapshot to Raft.
    pub(super) fn is_announced(&self) -> bool {
        self.step == Step::Announced
    }

    /// Returns whether the view is open, but Raft has not announced the snapshot.
    pub(super) fn is_only_offered(&self) -> bool {
        self.meta.is_some() && self.announcement.is_none()
    }

    /// Returns the step of the next chunk, while none is being read. An older peer takes one chunk at a time.
    pub(super) fn next_step(&self, has_window: bool) -> Step {
        let is_held = self.unconfirmed.0.back().is_some_and(|(_, last)| *last || !has_window);
        if is_held || self.unconfirmed.fills_window() { Step::Held } else { Step::Due }
    }

    pub(super) fn waits_for_turn(&self) -> bool {
        self.linked && self.waits_ms.is_some()
    }

    pub(super) fn stage(&self) -> CopyStage {
        match self {
            Transfer { linked: false, .. } | Transfer { waits_ms: Some(_), .. } => CopyStage::Waiting,
            Transfer { step: Step::Announced, .. } => CopyStage::Installing,
            _ => CopyStage::Snapshot,
        }
    }
}

impl Sending {
    /// Returns whether no transfer is under way.
    pub(super) fn is_idle(&self) -> bool {
        self.transfers.is_empty()
    }

    /// Returns whether a peer waits for its transfer to start.
    pub(super) fn is_wanted(&self) -> bool {
        !self.wanted.is_empty()
    }

    /// Returns whether a peer receives a snapshot, or waits for its transfer to start.
    pub(super) fn is_needed_by(&self, peer: NodeId) -> bool {
        self.wanted.contains_key(&peer) || self.transfers.contains_key(&peer)
    }

    pub(super) fn start(&mut self, peer: NodeId, (ticket, index): (Ticket, LogIndex), id: u64, now_ms: u64) {
        let transfer = Transfer {
            ticket,
            id,
            index,
            meta: None,
            announcement: None,
            chunk: 0,
            unconfirmed: Chunks::default(),
            step: Step::Reading,
            linked: true,
            active_ms: now_ms,
            sent_ms: now_ms,
            waits_ms: None,
            begun_ms: now_ms,
            bytes: 0,
            pace: Pace::default(),
        };
        self.transfers.insert(peer, transfer);
    }

    /// Notes that Raft needs to send the peer a snapshot. Raft repeats this with each heartbeat.
    pub(super) fn want(&mut self, peer: NodeId, now_ms: u64) {
        self.wanted.insert(peer, now_ms);
    }

    /// Returns the peers that need a snapshot and have no transfer, if Raft has asked since
    /// `since_ms`.
    pub(super) fn wanted_since(&mut self, since_ms: u64) -> Vec<NodeId> {
        let transfers = &self.transfers;
        let is_under_way = |peer: &NodeId| transfers.get(peer).is_some_and(|transfer| !transfer.is_announced());
        self.wanted.retain(|peer, asked_ms| *asked_ms >= since_ms && !is_under_way(peer));
        self.wanted.keys().copied().collect()
    }

    pub(super) fn to(&mut self, peer: NodeId) -> Option<&mut Transfer> {
        self.transfers.get_mut(&peer)
    }

    pub(super) fn by_ticket(&mut self, ticket: Ticket) -> Option<(NodeId, &mut Transfer)> {
        let found = self.transfers.iter_mut().find(|(_, transfer)| transfer.ticket == ticket);
        found.map(|(&peer, transfer)| (peer, transfer))
    }

    pub(super) fn end(&mut self, peer: NodeId) -> Option<Transfer> {
        self.transfers.remove(&peer)
    }

    /// Returns whether to warn that a transfer begins again: not if that was done since `since_ms`.
    pub(super) fn may_warn(&mut self, peer: NodeId, since_ms: u64, now_ms: u64) -> bool {
        self.warned.retain(|_, warned_ms| *warned_ms > since_ms);
        let is_due = !self.warned.contains_key(&peer);
        self.warned.entry(peer).or_insert(now_ms);
        is_due
    }

    /// Returns the peers whose transfer has made no progress for longer than it may.
    pub(super) fn stuck(&self, now_ms: u64, patience_ms: impl Fn(&Transfer) -> u64) -> Vec<NodeId> {
        let stuck = self.all().filter(|(_, transfer)| now_ms > transfer.active_ms + patience_ms(transfer));
        stuck.map(|(peer, _)| peer).collect()
    }

    /// Returns the peers that have not answered a chunk which was sent before `before_ms`.
    pub(super) fn unanswered(&self, before_ms: u64) -> Vec<NodeId> {
        let is_late = |transfer: &Transfer| !transfer.unconfirmed.0.is_empty() && transfer.sent_ms < before_ms;
        self.all().filter(|(_, transfer)| is_late(transfer)).map(|(peer, _)| peer).collect()
    }

    /// Returns the peers whose next chunk waits to be read.
    pub(super) fn due(&self) -> Vec<NodeId> {
        let due = self.transfers.iter().filter(|(_, transfer)| transfer.linked && transfer.step == Step::Due);
        due.map(|(&peer, _)| peer).collect()
    }

    /// Returns the peers whose transfer has had its view opened and fulfills a condition. The
    /// condition gets the index of the snapshot.
    pub(super) fn peers_with(&self, holds: impl Fn(NodeId, &Transfer, LogIndex) -> bool) -> Vec<NodeId> {
        let index = |transfer: &Transfer| transfer.meta.as_ref().map(|meta| meta.index);
        let found = self
            .transfers
            .iter()
            .filter(|(peer, transfer)| index(transfer).is_some_and(|index| holds(**peer, transfer, index)));
        found.map(|(&peer, _)| peer).collect()
    }

    /// The indexes of the snapshots under way. Their receivers need the entries after them.
    pub(super) fn indexes(&self) -> impl Iterator<Item = LogIndex> {
        self.transfers.values().filter_map(|transfer| Some(transfer.meta.as_ref()?.index))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (NodeId, &Transfer)> {
        self.transfers.iter().map(|(&peer, transfer)| (peer, transfer))
    }

    pub(super) fn peers(&self) -> Vec<NodeId> {
        self.transfers.keys().copied().collect()
    }
}

/// Returns the number of a transfer that continues at a place. Replicas may divide a snapshot differently, so the
/// number of a chunk alone does not prove that no record is left out.
pub(super) fn continued_id(meta: &SnapshotMeta, start: &ChunkStart) -> u64 {
    xxh3_64_with_seed(&start.to_bytes(), meta.index.0)
}

/// The snapshot that a replica receives: the one whose transfer started last.
#[derive(Default)]
pub(super) struct Receiving {
    origin: Option<Origin>,
    /// The chunk that is being staged, and whether it is the last.
    staging: Option<(u64, bool)>,
    /// The chunks after that one, which wait for the store.
    early: Chunks,
    next_chunk: u64,
    /// The last key of the chunks that are staged or being staged.
    pub last_key: Option<Bytes>,
    complete: bool,
    /// The time of the last progress, in ms.
    active_ms: u64,
    /// When the transfer began or this node started, in ms, and the size of the chunks since then.
    begun_ms: u64,
    bytes: u64,
}

/// The decision about a received chunk.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ChunkVerdict {
    Stage,
    Refuse,
    /// Confirm it: it was sent a second time, and is staged.
    Confirm,
    /// Do nothing: it was sent a second time, and is being staged.
    Ignore,
}

impl Receiving {
    /// Continues after the last chunk that the store has staged.
    pub(super) fn resumed(staged: Staged, now_ms: u64) -> Receiving {
        let Staged { origin, next_chunk, complete } = staged;
        Receiving {
            origin: Some(origin),
            staging: None,
            early: Chunks::default(),
            next_chunk,
            last_key: None,
            complete,
            active_ms: now_ms,
            begun_ms: now_ms,
            bytes: 0,
        }
    }

    /// Returns whether the store has no staged chunks.
    pub(super) fn is_idle(&self) -> bool {
        self.origin.is_none()
    }

    /// Returns where a sender must continue, if its chunk is of the staged snapshot, but does not follow the staged
    /// chunks. If the sender has just continued there, its transfer takes the place of the former one.
    pub(super) fn redirect(&mut self, origin: &Origin, chunk: u64) -> Option<ChunkStart> {
        let known = self.origin.as_mut().filter(|known| known.meta == origin.meta)?;
        let start = ChunkStart { chunk: self.next_chunk, after_key: self.last_key.clone()? };
        if self.staging.is_none() && chunk == start.chunk && origin.transfer == continued_id(&origin.meta, &start) {
            known.clone_from(origin);
        }
        (known != origin || chunk > start.chunk).then_some(start)
    }

    pub(super) fn is_staging(&self) -> bool {
        self.staging.is_some()
    }

    /// Returns whether a chunk comes after the one that is being staged. It is kept if it is the next one, and the
    /// window has room.
    pub(super) fn defer(&mut self, origin: &Origin, chunk: u64, last: bool, data: &Bytes) -> bool {
        let Some((staging, _)) = self.staging else { return false };
        let is_later = self.origin.as_ref() == Some(origin) && chunk > staging;
        if is_later && chunk - staging - 1 == self.early.0.len() as u64 && !self.early.fills_window() {
            self.early.0.push_back((data.clone(), last));
        }
        is_later
    }

    /// Takes the chunks that were deferred.
    pub(super) fn take_deferred(&mut self) -> Chunks {
        std::mem::take(&mut self.early)
    }

    /// Decides what to do with a chunk.
    pub(super) fn chunk(&mut self, origin: &Origin, chunk: u64, last: bool, now_ms: u64) -> ChunkVerdict {
        if self.origin.as_ref() != Some(origin) {
            // Only one chunk is staged at a time. Otherwise, the store's answer could be taken for
            // that about another transfer's chunk.
            if chunk != 0 || self.staging.is_some() {
                return ChunkVerdict::Refuse;
            }
            *self = Receiving { origin: Some(origin.clone()), begun_ms: now_ms, ..Default::default() };
        }
        if self.staging.is_some_and(|(staging, _)| staging == chunk) {
            return ChunkVerdict::Ignore;
        }
        // A sender that continues behind the last key has only an empty chunk.
        if chunk < self.next_chunk || (chunk == self.next_chunk && self.complete && last && self.is_continued()) {
            return ChunkVerdict::Confirm;
        }
        let is_of_another = self.origin.as_ref().is_some_and(|known| known.meta != origin.meta);
        if chunk != self.next_chunk || self.complete || self.staging.is_some() || is_of_another {
            return ChunkVerdict::Refuse;
        }
        self.staging = Some((chunk, last));
        self.active_ms = if is_on(Mutation::ChunksDoNotRenew) && chunk > 0 { self.active_ms } else { now_ms };
        ChunkVerdict::Stage
    }

    /// Returns whether the present transfer has begun behind all staged chunks.
    fn is_continued(&self) -> bool {
        let start = ChunkStart { chunk: self.next_chunk, after_key: self.last_key.clone().unwrap_or_default() };
        self.origin.as_ref().is_some_and(|origin| origin.transfer == continued_id(&origin.meta, &start))
    }

    /// Counts the size of a chunk that is being staged.
    pub(super) fn count(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
    }

    /// The number of staged chunks.
    pub(super) fn chunks(&self) -> u64 {
        self.next_chunk
    }

    /// Returns the sender, the bytes that were counted, and since when, in ms.
    pub(super) fn progress(&self) -> Option<(NodeId, u64, u64)> {
        Some((self.origin.as_ref()?.from, self.bytes, self.begun_ms))
    }

    /// Notes that the store has staged or refused the chunk. Returns the origin of the chunk.
    pub(super) fn staged(&mut self, chunk: u64, accepted: bool) -> Option<Origin> {
        let (staging, last) = self.staging.take()?;
        assert_eq!(staging, chunk, "chunks are staged one at a time");
        let answer_to = self.origin.clone();
        if accepted {
            self.next_chunk = chunk + 1;
            self.complete = last;
        } else {
            *self = Receiving::default();
        }
        answer_to
    }

    /// Returns the transfer from this peer, and its last staged chunk. Its confirmation may have
    /// been lost.
    pub(super) fn last_of(&self, peer: NodeId) -> Option<(u64, u64)> {
        let origin = self.origin.as_ref().filter(|origin| origin.from == peer)?;
        Some((origin.transfer, self.next_chunk.checked_sub(1)?))
    }

    /// Returns whether all chunks of this snapshot are staged.
    pub(super) fn has(&self, meta: &SnapshotMeta) -> bool {
        self.complete && self.origin.as_ref().is_some_and(|origin| origin.meta == *meta)
    }

    /// Returns whether there are staged chunks, and the last one arrived before `before_ms`.
    pub(super) fn is_abandoned(&self, before_ms: u64) -> bool {
        self.origin.is_some() && self.staging.is_none() && self.active_ms < before_ms
    }

    /// Forgets the transfer, because the snapshot is installed or of no use.
    pub(super) fn clear(&mut self) {
        *self = Receiving::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use drey_types::Term;

    fn origin(from: u64, transfer: u64, index: u64) -> Origin {
        let meta = SnapshotMeta { index: LogIndex(index), term: Term(1), ..Default::default() };
        Origin { from: NodeId(from), transfer, meta }
    }

    #[test]
    fn chunks_are_staged_once_and_in_order() {
        let mut receiving = Receiving::default();
        let (first, other) = (origin(2, 7, 5), origin(3, 1, 6));
        assert_eq!(receiving.chunk(&first, 1, false, 0), ChunkVerdict::Refuse, "the first is missing");
        assert_eq!(receiving.chunk(&first, 0, false, 0), ChunkVerdict::Stage);
        assert_eq!(receiving.chunk(&first, 0, false, 0), ChunkVerdict::Ignore);
        assert_eq!(receiving.last_of(NodeId(2)), None, "it is not staged yet");
        assert_eq!(receiving.chunk(&first, 1, false, 0), ChunkVerdict::Refuse, "one at a time");
        assert_eq!(receiving.chunk(&other, 0, true, 0), ChunkVerdict::Refuse, "the stage is busy");
        assert_eq!(receiving.staged(0, true), Some(first.clone()));
        assert_eq!(receiving.chunk(&first, 0, false, 0), ChunkVerdict::Confirm, "its confirmation was lost");
        assert_eq!((receiving.last_of(NodeId(2)), receiving.last_of(NodeId(3))), (Some((7, 0)), None));
        assert_eq!(
            receiving.chunk(&origin(2, 7, 6), 1, true, 0),
            ChunkVerdict::Refuse,
            "it belongs to another snapshot"
        );
        assert_eq!(receiving.chunk(&first, 1, true, 0), ChunkVerdict::Stage);
        assert!(!receiving.has(&first.meta));
        receiving.staged(1, true);
        assert!(receiving.has(&first.meta) && !receiving.has(&other.meta));
        assert_eq!(receiving.chunk(&first, 1, true, 0), ChunkVerdict::Confirm);
        assert_eq!(receiving.chunk(&first, 2, true, 0), ChunkVerdict::Refuse, "it was complete");
    }

    #[test]
    fn another_sender_continues_only_from_the_last_staged_key() {
        for (complete, verdict) in [(false, ChunkVerdict::Stage), (true, ChunkVerdict::Confirm)] {
            let mut receiving = Receiving::resumed(Staged { origin: origin(2, 7, 5), next_chunk: 3, complete }, 0);
            receiving.last_key = Some("m".into());
            let after = |key: &'static str| ChunkStart { chunk: 3, after_key: key.into() };
            let continued = |key| origin(3, continued_id(&origin(2, 7, 5).meta, &after(key)), 5);
            assert_eq!(receiving.redirect(&origin(3, 1, 6), 0), None, "another snapshot begins");
            assert_eq!(receiving.redirect(&origin(3, 1, 5), 0), Some(after("m")));
            assert_eq!(receiving.redirect(&continued("p"), 3), Some(after("m")), "it would leave out keys");
            assert_eq!(receiving.redirect(&continued("m"), 3), None);
            assert_eq!(receiving.chunk(&continued("m"), 3, true, 0), verdict);
        }
    }

    #[test]
    fn a_restarted_receiver_continues_after_the_last_staged_chunk() {
        let staged = |complete| Staged { origin: origin(2, 7, 5), next_chunk: 3, complete };
        let mut receiving = Receiving::resumed(staged(false), 1000);
        assert_eq!(
            receiving.chunk(&origin(2, 8, 5), 3, false, 1000),
            ChunkVerdict::Refuse,
            "it belongs to another transfer"
        );
        assert_eq!(
            receiving.chunk(&origin(2, 7, 5), 4, false, 1000),
            ChunkVerdict::Refuse,
            "a power cut has erased chunk 3"
        );
        assert_eq!(receiving.chunk(&origin(2, 7, 5), 2, false, 1000), ChunkVerdict::Confirm);
        assert!(receiving.is_abandoned(1001) && !receiving.is_abandoned(1000));
        assert_eq!(receiving.chunk(&origin(2, 7, 5), 3, true, 2000), ChunkVerdict::Stage);
        assert!(!receiving.is_abandoned(5000), "while it is being staged");
        receiving.staged(3, true);
        assert!(receiving.has(&origin(2, 7, 5).meta) && receiving.is_abandoned(2001));
        assert!(Receiving::resumed(staged(true), 0).has(&origin(2, 7, 5).meta));
    }
}
