//! The threads that compile and run scripts, because an executor must not wait for them.
//!
//! Owners take turns. So a script waits for at most one script of each other owner, however many
//! these have sent.

use std::collections::VecDeque;
use std::sync::{Condvar, Mutex, MutexGuard, Once, PoisonError};
use std::thread;

use drey_core::operation::Owner;
use drey_io::mailbox::reply;

use super::lua::Interpreter;
use crate::refusal::Refusal;

/// The number of threads.
const THREADS: usize = 2;

/// The maximum number of an owner's scripts that wait for a thread.
const WAITING_MAX: usize = 256;

type Job = Box<dyn FnOnce(&mut Option<Interpreter>) + Send>;

static WAITING: Mutex<Turns<Job>> = Mutex::new(Turns(VecDeque::new()));
static HAS_JOB: Condvar = Condvar::new();

/// Jobs by their owners. The owner whose turn is next is the first.
struct Turns<T>(VecDeque<(Owner, VecDeque<T>)>);

impl<T> Turns<T> {
    fn count(&self, owner: Owner) -> usize {
        self.0.iter().find(|(waiting, _)| *waiting == owner).map_or(0, |(_, jobs)| jobs.len())
    }

    fn push(&mut self, owner: Owner, job: T) {
        match self.0.iter_mut().find(|(waiting, _)| *waiting == owner) {
            Some((_, jobs)) => jobs.push_back(job),
            None => self.0.push_back((owner, VecDeque::from([job]))),
        }
    }

    fn pop(&mut self) -> Option<T> {
        let (owner, mut jobs) = self.0.pop_front()?;
        let job = jobs.pop_front();
        if !jobs.is_empty() {
            self.0.push_back((owner, jobs));
        }
        job
    }
}

/// Lends `state` to a thread, and does `work` there, with the thread's interpreter.
pub(super) async fn run<S: Default + Send + 'static, T: Send + 'static>(
    owner: Owner,
    state: &mut S,
    work: impl FnOnce(&mut Option<Interpreter>, &mut S) -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    start_threads();
    let (done, result) = reply();
    {
        let mut waiting = waiting();
        if waiting.count(owner) >= WAITING_MAX {
            return Err(Refusal::new("BUSY too many scripts are running: try again later"));
        }
        let mut lent = std::mem::take(state);
        let job = move |interpreter: &mut Option<Interpreter>| {
            if !done.is_abandoned() {
                // The client may have disconnected in the meantime.
                let _ = done.send((work(interpreter, &mut lent), lent));
            }
        };
        waiting.push(owner, Box::new(job));
    }
    HAS_JOB.notify_one();
    // The thread only ends with the process.
    let (outcome, returned) = result.await.map_err(|_| Refusal::new("ERR the script's thread has ended"))?;
    *state = returned;
    outcome
}

fn waiting() -> MutexGuard<'static, Turns<Job>> {
    WAITING.lock().unwrap_or_else(PoisonError::into_inner)
}

fn start_threads() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        for number in 0..THREADS {
            if let Err(error) = thread::Builder::new().name(format!("drey-script-{number}")).spawn(work) {
                tracing::error!(%error, "cannot start a thread for scripts");
            }
        }
    });
}

fn work() {
    // Scripts that use all their time must not take it from the executors.
    if let Err(error) = rustix::process::nice(10) {
        tracing::debug!(%error, "scripts run with the usual priority");
    }
    let mut interpreter = None;
    loop {
        let waiting = HAS_JOB.wait_while(waiting(), |waiting| waiting.0.is_empty());
        let job = { waiting.unwrap_or_else(PoisonError::into_inner) }.pop();
        if let Some(job) = job {
            job(&mut interpreter);
        }
    }
}

#[cfg(test)]
mod tests {
    use drey_core::system::Identity;

    use super::*;

    #[test]
    fn owners_take_turns() {
        let (name, grants) = ("app".to_owned(), Vec::new());
        let app = Owner::of(&Identity { name, token: None, is_admin: false, grants, created_ms: 0, expires_ms: None });
        let mut turns = Turns(VecDeque::new());
        (1..=3).for_each(|job| turns.push(Owner::ANONYMOUS, job));
        (11..=12).for_each(|job| turns.push(app, job));
        assert_eq!((turns.count(Owner::ANONYMOUS), turns.count(app)), (3, 2));
        assert_eq!(std::iter::from_fn(|| turns.pop()).collect::<Vec<_>>(), [1, 11, 2, 12, 3]);
    }
}
