//! How many expensive writes a leader has in flight. Further ones wait in the [queue](super::queue).
//!
//! Entries are applied in the order of the log, so a small write waits for all expensive ones in front of it. But
//! most ranges and leases are small, and one commit for each would be slow. So the limit is a window, as
//! in TCP: it grows while writes wait for it, and shrinks if they turn out to be both slow and costly.

use std::collections::VecDeque;

use crate::knobs::Knob;
use crate::replica::proposals::Waiter;
use crate::types::LogIndex;

const WINDOW_MAX: usize = 64;
/// A write is slow if it is applied so long after its commit. Other groups can be the cause.
const SLOW_MS_MIN: u64 = 50;
/// The most work that the slow writes of one window may have together, in bytes: about 16,000 small keys.
const WINDOW_WORK_MAX: usize = 4 << 20;
/// After so long without an expensive write, the window begins anew.
const IDLE_MS_MIN: u64 = 100;
/// After a slow write that has filled the window, the group's other clients get this share of its time. A
/// task needs several steps, and would otherwise wait for an expensive write at each.
const PAUSE_DIVISOR: u64 = 4;
const PAUSE_MS_MAX: u64 = 1_000;
/// The group has other clients if one has written at most so long before the commit of an expensive write.
const SHARED_MS_MAX: u64 = 1_000;

/// The expensive writes of clients that are in flight. An executor limits its rounds itself.
#[derive(Default)]
pub(crate) struct Window {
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

impl Window {
    fn len(&self) -> usize {
        self.accepted.len() + self.proposed.len() + self.committed.len()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn has_room(&self, now_ms: u64) -> bool {
        self.len() <= self.extra && now_ms >= self.free_at_ms
    }

    pub(crate) fn accept(&mut self, waiter: Waiter, now_ms: u64) {
        if self.is_idle() && now_ms >= self.free_at_ms + IDLE_MS_MIN {
            (self.extra, self.was_full) = (0, false);
        }
        self.accepted.push_back(waiter);
    }

    pub(crate) fn note_other_write(&mut self, now_ms: u64) {
        self.other_ms = Some(now_ms);
    }

    /// Notes that a write waits for the window. Returns the end of the pause, if that is the reason.
    pub(crate) fn note_waiting(&mut self, now_ms: u64) -> Option<u64> {
        self.was_full = true;
        (now_ms < self.free_at_ms).then_some(self.free_at_ms)
    }

    /// Takes the work of the expensive writes that the store has just applied.
    pub(crate) fn add_work(&mut self, work: usize) {
        self.work += if self.is_idle() { 0 } else { work };
    }

    /// Follows the writes through the log. One that Raft has refused ends with the entry before it.
    pub(crate) fn advance(
        &mut self,
        is_proposed: impl Fn(Waiter) -> bool,
        last: LogIndex,
        committed: LogIndex,
        now_ms: u64,
    ) {
        while self.accepted.pop_front_if(|waiter| is_proposed(*waiter)).is_some() {
            self.proposed.push_back(last);
        }
        while let Some(index) = self.proposed.pop_front_if(|index| *index <= committed) {
            self.committed.push_back((index, now_ms));
        }
    }

    /// Ends the writes that are applied, and adapts the window.
    pub(crate) fn applied(&mut self, index: LogIndex, has_readers: bool, now_ms: u64) {
        let Some(&(_, committed_ms)) = self.committed.front().filter(|(first, _)| *first <= index) else { return };
        let count = self.committed.partition_point(|(other, _)| *other <= index);
        self.committed.drain(..count);
        let (took_ms, work_of_each) = (now_ms.saturating_sub(committed_ms), std::mem::take(&mut self.work) / count);
        let work_max = Knob::WindowWork.or(WINDOW_WORK_MAX);
        let window_max = if took_ms < SLOW_MS_MIN { WINDOW_MAX } else { work_max / work_of_each.max(1) };
        let growth = if std::mem::take(&mut self.was_full) { count } else { 0 };
        self.extra = (self.extra + growth).min(window_max.clamp(1, WINDOW_MAX) - 1);
        let is_shared = has_readers || self.other_ms.is_some_and(|other_ms| other_ms + SHARED_MS_MAX >= committed_ms);
        let pauses = window_max <= 1 && is_shared && self.is_idle();
        self.free_at_ms = now_ms + if pauses { (took_ms / PAUSE_DIVISOR).min(PAUSE_MS_MAX) } else { 0 };
    }
}
