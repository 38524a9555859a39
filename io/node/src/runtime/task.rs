//! The tasks of an executor, which are all dropped when it ends.
//!
//! When an executor ends, glommio leaks its waiting tasks together with their sockets and files,
//! and tokio drops all tasks at once, even a log write. So each task is wrapped, and keeps its
//! waker in a list of its executor. At its end, the executor wakes all tasks, and these drop their
//! futures. Log writes are exempt: the executor waits for them.

use std::{
    cell::{Cell, RefCell},
    future::{Future, poll_fn},
    io,
    pin::Pin,
    task::{Context, Poll, Waker},
    time::Duration,
};

use pin_project_lite::pin_project;

use super::crowds::{self, Ticket};
use super::{RuntimeKind, epoll, kind, uring, worker::Worker};
use crate::threads::mailbox::reply;

/// How long an executor waits for its tasks at its end. Only a log write to a disk that does not
/// respond takes longer, and it was not acknowledged.
const END_WAIT_MAX: Duration = Duration::from_secs(2);

thread_local! {
    static TASKS: Tasks = const { Tasks::new() };
    /// Set while a task runs that has called [`make_urgent`].
    static WANTS_URGENCY: Cell<bool> = const { Cell::new(false) };
    /// The thread for [`blocking`].
    static CALLS: RefCell<Option<Worker>> = const { RefCell::new(None) };
}

pub(super) fn set_worker(worker: Worker) {
    CALLS.set(Some(worker));
}

/// The unfinished tasks of one executor.
struct Tasks {
    slots: RefCell<Vec<Slot>>,
    vacant: RefCell<Vec<usize>>,
    uncancelled: Cell<usize>,
    ending: Cell<bool>,
    /// The waker to call when the last task has finished.
    ended: RefCell<Option<Waker>>,
}

struct Slot {
    /// Counts the tasks that have used this slot, so that an old handle cannot cancel a later task.
    generation: u64,
    waker: Option<Waker>,
    cancelled: bool,
    occupied: bool,
}

impl Tasks {
    const fn new() -> Self {
        Tasks {
            slots: RefCell::new(Vec::new()),
            vacant: RefCell::new(Vec::new()),
            uncancelled: Cell::new(0),
            ending: Cell::new(false),
            ended: RefCell::new(None),
        }
    }

    fn occupy(&self) -> TaskHandle {
        let mut slots = self.slots.borrow_mut();
        let index = self.vacant.borrow_mut().pop().unwrap_or_else(|| {
            slots.push(Slot { generation: 0, waker: None, cancelled: false, occupied: false });
            slots.len() - 1
        });
        let slot = &mut slots[index];
        slot.generation += 1;
        slot.cancelled = false;
        slot.occupied = true;
        TaskHandle { index, generation: slot.generation }
    }

    fn vacate(&self, handle: TaskHandle) {
        // The waker is dropped after the borrow: dropping one may free another task.
        let waker = {
            let slot = &mut self.slots.borrow_mut()[handle.index];
            slot.occupied = false;
            slot.waker.take()
        };
        drop(waker);
        self.vacant.borrow_mut().push(handle.index);
        self.wake_if_ended();
    }

    /// Returns whether the task must end. Otherwise saves its waker.
    fn is_cancelled(&self, handle: TaskHandle, context: &Context<'_>) -> bool {
        if self.ending.get() {
            return true;
        }
        let slot = &mut self.slots.borrow_mut()[handle.index];
        if slot.waker.is_none() {
            slot.waker = Some(context.waker().clone());
        }
        slot.cancelled
    }

    fn is_empty(&self) -> bool {
        self.uncancelled.get() == 0 && self.slots.borrow().len() == self.vacant.borrow().len()
    }

    fn wake_if_ended(&self) {
        if self.ending.get()
            && self.is_empty()
            && let Some(waker) = self.ended.borrow_mut().take()
        {
            waker.wake();
        }
    }
}

/// Identifies a spawned task. Dropping the handle does not stop the task.
#[derive(Clone, Copy, Debug)]
pub struct TaskHandle {
    index: usize,
    generation: u64,
}

impl TaskHandle {
    /// Drops the task's future when the task runs next. Does nothing if the task has finished. Must
    /// be called on the task's own executor.
    pub fn cancel(self) {
        let waker = TASKS.with(|tasks| {
            let mut slots = tasks.slots.borrow_mut();
            let slot = slots.get_mut(self.index)?;
            if slot.generation != self.generation || !slot.occupied {
                return None;
            }
            slot.cancelled = true;
            slot.waker.clone()
        });
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

pin_project! {
    struct Task<F> {
        handle: TaskHandle,
        is_urgent: bool,
        ticket: Ticket,
        // `None` once finished or cancelled, so that the future's values are dropped at once, and
        // not only when the task is freed.
        #[pin]
        future: Option<F>,
    }

    impl<F> PinnedDrop for Task<F> {
        fn drop(this: Pin<&mut Self>) {
            let handle = this.handle;
            this.project().future.set(None);
            // After a panic, the list may already be gone. Then nothing counts the tasks any more.
            let _ = TASKS.try_with(|tasks| tasks.vacate(handle));
        }
    }
}

impl<F: Future<Output = ()>> Future for Task<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        super::watchdog::note_progress();
        let mut this = self.project();
        let handle = *this.handle;
        let cancelled = TASKS.with(|tasks| tasks.is_cancelled(handle, context));
        if !*this.is_urgent && !cancelled && !this.ticket.admits(context.waker()) {
            return Poll::Pending;
        }
        let done = match this.future.as_mut().as_pin_mut() {
            Some(future) if !cancelled => future.poll(context).is_ready(),
            _ => true,
        };
        *this.is_urgent |= WANTS_URGENCY.take();
        if done {
            this.future.set(None);
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}

pub(super) fn queue(future: impl Future<Output = ()> + 'static) {
    match kind::current() {
        RuntimeKind::IoUring => uring::queue(future),
        RuntimeKind::Epoll => epoll::queue(future),
    }
}

/// Queues a task on this executor, behind those that are ready. It runs until it finishes, its
/// handle cancels it, or the executor ends. Panics outside of an executor.
pub fn spawn(future: impl Future<Output = ()> + 'static) -> TaskHandle {
    let handle = TASKS.with(Tasks::occupy);
    queue(Task { handle, is_urgent: false, ticket: Ticket::default(), future: Some(future) });
    handle
}

/// Like [`spawn_boxed`], for a task that does not wait for [a crowd](super::crowds) of others.
pub(crate) fn spawn_urgent(future: impl Future<Output = ()> + 'static) -> TaskHandle {
    let handle = TASKS.with(Tasks::occupy);
    let future: Pin<Box<dyn Future<Output = ()>>> = Box::pin(future);
    queue(Task { handle, is_urgent: true, ticket: Ticket::default(), future: Some(future) });
    handle
}

/// Makes the running task [urgent](spawn_urgent) from now on.
pub(crate) fn make_urgent() {
    WANTS_URGENCY.set(true);
}

/// Like [`spawn`], for a task that serves no read and no write. [`spawn`] compiles the task code of
/// both runtimes again for each type of future. Here, all share one copy, at the cost of an
/// allocation and of a dynamic call for each poll.
pub fn spawn_boxed(future: impl Future<Output = ()> + 'static) -> TaskHandle {
    // This is not generic, so other crates do not compile the task code either.
    #[inline(never)]
    fn spawn_dynamic(future: Pin<Box<dyn Future<Output = ()>>>) -> TaskHandle {
        spawn(future)
    }
    spawn_dynamic(Box::pin(future))
}

/// Like [`spawn`], for a task that must finish. It cannot be cancelled, and the executor waits for
/// it before it ends.
pub fn spawn_uncancelled(future: impl Future<Output = ()> + 'static) {
    struct Uncancelled;
    impl Drop for Uncancelled {
        fn drop(&mut self) {
            let _ = TASKS.try_with(|tasks| {
                tasks.uncancelled.set(tasks.uncancelled.get() - 1);
                tasks.wake_if_ended();
            });
        }
    }
    TASKS.with(|tasks| tasks.uncancelled.set(tasks.uncancelled.get() + 1));
    let counted = Uncancelled;
    queue(async move {
        future.await;
        drop(counted);
    });
}

/// Runs `work` on this executor's thread for blocking calls, one call at a time. The executor
/// continues meanwhile. A panic in `work` is returned as an error. Dropping the future does not
/// cancel `work`, and the executor waits for it before it ends.
pub async fn blocking<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> io::Result<R> {
    let returned = CALLS.with_borrow(|calls| calls.as_ref().expect("only on an executor").run(work));
    let (sender, result) = reply();
    // All callers share one type of task.
    let forward: Pin<Box<dyn Future<Output = ()>>> = Box::pin(async move {
        // The caller may no longer wait.
        let _ = sender.send(returned.await);
    });
    spawn_uncancelled(forward);
    result.await.and_then(|returned| returned).map_err(|_| io::Error::other("a blocking call panicked"))
}

/// Lets all other ready tasks run first. This is not a way to wait: a task that wakes itself in a
/// loop keeps a core busy.
pub async fn yield_now() {
    futures_lite::future::yield_now().await;
}

/// Drops all tasks of this executor except those that cannot be cancelled, and waits for these.
pub(super) async fn end_all(executor: &str) {
    let wakers: Vec<Waker> = TASKS.with(|tasks| {
        tasks.ending.set(true);
        tasks.slots.borrow().iter().filter_map(|slot| slot.waker.clone()).collect()
    });
    wakers.into_iter().for_each(Waker::wake);
    crowds::end_line();
    let all_ended = poll_fn(|context| {
        TASKS.with(|tasks| {
            if tasks.is_empty() {
                return Poll::Ready(true);
            }
            *tasks.ended.borrow_mut() = Some(context.waker().clone());
            Poll::Pending
        })
    });
    let timed_out = async {
        super::sleep(END_WAIT_MAX).await;
        false
    };
    if !futures_lite::future::or(all_ended, timed_out).await {
        tracing::error!(executor, "log writes do not complete: stopping without them");
    }
}
