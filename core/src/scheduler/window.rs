//! How many expensive writes a leader has in flight. Further ones wait in the [queue](super::queue).
//!
//! Entries are applied in the order of the log, so a small write waits for all expensive ones in front of it. But
//! most ranges and leases are small, and one commit for each would be slow. So the limit is a window, as
//! in TCP: it grows while writes wait for it, and shrinks if they turn out to be both slow and costly.

use std::collections::VecDeque;

use drey_types::LogIndex;
use drey_types::knobs::Knob;

use crate::replica::proposals::Waiter;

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
    uncommitted: Vec<Waiter>,
    /// The index of each committed write, and the time of its commit.
    committed: VecDeque<(LogIndex, u64)>,
    /// When the last write ended, or the pause after it ends.
    free_at_ms: u64,
    /// When another write was last accepted.
    pub other_ms: Option<u64>,
}

impl Window {
    pub(crate) fn is_idle(&self) -> bool {
        self.uncommitted.is_empty() && self.committed.is_empty()
    }

    pub(crate) fn has_room(&self, now_ms: u64) -> bool {
        self.uncommitted.len() + self.committed.len() <= self.extra && now_ms >= self.free_at_ms
    }

    pub(crate) fn accept(&mut self, waiter: Waiter, now_ms: u64) {
        if self.is_idle() && now_ms >= self.free_at_ms + IDLE_MS_MIN {
            (self.extra, self.was_full) = (0, false);
        }
        self.uncommitted.push(waiter);
    }

    /// Notes that a write waits for the window. Returns the end of the pause, if that is the reason.
    pub(crate) fn note_waiting(&mut self, now_ms: u64) -> Option<u64> {
        self.was_full = true;
        (now_ms < self.free_at_ms).then_some(self.free_at_ms)
    }

    /// Notes that the entry of these requesters has a commit, with its index and time, or that it will get none.
    pub(crate) fn decided(&mut self, waiters: &[Waiter], commit: Option<(LogIndex, u64)>) {
        for _ in self.uncommitted.extract_if(.., |waiter| waiters.contains(waiter)) {
            self.committed.extend(commit);
        }
    }

    /// Ends the writes that are applied, and adapts the window to their work.
    pub(crate) fn applied(&mut self, index: LogIndex, work: usize, has_readers: bool, now_ms: u64) {
        let Some(&(_, committed_ms)) = self.committed.front().filter(|(first, _)| *first <= index) else { return };
        let count = self.committed.partition_point(|(other, _)| *other <= index);
        self.committed.drain(..count);
        let took_ms = now_ms.saturating_sub(committed_ms);
        let work_max = Knob::WindowWork.or(WINDOW_WORK_MAX);
        let window_max = if took_ms < SLOW_MS_MIN { WINDOW_MAX } else { work_max / (work / count).max(1) };
        let growth = if std::mem::take(&mut self.was_full) { count } else { 0 };
        self.extra = (self.extra + growth).min(window_max.clamp(1, WINDOW_MAX) - 1);
        let is_shared = has_readers || self.other_ms.is_some_and(|other_ms| other_ms + SHARED_MS_MAX >= committed_ms);
        let pauses = window_max <= 1 && is_shared && self.is_idle();
        self.free_at_ms = now_ms + if pauses { (took_ms / PAUSE_DIVISOR).min(PAUSE_MS_MAX) } else { 0 };
    }
}
