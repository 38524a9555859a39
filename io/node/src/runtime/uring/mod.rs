//! Executors on glommio, which wait for sockets and timers in an io_uring. This folder is the only
//! one that uses glommio, so that its faults are worked around in one place.
//!
//! glommio schedules the tasks, but its own reactor is not used: it enters the kernel about ten
//! times for each sleep, and can sleep although tasks are runnable. The [`reactor`] here is a task
//! that is always runnable, and enters the kernel once. [`wakers`] tell it whether it may sleep.
//!
//! The other faults of glommio, and how they are avoided:
//!
//! - **Each executor pins 30 MiB** by default ([`IO_MEMORY`] reduces this).
//! - **A spawned task runs at once**, inside the task that spawns it, which costs one `send` for
//!   each HTTP/2 request. [`queue`] makes it wait for its turn.
//! - **An executor that ends leaks its waiting tasks**, with their sockets and files.
//!   [`super::task`] keeps a list of them, and drops them first.
//! - **It remembers a failure of io_uring** for the whole process, and does not name the cause
//!   ([`probe()`] checks this first).
//! - **It panics** if a blocking call outlives its executor ([`super::blocking`] has its own thread).
//! - **Its files take more CPU time than a thread**, and have faults of their own: see
//!   [`super::AlignedFile`].

mod net;
mod probe;
mod reactor;
mod timer;
mod wakers;

use std::{future::Future, io, time::Duration};

pub(super) use net::{Socket, connect};
pub use probe::ProbeError;
pub(super) use timer::Timer;

use super::ExecutorConfig;

/// How often glommio's own reactor runs. It has nothing to do.
const PREEMPT_TIMER: Duration = Duration::from_secs(365 * 24 * 3_600);

/// The memory that is registered with io_uring for files. There are none, so it is as small as
/// possible.
const IO_MEMORY: usize = 64 << 10;

/// The depth of each of glommio's three rings.
const UNUSED_RING_DEPTH: usize = 32;

/// How often, and after which pause, to ask again for the memory of closed rings.
const FREED_ATTEMPTS: usize = 10;
const FREED_PAUSE: Duration = Duration::from_millis(100);

/// The minimum depth of a ring: the number of completions that it holds.
const RING_DEPTH_MIN: usize = 4_096;

/// The kernel's limit on the depth of a ring.
const RING_DEPTH_MAX: usize = 32_768;

/// The space in a ring for everything except connections of clients: timers, peers.
const OPERATIONS_MAX: usize = 1_024;

/// The maximum number of connections of one executor.
pub(super) const CONNECTIONS_MAX: usize = (RING_DEPTH_MAX - OPERATIONS_MAX) / 2;

/// The number of connections that the smallest ring supports.
pub(super) const CONNECTIONS_DEFAULT: usize = (RING_DEPTH_MIN - OPERATIONS_MAX) / 2;

/// Returns the ring depth for this number of connections. Each needs two operations: a wait and its
/// cancellation.
fn ring_depth(connections_max: usize) -> usize {
    (2 * connections_max + OPERATIONS_MAX).next_power_of_two().clamp(RING_DEPTH_MIN, RING_DEPTH_MAX)
}

/// Checks that io_uring supports executors with this number of connections each.
pub(super) fn probe(connections_max: usize) -> Result<(), ProbeError> {
    let probe = || probe::io_uring(ring_depth(connections_max));
    while_rings_are_freed(probe, |error| matches!(error, ProbeError::MemoryLock { .. }))
}

/// Checks that io_uring supports this many such executors at once. A ring of the probe takes more
/// memory than all rings of an executor.
pub(super) fn probe_executors(count: usize, connections_max: usize) -> Result<(), ProbeError> {
    probe::rings(count, ring_depth(connections_max)).and_then(|()| probe(connections_max))
}

/// Repeats an attempt for a while if it lacks memory. The kernel frees the rings of a probe some
/// time after they are closed.
fn while_rings_are_freed<T, E>(attempt: impl Fn() -> Result<T, E>, lacks_memory: fn(&E) -> bool) -> Result<T, E> {
    for _ in 0..FREED_ATTEMPTS {
        match attempt() {
            Err(error) if lacks_memory(&error) => std::thread::sleep(FREED_PAUSE),
            outcome => return outcome,
        }
    }
    attempt()
}

/// One executor. Belongs to the thread that made it.
#[derive(Debug)]
pub(super) struct Executor {
    executor: glommio::LocalExecutor,
}

impl Executor {
    pub(super) fn make(name: &str, config: &ExecutorConfig) -> io::Result<Executor> {
        let make = || {
            glommio::LocalExecutorBuilder::new(glommio::Placement::Unbound)
                .name(name)
                .io_memory(IO_MEMORY)
                .ring_depth(UNUSED_RING_DEPTH)
                .preempt_timer(PREEMPT_TIMER)
                .make()
        };
        let executor = while_rings_are_freed(
            make,
            |error| matches!(error, glommio::GlommioError::IoError(error) if error.kind() == io::ErrorKind::OutOfMemory),
        );
        let executor = executor.map_err(|error| io::Error::other(error.to_string()))?;
        let depth = config.ring_depth.unwrap_or_else(|| ring_depth(config.connections_max));
        while_rings_are_freed(|| reactor::start(depth), |error| error.kind() == io::ErrorKind::OutOfMemory)?;
        Ok(Executor { executor })
    }

    /// Runs a future to the end. If a task panics, panics with the same message.
    pub(super) fn run<T>(&self, future: impl Future<Output = T>) -> T {
        self.executor.run(async {
            spawn(reactor::run());
            let output = wakers::Wakeable::new(future).await;
            reactor::stop();
            output
        })
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        reactor::stop();
        wakers::stop();
    }
}

/// Queues a task behind those that are ready now.
pub(super) fn queue(future: impl Future<Output = ()> + 'static) {
    spawn(wakers::Wakeable::new(future));
}

fn spawn(future: impl Future<Output = ()> + 'static) {
    glommio::spawn_local_into(future, glommio::TaskQueueHandle::default()).expect("the default queue exists").detach();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rings_hold_two_operations_per_connection() {
        assert_eq!(ring_depth(0), 4_096);
        assert_eq!(ring_depth(CONNECTIONS_DEFAULT), 4_096);
        assert_eq!(ring_depth(CONNECTIONS_DEFAULT + 1), 8_192);
        assert_eq!(ring_depth(CONNECTIONS_MAX), 32_768);
    }
}
