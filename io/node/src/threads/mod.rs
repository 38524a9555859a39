//! The threads of a node: on which CPUs they run, how they pass messages and wake each other, and
//! what happens if one fails. This folder imports no other.

pub mod cpus;
pub(crate) mod critical;
pub mod mailbox;
pub mod notify;

use std::io;
use std::thread::{Builder, JoinHandle};

/// The stack of a thread that neither recurses nor runs futures. A limit on the process's data (`RLIMIT_DATA`) counts each
/// stack as a whole, and those of the usual size would take a third of the smallest memory budget.
pub const SMALL_STACK_BYTES: usize = 256 << 10;

/// Starts a thread with a name.
pub(crate) fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    spawn_dynamic(Builder::new(), name, Box::new(work))
}

/// Like [`spawn`], with a [small stack](SMALL_STACK_BYTES).
pub(crate) fn spawn_small(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    spawn_dynamic(Builder::new().stack_size(SMALL_STACK_BYTES), name, Box::new(work))
}

/// The work is boxed, so that all threads share one copy of the code that starts them.
#[inline(never)]
fn spawn_dynamic(builder: Builder, name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<JoinHandle<()>> {
    builder.name(name.to_owned()).spawn(work)
}
