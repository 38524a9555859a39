//! Starts the shards of a node: each has a storage thread, and the main loop on its executor.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;

use drey_core::config::{LogLimits, Timing, TransferLimits};
use drey_core::format::FORMAT;
use drey_core::limits::{UNAPPLIED_BYTES_MAX, VOTERS_MAX};
use drey_core::log::{LogConfig, RecoveredLog, SegmentId};
use drey_core::recovery::lost_store::Positions;
use drey_core::storage_jobs::StorageWorker;
use drey_core::store::{MemoryStore, Store, StoreError};
use drey_core::{NodeId, RecoverError, Shard, ShardId, start_shard};

use super::handle::NodeHandle;
use super::shared::Shared;
use crate::config::{Config, ConnectionHandler};
use crate::error::{EndError, StartError};
use crate::files::identity::{Identity, random_u64};
use crate::files::log_files::LogDirectory;
use crate::files::positions::PositionsFile;
use crate::memory::MemoryPlan;
use crate::memory::shard_budgets::ShardBudgets;
use crate::metrics::ReadRounds;
use crate::peers::address_updates::update_own_address;
use crate::peers::cluster_id;
use crate::read_pool::ReadPool;
use crate::runtime::{self, ExecutorContext};
use crate::shard::effects::ShardEffects;
use crate::shard::handle::ShardHandle;
use crate::shard::mail::Mail;
use crate::shard::published::Published;
use crate::shard::read_batches::LocalReads;
use crate::shard::storage_jobs::StorageJobs;
use crate::shard::storage_thread::Surroundings;
use crate::shard::{main_loop, storage_thread};
use crate::store::{AnyStore, Counted, Engine, LsmOptions, without_panic};
use crate::threads::mailbox::Mailbox;

/// A shard whose storage thread runs, and whose main loop is not started yet.
pub(super) struct ReadyShard {
    views: Arc<[Arc<Published>]>,
    read_pool: std::sync::Weak<ReadPool>,
    task_pool: Arc<crate::extension::pool::Started>,
    shard: Shard,
    storage: StorageJobs,
    mailbox: Mailbox<Mail>,
    node: NodeHandle,
    log_directory: Option<LogDirectory>,
    log_config: LogConfig,
    earlier_segments: Vec<SegmentId>,
    on_connection: Option<ConnectionHandler>,
    timing: Timing,
}

/// Opens the store, and starts the storage threads of all shards and the pool of their reads.
/// Returns the shards and these threads.
pub(super) fn prepare(
    config: &Config,
    node: &NodeHandle,
    mailboxes: Vec<Mailbox<Mail>>,
    (log_directory, log): (Option<LogDirectory>, RecoveredLog),
    store_cache: usize,
) -> Result<(Vec<ReadyShard>, Vec<JoinHandle<()>>), StartError> {
    let shared = &node.shared;
    let mut shards = Vec::new();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let (pool, thread) = ReadPool::start(cores, MemoryPlan::current().running_reads(shared.identity.engine))
        .map_err(|source| StartError::Io { operation: "start the threads that read".to_owned(), source })?;
    let (task_pool, task_thread) = shared
        .task_pool
        .start()
        .map_err(|source| StartError::Io { operation: "start the threads for tasks".to_owned(), source })?;
    let (pool, task_pool, mut storage_threads) = (Arc::new(pool), Arc::new(task_pool), vec![thread, task_thread]);
    let store = match &shared.directories {
        Some(directories) => {
            let lsm = MemoryPlan::current().store_options(1);
            let lsm = LsmOptions { open_files: store_cache, reserve_bytes: config.min_free_disk, ..lsm };
            open_store(shared.identity.engine, &directories.store(), lsm)?
        }
        None => AnyStore::Memory,
    };
    let positions = match (&shared.directories, &store) {
        (None, _) | (_, AnyStore::Memory) => None,
        (Some(directories), _) => {
            Some(Arc::new(PositionsFile::open(&directories.data, log.next_epoch, shared.identity.groups)))
        }
    };
    let views: Arc<[Arc<Published>]> = (0..shared.shards).map(|_| Arc::default()).collect();
    let all_budgets = ShardBudgets::of_all(config, shared.shards, shared.identity.groups);
    for ((shard, mailbox), budgets) in (0..shared.shards).map(ShardId).zip(mailboxes).zip(all_budgets) {
        let core_config = core_config(config, shared, shard);
        let log_config = core_config.log_config();
        let worker = &shared.shipped.workers[shard.0 as usize];
        let around = Surroundings {
            mailbox: node.mailboxes[shard.0 as usize].clone(),
            pool: Arc::clone(&pool),
            published: Arc::clone(&views[shard.0 as usize]),
            metrics: Arc::clone(&shared.metrics[shard.0 as usize]),
            positions: positions.clone(),
            budget_for_changes: budgets.changes,
            budget_for_views: budgets.scan_views,
        };
        let (mut shard, storage, thread) = match &store {
            AnyStore::Lsm(store) => {
                start_storage(core_config, &log, store.handle_within(budgets.write_buffers), around)?
            }
            AnyStore::Btree(store) => start_storage(core_config, &log, store.clone(), around)?,
            AnyStore::Memory => start_storage(core_config, &log, MemoryStore::new(), around)
                .map_err(|error| memory_only(error, &shared.identity))?,
        };
        worker.get_or_init(|| storage.worker());
        shard.set_absent_founders(shared.absent_founders());
        shard.share_catch_up_memory(budgets.catch_up);
        // A leader has room for the write queues of all voters, so that their clients wait, and are not refused.
        shard.limit_backlog(budgets.backlog, UNAPPLIED_BYTES_MAX);
        storage_threads.push(thread);
        shards.push(ReadyShard {
            task_pool: Arc::clone(&task_pool),
            views: Arc::clone(&views),
            read_pool: Arc::downgrade(&pool),
            shard,
            storage,
            mailbox,
            node: node.clone(),
            log_directory: log_directory.clone(),
            log_config,
            earlier_segments: log.segments.clone(),
            on_connection: config.on_connection.clone(),
            timing: config.timing,
        });
    }
    drop(log);
    positions.map_or(Ok(()), |positions| positions.confirm())?;
    Ok((shards, storage_threads))
}

fn core_config(config: &Config, shared: &Shared, shard: ShardId) -> drey_core::Config {
    let memory = MemoryPlan::current();
    let shards_with_groups = shared.shards.min(shared.identity.groups + 1);
    drey_core::Config {
        node: NodeId(shared.identity.node),
        cluster: shared.identity.cluster(),
        epoch: shared.identity.epoch,
        shard,
        shards: shared.shards,
        groups: shared.identity.groups,
        voters_max: VOTERS_MAX,
        format: FORMAT,
        founders: if shared.identity.joined { Vec::new() } else { shared.identity.first_members() },
        timing: config.timing,
        log: LogLimits {
            segments_kept: config
                .log
                .segments_kept
                .min(memory.log_segments(shards_with_groups, config.log.segment_bytes)),
            ..config.log
        },
        transfer: TransferLimits { bytes_per_second: config.snapshot_rate, ..TransferLimits::default() },
        scrub: config.scrub,
        changes_bytes_max: config.watch_memory as usize,
    }
}

fn open_store(engine: Engine, path: &Path, lsm: LsmOptions) -> Result<AnyStore, StartError> {
    let path_text = || path.display().to_string();
    without_panic(|| AnyStore::open_with(engine, path, lsm)).flatten().map_err(|error| match error {
        StoreError::Failed(reason) => StartError::Store { path: path_text(), reason },
        error @ StoreError::Unreadable(_) => StartError::Store { path: path_text(), reason: error.to_string() },
        StoreError::Damaged(reason) => StartError::DamagedStore { path: path_text(), reason },
    })
}

/// Converts the error of a node with the engine memory. Its log may be incomplete without being
/// damaged.
fn memory_only(error: StartError, identity: &Identity) -> StartError {
    match error {
        StartError::Recover(source) => {
            StartError::MemoryOnly { name: identity.name.clone(), joined: identity.joined, source }
        }
        error => error,
    }
}

fn start_storage<S: Store<View: Sync>>(
    config: drey_core::Config,
    log: &RecoveredLog,
    store: S,
    around: Surroundings,
) -> Result<(Shard, StorageJobs, JoinHandle<()>), StartError> {
    let name = format!("drey-store-{}", config.shard);
    let seed = random_u64()?;
    let now = main_loop::now();
    let store = Counted::new(store);
    let started = without_panic(|| start_shard(config, seed, now, log, store));
    let (shard, worker): (Shard, StorageWorker<Counted<S>>) =
        started.map_err(|error| RecoverError::Damaged(error.to_string()))??;
    if let Some(positions) = around.positions.as_ref().filter(|_| Positions::are_due_at_start(log)) {
        positions.start_with(worker.positions());
    }
    let (jobs, thread) = storage_thread::start(&name, worker, around)
        .map_err(|source| StartError::Io { operation: format!("start the thread {name}"), source })?;
    Ok((shard, jobs, thread))
}

/// Returns the function that runs the main loop of a shard on its executor.
pub(super) fn run(
    ready: ReadyShard,
) -> impl FnOnce(ExecutorContext) -> Pin<Box<dyn Future<Output = Option<EndError>>>> + Send {
    move |context| {
        Box::pin(async move {
            let shard = ShardId(context.index as u32);
            let handle = ShardHandle::new(ready.node, shard, LocalReads::new(ready.views, ready.read_pool));
            // The pool ends with the last shard.
            let _task_pool = ready.task_pool;
            let mut effects = ShardEffects {
                questions: Default::default(),
                handle: Rc::clone(&handle),
                links: BTreeMap::new(),
                storage: ready.storage,
                log_directory: ready.log_directory,
                log_config: ready.log_config,
                segments: Rc::new(RefCell::new(HashMap::new())),
                earlier_segments: ready.earlier_segments,
                read_rounds: ReadRounds::default(),
                members: Default::default(),
                now_ms: 0,
            };
            effects.link(&handle.node.shared.roster.members());
            if shard.0 == 0 {
                let looking = Rc::clone(&handle);
                runtime::spawn_boxed(async move { crate::peers::successors::look_for_successors(&looking).await });
                let handle = Rc::clone(&handle);
                runtime::spawn_boxed(async move {
                    cluster_id::agree(&handle).await;
                    update_own_address(&handle).await;
                });
            }
            runtime::spawn_urgent(main_loop::take_mail(handle, ready.mailbox, ready.on_connection));
            main_loop::run(ready.shard, effects, ready.timing).await
        })
    }
}
