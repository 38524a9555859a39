//! The threads of a node that read from the disk, so that no shard and no storage thread waits for
//! a reader.
//!
//! [`schedule`] decides which job runs next. This file has the threads. They are started when they
//! are needed, by each other: one that an executor started would be pinned to that executor's CPU.

mod schedule;

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle, Scope, Thread};
use std::time::{Duration, Instant};

use drey_core::operation::Owner;
use rustix::time::{ClockId, clock_gettime};

use crate::memory::RunningReads;
use crate::threads;
pub(crate) use schedule::Lane;
use schedule::{Next, Schedule};

/// How long the reads of the disk give way after a request that needed none.
const GIVE_WAY_FOR: Duration = Duration::from_millis(10);
/// A thread ends after it was idle for this long, unless it is the last idle one.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// The client of a request: a connection. Identities take turns at the disk, and so do the clients of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId {
    number: u64,
    owner: Owner,
}

impl Default for ClientId {
    fn default() -> ClientId {
        ClientId::new(0)
    }
}

/// Returns the id of a client that has an identity.
pub fn client_of(owner: Owner, number: u64) -> ClientId {
    ClientId { number, owner }
}

impl ClientId {
    /// The client of a request that stands for the reads of a batch.
    pub(crate) const BATCH: ClientId = ClientId { number: u64::MAX, owner: Owner::ANONYMOUS };

    /// Returns the id with this number. 0 is the node itself, with the program around it.
    pub fn new(number: u64) -> ClientId {
        client_of(Owner::ANONYMOUS, number)
    }

    pub(crate) fn number(self) -> u64 {
        self.number
    }
}

/// A job. It must not panic.
pub(crate) type Job = Box<dyn FnOnce() + Send>;

/// Dropping the pool drops the jobs that wait, and ends its threads.
pub(crate) struct ReadPool(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    started: Instant,
    /// Until when reads give way, in microseconds since `started`.
    gives_way_until_us: AtomicU64,
}

struct State {
    schedule: Schedule<Job>,
    /// The latest is woken first, because its memory is in the CPU's cache.
    idle: Vec<Thread>,
    /// The number of threads that were woken or started, and have not looked for a job yet.
    waking: usize,
    /// Whether a thread sleeps until the time of the next job.
    is_timed: bool,
    is_closed: bool,
}

impl ReadPool {
    /// Returns a pool, and a thread that ends after all its other threads.
    pub(crate) fn start(cores: usize, affordable: RunningReads) -> io::Result<(ReadPool, JoinHandle<()>)> {
        let started = Instant::now();
        let state = State {
            schedule: Schedule::new(cores, affordable, started),
            idle: Vec::new(),
            waking: 1,
            is_timed: false,
            is_closed: false,
        };
        let shared = Arc::new(Shared { state: Mutex::new(state), started, gives_way_until_us: AtomicU64::new(0) });
        let pool = ReadPool(Arc::clone(&shared));
        let thread = threads::spawn("drey-read", move || thread::scope(|scope| shared.work(scope)))?;
        Ok((pool, thread))
    }

    /// Adds jobs. The caller limits their number.
    pub(crate) fn submit(&self, jobs: impl IntoIterator<Item = (Lane, ClientId, Job)>) {
        let mut state = self.0.state();
        for (lane, client, job) in jobs {
            state.schedule.push(lane, client, job);
        }
        let woken = state.thread_to_wake(Instant::now(), &self.0);
        drop(state);
        woken.iter().for_each(Thread::unpark);
    }

    /// Notes a request of a client that does not use the pool. The pool then leaves most of the CPU
    /// time to such clients for a while.
    pub(crate) fn give_way(&self) {
        let until = self.0.started.elapsed() + GIVE_WAY_FOR;
        self.0.gives_way_until_us.store(until.as_micros() as u64, Ordering::Relaxed);
    }
}

impl Drop for ReadPool {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.is_closed = true;
        state.idle.iter().for_each(Thread::unpark);
    }
}

impl Shared {
    fn work<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>) {
        let mut state = self.state();
        state.waking -= 1;
        while !state.is_closed {
            let now = Instant::now();
            let (job, ticket) = match state.schedule.next(now, self.gives_way(now)) {
                Next::Run(job, ticket) => (job, ticket),
                Next::At(due) if !state.is_timed => {
                    state.is_timed = true;
                    (state, _) = self.sleep(state, due - now);
                    state.is_timed = false;
                    continue;
                }
                Next::At(_) | Next::Nothing => {
                    let was_woken;
                    (state, was_woken) = self.sleep(state, IDLE_MAX);
                    if !was_woken && !state.idle.is_empty() && now.elapsed() >= IDLE_MAX {
                        return;
                    }
                    continue;
                }
            };
            let woken = state.thread_to_wake(now, self);
            // The job may wait for long, and a further one must find a thread.
            let needs_spare = state.idle.is_empty() && state.waking == 0;
            state.waking += usize::from(needs_spare);
            drop(state);
            woken.iter().for_each(Thread::unpark);
            let spare = || thread::Builder::new().name("drey-read".into()).spawn_scoped(scope, || self.work(scope));
            if needs_spare && spare().is_err() {
                self.state().waking -= 1;
            }
            let cpu_before = ticket.is_paced().then(cpu_time);
            job();
            let (took, cpu) = (now.elapsed(), cpu_before.map(|before| cpu_time().saturating_sub(before)));
            state = self.state();
            state.schedule.finish(ticket, took, cpu);
        }
    }

    /// Sleeps for at most this long. Returns whether another thread has woken this one.
    fn sleep<'a>(&'a self, mut state: MutexGuard<'a, State>, timeout: Duration) -> (MutexGuard<'a, State>, bool) {
        let own = thread::current();
        state.idle.push(own.clone());
        drop(state);
        thread::park_timeout(timeout);
        let mut state = self.state();
        let place = state.idle.iter().rposition(|idle| idle.id() == own.id());
        match place {
            Some(place) => drop(state.idle.remove(place)),
            None => state.waking -= 1,
        }
        (state, place.is_none())
    }

    fn gives_way(&self, now: Instant) -> bool {
        (now - self.started).as_micros() < self.gives_way_until_us.load(Ordering::Relaxed).into()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Returns a thread for the next job, if one is needed. It wakes a further one in its turn, so
    /// that quick jobs wake few threads.
    fn thread_to_wake(&mut self, now: Instant, shared: &Shared) -> Option<Thread> {
        let due = self.schedule.due(now, shared.gives_way(now))?;
        let thread = self.idle.pop_if(|_| self.waking == 0 && (due <= now || !self.is_timed))?;
        self.waking += 1;
        Some(thread)
    }
}

/// Returns the CPU time of this thread.
fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(30);

    #[test]
    fn a_job_that_hangs_holds_up_no_other() {
        let (pool, thread) = ReadPool::start(1, RunningReads { keys: 2, ranges: 2 }).unwrap();
        let (release, held) = mpsc::channel::<()>();
        let (sender, done) = mpsc::channel();
        pool.submit([(Lane::Ranges, ClientId::new(1), Box::new(move || held.recv().unwrap_or(())) as Job)]);
        for number in 0..200 {
            let (sender, lane) = (sender.clone(), [Lane::Keys, Lane::Ranges, Lane::Background][number % 3]);
            pool.give_way();
            pool.submit([(lane, ClientId::new(2), Box::new(move || sender.send(number).unwrap()) as Job)]);
            assert_eq!(done.recv_timeout(PATIENCE), Ok(number));
        }
        drop((pool, release));
        thread.join().unwrap();
    }
}
