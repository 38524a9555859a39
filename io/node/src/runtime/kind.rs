//! The choice between the two runtimes of executors.

use std::{cell::Cell, fmt};

use super::uring::{self, ProbeError};

/// The runtime of an executor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuntimeKind {
    /// glommio, on io_uring.
    IoUring,
    /// tokio, on epoll. This works on every system.
    Epoll,
}

impl RuntimeKind {
    /// Returns io_uring if it is available, and epoll otherwise.
    pub fn best() -> RuntimeKind {
        match uring::probe(uring::CONNECTIONS_DEFAULT) {
            Ok(()) => RuntimeKind::IoUring,
            Err(_) => RuntimeKind::Epoll,
        }
    }
}

impl fmt::Display for RuntimeKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RuntimeKind::IoUring => "io_uring",
            RuntimeKind::Epoll => "epoll",
        })
    }
}

/// The requested runtime.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RuntimeChoice {
    /// io_uring if it is available, and epoll otherwise.
    #[default]
    Auto,
    /// Only this runtime.
    Only(RuntimeKind),
}

/// The runtime that was chosen.
#[derive(Debug)]
pub struct Chosen {
    /// The runtime.
    pub kind: RuntimeKind,
    /// Why io_uring is not available, if that is the reason.
    pub fallback: Option<ProbeError>,
}

impl RuntimeChoice {
    /// Chooses the runtime of executors with up to `connections_max` connections each. Fails if
    /// only io_uring is allowed, and it is not available.
    pub fn choose(self, connections_max: usize) -> Result<Chosen, ProbeError> {
        self.choose_for(1, connections_max)
    }

    /// Chooses the runtime of this many executors.
    pub(crate) fn choose_for(self, executors: usize, connections_max: usize) -> Result<Chosen, ProbeError> {
        let chosen = |kind| Chosen { kind, fallback: None };
        match self {
            RuntimeChoice::Only(RuntimeKind::Epoll) => Ok(chosen(RuntimeKind::Epoll)),
            RuntimeChoice::Only(RuntimeKind::IoUring) => {
                uring::probe_executors(executors, connections_max).map(|()| chosen(RuntimeKind::IoUring))
            }
            RuntimeChoice::Auto => Ok(match uring::probe_executors(executors, connections_max) {
                Ok(()) => chosen(RuntimeKind::IoUring),
                Err(why) => Chosen { kind: RuntimeKind::Epoll, fallback: Some(why) },
            }),
        }
    }
}

thread_local! {
    static CURRENT: Cell<Option<RuntimeKind>> = const { Cell::new(None) };
}

/// Returns the runtime of the executor that calls. Panics outside of an executor.
#[inline]
pub(super) fn current() -> RuntimeKind {
    CURRENT.get().expect("only on an executor")
}

/// Marks this thread as that of an executor.
pub(super) fn enter(kind: RuntimeKind) {
    CURRENT.set(Some(kind));
}
