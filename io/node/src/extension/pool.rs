//! The threads that run tasks. A job gets a thread of its own while there are few, so the tasks of
//! one bucket do not wait for those of another. Beyond that, the owners of jobs take turns. In a
//! cluster with identities, each owner leaves some threads to the others.

use std::cell::Cell;
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle, Scope};
use std::time::Duration;

use drey_core::Error;
use drey_core::operation::{LimitStatus, Owner};

use crate::memory::MemoryPlan;
use crate::read_pool::Job;
use crate::threads;

/// The maximum number of an owner's jobs that wait, without rounds.
const WAITING_MAX: usize = 256;
/// A thread ends after it was idle for this long.
const IDLE_MAX: Duration = Duration::from_secs(30);
const START_RETRY: Duration = Duration::from_millis(100);

thread_local! {
    static KEEPS_PRIORITY: Cell<bool> = const { Cell::new(false) };
    static HAS_LOW_PRIORITY: Cell<bool> = const { Cell::new(false) };
}

/// Lets a task that runs for long give way to the rest of the node. Its thread ends with its round,
/// because no thread can get its priority back.
pub fn lower_task_priority() {
    // Elsewhere, a priority belongs to the whole process.
    if cfg!(target_os = "linux")
        && !KEEPS_PRIORITY.get()
        && !HAS_LOW_PRIORITY.replace(true)
        && let Err(error) = rustix::process::nice(10)
    {
        tracing::debug!(%error, "a slow task keeps its priority");
    }
}

/// Exempts this thread from [`lower_task_priority`]. An executor that runs a task must keep its priority.
pub(super) fn keep_priority() {
    KEEPS_PRIORITY.set(true);
}

pub(crate) struct TaskPool {
    state: Mutex<State>,
    has_job: Condvar,
    needs_thread: Condvar,
    /// The memory of each task that runs.
    pub task_memory_bytes: usize,
}

#[derive(Default)]
struct State {
    /// The owners with jobs that wait or run, in the order of their turns.
    owners: VecDeque<Jobs>,
    threads_max: usize,
    threads: usize,
    busy_threads: usize,
    refused: u64,
    is_closed: bool,
}

/// The jobs of one owner.
struct Jobs {
    owner: Owner,
    rounds: VecDeque<Job>,
    others: VecDeque<Job>,
    running: usize,
    running_max: usize,
    others_running: usize,
    others_running_max: usize,
    last_kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Round,
    Other,
}

/// Dropping this drops the jobs that wait, and ends the threads.
pub(crate) struct Started(Arc<TaskPool>);

impl Jobs {
    fn can_run_other(&self) -> bool {
        !self.others.is_empty() && self.others_running < self.others_running_max
    }

    fn runnable(&self) -> usize {
        (self.rounds.len() + usize::from(self.can_run_other())).min(self.running_max.saturating_sub(self.running))
    }

    /// Takes the next job. The two kinds take turns.
    fn start(&mut self) -> Option<(Kind, Job)> {
        let is_other = self.can_run_other() && (self.last_kind == Kind::Round || self.rounds.is_empty());
        let job = if is_other { self.others.pop_front() } else { self.rounds.pop_front() }?;
        self.last_kind = if is_other { Kind::Other } else { Kind::Round };
        self.running += 1;
        self.others_running += usize::from(is_other);
        Some((self.last_kind, job))
    }
}

impl State {
    /// Returns the jobs of an owner, who may have to leave a quarter of the threads to others.
    fn jobs_of(&mut self, owner: Owner, leaves_threads: bool) -> &mut Jobs {
        let quarter = self.threads_max.div_ceil(4);
        let place = self.owners.iter().position(|jobs| jobs.owner == owner).unwrap_or(self.owners.len());
        if place == self.owners.len() {
            self.owners.push_back(Jobs {
                owner,
                rounds: VecDeque::new(),
                others: VecDeque::new(),
                running: 0,
                running_max: 0,
                others_running: 0,
                others_running_max: quarter,
                last_kind: Kind::Round,
            });
        }
        let jobs = &mut self.owners[place];
        jobs.running_max = if leaves_threads { self.threads_max - quarter } else { self.threads_max };
        jobs
    }

    fn runnable(&self) -> usize {
        self.owners.iter().map(Jobs::runnable).sum()
    }

    fn lacks_thread(&self) -> bool {
        self.threads < self.threads_max.min(self.busy_threads + self.runnable())
    }

    /// Takes a job of the owner whose turn it is, among those that occupy the fewest threads.
    fn start_job(&mut self) -> Option<(Owner, Kind, Job)> {
        let able = self.owners.iter().enumerate().filter(|(_, jobs)| jobs.runnable() > 0);
        let (place, _) = able.min_by_key(|(_, jobs)| jobs.running)?;
        let mut jobs = self.owners.remove(place)?;
        let started = jobs.start().map(|(kind, job)| (jobs.owner, kind, job));
        self.busy_threads += usize::from(started.is_some());
        self.owners.push_back(jobs);
        started
    }

    fn end_job(&mut self, owner: Owner, kind: Kind) {
        self.busy_threads -= 1;
        self.owners.retain_mut(|jobs| {
            if jobs.owner == owner {
                jobs.running -= 1;
                jobs.others_running -= usize::from(kind == Kind::Other);
            }
            jobs.running + jobs.rounds.len() + jobs.others.len() > 0
        });
    }
}

impl Default for TaskPool {
    fn default() -> TaskPool {
        let plan = MemoryPlan::current();
        TaskPool { task_memory_bytes: plan.running_task_bytes(), ..TaskPool::new(plan.running_tasks()) }
    }
}

impl TaskPool {
    /// Creates a pool that runs this many jobs at once, at least two.
    fn new(threads_max: usize) -> TaskPool {
        assert!(threads_max >= 2, "each owner needs a thread, and leaves one");
        let state = Mutex::new(State { threads_max, ..State::default() });
        TaskPool { state, has_job: Condvar::new(), needs_thread: Condvar::new(), task_memory_bytes: usize::MAX }
    }

    /// Starts the thread that starts all others, and ends after them. A thread of a shard would
    /// pass its CPU on to them.
    pub(crate) fn start(self: &Arc<Self>) -> io::Result<(Started, JoinHandle<()>)> {
        let pool = Arc::clone(self);
        let thread = threads::spawn_small("drey-tasks", move || thread::scope(|scope| pool.start_threads(scope)))?;
        Ok((Started(Arc::clone(self)), thread))
    }

    /// Adds a round. Each bucket has one at a time.
    pub(crate) fn submit(&self, owner: Owner, leaves_threads: bool, job: Job) {
        let mut state = self.state();
        state.jobs_of(owner, leaves_threads).rounds.push_back(job);
        self.wake(state);
    }

    /// Adds another job, unless its owner has too many.
    pub(crate) fn try_submit(&self, owner: Owner, leaves_threads: bool, job: Job) -> Result<(), Error> {
        let mut state = self.state();
        if state.is_closed || state.jobs_of(owner, leaves_threads).others.len() >= WAITING_MAX {
            state.refused += 1;
            return Err(Error::Overloaded("too many scripts are running: try again later".into()));
        }
        state.jobs_of(owner, leaves_threads).others.push_back(job);
        self.wake(state);
        Ok(())
    }

    /// Returns the use of the threads, for the status of the node.
    pub(crate) fn status(&self) -> LimitStatus {
        let state = self.state();
        let max = state.threads_max as u64;
        LimitStatus { name: "task_threads", used: state.busy_threads as u64, max, refused: state.refused }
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
            let Some((owner, kind, job)) = state.start_job() else { break };
            self.wake(state);
            job();
            state = self.state();
            state.end_job(owner, kind);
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
        state.owners.clear();
        state.is_closed = true;
        self.0.has_job.notify_all();
        self.0.needs_thread.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use drey_core::system::Identity;

    use super::*;

    fn owner(name: &str) -> Owner {
        let name = name.to_owned();
        Owner::of(&Identity { name, token: None, is_admin: false, grants: vec![], created_ms: 0, expires_ms: None })
    }

    /// Starts jobs while there are threads, and returns their owners.
    fn start_all(pool: &TaskPool) -> Vec<Owner> {
        let mut state = pool.state();
        let free = state.threads_max - state.busy_threads;
        (0..free).map_while(|_| state.start_job()).map(|(owner, ..)| owner).collect()
    }

    #[test]
    fn an_identity_leaves_threads_to_the_others() {
        for (threads, own) in [(2, 1), (8, 6)] {
            let pool = TaskPool::new(threads);
            for _ in 0..20 {
                pool.submit(owner("busy"), true, Box::new(|| {}));
                pool.try_submit(owner("busy"), true, Box::new(|| {})).unwrap();
            }
            assert_eq!(start_all(&pool), vec![owner("busy"); own]);
            pool.submit(owner("other"), true, Box::new(|| {}));
            assert_eq!(start_all(&pool), [owner("other")]);
            pool.state().end_job(owner("busy"), Kind::Other);
            assert_eq!(start_all(&pool), [owner("busy")]);
        }
    }

    #[test]
    fn without_identities_rounds_use_all_threads() {
        let pool = TaskPool::new(8);
        (0..20).for_each(|_| pool.submit(Owner::ANONYMOUS, false, Box::new(|| {})));
        assert_eq!(start_all(&pool).len(), 8);
    }
}
