//! The wakers of an executor's tasks.
//!
//! glommio only notices a wake from another thread in its own reactor, and does not tell whether a
//! task is runnable. So each task gets a waker from here, which passes wakes on to glommio's.

use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};

use pin_project_lite::pin_project;
use rustix::event::{EventfdFlags, eventfd};

thread_local! {
    static TASKS: RefCell<Option<Tasks>> = const { RefCell::new(None) };
    /// The number of wakes and new tasks since [`take_woken`].
    static WOKEN: Cell<usize> = const { Cell::new(0) };
}

struct Tasks {
    /// glommio's waker of the task in each slot, once it has run.
    slots: Vec<Option<Waker>>,
    /// The vacant slots. They keep their wakers: a late wake of the next task does no harm.
    vacant: Vec<(usize, Waker)>,
    remote: Arc<Remote>,
}

/// The wakes from other threads.
struct Remote {
    woken: Mutex<Vec<Arc<SlotWaker>>>,
    /// Whether the executor sleeps, or is about to, and nobody has written to `event` yet.
    needs_event: AtomicBool,
    event: OwnedFd,
}

struct SlotWaker {
    slot: usize,
    /// A waker can outlive its executor, and must not keep its descriptor open.
    remote: Weak<Remote>,
    is_listed: AtomicBool,
}

impl Wake for SlotWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let wake_here = |tasks: &RefCell<Option<Tasks>>| {
            let tasks = tasks.borrow();
            let own = tasks.as_ref().filter(|tasks| Arc::as_ptr(&tasks.remote) == self.remote.as_ptr());
            own.map(|tasks| tasks.wake(self.slot)).is_some()
        };
        if TASKS.try_with(wake_here).unwrap_or(false) {
            return;
        }
        let Some(remote) = self.remote.upgrade().filter(|_| !self.is_listed.swap(true, SeqCst)) else { return };
        remote.woken().push(Arc::clone(self));
        if remote.needs_event.swap(false, SeqCst) {
            // The counter cannot overflow, since the executor resets it.
            let _ = rustix::io::write(&remote.event, &1_u64.to_ne_bytes());
        }
    }
}

impl Tasks {
    fn wake(&self, slot: usize) {
        if let Some(waker) = &self.slots[slot] {
            WOKEN.set(WOKEN.get() + 1);
            waker.wake_by_ref();
        }
    }
}

impl Remote {
    fn woken(&self) -> MutexGuard<'_, Vec<Arc<SlotWaker>>> {
        self.woken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Prepares this thread for tasks. Returns a descriptor that becomes readable when another thread
/// wakes one during a sleep. It is open until [`stop`].
pub(super) fn start() -> io::Result<RawFd> {
    let event = eventfd(0, EventfdFlags::CLOEXEC)?;
    let descriptor = event.as_raw_fd();
    let remote = Arc::new(Remote { woken: Mutex::default(), needs_event: AtomicBool::new(false), event });
    TASKS.set(Some(Tasks { slots: Vec::new(), vacant: Vec::new(), remote }));
    Ok(descriptor)
}

/// Ends all wakes on this thread.
pub(super) fn stop() {
    drop(TASKS.take());
}

fn with_tasks<T>(act: impl FnOnce(&Tasks) -> T) -> T {
    TASKS.with_borrow(|tasks| act(tasks.as_ref().expect("only on an executor")))
}

/// Passes on the wakes of other threads. Returns about how many tasks became runnable since the
/// last call, and 0 only if none did.
pub(super) fn take_woken() -> usize {
    with_tasks(|tasks| {
        let woken = std::mem::take(&mut *tasks.remote.woken());
        for waker in woken {
            waker.is_listed.store(false, SeqCst);
            tasks.wake(waker.slot);
        }
    });
    WOKEN.take()
}

/// Calls `sleep`, unless another thread has woken a task. From now on, that writes to the descriptor.
pub(super) fn sleep_unless_woken(sleep: impl FnOnce()) {
    let is_idle = with_tasks(|tasks| {
        tasks.remote.needs_event.store(true, SeqCst);
        tasks.remote.woken().is_empty()
    });
    if is_idle {
        sleep();
    }
    with_tasks(|tasks| tasks.remote.needs_event.store(false, SeqCst));
}

/// The slot of a task, which it has until it is dropped.
struct Slot {
    index: usize,
    waker: Option<Waker>,
    has_run: bool,
}

impl Drop for Slot {
    fn drop(&mut self) {
        // glommio's waker is dropped after the borrow, because that may free a task.
        let _former = TASKS.try_with(|tasks| {
            let mut tasks = tasks.borrow_mut();
            let tasks = tasks.as_mut()?;
            tasks.vacant.push((self.index, self.waker.take()?));
            tasks.slots[self.index].take()
        });
    }
}

pin_project! {
    /// A task that any thread can wake. It counts as woken when it is created.
    pub(super) struct Wakeable<F> {
        #[pin]
        future: F,
        slot: Slot,
    }
}

impl<F> Wakeable<F> {
    #[inline(always)]
    pub(super) fn new(future: F) -> Wakeable<F> {
        Wakeable { slot: occupy(), future }
    }
}

fn occupy() -> Slot {
    WOKEN.set(WOKEN.get() + 1);
    let (index, waker) = TASKS.with_borrow_mut(|tasks| {
        let tasks = tasks.as_mut().expect("only on an executor");
        tasks.vacant.pop().unwrap_or_else(|| {
            let (slot, remote) = (tasks.slots.len(), Arc::downgrade(&tasks.remote));
            tasks.slots.push(None);
            (slot, Arc::new(SlotWaker { slot, remote, is_listed: AtomicBool::new(false) }).into())
        })
    });
    Slot { index, waker: Some(waker), has_run: false }
}

impl Slot {
    fn waker(&mut self, of_glommio: &Waker) -> &Waker {
        if !std::mem::replace(&mut self.has_run, true) {
            let waker = of_glommio.clone();
            TASKS.with_borrow_mut(|tasks| tasks.as_mut().expect("only on an executor").slots[self.index] = Some(waker));
        }
        self.waker.as_ref().expect("taken only when it is dropped")
    }
}

impl<F: Future> Future for Wakeable<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        this.future.poll(&mut Context::from_waker(this.slot.waker(context.waker())))
    }
}
