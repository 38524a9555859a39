//! The progress of a replica's copies, for the status, and the warning if one is slower than the
//! writes.

use drey_types::{LogIndex, NodeId};

use crate::copies::{CopyProblem, CopyStage, CopyStatus};
use crate::replica::{Replica, Turn};

/// How often the copies are looked at within a period. Each look walks through the log.
const CHECKS_PER_PERIOD: u64 = 10;

/// Compares what a member receives with what clients write meanwhile.
#[derive(Default)]
pub(super) struct Pace {
    /// When the current period began, in ms, and the balance at that time.
    began: Option<(u64, i128)>,
}

impl Pace {
    /// Returns whether a period has ended in which the backlog grew by more than the snapshot.
    fn has_fallen_behind(&mut self, copy: &CopyStatus, now_ms: u64, period_ms: u64) -> bool {
        let balance = i128::from(copy.snapshot_bytes) - i128::from(copy.backlog_bytes);
        if !matches!(copy.stage, CopyStage::Snapshot | CopyStage::CatchingUp) {
            self.began = None;
            return false;
        }
        let ended = self.began.take_if(|(began_ms, _)| now_ms >= *began_ms + period_ms);
        self.began.get_or_insert((now_ms, balance));
        ended.is_some_and(|(_, before)| balance < before)
    }
}

impl Replica {
    /// Returns whether this replica sends a copy. Another leader might have to begin it again.
    pub(crate) fn sends_copies(&self) -> bool {
        !self.snapshots.sending.is_idle() || !self.snapshots.catch_up.members.is_empty()
    }

    /// The copies that this replica sends or receives.
    pub(crate) fn copies(&self, now_ms: u64) -> Vec<CopyStatus> {
        let sent = |to: NodeId, stage, snapshot_bytes, has: LogIndex, begun_ms| CopyStatus {
            group: self.group,
            from: self.node,
            to,
            stage,
            waits_for_turn: false,
            snapshot_bytes,
            backlog_bytes: self.snapshots.catch_up.spool.bytes_after(has) + self.raft.bytes_behind(has),
            elapsed_ms: now_ms.saturating_sub(begun_ms),
        };
        let mut copies = Vec::new();
        for (peer, transfer) in self.snapshots.sending.all() {
            let has = transfer.meta.as_ref().map_or(self.raft.last_index(), |meta| meta.index);
            let copy = sent(peer, transfer.stage(), transfer.bytes, has, transfer.begun_ms);
            copies.push(CopyStatus { waits_for_turn: transfer.waits_for_turn(), ..copy });
        }
        for (&peer, member) in &self.snapshots.catch_up.members {
            if copies.iter().all(|copy| copy.to != peer) {
                copies.push(sent(peer, CopyStage::CatchingUp, member.snapshot_bytes, member.has, member.begun_ms));
            }
        }
        copies.extend(self.snapshots.receiving.progress().map(|(from, snapshot_bytes, begun_ms)| CopyStatus {
            group: self.group,
            from,
            to: self.node,
            stage: if self.is_installing() { CopyStage::Installing } else { CopyStage::Snapshot },
            waits_for_turn: false,
            snapshot_bytes,
            backlog_bytes: 0,
            elapsed_ms: now_ms.saturating_sub(begun_ms),
        }));
        copies
    }

    /// Warns of the copies that are slower than the writes.
    pub(in crate::replica) fn check_pace_of_copies(&mut self, turn: &mut Turn) {
        let period_ms = turn.config.timing.snapshot_resume_timeout_ms / 2;
        if !self.sends_copies() || turn.now.mono_ms < self.snapshots.pace_checked_ms + period_ms / CHECKS_PER_PERIOD {
            return;
        }
        self.snapshots.pace_checked_ms = turn.now.mono_ms;
        for copy in self.copies(turn.now.mono_ms) {
            let of_transfer = self.snapshots.sending.to(copy.to).map(|transfer| &mut transfer.pace);
            let pace = of_transfer.or(self.snapshots.catch_up.members.get_mut(&copy.to).map(|member| &mut member.pace));
            if pace.is_some_and(|pace| pace.has_fallen_behind(&copy, turn.now.mono_ms, period_ms)) {
                turn.transfers.outputs.warn(
                    self.group,
                    copy.to,
                    CopyProblem::CannotKeepUp { backlog_bytes: copy.backlog_bytes },
                );
            }
        }
    }
}
