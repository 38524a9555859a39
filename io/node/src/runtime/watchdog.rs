//! A thread that watches all executors of the process. Each has a heartbeat task that never
//! finishes, and this thread wakes it periodically.
//!
//! An executor that has started no task for [`STUCK_PERIODS_MAX`] periods is lost: a task blocks or
//! spins, or the kernel does not return. The process then logs a message and aborts, because a node
//! that only works in part neither serves nor lets the other members take over. So nothing may block
//! an executor for seconds: such work belongs on [`super::blocking`] or a thread. A late heartbeat
//! alone is no reason: it waits behind all other tasks, and clients can cause many of them.

use std::{
    cell::RefCell,
    future::poll_fn,
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    task::{Poll, Waker},
    time::{Duration, Instant},
};

use crate::threads::critical;

/// How often executors are woken. That costs about 0.4 % of a core for an idle one.
const PERIOD: Duration = Duration::from_millis(40);

/// The number of periods without progress after which the process aborts: 5 s.
const STUCK_PERIODS_MAX: u32 = 125;

static WATCHDOG: Watchdog =
    Watchdog { watched: Mutex::new(Watched { heartbeats: Vec::new(), running: false }), changed: Condvar::new() };

struct Watchdog {
    watched: Mutex<Watched>,
    changed: Condvar,
}

struct Watched {
    heartbeats: Vec<Arc<Heartbeat>>,
    running: bool,
}

/// The state that an executor and the watchdog's thread share.
struct Heartbeat {
    executor: String,
    /// The heartbeat task's waker, once it has run.
    waker: Mutex<Option<Waker>>,
    unserved: AtomicU32,
    /// Whether the executor has started a task since the watchdog last looked.
    has_progressed: AtomicBool,
    /// For how many periods it has started none, although a wake is unserved.
    stuck_periods: AtomicU32,
    /// When the oldest unserved wake was sent, in microseconds since `started`.
    woken_at_us: AtomicU64,
    /// The longest time that a wake had to wait, since this was last read.
    stall_max_us: AtomicU64,
    started: Instant,
}

impl Heartbeat {
    fn now_us(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    fn wake(&self) {
        let waker = lock(&self.waker);
        let Some(waker) = waker.as_ref() else { return };
        let unserved = self.unserved.load(Ordering::Acquire);
        let is_stuck = unserved > 0 && !self.has_progressed.swap(false, Ordering::Relaxed);
        let stuck_periods = if is_stuck { self.stuck_periods.load(Ordering::Relaxed) + 1 } else { 0 };
        self.stuck_periods.store(stuck_periods, Ordering::Relaxed);
        if stuck_periods >= STUCK_PERIODS_MAX {
            abort(&self.executor);
        }
        if self.unserved.fetch_add(1, Ordering::AcqRel) == 0 {
            self.woken_at_us.store(self.now_us(), Ordering::Release);
        }
        waker.wake_by_ref();
    }

    /// Records that the executor has served all wakes. Runs on the executor, in the heartbeat task.
    fn beat(&self) {
        if self.unserved.swap(0, Ordering::AcqRel) > 0 {
            let waited_us = self.now_us().saturating_sub(self.woken_at_us.load(Ordering::Acquire));
            self.stall_max_us.fetch_max(waited_us, Ordering::Relaxed);
        }
    }
}

fn abort(executor: &str) -> ! {
    critical::abort(format!(
        "the executor {executor} has not run for {} s (a task blocks or spins on it, or the kernel holds it)",
        (PERIOD * STUCK_PERIODS_MAX).as_secs()
    ))
}

/// A panic while the lock was held leaves a list that is still sound.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Watches an executor until this is dropped. It must be outside of the executor's future, so that
/// a panic drops it, too.
pub(super) struct Watch {
    heart: Arc<Heartbeat>,
}

thread_local! {
    static HEART: RefCell<Option<Arc<Heartbeat>>> = const { RefCell::new(None) };
}

impl Watch {
    /// Registers an executor. The first one starts the watchdog's thread.
    pub(super) fn new(executor: &str) -> std::io::Result<Watch> {
        let heart = Arc::new(Heartbeat {
            executor: executor.to_owned(),
            waker: Mutex::new(None),
            unserved: AtomicU32::new(0),
            has_progressed: AtomicBool::new(false),
            stuck_periods: AtomicU32::new(0),
            woken_at_us: AtomicU64::new(0),
            stall_max_us: AtomicU64::new(0),
            started: Instant::now(),
        });
        let mut watched = lock(&WATCHDOG.watched);
        if !watched.running {
            critical::spawn("drey-watchdog", watch)?;
            watched.running = true;
        }
        watched.heartbeats.push(Arc::clone(&heart));
        Ok(Watch { heart })
    }

    /// Wakes this task until the heartbeat has run for the first time. The executor's first task
    /// registers itself in its first turn, so that no time is left uncovered.
    pub(super) fn adopt(&self, waker: &Waker) {
        *lock(&self.heart.waker) = Some(waker.clone());
        HEART.set(Some(Arc::clone(&self.heart)));
    }

    /// Returns the heartbeat task, which never finishes. It must be the first task that the
    /// executor's first task queues.
    pub(super) fn heartbeat(&self) -> impl Future<Output = ()> + 'static {
        let heart = Arc::clone(&self.heart);
        let mut first = true;
        let mut has_queued = false;
        poll_fn(move |context| {
            if std::mem::take(&mut first) {
                let before = lock(&heart.waker).replace(context.waker().clone());
                drop(before);
            }
            // tokio serves a wake from another thread out of turn. The executor's own tasks wait in its queue.
            has_queued = !has_queued;
            if has_queued {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            heart.beat();
            super::stalls::beat();
            Poll::Pending
        })
    }

    /// Ends the wakes.
    pub(super) fn end(&self) {
        let mut watched = lock(&WATCHDOG.watched);
        watched.heartbeats.retain(|heart| !Arc::ptr_eq(heart, &self.heart));
        let waker = lock(&self.heart.waker).take();
        drop(waker);
        HEART.set(None);
        WATCHDOG.changed.notify_all();
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.end();
    }
}

/// Returns the longest time that a wake from outside had to wait for this executor since the last
/// call. All other work was delayed by this time at most. Zero outside of an executor.
pub fn take_stall_max() -> Duration {
    let stall =
        HEART.with_borrow(|heart| heart.as_ref().map_or(0, |heart| heart.stall_max_us.swap(0, Ordering::Relaxed)));
    Duration::from_micros(stall)
}

/// Returns whether a wake of this executor has been waiting behind other tasks for a whole period.
#[inline]
pub(super) fn is_late() -> bool {
    HEART.with_borrow(|heart| heart.as_ref().is_some_and(|heart| heart.unserved.load(Ordering::Relaxed) > 1))
}

/// Records that this executor starts a task.
#[inline]
pub(super) fn note_progress() {
    HEART.with_borrow(|heart| heart.iter().for_each(|heart| heart.has_progressed.store(true, Ordering::Relaxed)));
}

/// The watchdog's thread.
fn watch() {
    let mut watched = lock(&WATCHDOG.watched);
    while !watched.heartbeats.is_empty() {
        watched.heartbeats.iter().for_each(|heart| heart.wake());
        let has_executors = |watched: &mut Watched| !watched.heartbeats.is_empty();
        let waited = WATCHDOG.changed.wait_timeout_while(watched, PERIOD, has_executors);
        watched = waited.unwrap_or_else(PoisonError::into_inner).0;
    }
    watched.running = false;
}
