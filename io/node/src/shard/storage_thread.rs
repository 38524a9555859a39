//! The thread of a shard's store, so that the executor never waits for a disk.
//!
//! Core decides the order of the jobs. All jobs that are completed while the executor is busy are reported in
//! one message, because waking the executor costs more than a small job. The thread publishes a
//! view after each job that changes the state, and leaves all long reads to the [`ReadPool`].

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use drey_core::GroupId;
use drey_core::budget::Budget;
use drey_core::recovery::lost_store::Positions;
use drey_core::scheduler::storage::{StorageRequest, StorageSchedule};
use drey_core::shipping::Base;
use drey_core::storage_jobs::long_jobs::Pause;
use drey_core::storage_jobs::{StorageDone, StorageJob, StorageWorker};
use drey_core::store::{Store, StoreError};

use super::copies::Copies;
use super::mail::Mail;
use super::published::Published;
use super::reads::Reads;
use super::storage_jobs::{InlineWorker, StorageJobs, Stored};
use crate::files::positions::PositionsFile;
use crate::memory::is_memory_tight;
use crate::metrics::ExecutorMetrics;
use crate::read_pool::{ClientId, Job, Lane, ReadPool};
use crate::runtime;
use crate::store::without_panic;
use crate::threads;
use crate::threads::mailbox::Sender;

/// The maximum number of completed jobs in one message.
const DONE_PER_MESSAGE_MAX: usize = 64;
/// How often the store can do work that is due by time.
const MAINTAIN_EVERY_MS: u64 = 5_000;
/// How often the view of a shard without writes is renewed. It keeps the engine from freeing what
/// other shards replace.
const RENEW_EVERY_MS: u64 = 50;
/// How often the thread looks at the resident memory, while it keeps large writes that it could forget.
const CHECK_MEMORY_EVERY_MS: u64 = 50;
/// The estimated time of a job up to which a read may have to wait for its end.
const PAUSE_US_MAX: usize = 100;
/// How often a long job asks a busy store again, and how often the thread beside it looks for its end.
const PAUSED_WAIT: Duration = Duration::from_millis(1);
/// How long keys are fetched for writes after the applier has waited for the disk.
const PREFETCH_FOR_MS: u64 = 1_000;

/// All shards share the memory of the process, so they take turns to apply large entries.
static LARGE_ENTRIES: LazyLock<Arc<Mutex<()>>> = LazyLock::new(Arc::default);

/// The parts of a node that a storage thread works with.
pub(crate) struct Surroundings {
    /// The mailbox of its shard.
    pub mailbox: Sender<Mail>,
    pub pool: Arc<ReadPool>,
    /// The place of its view.
    pub published: Arc<Published>,
    pub metrics: Arc<ExecutorMetrics>,
    pub positions: Option<Arc<PositionsFile>>,
    /// The memory that the views of its scans may keep.
    pub budget_for_views: Budget,
    /// The memory for the recent changes that watchers read.
    pub budget_for_changes: Budget,
}

/// Starts the thread. When its [`StorageJobs`] are dropped, the thread syncs the store and ends.
pub(crate) fn start<S: Store<View: Sync>>(
    name: &str,
    worker: StorageWorker<S>,
    node: Surroundings,
) -> std::io::Result<(StorageJobs, JoinHandle<()>)> {
    let worker = worker.with_lock_for_large_entries(Arc::clone(&LARGE_ENTRIES));
    let worker = worker.with_changes_budget(node.budget_for_changes.clone());
    let reader = worker.new_reader().with_budget_for_views(node.budget_for_views.clone());
    let reads = Reads::new(reader, Arc::clone(&node.pool), node.mailbox.clone());
    let copies = Copies::new(Arc::clone(&node.pool));
    let storage = Arc::new(Storage { worker: Mutex::new(worker), prefetch_until_ms: AtomicU64::default(), node });
    let (sender, channel) = mpsc::channel();
    let of_shard = StorageJobs::new(Arc::clone(&storage) as _, sender, reads, copies);
    let thread =
        threads::spawn(name, move || storage.serve(Requests { channel, schedule: StorageSchedule::default() }))?;
    Ok((of_shard, thread))
}

struct Requests {
    channel: Receiver<StorageRequest>,
    schedule: StorageSchedule,
}

impl Requests {
    /// Returns the next request that may run. Waits for at most one new request.
    fn wait(&mut self, time: Duration) -> Result<StorageRequest, RecvTimeoutError> {
        if let Some(next) = self.schedule.begin_next() {
            return Ok(next);
        }
        self.schedule.extend([self.channel.recv_timeout(time)?]);
        self.schedule.begin_next().ok_or(RecvTimeoutError::Timeout)
    }

    /// Returns whether the job was slow.
    fn end(&mut self, group: Option<GroupId>, began_ms: u64) -> bool {
        self.schedule.extend(self.channel.try_iter());
        self.schedule.end(group, began_ms..runtime::now().mono_ms)
    }
}

/// The state that the thread shares with its shard.
struct Storage<S: Store> {
    /// The shard never waits for this lock.
    worker: Mutex<StorageWorker<S>>,
    prefetch_until_ms: AtomicU64,
    node: Surroundings,
}

impl<S: Store<View: Sync>> Storage<S> {
    fn maintain(&self) -> Result<(), StoreError> {
        let mut worker = self.worker();
        let (store, changes_bytes) = worker.memory();
        self.node.metrics.memory.report_store(store, changes_bytes);
        worker.maintain()
    }

    /// Forgets the large writes that no watcher reads, if other work needs their memory. Returns when to look again.
    fn check_memory(&self) -> Option<u64> {
        let mut worker = self.worker();
        if worker.has_unused_changes() && is_memory_tight() {
            worker.release_unused_changes();
        }
        worker.has_unused_changes().then(|| runtime::now().mono_ms + CHECK_MEMORY_EVERY_MS)
    }

    fn serve(&self, mut requests: Requests) {
        // All shards maintain at the same time, because an engine may need all their views closed.
        let next_maintenance_ms = || (runtime::now().mono_ms + 1).next_multiple_of(MAINTAIN_EVERY_MS);
        let mut maintain_at_ms = next_maintenance_ms();
        let mut check_at_ms = None;
        loop {
            let now_ms = runtime::now().mono_ms;
            if check_at_ms.is_some_and(|at_ms| now_ms >= at_ms) {
                check_at_ms = self.check_memory();
            }
            let left_ms = maintain_at_ms.checked_sub(now_ms).filter(|left_ms| *left_ms > 0);
            let left_ms =
                left_ms.map(|left_ms| if check_at_ms.is_some() { left_ms.min(CHECK_MEMORY_EVERY_MS) } else { left_ms });
            let left_ms =
                left_ms.map(|left_ms| if self.node.published.exists() { left_ms.min(RENEW_EVERY_MS) } else { left_ms });
            let is_heard = match left_ms.map(|left_ms| requests.wait(Duration::from_millis(left_ms))) {
                Some(Ok(first)) => self.answer(first, &mut requests, DONE_PER_MESSAGE_MAX),
                Some(Err(RecvTimeoutError::Disconnected)) => break,
                Some(Err(RecvTimeoutError::Timeout)) => {
                    // With the lock, the shard cannot publish a newer view meanwhile.
                    let worker = self.worker();
                    self.node.published.renew(|| without_panic(|| worker.view()).ok()?);
                    continue;
                }
                None => {
                    self.node.published.withdraw();
                    let failure = without_panic(|| self.maintain()).flatten().err();
                    maintain_at_ms = next_maintenance_ms();
                    check_at_ms = self.check_memory();
                    failure.is_none_or(|error| self.report(Stored::Jobs(vec![StorageDone::Failed(error)], 0)))
                }
            };
            if !is_heard {
                break;
            }
        }
        self.node.published.withdraw();
        // The next start is faster with a synced store, because it applies fewer entries of the
        // log.
        let persisted = without_panic(|| self.worker().persist_all()).unwrap_or_else(StorageDone::Failed);
        if let StorageDone::Failed(error) = self.keep_positions(persisted) {
            tracing::warn!(%error, "cannot sync the store at shutdown");
        }
    }

    /// Does at most so many of the requests that wait. Returns whether the shard still listens.
    fn answer(&self, first: StorageRequest, requests: &mut Requests, count_max: usize) -> bool {
        let mut finished = Vec::new();
        let mut count = 0;
        let mut next = Some(first);
        while let Some(StorageRequest::Job(job)) = next {
            let group = job.group();
            let began_ms = runtime::now().mono_ms;
            finished.extend(self.run(job));
            count += 1;
            // After a slow job, the next one may be slow, too. So no result waits for it.
            let is_last = requests.end(group, began_ms) || count == count_max;
            next = if is_last { None } else { requests.schedule.begin_next() };
        }
        if count > 0 && !self.report(Stored::Jobs(finished, count)) {
            return false;
        }
        match next {
            Some(StorageRequest::LongJob(job)) => return self.run_long(job, requests),
            // The lock lasts until the report, so that no later batch is reported before the view.
            Some(StorageRequest::Publish) => return self.report(self.publish(&self.worker())),
            // The job that applies the entry meets the same panic, and reports it.
            Some(StorageRequest::Prepare(entry)) => _ = without_panic(|| self.worker().prepare(entry)),
            Some(StorageRequest::Seek(ticket, start)) => self.worker().seek_snapshot(ticket, start),
            Some(StorageRequest::Job(_)) | None => {}
        }
        true
    }

    /// Does a long job, and reports it. Meanwhile, a second thread answers the requests that need not wait for
    /// its end. Returns whether the shard still listens.
    fn run_long(&self, job: StorageJob, requests: &mut Requests) -> bool {
        let group = job.group();
        let began = Instant::now();
        let began_ms = runtime::now().mono_ms;
        let is_running = AtomicBool::new(true);
        let overtake = || {
            // Many such jobs are short after all, and then this thread ends at once.
            thread::park_timeout(PAUSED_WAIT);
            while is_running.load(Ordering::Relaxed) {
                match requests.wait(PAUSED_WAIT) {
                    // If the shard has ended, the long job's report finds that out.
                    Ok(next) => _ = self.answer(next, requests, 1),
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => return,
                }
            }
        };
        let done = thread::scope(|scope| {
            // If no thread can be started, the others wait.
            let mut second = thread::Builder::new().name("drey-overtake".to_owned()).spawn_scoped(scope, overtake).ok();
            let mut pause = |why| match why {
                Pause::Step => {}
                Pause::Wait => thread::sleep(PAUSED_WAIT),
                Pause::Last => {
                    is_running.store(false, Ordering::Relaxed);
                    if let Some(second) = second.take() {
                        second.thread().unpark();
                        second.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
                    }
                }
            };
            let done = without_panic(|| {
                let done = StorageWorker::perform_long(&self.worker, job, &mut pause);
                self.renew_view(&self.worker(), done)
            });
            // A job that fails has no last pause.
            pause(Pause::Last);
            done
        });
        requests.end(group, began_ms);
        self.report(Stored::Jobs(vec![self.finish(done, began)], 1))
    }

    fn publish(&self, worker: &StorageWorker<S>) -> Stored {
        let failed = || StoreError::Failed("an earlier job has failed".to_owned());
        let published = without_panic(|| worker.view().map(|view| self.node.published.publish(view)));
        match published.and_then(|published| published.ok_or_else(failed)) {
            Ok(latest) => Stored::View(latest),
            Err(error) => Stored::Jobs(vec![StorageDone::Failed(error)], 1),
        }
    }

    fn report(&self, stored: Stored) -> bool {
        self.node.mailbox.send_blocking(Mail::Stored(stored)).is_ok()
    }

    /// Returns the result of a job, unless the pool will report it.
    fn run(&self, job: StorageJob) -> Option<StorageDone> {
        let began = Instant::now();
        let done = without_panic(|| {
            let mut worker = self.worker();
            if let Some(read) = worker.background_read(&job) {
                let mailbox = self.node.mailbox.clone();
                let finish = move || {
                    let done = without_panic(|| read.perform()).unwrap_or_else(StorageDone::Failed);
                    // A closed mailbox means that the node is stopping.
                    let _ = mailbox.send_blocking(Mail::Stored(Stored::Jobs(vec![done], 0)));
                };
                self.node.pool.submit([(Lane::Background, ClientId::default(), Box::new(finish) as Job)]);
                return None;
            }
            let waits = worker.store().waits_for_disk();
            let is_short = worker.store().writes_at_once() && job.cost_us().is_some_and(|us| us <= PAUSE_US_MAX);
            let paused = is_short.then(|| self.node.published.pause()).flatten();
            let done = worker.perform(job);
            if worker.store().waits_for_disk() > waits {
                self.prefetch_until_ms.store(runtime::now().mono_ms + PREFETCH_FOR_MS, Ordering::Relaxed);
            }
            let Some(paused) = paused else { return Some(self.renew_view(&worker, done)) };
            if let Some(view) = worker.view() {
                self.node.published.resume(paused, view);
            }
            Some(done)
        });
        Some(self.keep_positions(self.finish(done.transpose()?, began)))
    }

    /// Publishes the effects of a job, before the shard learns of them.
    fn renew_view(&self, worker: &StorageWorker<S>, done: StorageDone) -> StorageDone {
        if done.outdates_views() {
            self.node.published.renew(|| worker.view());
        }
        done
    }

    /// Measures a job that has applied entries. A panic of the store is returned as a failure,
    /// which ends the shard. A leader that only waited for its store would block its groups.
    fn finish(&self, done: Result<StorageDone, StoreError>, began: Instant) -> StorageDone {
        if let Ok(StorageDone::Applied { .. }) = done {
            self.node.metrics.applies.record(began.elapsed());
        }
        done.unwrap_or_else(StorageDone::Failed)
    }

    /// Updates the file of positions before the job is reported as done, because the log may be
    /// truncated after that.
    fn keep_positions(&self, done: StorageDone) -> StorageDone {
        let Some(file) = &self.node.positions else { return done };
        match &done {
            StorageDone::Persisted { applied } => file.persisted(applied),
            StorageDone::SnapshotInstalled { group, meta, .. } => file.persisted(&[(*group, meta.index)]),
            _ => {}
        }
        match Positions::are_due_after(&done).then(|| file.update(self.worker().positions())) {
            Some(Err(error)) => StorageDone::Failed(StoreError::Failed(error.to_string())),
            _ => done,
        }
    }

    /// After a panic in the middle of a change, the worker itself refuses all jobs.
    fn worker(&self) -> MutexGuard<'_, StorageWorker<S>> {
        self.worker.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S: Store<View: Sync>> InlineWorker for Storage<S> {
    fn run_inline(&self, job: StorageJob) -> Result<StorageDone, StorageJob> {
        let Ok(mut worker) = self.worker.try_lock() else { return Err(job) };
        let began = Instant::now();
        let done = match without_panic(|| worker.perform_inline(job).map(|done| self.renew_view(&worker, done))) {
            Ok(done) => Ok(done?),
            Err(panic) => Err(panic),
        };
        Ok(self.finish(done, began))
    }

    fn published(&self) -> &Published {
        &self.node.published
    }

    fn wants_prefetch(&self, now_ms: u64) -> bool {
        now_ms < self.prefetch_until_ms.load(Ordering::Relaxed)
    }

    fn base(&self, group: GroupId) -> Option<Base> {
        let Base { position, mut next_part } = without_panic(|| self.worker().base(group)).ok()??;
        Some(Base { position, next_part: Box::new(move |bytes_max| without_panic(|| next_part(bytes_max))?) })
    }
}
