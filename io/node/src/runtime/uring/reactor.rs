//! The task that waits for an executor's sockets, timers and wakes, in an io_uring.
//!
//! It only waits for readiness: tasks read and write their sockets themselves, so the kernel never
//! has one of their buffers. All waits of a round are submitted by the call that sleeps.
#![allow(unsafe_code)]

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::os::fd::RawFd;
use std::sync::atomic::AtomicU64;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use io_uring::types::{Fd, Timespec};
use io_uring::{EnterFlags, IoUring, opcode, squeue};
use slab::Slab;

use super::wakers;

/// The most operations that one call submits.
const SUBMISSIONS_MAX: usize = 256;
/// A busy executor looks at its sockets and timers after about this many tasks, or this time.
const TASKS_PER_LOOK: usize = 64;
const LOOK_EVERY: Duration = Duration::from_micros(500);

/// The tags of operations. That of a socket's wait is twice its key, plus its direction.
const EVENT: u64 = u64::MAX;
const TIMEOUT: u64 = u64::MAX - 1;
const CANCELLATION: u64 = u64::MAX - 2;

/// The kernel writes the counts of all executors' events here. Nothing reads them.
static EVENT_COUNT: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static REACTOR: RefCell<Option<Reactor>> = const { RefCell::new(None) };
}

/// The time of a timer, and a number that makes it unique.
pub(super) type TimerKey = (Instant, u64);

#[derive(Clone, Copy)]
pub(super) enum Direction {
    Read,
    Write,
}

struct Reactor {
    ring: IoUring,
    unsubmitted: VecDeque<squeue::Entry>,
    sockets: Slab<Socket>,
    timers: BTreeMap<TimerKey, Waker>,
    /// The times of the timeouts in the ring, the earliest last. None is cancelled: a needless wake
    /// costs less.
    timeouts: Vec<Instant>,
    /// The duration of the last timeout. The kernel reads it when it is submitted.
    duration: Box<Timespec>,
    event: RawFd,
    /// The wakers to call when the reactor is no longer borrowed.
    due: Vec<Waker>,
}

#[derive(Default)]
struct Socket {
    waits: [Wait; 2],
    /// It keeps its key until its waits have ended.
    is_closed: bool,
}

#[derive(Default)]
enum Wait {
    #[default]
    None,
    InRing(Waker),
    Ended,
}

/// Creates the reactor of this thread, with room for `depth` completions.
pub(super) fn start(depth: usize) -> io::Result<()> {
    let entries = SUBMISSIONS_MAX.min(depth) as u32;
    let mut plain = IoUring::builder();
    plain.setup_cqsize(depth as u32);
    // Since Linux 6.1, completions can wait for the next call instead of interrupting the thread.
    let ring = match plain.clone().setup_single_issuer().setup_defer_taskrun().build(entries) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => plain.build(entries)?,
        ring => ring?,
    };
    let (unsubmitted, sockets, timers, timeouts, duration, due) = Default::default();
    let mut reactor = Reactor { ring, unsubmitted, sockets, timers, timeouts, duration, event: wakers::start()?, due };
    reactor.wait_for_event();
    REACTOR.set(Some(reactor));
    Ok(())
}

/// Closes the ring, and ends [`run`].
pub(super) fn stop() {
    drop(REACTOR.take());
}

/// Runs between the other tasks, and sleeps when none of them is runnable.
pub(super) async fn run() {
    let (mut tasks_run, mut looked_at) = (0, Instant::now());
    // The tasks that are woken before this yields run before it continues.
    while REACTOR.with_borrow(Option::is_some) {
        let mut woken = wakers::take_woken();
        tasks_run += woken;
        if woken > 0 && (tasks_run >= TASKS_PER_LOOK || looked_at.elapsed() >= LOOK_EVERY) {
            enter(false);
            (tasks_run, looked_at) = (wakers::take_woken().min(1), Instant::now());
        }
        while woken == 0 {
            wakers::sleep_unless_woken(|| enter(true));
            (woken, tasks_run, looked_at) = (wakers::take_woken(), 0, Instant::now());
        }
        futures_lite::future::yield_now().await;
    }
}

/// Submits the new waits, and wakes the tasks whose waits have ended.
fn enter(may_sleep: bool) {
    let mut due = with(|reactor| {
        reactor.enter(may_sleep);
        std::mem::take(&mut reactor.due)
    });
    due.drain(..).for_each(Waker::wake);
    with(|reactor| reactor.due = due);
}

fn with<T>(act: impl FnOnce(&mut Reactor) -> T) -> T {
    REACTOR.with_borrow_mut(|reactor| act(reactor.as_mut().expect("only on an executor")))
}

/// Does nothing after the executor has ended.
fn if_running<T>(act: impl FnOnce(&mut Reactor) -> T) -> Option<T> {
    REACTOR.try_with(|reactor| reactor.borrow_mut().as_mut().map(act)).ok()?
}

pub(super) fn add_socket() -> usize {
    with(|reactor| reactor.sockets.insert(Socket::default()))
}

/// Waits until a socket may be ready. It may also be closed, or have an error.
pub(super) fn poll_socket(key: usize, descriptor: RawFd, direction: Direction, context: &Context<'_>) -> Poll<()> {
    with(|reactor| {
        let wait = &mut reactor.sockets[key].waits[direction as usize];
        match wait {
            Wait::Ended => {
                *wait = Wait::None;
                return Poll::Ready(());
            }
            Wait::InRing(waker) => waker.clone_from(context.waker()),
            Wait::None => {
                *wait = Wait::InRing(context.waker().clone());
                let events = match direction {
                    Direction::Read => libc::POLLIN,
                    Direction::Write => libc::POLLOUT,
                };
                let poll = opcode::PollAdd::new(Fd(descriptor), events as u32).build();
                reactor.unsubmitted.push_back(poll.user_data((2 * key + direction as usize) as u64));
            }
        }
        Poll::Pending
    })
}

/// Cancels the waits of a socket, which would keep it open.
pub(super) fn remove_socket(key: usize) {
    if_running(|reactor| {
        let socket = &mut reactor.sockets[key];
        socket.is_closed = true;
        for direction in (0..2).filter(|direction| matches!(socket.waits[*direction], Wait::InRing(_))) {
            let cancellation = opcode::PollRemove::new((2 * key + direction) as u64).build();
            reactor.unsubmitted.push_back(cancellation.user_data(CANCELLATION));
        }
        if socket.is_done() {
            reactor.sockets.remove(key);
        }
    });
}

pub(super) fn set_timer(key: TimerKey, waker: &Waker) {
    with(|reactor| reactor.timers.entry(key).or_insert_with(|| waker.clone()).clone_from(waker));
}

pub(super) fn remove_timer(key: TimerKey) -> Option<Waker> {
    if_running(|reactor| reactor.timers.remove(&key))?
}

impl Socket {
    fn is_done(&self) -> bool {
        self.is_closed && !self.waits.iter().any(|wait| matches!(wait, Wait::InRing(_)))
    }
}

impl Reactor {
    fn enter(&mut self, mut may_sleep: bool) {
        if may_sleep {
            self.wait_for_first_timer();
        }
        loop {
            let mut submissions = self.ring.submission();
            // SAFETY: operations point only to `EVENT_COUNT`, and to `duration`, which stays the
            // same until this loop has submitted all of them.
            while self.unsubmitted.front().is_some_and(|entry| unsafe { submissions.push(entry) }.is_ok()) {
                self.unsubmitted.pop_front();
            }
            let count = submissions.len() as u32;
            drop(submissions);
            let is_last = self.unsubmitted.is_empty();
            let (awaited, flags) = (u32::from(may_sleep && is_last), EnterFlags::GETEVENTS.bits());
            // SAFETY: the call has no further argument.
            let submitted = unsafe { self.ring.submitter().enter::<libc::sigset_t>(count, awaited, flags, None) };
            let is_complete = match submitted {
                Ok(submitted) => is_last && submitted == count as usize,
                // These end when the completions are taken, or the kernel has memory again.
                Err(error) if matches!(error.raw_os_error(), Some(libc::EINTR | libc::EBUSY | libc::EAGAIN)) => false,
                Err(error) => panic!("io_uring_enter failed: {error}"),
            };
            self.take_completions();
            if is_complete {
                return self.take_due_timers();
            }
            may_sleep = false;
        }
    }

    fn take_completions(&mut self) {
        let mut has_event = false;
        for completion in self.ring.completion() {
            match completion.user_data() {
                EVENT => has_event = true,
                TIMEOUT => drop(self.timeouts.pop()),
                CANCELLATION => {}
                tag => {
                    let (key, direction) = (tag as usize / 2, tag as usize % 2);
                    let socket = &mut self.sockets[key];
                    match std::mem::replace(&mut socket.waits[direction], Wait::Ended) {
                        _ if socket.is_done() => drop(self.sockets.remove(key)),
                        Wait::InRing(waker) => self.due.push(waker),
                        Wait::None | Wait::Ended => {}
                    }
                }
            }
        }
        if has_event {
            self.wait_for_event();
        }
    }

    fn take_due_timers(&mut self) {
        let now = Instant::now();
        while let Some(timer) = self.timers.first_entry().filter(|timer| timer.key().0 <= now) {
            self.due.push(timer.remove());
        }
    }

    fn wait_for_first_timer(&mut self) {
        let Some(&(at, _)) = self.timers.keys().next() else { return };
        if self.timeouts.last().is_none_or(|earliest| at < *earliest) {
            self.timeouts.push(at);
            *self.duration = at.saturating_duration_since(Instant::now()).into();
            self.unsubmitted.push_back(opcode::Timeout::new(&raw const *self.duration).build().user_data(TIMEOUT));
        }
    }

    fn wait_for_event(&mut self) {
        let read = opcode::Read::new(Fd(self.event), EVENT_COUNT.as_ptr().cast(), size_of::<u64>() as u32);
        self.unsubmitted.push_back(read.build().user_data(EVENT));
    }
}
