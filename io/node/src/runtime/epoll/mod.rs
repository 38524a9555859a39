//! Executors on tokio's runtime for one thread, for machines that forbid io_uring. It uses epoll on
//! Linux, and kqueue or similar on other systems.

mod net;

use std::{
    any::Any,
    cell::RefCell,
    future::Future,
    io,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures_channel::oneshot;
use pin_project_lite::pin_project;
use tokio::{
    runtime::{Builder, LocalOptions, LocalRuntime},
    time::Instant,
};

pub(super) use net::{Socket, connect};

/// The time limit for ending the runtime. It has no threads of its own that could block.
const SHUTDOWN_MAX: Duration = Duration::from_secs(1);

type Panic = Box<dyn Any + Send>;

thread_local! {
    /// Gets the first panic of a task. `None` after that, and then no task runs any more.
    static PANICKED: RefCell<Option<oneshot::Sender<Panic>>> = const { RefCell::new(None) };
}

/// A timer that completes at the first whole millisecond after its time.
#[derive(Debug)]
pub(super) struct Timer {
    sleep: Pin<Box<tokio::time::Sleep>>,
}

impl Timer {
    pub(super) fn new(duration: Duration) -> Timer {
        Timer { sleep: Box::pin(tokio::time::sleep(duration)) }
    }

    pub(super) fn reset(&mut self, duration: Duration) {
        match Instant::now().checked_add(duration) {
            Some(deadline) => self.sleep.as_mut().reset(deadline),
            // The timer practically never completes.
            None => *self = Timer::new(duration),
        }
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        self.sleep.as_mut().poll(context)
    }
}

/// One executor. Belongs to the thread that made it.
#[derive(Debug)]
pub(super) struct Executor {
    runtime: Option<LocalRuntime>,
}

impl Executor {
    pub(super) fn make() -> io::Result<Executor> {
        let runtime = Builder::new_current_thread().enable_io().enable_time().build_local(LocalOptions::default())?;
        Ok(Executor { runtime: Some(runtime) })
    }

    /// Runs a future to the end. If a task panics, panics with the same message.
    pub(super) fn run<T: 'static>(&self, future: impl Future<Output = T> + 'static) -> T {
        let runtime = self.runtime.as_ref().expect("taken only when it is dropped");
        let (panicked, panic) = oneshot::channel();
        PANICKED.set(Some(panicked));
        // tokio polls the future of `block_on` out of turn. So this future runs as a task like all
        // others.
        let (finish, output) = oneshot::channel();
        let task = async move { drop(finish.send(future.await)) };
        runtime.block_on(async {
            queue(task);
            let panicked = async {
                match panic.await {
                    Ok(panic) => resume_unwind(panic),
                    Err(oneshot::Canceled) => std::future::pending().await,
                }
            };
            let output = async { output.await.expect("a task ends or panics") };
            futures_lite::future::or(panicked, output).await
        })
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(SHUTDOWN_MAX);
        }
    }
}

pin_project! {
    /// A task whose panic ends the executor. tokio would continue without the task.
    struct PanicGuard<F> {
        #[pin]
        future: F,
    }
}

impl<F: Future<Output = ()>> Future for PanicGuard<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if PANICKED.with_borrow(Option::is_none) {
            return Poll::Pending;
        }
        let future = self.project().future;
        catch_unwind(AssertUnwindSafe(|| future.poll(context))).unwrap_or_else(|panic| {
            if let Some(panicked) = PANICKED.take() {
                // This only fails if the executor has ended.
                let _ = panicked.send(panic);
            }
            Poll::Pending
        })
    }
}

/// Queues a task behind those that are ready now.
pub(super) fn queue(future: impl Future<Output = ()> + 'static) {
    drop(tokio::task::spawn_local(PanicGuard { future }));
}
