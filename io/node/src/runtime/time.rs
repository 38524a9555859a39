//! Clocks and timers. The clocks are read once at the start of a turn, and passed on as values. A
//! timer only wakes a shard that would otherwise sleep.

use std::{
    future::Future,
    pin::Pin,
    sync::OnceLock,
    task::{Context, Poll},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use super::{RuntimeKind, epoll, kind, uring};

/// One reading of both clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// Milliseconds since the process first read this clock. It never goes back, and is the same
    /// for all executors of a process.
    pub mono_ms: u64,
    /// Milliseconds since the Unix epoch by the wall clock, which may jump either way.
    pub wall_ms: u64,
}

/// Reads both clocks (about 50 ns).
pub fn now() -> Now {
    static START: OnceLock<Instant> = OnceLock::new();
    let start = START.get_or_init(Instant::now);
    let milliseconds = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    Now {
        mono_ms: milliseconds(start.elapsed()),
        // A time before 1970 counts as 0.
        wall_ms: SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, milliseconds),
    }
}

/// Returns a future that completes after `duration`, to the millisecond. Must be called on an
/// executor.
pub fn sleep(duration: Duration) -> Sleep {
    let timer = match kind::current() {
        RuntimeKind::IoUring => Timer::IoUring(uring::Timer::new(duration)),
        RuntimeKind::Epoll => Timer::Epoll(epoll::Timer::new(duration)),
    };
    Sleep { timer }
}

/// See [`sleep`].
#[derive(Debug)]
pub struct Sleep {
    timer: Timer,
}

#[derive(Debug)]
enum Timer {
    IoUring(uring::Timer),
    Epoll(epoll::Timer),
}

impl Sleep {
    /// Restarts the timer: it completes `duration` from now. The waiting task stays the same.
    pub fn reset(&mut self, duration: Duration) {
        match &mut self.timer {
            Timer::IoUring(timer) => timer.reset(duration),
            Timer::Epoll(timer) => timer.reset(duration),
        }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        match &mut self.timer {
            Timer::IoUring(timer) => Pin::new(timer).poll(context),
            Timer::Epoll(timer) => Pin::new(timer).poll(context),
        }
    }
}
