//! Decides how much of a core a flush or a compaction may take.
//!
//! At full speed, they would slow all requests down for a moment. So they pause after each step
//! while the store is in use. The pauses shrink as the work piles up, and end when a writer is
//! about to wait for it.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// With this many uncompacted flushes, there are no pauses. For each flush less, a pause is longer
/// by the time of its step.
const UNCOMPACTED_FULL_SPEED: usize = 12;
/// A step counts as at most this long. A longer one has waited for a core or for the disk.
const STEP_MAX: Duration = Duration::from_micros(500);
/// The store is idle if no handle was used for this long.
const IDLE_AFTER: Duration = Duration::from_millis(100);

/// The load and the backlog of a store.
#[derive(Default)]
pub(super) struct CpuBudget {
    /// A handle was used since the last step.
    is_used: AtomicBool,
    /// The time at which a step last found that.
    used_at: Mutex<Option<Instant>>,
    uncompacted_flushes: AtomicUsize,
    garbage_urgency: AtomicUsize,
    /// Each [`FullSpeed`] has a clone.
    full_speed_guards: Arc<()>,
}

/// There are no pauses while this exists.
pub(super) struct FullSpeed {
    _counted: Arc<()>,
}

impl CpuBudget {
    /// Notes a read or a write.
    pub(super) fn note_use(&self) {
        // A store on each call would move the cache line between the cores of the shards.
        if !self.is_used.load(Ordering::Relaxed) {
            self.is_used.store(true, Ordering::Relaxed);
        }
    }

    /// Notes the number of flushes that wait for a compaction.
    pub(super) fn note_uncompacted(&self, flushes: usize) {
        self.uncompacted_flushes.store(flushes, Ordering::Relaxed);
    }

    /// Notes that the garbage which waits for its removal is as urgent as this many uncompacted flushes.
    pub(super) fn note_garbage(&self, urgency: usize) {
        self.garbage_urgency.store(urgency, Ordering::Relaxed);
    }

    /// Ends the pauses until the result is dropped.
    pub(super) fn full_speed(&self) -> FullSpeed {
        FullSpeed { _counted: Arc::clone(&self.full_speed_guards) }
    }

    /// Returns the pause after a step that has taken from `began` until `now`.
    pub(super) fn pause(&self, began: Instant, now: Instant) -> Duration {
        if self.is_idle(now) || Arc::strong_count(&self.full_speed_guards) > 1 {
            return Duration::ZERO;
        }
        let backlog =
            self.uncompacted_flushes.load(Ordering::Relaxed).max(self.garbage_urgency.load(Ordering::Relaxed));
        let room = UNCOMPACTED_FULL_SPEED.saturating_sub(backlog);
        (now - began).min(STEP_MAX) * room as u32
    }

    fn is_idle(&self, now: Instant) -> bool {
        let mut used_at = self.used_at.lock().unwrap_or_else(PoisonError::into_inner);
        if self.is_used.swap(false, Ordering::Relaxed) {
            *used_at = Some(now);
        }
        used_at.is_none_or(|used_at| now - used_at >= IDLE_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_micros(100);

    fn pause_at(budget: &CpuBudget, now: Instant) -> Duration {
        budget.pause(now - STEP, now)
    }

    #[test]
    fn only_a_store_in_use_pauses() {
        let (budget, now) = (CpuBudget::default(), Instant::now());
        assert_eq!(pause_at(&budget, now), Duration::ZERO);
        budget.note_use();
        assert_eq!(pause_at(&budget, now), 12 * STEP);
        assert_eq!(pause_at(&budget, now + IDLE_AFTER / 2), 12 * STEP);
        assert_eq!(pause_at(&budget, now + IDLE_AFTER), Duration::ZERO);
    }

    #[test]
    fn the_pauses_shrink_as_flushes_pile_up() {
        let (budget, now) = (CpuBudget::default(), Instant::now());
        budget.note_use();
        for (uncompacted, factor) in [(0, 12), (8, 4), (11, 1), (12, 0), (40, 0)] {
            budget.note_uncompacted(uncompacted);
            assert_eq!(pause_at(&budget, now), factor * STEP, "{uncompacted} uncompacted flushes");
        }
    }

    #[test]
    fn the_pauses_return_when_nothing_needs_full_speed() {
        let (budget, now) = (CpuBudget::default(), Instant::now());
        budget.note_use();
        let (first, second) = (budget.full_speed(), budget.full_speed());
        drop(first);
        assert_eq!(pause_at(&budget, now), Duration::ZERO);
        drop(second);
        assert_eq!(pause_at(&budget, now), 12 * STEP);
    }

    #[test]
    fn a_slow_disk_does_not_lengthen_the_pause() {
        let (budget, began) = (CpuBudget::default(), Instant::now());
        budget.note_use();
        assert_eq!(budget.pause(began, began + Duration::from_secs(3)), 12 * STEP_MAX);
    }
}
