//! Starts executors, each on its own thread, and joins them.
//!
//! Each thread first creates its executor, and reports the outcome. It gets its work only after all
//! have reported, so a failure leaves no executor at work.

use std::{
    any::Any,
    fmt,
    future::{Future, poll_fn},
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    rc::Rc,
    sync::{
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    task::{Context, Poll, ready},
    thread,
    time::Duration,
};

use futures_channel::oneshot;

use super::{
    RuntimeKind, epoll, file, kind, task,
    uring::{self, ProbeError},
    watchdog::Watch,
    worker::Worker,
};
use crate::threads::cpus;

/// How long an executor may take to run its first task before it is given up.
const FIRST_TURN_WAIT: Duration = Duration::from_secs(12);

/// How long an executor waits at its end, so that its last cancellations and closed files reach the
/// kernel.
const SETTLE: Duration = Duration::from_millis(2);

/// The number of running executors in this process.
static LIVE: AtomicUsize = AtomicUsize::new(0);

/// Whether each executor is pinned to a CPU.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pinning {
    /// Pins them if this start uses more than half of the CPUs that the process may use, and each
    /// executor of the process can have its own CPU. Smaller nodes are not pinned: two of them on
    /// one machine would choose the same CPUs.
    #[default]
    Automatic,
    /// Leaves the choice to the scheduler.
    Never,
}

/// The settings of executors.
#[derive(Clone, Debug)]
pub struct ExecutorConfig {
    /// The names of the threads, to which `-` and the index are appended.
    pub name: String,
    /// The runtime.
    pub runtime: RuntimeKind,
    /// See [`Pinning`].
    pub pinning: Pinning,
    /// The maximum number of connections of one executor, incoming and outgoing. It determines the
    /// size of the rings.
    pub connections_max: usize,
    /// `None`, which derives it from the connections, except in tests of a ring that overflows.
    pub(super) ring_depth: Option<usize>,
}

impl ExecutorConfig {
    /// Returns the defaults: automatic pinning, and 1,536 connections.
    pub fn new(name: impl Into<String>, runtime: RuntimeKind) -> Self {
        ExecutorConfig {
            name: name.into(),
            runtime,
            pinning: Pinning::default(),
            connections_max: uring::CONNECTIONS_DEFAULT,
            ring_depth: None,
        }
    }
}

/// What an executor knows about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExecutorContext {
    /// The index among the executors that were started together, from 0.
    pub index: usize,
    /// The number of executors that were started together.
    pub count: usize,
    /// The CPU it is pinned to, if it is.
    pub cpu: Option<usize>,
}

/// Why executors could not be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// io_uring is not available.
    #[error(transparent)]
    IoUring(#[from] ProbeError),
    /// The configuration needs more connections than a ring supports.
    #[error(
        "{0} connections per shard exceed the maximum of {max}: use more --shards, or fewer --max-connections",
        max = uring::CONNECTIONS_MAX
    )]
    TooManyConnections(usize),
    /// A thread could not be started.
    #[error("cannot start the thread {name}: {source}")]
    Thread {
        /// The thread's name.
        name: String,
        /// The system's error.
        source: io::Error,
    },
    /// An executor could not be created.
    #[error("cannot create the executor {name}: {reason}")]
    Executor {
        /// The thread's name.
        name: String,
        /// The runtime's error.
        reason: String,
    },
    /// An executor never ran its first task.
    #[error("the executor {0} does not run: the machine is overloaded, or the kernel holds it")]
    Stuck(String),
}

/// Why an executor ended without a result.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ExecutorError {
    /// A task panicked.
    #[error("the executor {executor} panicked: {message}")]
    Panicked {
        /// The executor's thread.
        executor: String,
        /// The panic's message.
        message: String,
    },
    /// The executor was given up before it ran anything.
    #[error("the executor {0} was not started")]
    NotStarted(String),
}

/// Running executors. Dropping this does not stop them.
pub struct Executors<T> {
    running: Vec<Running<T>>,
}

struct Running<T> {
    executor: String,
    thread: thread::JoinHandle<()>,
    result: oneshot::Receiver<Result<T, ExecutorError>>,
    /// Its result, once it was received.
    ended: Option<Result<T, ExecutorError>>,
}

impl<T> Executors<T> {
    /// Blocks the thread until one of them has ended: an executor that panicked cannot stop the
    /// others.
    pub fn wait_for_one(&mut self) {
        futures_lite::future::block_on(poll_fn(|context| {
            let mut ended = self.running.iter_mut().map(|running| running.poll_ended(context).is_ready());
            if ended.any(|ended| ended) || self.running.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        }));
    }

    /// Blocks the thread until all have ended. Returns their results by index.
    pub fn join(self) -> Vec<Result<T, ExecutorError>> {
        self.running.into_iter().map(|running| futures_lite::future::block_on(running.join())).collect()
    }

    /// Waits until all have ended, on any runtime. Returns their results by index.
    pub async fn finished(self) -> Vec<Result<T, ExecutorError>> {
        let mut results = Vec::with_capacity(self.running.len());
        for running in self.running {
            results.push(running.join().await);
        }
        results
    }
}

impl<T> fmt::Debug for Executors<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.running.iter().map(|running| &running.executor)).finish()
    }
}

impl<T> Running<T> {
    fn poll_ended(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.ended.is_none() {
            let result = ready!(Pin::new(&mut self.result).poll(context));
            self.ended = Some(result.unwrap_or_else(|_| Err(ExecutorError::NotStarted(self.executor.clone()))));
        }
        Poll::Ready(())
    }

    async fn join(mut self) -> Result<T, ExecutorError> {
        poll_fn(|context| self.poll_ended(context)).await;
        // The thread sends its result last, after all its descriptors are closed.
        let _ = self.thread.join();
        self.ended.unwrap_or(Err(ExecutorError::NotStarted(self.executor)))
    }
}

/// The work that is sent to an executor.
type Body<S> = (S, ExecutorContext);

/// Starts one executor for each element of `bodies`, each on its own thread. An executor runs its
/// body's future to the end. Then it drops the tasks that this has spawned, and its thread ends.
/// Returns once all executors run.
pub fn start<S, F, T>(config: &ExecutorConfig, bodies: Vec<S>) -> Result<Executors<T>, StartError>
where
    S: FnOnce(ExecutorContext) -> F + Send + 'static,
    F: Future<Output = T> + 'static,
    T: Send + 'static,
{
    if config.runtime == RuntimeKind::IoUring {
        if config.connections_max > uring::CONNECTIONS_MAX {
            return Err(StartError::TooManyConnections(config.connections_max));
        }
        uring::probe(config.connections_max)?;
    }
    let count = bodies.len();
    let cpus = choose_cpus(config.pinning, count, LIVE.load(Ordering::Relaxed), &cpus::allowed().unwrap_or_default());
    let mut started = Vec::with_capacity(count);
    for index in 0..count {
        let context = ExecutorContext { index, count, cpu: cpus.get(index).copied() };
        started.push((start_one(config, context)?, context));
    }
    let mut running = Vec::with_capacity(count);
    for (((one, go), context), body) in started.into_iter().zip(bodies) {
        // This only fails if the thread has panicked, which its result will report.
        let _ = go.send((body, context));
        running.push(one);
    }
    Ok(Executors { running })
}

/// Returns the CPU of each executor, or nothing if they are not pinned.
fn choose_cpus(pinning: Pinning, count: usize, live: usize, allowed: &[usize]) -> Vec<usize> {
    let fits = count + live <= allowed.len();
    let fills = 2 * count > allowed.len();
    match pinning {
        // The last CPUs are used, because the first one often serves the interrupts.
        Pinning::Automatic if fits && fills => allowed[allowed.len() - count..].to_vec(),
        Pinning::Automatic | Pinning::Never => Vec::new(),
    }
}

type Started<S, T> = (Running<T>, oneshot::Sender<Body<S>>);

fn start_one<S, F, T>(config: &ExecutorConfig, context: ExecutorContext) -> Result<Started<S, T>, StartError>
where
    S: FnOnce(ExecutorContext) -> F + Send + 'static,
    F: Future<Output = T> + 'static,
    T: Send + 'static,
{
    let executor = format!("{}-{}", config.name, context.index);
    let (report, reported) = mpsc::channel();
    let (go, body) = oneshot::channel();
    let (finish, result) = oneshot::channel();
    let thread = Thread { config: config.clone(), executor: executor.clone(), cpu: context.cpu };
    let thread = thread::Builder::new()
        .name(executor.clone())
        .spawn(move || {
            let result = thread.run(body, report);
            let _ = finish.send(result);
        })
        .map_err(|source| StartError::Thread { name: executor.clone(), source })?;
    let reason = match reported.recv_timeout(FIRST_TURN_WAIT) {
        Ok(StartReport::FirstTurn) => return Ok((Running { executor, thread, result, ended: None }, go)),
        Err(mpsc::RecvTimeoutError::Timeout) => return Err(StartError::Stuck(executor)),
        Ok(StartReport::Failed(reason)) => reason,
        Err(mpsc::RecvTimeoutError::Disconnected) => "its thread panicked".to_owned(),
    };
    Err(StartError::Executor { name: executor, reason })
}

enum StartReport {
    Failed(String),
    FirstTurn,
}

/// An executor's thread, before it runs.
struct Thread {
    config: ExecutorConfig,
    executor: String,
    cpu: Option<usize>,
}

impl Thread {
    fn run<S, F, T>(
        self,
        body: oneshot::Receiver<Body<S>>,
        report: mpsc::Sender<StartReport>,
    ) -> Result<T, ExecutorError>
    where
        S: FnOnce(ExecutorContext) -> F + 'static,
        F: Future<Output = T> + 'static,
        T: 'static,
    {
        let name = self.executor.clone();
        let (executor, watch) = match self.make() {
            Ok(made) => made,
            Err(error) => {
                let _ = report.send(StartReport::Failed(error.to_string()));
                return Err(ExecutorError::NotStarted(name));
            }
        };
        let _live = LiveExecutor::new();
        let watch = Rc::new(watch);
        let main = {
            let watch = Rc::clone(&watch);
            async move {
                first_turn(&watch).await;
                let _ = report.send(StartReport::FirstTurn);
                drop(report);
                let Ok((body, context)) = body.await else { return Err(ExecutorError::NotStarted(self.executor)) };
                let output = body(context).await;
                task::end_all(&self.executor).await;
                super::sleep(SETTLE).await;
                watch.end();
                Ok(output)
            }
        };
        let ended = catch_unwind(AssertUnwindSafe(|| executor.run(main)));
        // This is also needed after a panic, because the first task is then leaked with its
        // reference.
        watch.end();
        ended.unwrap_or_else(|panic| {
            Err(ExecutorError::Panicked { executor: name, message: panic_message(panic.as_ref()) })
        })
    }

    fn make(&self) -> io::Result<(Executor, Watch)> {
        kind::enter(self.config.runtime);
        let executor = match self.config.runtime {
            RuntimeKind::IoUring => Executor::IoUring(uring::Executor::make(&self.executor, &self.config)?),
            RuntimeKind::Epoll => Executor::Epoll(epoll::Executor::make()?),
        };
        task::set_worker(Worker::start(format!("{}-calls", self.executor))?);
        file::set_writer(Worker::start_small(format!("{}-log", self.executor))?);
        let watch = Watch::new(&self.executor)?;
        // All other threads are started before this, so that they are not pinned.
        if let Some(cpu) = self.cpu
            && let Err(error) = cpus::pin(cpu)
        {
            tracing::warn!(executor = self.executor, cpu, %error, "cannot pin an executor to a CPU");
        }
        Ok((executor, watch))
    }
}

enum Executor {
    IoUring(uring::Executor),
    Epoll(epoll::Executor),
}

impl Executor {
    fn run<T: 'static>(&self, future: impl Future<Output = T> + 'static) -> T {
        match self {
            Executor::IoUring(executor) => executor.run(future),
            Executor::Epoll(executor) => executor.run(future),
        }
    }
}

/// Runs in the first turn of the first task. From here on, the watchdog can wake the executor.
async fn first_turn(watch: &Watch) {
    poll_fn(|context| {
        watch.adopt(context.waker());
        Poll::Ready(())
    })
    .await;
    task::queue(watch.heartbeat());
}

struct LiveExecutor;

impl LiveExecutor {
    fn new() -> LiveExecutor {
        LIVE.fetch_add(1, Ordering::Relaxed);
        LiveExecutor
    }
}

impl Drop for LiveExecutor {
    fn drop(&mut self) {
        LIVE.fetch_sub(1, Ordering::Relaxed);
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied();
    text.map(str::to_owned)
        .or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "no message".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpus_are_taken_only_where_all_executors_fit_and_fill_most_of_them() {
        let four = [0, 2, 4, 6];
        assert_eq!(choose_cpus(Pinning::Automatic, 3, 0, &four), [2, 4, 6]);
        assert_eq!(choose_cpus(Pinning::Automatic, 3, 1, &four), [2, 4, 6]);
        assert!(choose_cpus(Pinning::Automatic, 3, 2, &four).is_empty(), "another node lives in this process");
        assert!(choose_cpus(Pinning::Automatic, 1, 0, &four).is_empty(), "a small node moves freely");
        assert!(choose_cpus(Pinning::Automatic, 5, 0, &four).is_empty());
        assert!(choose_cpus(Pinning::Never, 4, 0, &four).is_empty());
    }
}
