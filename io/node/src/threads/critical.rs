//! Threads that a node cannot run without. If one of them fails, the process aborts.
//!
//! A node that only works in part neither serves nor lets the other members take over, which is
//! worse than no node.

use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::Duration;

/// The time limit for the last message of a process: standard error may be a pipe that no process
/// reads.
const LAST_MESSAGE_WITHIN: Duration = Duration::from_secs(1);

/// Starts a thread whose panic aborts the process.
pub(crate) fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    let thread = name.to_owned();
    super::spawn_small(name, move || {
        if catch_unwind(AssertUnwindSafe(work)).is_err() {
            abort(format!("the thread {thread} panicked"));
        }
    })
}

/// Aborts the process, so that the other members of the cluster take over.
pub(crate) fn abort(why: String) -> ! {
    let (said, is_said) = mpsc::channel();
    let say = move || {
        tracing::error!("{why}: aborting, so that the other members of the cluster take over");
        // The log may not be written any more.
        let _ = writeln!(io::stderr(), "drey: {why}: aborting, so that the other members of the cluster take over");
        let _ = said.send(());
    };
    if super::spawn("drey-abort", say).is_ok() {
        let _ = is_said.recv_timeout(LAST_MESSAGE_WITHIN);
    }
    std::process::abort();
}
