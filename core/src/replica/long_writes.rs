//! How many [long](crate::internal::Command::may_take_long) writes a leader has under way. Further ones
//! [wait in the shard](crate::shard).
//!
//! Entries are applied in the order of the log, so a small write waits for all long ones in front of it. But
//! most ranges and leases are small, and one commit for each would be slow. So the limit is a window, as
//! in TCP: it grows while writes wait for it, and shrinks if they turn out to be both slow and costly.

use std::collections::VecDeque;

use crate::replica::proposals::Waiter;
use crate::replica::{Replica, Turn};
use crate::types::LogIndex;

const WINDOW_MAX: usize = 64;
/// A write is slow if it is applied so long after its commit. Other groups can be the cause.
const SLOW_MS_MIN: u64 = 50;
/// The most work that the slow writes of one window may have together, in bytes: about 16,000 small keys.
const WINDOW_WORK_MAX: usize = 4 << 20;
/// After so long without a long write, the window begins anew.
const IDLE_MS_MIN: u64 = 100;
/// After a slow write that has filled the window, the group's other clients get this share of its time. A
/// task needs several steps, and would otherwise wait for a long write at each.
const PAUSE_DIVISOR: u64 = 4;
const PAUSE_MS_MAX: u64 = 1_000;
/// The group has other clients if one has written at most so long before the commit of a long write.
const SHARED_MS_MAX: u64 = 1_000;

/// The long writes of clients that are under way. Rounds and large writes have their own windows.
#[derive(Default)]
pub(super) struct LongWrites {
    /// The window, without the one write that it always has room for.
    extra: usize,
    /// Whether a write has waited for the window since it last grew.
    was_full: bool,
    accepted: VecDeque<Waiter>,
    /// For each write, an index up to which the log has it.
    proposed: VecDeque<LogIndex>,
    /// Also with the time of the commit.
    committed: VecDeque<(LogIndex, u64)>,
    /// The work that the store has reported since a write last ended.
    work: usize,
    /// When the last write ended, or the pause after it ends.
    free_at_ms: u64,
    /// When another write was last accepted.
    other_ms: Option<u64>,
}

impl LongWrites {
    fn len(&self) -> usize {
        self.accepted.len() + self.proposed.len() + self.committed.len()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.len() == 0
    }

    fn has_room(&self, now_ms: u64) -> bool {
        self.len() <= self.extra && now_ms >= self.free_at_ms
    }

    pub(super) fn accept(&mut self, waiter: Waiter, now_ms: u64) {
        if self.is_idle() && now_ms >= self.free_at_ms + IDLE_MS_MIN {
            (self.extra, self.was_full) = (0, false);
        }
        self.accepted.push_back(waiter);
    }

    pub(super) fn note_other_write(&mut self, now_ms: u64) {
        self.other_ms = Some(now_ms);
    }

    /// Ends the writes that are applied, and adapts the window.
    fn applied(&mut self, index: LogIndex, has_readers: bool, now_ms: u64) {
        let Some(&(_, committed_ms)) = self.committed.front().filter(|(first, _)| *first <= index) else { return };
        let count = self.committed.partition_point(|(other, _)| *other <= index);
        self.committed.drain(..count);
        let (took_ms, work_of_each) = (now_ms.saturating_sub(committed_ms), std::mem::take(&mut self.work) / count);
        let window_max = if took_ms < SLOW_MS_MIN { WINDOW_MAX } else { WINDOW_WORK_MAX / work_of_each.max(1) };
        let growth = if std::mem::take(&mut self.was_full) { count } else { 0 };
        self.extra = (self.extra + growth).min(window_max.clamp(1, WINDOW_MAX) - 1);
        let is_shared = has_readers || self.other_ms.is_some_and(|other_ms| other_ms + SHARED_MS_MAX >= committed_ms);
        let pauses = window_max <= 1 && is_shared && self.is_idle();
        self.free_at_ms = now_ms + if pauses { (took_ms / PAUSE_DIVISOR).min(PAUSE_MS_MAX) } else { 0 };
    }
}

impl Replica {
    pub(crate) fn has_room_for_long_write(&self, now_ms: u64) -> bool {
        self.long_writes.has_room(now_ms)
    }

    /// Notes that a write waits for the window.
    pub(crate) fn long_write_waits(&mut self, turn: &mut Turn) {
        self.long_writes.was_full = true;
        if turn.now.mono_ms < self.long_writes.free_at_ms {
            turn.wake_at(self.long_writes.free_at_ms);
        }
    }

    /// Takes the work of the long writes that the store has just applied.
    pub(crate) fn long_writes_applied(&mut self, work: usize, turn: &Turn) {
        if !self.long_writes.is_idle() {
            self.long_writes.work += work;
            self.follow_long_writes(turn);
        }
    }

    /// Notes how far the long writes have come. One that Raft has refused ends with the entry before it.
    pub(super) fn follow_long_writes(&mut self, turn: &Turn) {
        let (applied, writes) = (self.applied_index(), &mut self.long_writes);
        while writes.accepted.pop_front_if(|waiter| !self.proposals.may_lack(*waiter)).is_some() {
            writes.proposed.push_back(self.raft.last_index());
        }
        while let Some(index) = writes.proposed.pop_front_if(|index| *index <= self.raft.committed()) {
            writes.committed.push_back((index, turn.now.mono_ms));
        }
        writes.applied(applied, !self.reads.is_empty(), turn.now.mono_ms);
    }
}
