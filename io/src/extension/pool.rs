//! The threads that run tasks. A job gets a thread of its own while there are few, so the tasks of
//! one bucket do not wait for those of another. Beyond that, the owners of jobs take turns.

use std::cell::Cell;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle, Scope};
use std::time::Duration;

use drey_core::Error;
use drey_core::executor::Turns;
use drey_core::operation::Owner;

use crate::read_pool::Job;
use crate::threads;

const THREADS_MAX: usize = 8;
/// The maximum number of an owner's jobs that wait, without rounds.
const WAITING_MAX: usize = 256;
/// The most threads that jobs other than rounds take.
const THREADS_FOR_OTHERS_MAX: usize = 2;
/// A thread ends after it was idle for this long.
const IDLE_MAX: Duration = Duration::from_secs(30);
const START_RETRY: Duration = Duration::from_millis(100);

thread_local! {
    static HAS_LOW_PRIORITY: Cell<bool> = const { Cell::new(false) };
}

/// Lets a task that runs for long give way to the rest of the node. Its thread ends with its round,
/// because no thread can get its priority back.
pub fn lower_task_priority() {
    // Elsewhere, a priority belongs to the whole process.
    if cfg!(target_os = "linux")
        && !HAS_LOW_PRIORITY.replace(true)
        && let Err(error) = rustix::process::nice(10)
    {
        tracing::debug!(%error, "a slow task keeps its priority");
    }
}

#[derive(Default)]
pub(crate) struct TaskPool {
    state: Mutex<State>,
    has_job: Condvar,
    needs_thread: Condvar,
}

#[derive(Default)]
struct State {
    rounds: Turns<Job>,
    rounds_waiting: usize,
    others: Turns<Job>,
    others_running: usize,
    threads: usize,
    busy_threads: usize,
    is_closed: bool,
}

/// Dropping this drops the jobs that wait, and ends the threads.
pub(crate) struct Started(Arc<TaskPool>);

impl State {
    fn can_run_other(&self) -> bool {
        !self.others.is_empty() && self.others_running < THREADS_FOR_OTHERS_MAX
    }

    fn runnable(&self) -> usize {
        self.rounds_waiting + usize::from(self.can_run_other())
    }

    fn lacks_thread(&self) -> bool {
        self.threads < THREADS_MAX.min(self.busy_threads + self.runnable())
    }
}

impl TaskPool {
    /// Starts the thread that starts all others, and ends after them. A thread of a shard would
    /// pass its CPU on to them.
    pub fn start(self: &Arc<Self>) -> io::Result<(Started, JoinHandle<()>)> {
        let pool = Arc::clone(self);
        let thread = threads::spawn("drey-tasks", move || thread::scope(|scope| pool.start_threads(scope)))?;
        Ok((Started(Arc::clone(self)), thread))
    }

    /// Adds a round. Each bucket has one at a time.
    pub fn submit(&self, owner: Owner, job: Job) {
        let mut state = self.state();
        state.rounds.push(owner, job);
        state.rounds_waiting += 1;
        self.wake(state);
    }

    /// Adds another job, unless its owner has too many.
    pub fn try_submit(&self, owner: Owner, job: Job) -> Result<(), Error> {
        let mut state = self.state();
        if state.others.count(owner) >= WAITING_MAX || state.is_closed {
            return Err(Error::Overloaded("too many scripts are running: try again later".into()));
        }
        state.others.push(owner, job);
        self.wake(state);
        Ok(())
    }

    fn wake(&self, state: MutexGuard<'_, State>) {
        let (lacks_thread, has_job) = (state.lacks_thread(), state.runnable() > 0);
        drop(state);
        if lacks_thread {
            self.needs_thread.notify_one();
        }
        if has_job {
            self.has_job.notify_one();
        }
    }

    fn start_threads<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>) {
        loop {
            let state = self.needs_thread.wait_while(self.state(), |state| !state.is_closed && !state.lacks_thread());
            let mut state = state.unwrap_or_else(PoisonError::into_inner);
            if state.is_closed {
                return;
            }
            state.threads += 1;
            drop(state);
            if let Err(error) = thread::Builder::new().name("drey-task".into()).spawn_scoped(scope, || self.work()) {
                tracing::error!(%error, "cannot start a thread for scripts");
                self.state().threads -= 1;
                thread::sleep(START_RETRY);
            }
        }
    }

    fn work(&self) {
        let mut state = self.state();
        while !HAS_LOW_PRIORITY.get() {
            let woken =
                self.has_job.wait_timeout_while(state, IDLE_MAX, |state| !state.is_closed && state.runnable() == 0);
            (state, _) = woken.unwrap_or_else(PoisonError::into_inner);
            let is_other = state.can_run_other();
            let Some(job) = (if is_other { state.others.pop() } else { state.rounds.pop() }) else { break };
            state.rounds_waiting -= usize::from(!is_other);
            state.others_running += usize::from(is_other);
            state.busy_threads += 1;
            self.wake(state);
            job();
            state = self.state();
            state.others_running -= usize::from(is_other);
            state.busy_threads -= 1;
        }
        state.threads -= 1;
        self.wake(state);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        let mut state = self.0.state();
        (state.rounds, state.rounds_waiting, state.others) = Default::default();
        state.is_closed = true;
        self.0.has_job.notify_all();
        self.0.needs_thread.notify_all();
    }
}
