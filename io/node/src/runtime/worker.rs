//! A thread that runs blocking calls for an executor, one after the other.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::mpsc,
};

use crate::threads;
use crate::threads::mailbox::{Reply, reply};

type Job = Box<dyn FnOnce() + Send>;

/// The thread ends when this is dropped, after its last call has returned. Nothing waits for that,
/// because a disk that does not respond must not delay the end of the process.
#[derive(Debug)]
pub(super) struct Worker {
    jobs: mpsc::Sender<Job>,
}

impl Worker {
    /// Starts the thread. It may run on the CPUs that the calling thread may use.
    pub(super) fn start(name: String) -> io::Result<Worker> {
        Worker::start_with(|work| threads::spawn(&name, work))
    }

    /// Like [`Worker::start`], for calls that need only a small stack.
    pub(super) fn start_small(name: String) -> io::Result<Worker> {
        Worker::start_with(|work| threads::spawn_small(&name, work))
    }

    fn start_with(spawn: impl FnOnce(Job) -> io::Result<std::thread::JoinHandle<()>>) -> io::Result<Worker> {
        let (sender, jobs) = mpsc::channel::<Job>();
        spawn(Box::new(move || jobs.into_iter().for_each(|job| job())))?;
        Ok(Worker { jobs: sender })
    }

    /// Runs `work` on the thread, after all earlier calls. Dropping the reply does not cancel it.
    /// There is no reply if `work` panics.
    pub(super) fn run<R: Send + 'static>(&self, work: impl FnOnce() -> R + Send + 'static) -> Reply<R> {
        let (sender, returned) = reply();
        let job = move || {
            if let Ok(result) = catch_unwind(AssertUnwindSafe(work)) {
                // The caller may no longer wait.
                let _ = sender.send(result);
            }
        };
        // This cannot fail: the thread survives every panic, and with it the receiver.
        let _ = self.jobs.send(Box::new(job));
        returned
    }
}
