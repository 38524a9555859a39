//! Notices that an executor has stood still, for example because its process was frozen.

use std::cell::Cell;

use rustix::time::{ClockId, clock_gettime};

/// After so long without a sign of a node, the other members may replace it, and its clients may leave.
const STALL_MS_MIN: u64 = 1_000;
/// The time that an executor gets after a stall to accept and to read what has arrived meanwhile.
const CATCH_UP_MS: u64 = 1_000;

/// Each request reads this clock, so it is the cheapest one.
#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::MonotonicCoarse;
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

thread_local! {
    /// When this executor was last seen running. Other threads have none.
    static SEEN_MS: Cell<Option<u64>> = const { Cell::new(None) };
    /// What is read before this time may have arrived during a stall.
    static CAUGHT_UP_MS: Cell<u64> = const { Cell::new(0) };
}

/// The time at which an executor has read from a connection.
#[derive(Clone, Copy, Debug)]
pub struct ReadTime(u64);

impl ReadTime {
    /// Returns the present time.
    pub fn now() -> ReadTime {
        ReadTime(observe_ms())
    }

    /// Returns whether what was read has waited through a stall of this executor, before or after the read.
    pub fn has_met_stall(self) -> bool {
        observe_ms();
        self.0 < CAUGHT_UP_MS.get()
    }

    /// Returns whether what was read has waited as long as a stall takes, for any reason.
    pub fn is_overdue(self) -> bool {
        observe_ms() >= self.0 + STALL_MS_MIN || self.0 < CAUGHT_UP_MS.get()
    }
}

/// Records a heartbeat of this executor, which also has them while it is idle.
pub(super) fn beat() {
    SEEN_MS.set(Some(observe_ms()));
}

/// Returns the time, and notes a stall that has just ended. Any task can be the first to run after one.
fn observe_ms() -> u64 {
    let time = clock_gettime(CLOCK);
    let now_ms = time.tv_sec as u64 * 1_000 + time.tv_nsec as u64 / 1_000_000;
    if let Some(seen_ms) = SEEN_MS.get() {
        if now_ms >= seen_ms + STALL_MS_MIN {
            CAUGHT_UP_MS.set(now_ms + CATCH_UP_MS);
        }
        SEEN_MS.set(Some(now_ms));
    }
    now_ms
}
