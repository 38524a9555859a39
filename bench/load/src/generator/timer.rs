//! A timer for the due times of operations.

#[cfg(target_os = "linux")]
pub(super) use linux::Timer;
#[cfg(not(target_os = "linux"))]
pub(super) use portable::Timer;

#[cfg(target_os = "linux")]
mod linux {
    use std::io;
    use std::os::fd::OwnedFd;
    use std::time::Instant;

    use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
    use tokio::io::unix::AsyncFd;

    /// A timer of the operating system, precise to a few microseconds.
    pub(in crate::generator) struct Timer(AsyncFd<OwnedFd>);

    impl Timer {
        #[expect(deprecated, reason = "its successor is unsafe for types that do not own one descriptor; OwnedFd does")]
        pub(in crate::generator) fn new() -> io::Result<Self> {
            let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
            Ok(Self(AsyncFd::new(rustix::time::timerfd_create(TimerfdClockId::Monotonic, flags)?)?))
        }

        pub(in crate::generator) async fn sleep_until(&self, moment: Instant) -> io::Result<()> {
            let wait = moment.saturating_duration_since(Instant::now());
            if wait.is_zero() {
                // Yields, so that the clients run even if the loop is behind schedule.
                tokio::task::yield_now().await;
                return Ok(());
            }
            let value = Timespec { tv_sec: wait.as_secs() as i64, tv_nsec: wait.subsec_nanos().into() };
            let once = Itimerspec { it_interval: Timespec::default(), it_value: value };
            rustix::time::timerfd_settime(self.0.get_ref(), TimerfdTimerFlags::empty(), &once)?;
            self.0.readable().await?.clear_ready();
            Ok(())
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod portable {
    use std::io;
    use std::time::Instant;

    /// The timer of tokio. It is up to a millisecond late, which adds to the latencies.
    pub(in crate::generator) struct Timer;

    impl Timer {
        pub(in crate::generator) fn new() -> io::Result<Self> {
            Ok(Self)
        }

        pub(in crate::generator) async fn sleep_until(&self, moment: Instant) -> io::Result<()> {
            // Yields, so that the clients run even if the loop is behind schedule.
            tokio::task::yield_now().await;
            tokio::time::sleep_until(moment.into()).await;
            Ok(())
        }
    }
}
