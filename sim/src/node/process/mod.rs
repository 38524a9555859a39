//! A node's running process: its shards, driven by core's own `turn`, and the effects that they
//! have asked for and that are not complete yet.

mod checks;
pub mod effects;
mod inspection;
mod jobs;
mod messages;
mod pending;
mod proposals;
mod read_batches;
mod reads;
mod shipping;
mod spool;
mod status;
mod storage_threads;
mod tasks;

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

use drey_core::config::{Config, LiveSettings};
use drey_core::format::FORMAT;
use drey_core::log::SegmentId;
use drey_core::placement::shard_of;
use drey_core::scheduler::storage::StorageRequest;
use drey_core::storage_jobs::{StorageDone, StorageJob, StorageWorker};
use drey_core::wire::known_peers::KnownPeers;
use drey_core::wire::route::check_every_ms;
use drey_core::{DiskSpace, GroupId, Inbox, Input, NodeId, Output, RequestId, Shard, turn};

use crate::checkers::Violation;
use crate::driver::Net;
use crate::faults::Fault;
use crate::faults::disk_space::{AMPLE, is_full};
use crate::faults::network::CLIENTS;
use crate::node::disk::Disk;
use crate::node::links::Links;
use crate::node::process::effects::EffectRunner;
use crate::node::store::SharedStore;
use crate::node::{Clock, CrashKind, PlannedCrash};
use crate::plan::{Plan, StoragePlan};
use crate::rng::Rng;
use crate::timeline::describe;
use crate::trace::fingerprint::InputFingerprint;
use crate::world::TICK_MS;
use crate::world::shared::Shared;
use reads::{KeepingReads, Reads};
use status::StatusRequest;

pub use pending::{Completion, Pending};
pub(crate) use shipping::LedReplica;

/// The most rounds of turns within one tick. A disk without latency must not stop time.
const ROUNDS_MAX: usize = 6;

/// How long to wait before a segment is tried again that could not be created.
pub const PREPARE_RETRY_MS: u64 = 500;

/// The first request id of the requests that a node makes for itself.
const SUBMITTED: u64 = 1 << 62;
const SUBMIT_TIMEOUT_MS: u64 = 2_000;

/// A shard and its storage thread.
pub struct Running {
    shard: Shard,
    inbox: Inbox,
    worker: Arc<Mutex<StorageWorker<SharedStore>>>,
    threads: storage_threads::Threads,
    reads: Reads,
    spool: spool::Spool,
    /// No read of the store begins before this time.
    stalled_until_ms: u64,
    /// The jobs that an [`EffectRunner`] has started by itself. Each joins the schedule at its [`Completion::Job`].
    pub jobs: VecDeque<StorageJob>,
    /// When the storage thread can begin its next job.
    pub busy_until_ms: u64,
    last_turn_ms: u64,
    /// When the shard was last told that a log write is synced.
    synced_ms: u64,
}

impl Running {
    fn worker(&self) -> MutexGuard<'_, StorageWorker<SharedStore>> {
        self.worker.try_lock().expect("a run has one thread, which borrows the worker once")
    }
}

/// A process.
pub struct Process {
    host: usize,
    node: NodeId,
    config: Config,
    storage: StoragePlan,
    hand_over_every_ms: u64,
    /// States are compared at indexes that are multiples of this.
    compare_every: u64,
    false_reports_every_ms: u64,
    rng: Rng,
    /// The process's clocks.
    pub clock: Clock,
    shards: Vec<Running>,
    links: Links,
    pending: Pending,
    tasks: tasks::Tasks,
    batches: read_batches::Batches,
    told: proposals::Told,
    /// Requests of clients that are not answered, with their deadlines.
    unanswered: BTreeMap<RequestId, u64>,
    /// Requests that all shards answer together.
    joining_shared_ms: u64,
    statuses: Vec<StatusRequest>,
    /// The number of requests that it has made for itself.
    submitted: u64,
    replies: Vec<u8>,
    earlier_epochs: Vec<SegmentId>,
    carried: usize,
    /// How it will end.
    pub doom: Option<PlannedCrash>,
    /// When its disk has hung for long enough, and how it ends then.
    stall: Option<(u64, CrashKind)>,
    /// How it ended.
    pub died: Option<CrashKind>,
    /// A sync of its log or a call of its store failed.
    disk_failed: bool,
    /// No log write is synced before this time.
    pub disk_hangs_until_ms: u64,
    /// It is suspended until this time.
    pub paused_until_ms: u64,
    /// The time and the kind of its latest output, apart from heartbeats.
    pub last_work: (u64, &'static str),
    /// The free disk space.
    space: DiskSpace,
    outputs: Vec<Output>,
    /// The last hash of each group's state, and the store's number of batches at that time.
    hashes: RefCell<BTreeMap<GroupId, (u64, u64)>>,
    /// By group.
    pub(crate) backup: crate::backups::Memory,
}

impl Process {
    /// Creates a process from shards that have just started.
    pub fn new(
        (host, config, storage): (usize, Config, StoragePlan),
        plan: &Plan,
        rng: Rng,
        clock: Clock,
        shards: Vec<(Shard, StorageWorker<SharedStore>)>,
        links: Links,
        earlier_epochs: Vec<SegmentId>,
    ) -> Process {
        let running = |(shard, worker): (Shard, StorageWorker<SharedStore>)| Running {
            shard,
            reads: Reads::new(worker.new_reader()),
            spool: Default::default(),
            stalled_until_ms: 0,
            worker: Arc::new(Mutex::new(worker)),
            threads: Default::default(),
            inbox: Inbox::default(),
            jobs: VecDeque::new(),
            busy_until_ms: 0,
            last_turn_ms: 0,
            synced_ms: 0,
        };
        let mut shards: Vec<Running> = shards.into_iter().map(running).collect();
        // Older versions have no spool.
        if config.format == FORMAT {
            shards.iter_mut().for_each(|running| running.shard.enable_spool());
        }
        // The writes of the recovery must not wait for the first tick.
        shards.iter_mut().for_each(|shard| shard.inbox.add(Input::Tick));
        Process {
            batches: read_batches::Batches::new(Rng::stream(plan.seed, "read batches", host as u64), shards.len()),
            host,
            node: config.node,
            backup: crate::backups::Memory::new(config.groups),
            config,
            storage,
            hand_over_every_ms: plan.hand_over_every_ms,
            compare_every: plan.compare_every(),
            false_reports_every_ms: plan.network.false_reports_every_ms,
            rng,
            clock,
            shards,
            links,
            pending: Pending::default(),
            tasks: tasks::Tasks::new(plan, host),
            told: proposals::Told::default(),
            unanswered: BTreeMap::new(),
            joining_shared_ms: 0,
            statuses: Vec::new(),
            submitted: 0,
            replies: Vec::new(),
            earlier_epochs,
            carried: 0,
            doom: None,
            stall: None,
            died: None,
            disk_failed: false,
            disk_hangs_until_ms: 0,
            paused_until_ms: 0,
            last_work: (0, "nothing"),
            space: AMPLE,
            outputs: Vec::new(),
            hashes: RefCell::default(),
        }
    }

    /// Returns whether the process has ended.
    pub fn is_dead(&self) -> bool {
        self.died.is_some()
    }

    /// Ends the faults of its disk and store.
    pub fn stop_faults(&mut self, storage: StoragePlan) {
        self.storage = storage;
        (self.doom, self.stall) = (None, None);
    }

    /// Stops the requests to transfer its leadership, and false reports that a peer has ended.
    pub fn stop_disturbances(&mut self) {
        (self.hand_over_every_ms, self.false_reports_every_ms) = (0, 0);
    }

    /// Breaks the link to a peer. It will be restored.
    pub fn break_link(&mut self, peer: NodeId, shared: &mut Shared) {
        if self.links.disconnect(shared.now_ms, peer) {
            shared.record_fault(self.host, Fault::LinkBroken, format_args!("to node {peer}"));
            self.send_to_all_shards(&Input::PeerDown(peer), shared);
        }
    }

    /// Sets the free disk space.
    pub fn set_disk_space(&mut self, space: DiskSpace, shared: &mut Shared) {
        self.space = space;
        self.send_to_all_shards(&Input::DiskSpace(space), shared);
    }

    /// Changes its settings.
    pub fn change_settings(&mut self, settings: LiveSettings, shared: &mut Shared) {
        self.send_to_all_shards(&Input::Settings(settings), shared);
    }

    /// Makes its disk hang from now on. Then the process ends.
    pub fn stall(&mut self, until_ms: u64, death: CrashKind) {
        self.disk_hangs_until_ms = until_ms;
        self.stall = Some((until_ms, death));
    }

    /// Lets its store begin no new job before this time.
    pub fn stall_store(&mut self, until_ms: u64) {
        for shard in &mut self.shards {
            (shard.busy_until_ms, shard.stalled_until_ms) = (until_ms.max(shard.busy_until_ms), until_ms);
        }
    }

    fn shard_of(&self, group: GroupId) -> usize {
        shard_of(group, self.config.shards).0 as usize
    }

    /// Runs one tick.
    pub fn tick(&mut self, disk: &mut Disk, known: &mut KnownPeers, shared: &mut Shared, net: &mut dyn Net) {
        if self.is_dead() || shared.now_ms < self.paused_until_ms {
            return;
        }
        if shared.format_is_raised && self.config.format < FORMAT {
            // The operator replaces it with the current version.
            self.died = Some(CrashKind::Kill);
            return;
        }
        if let Some((at_ms, death)) = self.stall
            && shared.now_ms >= at_ms
        {
            shared.record_fault(self.host, Fault::DiedStalled, format_args!("node {}", self.node));
            self.died = Some(death);
            return;
        }
        for peer in self.links.follow_network(self.host, shared) {
            self.send_to_all_shards(&Input::PeerDown(peer), shared);
        }
        for datagram in shared.receive(net, self.host) {
            match datagram.from {
                CLIENTS => self.receive_requests(&datagram, shared),
                _ => self.receive_from_peer(&datagram, known, shared),
            }
        }
        let dead = self.links.close_dead(shared.now_ms, check_every_ms(&self.config.timing));
        for peer in dead.into_iter().chain(self.links.close_silent(shared.now_ms)) {
            self.send_to_all_shards(&Input::PeerDown(peer), shared);
        }
        self.dial(shared);
        self.told.tick(shared.now_ms, self.config.timing.tick_ms);
        // A request to transfer leadership does not always mean that the process is about to end.
        if self.occurs_now(self.hand_over_every_ms) {
            shared.faults.record(Fault::HandedOver);
            self.send_to_all_shards(&Input::HandOver, shared);
        }
        if self.occurs_now(self.false_reports_every_ms) {
            let peers: Vec<NodeId> = self.links.peers().collect();
            if !peers.is_empty() {
                let peer = *self.rng.pick(&peers);
                self.report_peer_gone(peer, shared);
            }
        }
        for _ in 0..ROUNDS_MAX {
            self.complete(disk, shared);
            if self.is_dead() || !self.take_turns(disk, shared) || self.is_dead() {
                break;
            }
        }
        // Messages that were sent before the process ended may or may not have left the machine.
        if self.is_dead() && self.rng.chance(500) {
            return;
        }
        self.flush(shared, net);
        if self.is_dead() {
            return;
        }
        self.check_unanswered(shared);
    }

    /// Draws whether something happens now that happens once in `every_ms` on average; 0: never.
    fn occurs_now(&mut self, every_ms: u64) -> bool {
        every_ms > 0 && self.rng.below(every_ms / TICK_MS) == 0
    }

    fn send_to_all_shards(&mut self, input: &Input, shared: &mut Shared) {
        shared
            .trace
            .event_hashed_as(&(self.node, InputFingerprint(input)), format_args!("n{} <- {input:?}", self.node));
        let own = self.host;
        shared.trace.timeline_event(|| describe::input(own, input));
        shared.coverage.inputs(input, self.shards.len());
        self.told.see(input, shared.now_ms);
        if matches!(input, Input::PeerDown(_)) {
            *shared.exchange.links_lost.entry(self.host).or_default() += 1;
        }
        self.shards.iter_mut().for_each(|shard| shard.inbox.add(input.clone()));
    }

    /// Tells the shards which effects are complete.
    fn complete(&mut self, disk: &mut Disk, shared: &mut Shared) {
        while let Some(completion) = self.pending.pop(shared.now_ms) {
            let (number, input) = match completion {
                Completion::Log(number, ticket, op) => {
                    disk.finish(op);
                    self.shards[number].synced_ms = shared.now_ms;
                    (number, Input::LogSynced(ticket))
                }
                Completion::LogFails(number, ticket, op) => {
                    shared.record_fault(
                        self.host,
                        Fault::SyncFailed,
                        format_args!("node {} shard {number}", self.node),
                    );
                    disk.fail(op, &mut shared.faults);
                    self.disk_failed = true;
                    (number, Input::LogFailed(ticket, "the disk says so".to_owned()))
                }
                Completion::Segment(number, segment, op) => {
                    disk.finish(op);
                    (number, Input::SegmentReady(segment))
                }
                Completion::Job(number) => {
                    let Running { jobs, threads, .. } = &mut self.shards[number];
                    threads.schedule.extend(jobs.pop_front().map(StorageRequest::Job));
                    continue;
                }
                Completion::Retry(number, segment) => {
                    self.prepare_again(number, segment, disk, shared);
                    continue;
                }
                Completion::Wake(number) => (number, Input::Tick),
            };
            self.record_input(number, &input, disk, shared);
            self.shards[number].inbox.add(input);
        }
        (0..self.shards.len()).for_each(|number| self.run_storage_threads(number, disk, shared));
        if self.is_dead() {
            return;
        }
        self.advance_batches(shared);
        self.finish_rounds(shared);
        self.finish_spool_jobs(shared);
        while let Some((number, done)) = self.finish_read(shared) {
            self.pass_on(number, done, disk, shared);
        }
    }

    /// Adds the result of a job to a shard's inbox.
    fn pass_on(&mut self, number: usize, done: StorageDone, disk: &mut Disk, shared: &mut Shared) {
        self.record_input(number, &Input::Storage(done.clone()), disk, shared);
        self.shards[number].inbox.add(Input::Storage(done));
    }

    fn record_input(&self, number: usize, input: &Input, disk: &mut Disk, shared: &mut Shared) {
        let synced = disk.synced_hash();
        let fingerprint = (self.node, number, InputFingerprint(input), synced);
        shared
            .trace
            .event_hashed_as(&fingerprint, format_args!("n{}.{number} <- {input:?} disk {synced:016x}", self.node));
        shared.coverage.input(input);
        let own = self.host;
        shared.trace.timeline_event(|| describe::input(own, input));
    }

    /// Tries again to prepare a segment that could not be created for lack of disk space.
    fn prepare_again(&mut self, number: usize, segment: SegmentId, disk: &mut Disk, shared: &mut Shared) {
        let at_ms = shared.now_ms + PREPARE_RETRY_MS;
        if is_full(self.space) {
            return self.pending.push(at_ms, Completion::Retry(number, segment));
        }
        match disk.prepare_for(&self.config.log_config(), segment, &mut shared.faults) {
            Ok(op) => self.pending.push(at_ms, Completion::Segment(number, segment, op)),
            Err(seen) => {
                let seen = format!("node {} shard {number}: {seen}", self.node);
                shared.record_violation(Violation::new("the log's rules for its files", seen));
            }
        }
    }

    /// Gives a turn to every shard that has input, or that has not seen the time for a tick.
    /// Returns whether there was any.
    fn take_turns(&mut self, disk: &mut Disk, shared: &mut Shared) -> bool {
        let now = self.clock.read(shared.now_ms);
        let tick_ms = self.config.timing.tick_ms;
        let mut any = false;
        for number in 0..self.shards.len() {
            let running = &mut self.shards[number];
            if running.inbox.is_empty() {
                if shared.now_ms < running.last_turn_ms + tick_ms {
                    continue;
                }
                shared.trace.hash_only(&InputFingerprint(&Input::Tick));
                shared.coverage.input(&Input::Tick);
                running.inbox.add(Input::Tick);
            }
            // The time is an input of the turn.
            shared.trace.hash_only(&(self.node, number, now.mono_ms, now.wall_ms));
            running.last_turn_ms = shared.now_ms;
            any = true;
            shared.coverage.turns += 1;
            let is_store_stalled = shared.now_ms < running.stalled_until_ms;
            let Running { shard, inbox, jobs, busy_until_ms, synced_ms, .. } = running;
            let mut runner = EffectRunner {
                host: self.host,
                node: self.node,
                number,
                config: &self.config,
                storage: &self.storage,
                is_full: is_full(self.space),
                disk_hangs_until_ms: &mut self.disk_hangs_until_ms,
                rng: &mut self.rng,
                jobs,
                busy_until_ms,
                synced_ms: *synced_ms,
                links: &mut self.links,
                pending: &mut self.pending,
                disk,
                shared,
                doom: &mut self.doom,
                stall: &mut self.stall,
                died: &mut self.died,
                last_work: &mut self.last_work,
                answers: Vec::new(),
                left_alone_in: Vec::new(),
                new_members: None,
                removed_peers: Vec::new(),
                submitted: Vec::new(),
                carried: &mut self.carried,
            };
            let mut effects = KeepingReads::new(&mut runner, is_store_stalled);
            turn(shard, now, inbox, &mut self.outputs, &mut effects);
            let KeepingReads { admitted, rounds, spool_jobs, requests, .. } = effects;
            let EffectRunner { answers, left_alone_in, new_members, removed_peers, submitted, .. } = runner;
            left_alone_in.into_iter().for_each(|group| self.tasks.stop_repeating(group));
            admitted.into_iter().for_each(|reads| self.start_reads(number, reads, shared));
            rounds.into_iter().for_each(|round| self.run_round(number, round, shared));
            spool_jobs.into_iter().for_each(|job| self.start_spool_job(number, job, shared));
            self.shards[number].request_storage(requests, shared.now_ms);
            for (id, answer) in answers {
                self.answer(id, answer, shared);
            }
            for peer in removed_peers {
                self.send_to_all_shards(&Input::PeerDown(peer), shared);
            }
            if let Some(members) = new_members {
                shared.exchange.members.insert(self.host, members.clone());
                self.send_to_all_shards(&Input::Members(members), shared);
            }
            for command in submitted {
                self.submit(command, now.mono_ms, shared);
            }
            if self.is_dead() {
                return true;
            }
            self.note_proposals(number, shared);
            self.share_joining(shared.now_ms);
            self.check_shard(number, shared);
            if self.is_dead() {
                return true;
            }
        }
        self.release_earlier_epochs(disk);
        any
    }

    fn release_earlier_epochs(&mut self, disk: &mut Disk) {
        if self.carried == self.shards.len() {
            std::mem::take(&mut self.earlier_epochs).into_iter().for_each(|segment| disk.delete(segment));
        }
    }
}
