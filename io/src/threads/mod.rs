//! The threads of a node: on which CPUs they run, how they pass messages and wake each other, and
//! what happens if one fails. This folder imports no other.

pub mod cpus;
pub(crate) mod critical;
pub mod mailbox;
pub mod notify;

use std::io;
use std::thread::{Builder, JoinHandle};

/// Starts a thread with a name. The work is boxed, so that all threads share one copy of the code
/// that starts them.
pub(crate) fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    #[inline(never)]
    fn spawn_dynamic(name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<JoinHandle<()>> {
        Builder::new().name(name.to_owned()).spawn(work)
    }
    spawn_dynamic(name, Box::new(work))
}
