//! Timers on the [`reactor`].

use std::cell::Cell;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use super::reactor::{self, TimerKey};

/// A longer timer practically never completes, and its time might not fit into an `Instant`.
const DURATION_MAX: Duration = Duration::from_secs(30 * 365 * 24 * 3_600);

thread_local! {
    static TIMERS_MADE: Cell<u64> = const { Cell::new(0) };
}

#[derive(Debug)]
pub(in crate::runtime) struct Timer {
    key: TimerKey,
    /// The reactor may have its waker.
    is_set: bool,
}

impl Timer {
    pub(in crate::runtime) fn new(duration: Duration) -> Timer {
        let number = TIMERS_MADE.replace(TIMERS_MADE.get() + 1);
        Timer { key: (Instant::now() + duration.min(DURATION_MAX), number), is_set: false }
    }

    pub(in crate::runtime) fn reset(&mut self, duration: Duration) {
        let mut former = std::mem::replace(self, Timer::new(duration));
        if let Some(waker) = std::mem::take(&mut former.is_set).then(|| reactor::remove_timer(former.key)).flatten() {
            reactor::set_timer(self.key, &waker);
            self.is_set = true;
        }
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.key.0 <= Instant::now() {
            return Poll::Ready(());
        }
        reactor::set_timer(self.key, context.waker());
        self.is_set = true;
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        if self.is_set {
            reactor::remove_timer(self.key);
        }
    }
}
