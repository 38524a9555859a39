//! Lets the next leader continue a copy.
//!
//! A leader tells the other voters which copies it sends. Each opens a view at the same entry, and spools the entries
//! after it. So whichever of them leads next has the same snapshot, and the receiver only has to say how far it is.
//! A voter that starts during a copy has no such view. If it comes to lead, the snapshot begins again.

use std::collections::BTreeMap;

use drey_types::format::FORMAT_WITH_FORKS;
use drey_types::{LogIndex, NodeId, Term, Ticket};

use crate::copies::{CopyBody, CopyMessage, SentCopy};
use crate::output::Output;
use crate::replica::snapshot::catch_up::why_no_spool;
use crate::replica::snapshot::state::Step;
use crate::replica::{Replica, Turn};
use crate::storage_jobs::SnapshotMeta;
use crate::storage_jobs::job::StorageJob;

/// How often a leader names its copies within the time after which the others forget them.
const REPORTS_PER_TIMEOUT: u64 = 6;

/// The copies that a replica could continue.
#[derive(Default)]
pub(super) struct Standby {
    copies: BTreeMap<NodeId, Kept>,
    /// The views that are opened once the store has been given these entries.
    awaited: Vec<(LogIndex, Ticket)>,
    /// The views from which the store still reads a chunk for an earlier term.
    reading: Vec<Ticket>,
    /// As a leader: the copies that it has named last, and when, in ms.
    reported: Vec<SentCopy>,
    reported_ms: u64,
}

struct Kept {
    /// The receiver needs the entries after this one. It is also the index of the view.
    after: LogIndex,
    view: Option<Ticket>,
    /// Known once the view is open.
    meta: Option<SnapshotMeta>,
    /// When a leader last sent this copy, in ms.
    sent_ms: u64,
}

impl Standby {
    pub(super) fn is_idle(&self) -> bool {
        self.copies.is_empty() && self.awaited.is_empty() && self.reported.is_empty()
    }

    /// The indexes after which the receivers need the entries.
    pub(super) fn indexes(&self) -> impl Iterator<Item = LogIndex> {
        self.copies.values().map(|kept| kept.after)
    }

    /// Takes a view that the store has opened. Returns whether it is needed.
    pub(super) fn opened(&mut self, ticket: Ticket, meta: SnapshotMeta) -> bool {
        let kept = self.copies.values_mut().find(|kept| kept.view == Some(ticket) && kept.after == meta.index);
        kept.map(|kept| kept.meta = Some(meta)).is_some()
    }

    pub(super) fn has_read(&mut self, view: Ticket) {
        self.reading.retain(|ticket| *ticket != view);
    }

    /// Closes a view, or makes sure that it is never opened.
    pub(super) fn close(&mut self, view: Option<Ticket>, turn: &mut Turn) {
        self.awaited.retain(|(_, ticket)| Some(*ticket) != view);
        turn.out.extend(view.map(|ticket| Output::Storage(StorageJob::SnapshotClose { ticket })));
    }

    fn forget(&mut self, is_selected: impl Fn(NodeId, &Kept) -> bool, turn: &mut Turn) {
        for (_, kept) in self.copies.extract_if(.., |peer, kept| is_selected(*peer, kept)).collect::<Vec<_>>() {
            self.close(kept.view, turn);
        }
    }
}

impl Replica {
    /// Has the store open a view right after a committed entry, which must not lie before the last one that it was given.
    pub(super) fn open_view_at(&mut self, index: LogIndex, turn: &mut Turn) -> Ticket {
        let ticket = turn.ticket();
        self.snapshots.standby.awaited.push((index, ticket));
        self.open_awaited_views(self.handed_to_store(), turn);
        ticket
    }

    /// Returns the next entry after which a view is opened.
    pub(in crate::replica) fn next_awaited_view(&self) -> Option<LogIndex> {
        self.snapshots.standby.awaited.iter().map(|(index, _)| *index).min()
    }

    /// The store has just been given the entries up to `handed`.
    pub(in crate::replica) fn open_awaited_views(&mut self, handed: LogIndex, turn: &mut Turn) {
        for (_, ticket) in self.snapshots.standby.awaited.extract_if(.., |(index, _)| *index <= handed) {
            turn.out.push(Output::Storage(StorageJob::SnapshotOpen { group: self.group, ticket }));
        }
    }

    /// Sends a message about copies. Returns false if the peer or the caller of this shard would not understand it.
    pub(super) fn send_about_copies(&self, peer: NodeId, body: CopyBody, turn: &mut Turn) -> bool {
        let outputs = &mut turn.transfers.outputs;
        let is_understood = outputs.has_spool && turn.formats.get(&peer) >= Some(&FORMAT_WITH_FORKS);
        outputs.messages.extend(is_understood.then_some((peer, CopyMessage { group: self.group, body })));
        is_understood
    }

    pub(crate) fn receive_about_copies(&mut self, from: NodeId, body: CopyBody, turn: &mut Turn) {
        match body {
            CopyBody::Sending { term, copies } => self.stand_by(from, term, &copies, turn),
            CopyBody::Staged { transfer, start, bytes } => {
                self.continue_transfer_at(from, transfer, start, bytes, turn)
            }
        }
    }

    /// Takes the list of the leader's copies.
    fn stand_by(&mut self, from: NodeId, term: Term, copies: &[SentCopy], turn: &mut Turn) {
        if !self.may_be_led_by(from, term) || !self.can_stand_by(turn) {
            return;
        }
        let is_sent =
            |peer, kept: &Kept| copies.contains(&SentCopy { to: peer, after: kept.after, has_snapshot: true });
        self.snapshots.standby.forget(|peer, kept| !is_sent(peer, kept), turn);
        let sent_ms = turn.now.mono_ms;
        for &SentCopy { to, after, has_snapshot } in copies {
            if let Some(kept) = self.snapshots.standby.copies.get_mut(&to) {
                kept.sent_ms = sent_ms;
            } else if to != self.node && after >= self.first_index_for_copies() {
                let view = (has_snapshot && after >= self.handed_to_store()).then(|| self.open_view_at(after, turn));
                self.snapshots.standby.copies.insert(to, Kept { after, view, meta: None, sent_ms });
            }
        }
    }

    /// A view keeps the space of deleted data, so it gives way together with the spool.
    fn can_stand_by(&self, turn: &Turn) -> bool {
        why_no_spool(turn).is_none() && !self.health.is_wrong() && !self.is_installing() && !self.raft.is_diverged()
    }

    /// Keeps what its copies need, because this replica no longer leads. It may lead again.
    pub(in crate::replica) fn suspend_copies(&mut self, turn: &mut Turn) {
        let sent_ms = turn.now.mono_ms;
        self.snapshots.standby.reported.clear();
        for (peer, member) in std::mem::take(&mut self.snapshots.catch_up.members) {
            self.snapshots.standby.copies.entry(peer).or_insert(Kept {
                after: member.has,
                view: None,
                meta: None,
                sent_ms,
            });
        }
        for peer in self.snapshots.sending.peers() {
            let Some(transfer) = self.snapshots.sending.end(peer).filter(|it| !it.is_announced()) else { continue };
            self.raft.offer_snapshot(peer, None);
            turn.transfers.end(peer, self.group, sent_ms);
            if transfer.step == Step::Reading && transfer.announcement.is_some() {
                self.snapshots.standby.reading.push(transfer.ticket);
            }
            let kept = Kept { after: transfer.index, view: Some(transfer.ticket), meta: transfer.meta, sent_ms };
            let replaced = self.snapshots.standby.copies.insert(peer, kept);
            self.snapshots.standby.close(replaced.and_then(|kept| kept.view), turn);
        }
    }

    /// Forgets the copies that this replica cannot continue, or that no leader has sent for long.
    pub(super) fn forget_stale_copies(&mut self, turn: &mut Turn) {
        let is_able = self.can_stand_by(turn);
        let first = self.first_index_for_copies();
        let since_ms = turn.now.mono_ms.saturating_sub(turn.config.timing.snapshot_resume_timeout_ms);
        let raft = &self.raft;
        let has_caught_up =
            |peer, kept: &Kept| raft.is_leader() && raft.matched_by(peer) > kept.after.max(raft.truncated().0);
        let is_stale = |peer, kept: &Kept| kept.after < first || kept.sent_ms < since_ms || has_caught_up(peer, kept);
        self.snapshots.standby.forget(|peer, kept| !is_able || is_stale(peer, kept), turn);
    }

    /// As a leader: continues a copy whose receiver has its snapshot already. Returns whether there is one.
    pub(super) fn take_over_catch_up(&mut self, peer: NodeId, turn: &mut Turn) -> bool {
        let known = self.snapshots.standby.copies.get(&peer).zip(self.raft.position_of(peer));
        let Some((_, position)) = known.filter(|(kept, position)| position.has >= kept.after) else { return false };
        self.snapshots.standby.forget(|other, _| other == peer, turn);
        self.snapshots.catch_up.begin(peer, position.has, turn);
        true
    }

    /// As a leader: returns the open view of the snapshot that a former leader was sending to a peer.
    pub(super) fn take_over_view(&mut self, peer: NodeId, turn: &mut Turn) -> Option<(Ticket, SnapshotMeta)> {
        let Kept { view, meta, .. } = self.snapshots.standby.copies.remove(&peer)?;
        let open = view.zip(meta).filter(|(view, _)| !self.snapshots.standby.reading.contains(view));
        if open.is_none() {
            self.snapshots.standby.close(view, turn);
        }
        open
    }

    /// As a leader: names its copies to the other voters, regularly and after each change. A new snapshot is named
    /// before they learn that a later entry is committed.
    pub(in crate::replica) fn report_copies(&mut self, turn: &mut Turn) {
        if !self.raft.is_leader() || (self.snapshots.standby.is_idle() && !self.sends_copies()) {
            return;
        }
        let standby = &self.snapshots.standby;
        let waiting = standby.copies.iter().map(|(&to, kept)| (to, (kept.after, kept.view.is_some())));
        let lagging = self.snapshots.catch_up.members.iter().map(|(&to, member)| (to, (member.has, false)));
        let sending = self.snapshots.sending.all().map(|(to, transfer)| (to, (transfer.index, true)));
        let mut by_peer: BTreeMap<_, _> = waiting.chain(lagging).chain(sending).collect();
        if self.health.is_wrong() {
            // The chunks that it has sent may be wrong, too.
            by_peer.clear();
        }
        let copies =
            Vec::from_iter(by_peer.into_iter().map(|(to, (after, has_snapshot))| SentCopy { to, after, has_snapshot }));
        let stage = |copy: &SentCopy| (copy.to, copy.has_snapshot.then_some(copy.after));
        let due_ms = standby.reported_ms + turn.config.timing.snapshot_resume_timeout_ms / REPORTS_PER_TIMEOUT;
        if copies.iter().map(stage).eq(standby.reported.iter().map(stage)) && turn.now.mono_ms < due_ms {
            return;
        }
        for voter in self.raft.voters().into_iter().filter(|voter| *voter != self.node) {
            self.send_about_copies(voter, CopyBody::Sending { term: self.raft.term(), copies: copies.clone() }, turn);
        }
        self.snapshots.standby.reported = copies;
        self.snapshots.standby.reported_ms = turn.now.mono_ms;
    }
}
