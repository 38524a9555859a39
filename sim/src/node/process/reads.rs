//! Runs the reads of a shard as a real node does: beside its storage jobs, out of order, and on
//! views that are older than the state of the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use drey_core::copies::{ChunkStart, CopyWarning, SpoolJob};
use drey_core::executor::Round;
use drey_core::machine::view::StateView;
use drey_core::scheduler::storage::StorageRequest;
use drey_core::storage_jobs::{BackgroundRead, Preparation, Reader, SlowRead, StorageDone, StorageJob, TicketedRead};
use drey_core::wire::Notice;
use drey_core::{Effects, GroupId, LogIndex, NodeId, Output, Ticket};

use super::effects::EffectRunner;
use super::{Process, Running};
use crate::checkers::Violation;
use crate::node::store::noting_reads;
use crate::world::shared::Shared;

/// How often a read finds the view withdrawn, and waits behind the storage jobs, in thousandths.
const WITHDRAWN_PER_MILLE: u32 = 100;

/// The reading side of a shard.
pub(super) struct Reads {
    pub reader: Reader,
    /// The published view. There is none before the first read.
    view: Option<Arc<StateView>>,
    /// The applied indexes that the shard was told.
    applied: BTreeMap<GroupId, LogIndex>,
    /// The work of the pool, by the time at which it ends.
    pool: BTreeMap<(u64, u64), PoolWork>,
    count: u64,
}

pub(super) enum PoolWork {
    /// The reads that were answered from memory.
    Done(StorageDone),
    /// A read, and the view at its start.
    Read(SlowRead, Arc<StateView>),
    Background(BackgroundRead),
}

/// Reads that are not started yet, with their group and the times of their job.
pub(super) type Admitted = (GroupId, Vec<TicketedRead>, (u64, u64));

/// Performs the effects of a turn, but keeps those of the store.
pub(super) struct KeepingReads<'a, 'b> {
    pub runner: &'a mut EffectRunner<'b>,
    pub is_store_stalled: bool,
    pub admitted: Vec<Admitted>,
    pub rounds: Vec<Round>,
    pub requests: Vec<StorageRequest>,
    pub spool_jobs: Vec<SpoolJob>,
}

impl<'a, 'b> KeepingReads<'a, 'b> {
    pub(super) fn new(runner: &'a mut EffectRunner<'b>, is_store_stalled: bool) -> KeepingReads<'a, 'b> {
        KeepingReads {
            runner,
            is_store_stalled,
            admitted: Vec::new(),
            rounds: Vec::new(),
            requests: Vec::new(),
            spool_jobs: Vec::new(),
        }
    }
}

impl Effects for KeepingReads<'_, '_> {
    fn spool(&mut self, job: SpoolJob) {
        self.spool_jobs.push(job);
    }

    fn seek_snapshot(&mut self, ticket: Ticket, start: ChunkStart) {
        let EffectRunner { node, number, shared, .. } = self.runner;
        shared.trace.event_hashed_as(&(ticket, &start), format_args!("n{node}.{number} -> seek {ticket} to {start:?}"));
        self.requests.insert(0, StorageRequest::Seek(ticket, start));
    }

    fn warn_of_copy(&mut self, warning: CopyWarning) {
        let EffectRunner { node, number, shared, .. } = self.runner;
        shared.trace.event_hashed_as(&warning, format_args!("n{node}.{number} -> {warning:?}"));
    }

    fn send_notice(&mut self, peer: NodeId, notice: Notice) {
        let EffectRunner { node, number, shared, links, died, .. } = self.runner;
        if died.is_none() {
            shared.trace.event_hashed_as(&(peer, &notice), format_args!("n{node}.{number} -> n{peer} {notice:?}"));
            links.send_notice(peer, *number, &notice);
        }
    }

    fn announce(&mut self, group: GroupId, commands: Bytes) {
        // Some nodes never prepare, and must still get the same pages.
        if self.runner.node.0 % 3 != 2 {
            self.requests.extend(Preparation::of(group, &commands).map(StorageRequest::Prepare));
        }
    }

    fn run_round(&mut self, round: Round) {
        self.rounds.push(round);
    }

    fn perform(&mut self, output: Output) {
        let Output::Storage(mut job) = output else { return self.runner.perform(output) };
        if !self.runner.begin(&Output::Storage(job.clone())) {
            return;
        }
        if let StorageJob::Purge { limit, .. } = &mut job {
            *limit = self.runner.storage.purge_keys_max.min(*limit);
        }
        let StorageJob::Read { group, mut reads, now_ms, clock_ms } = job else {
            return self.requests.push(StorageRequest::Job(job));
        };
        let of_worker: Vec<_> = reads.extract_if(.., |(_, read)| read.needs_worker()).collect();
        let job = |reads| StorageRequest::Job(StorageJob::Read { group, reads, now_ms, clock_ms });
        if !of_worker.is_empty() {
            self.requests.push(job(of_worker));
        }
        if reads.is_empty() {
            return;
        }
        if self.is_store_stalled || self.runner.rng.chance(WITHDRAWN_PER_MILLE) {
            self.requests.push(job(reads));
        } else {
            self.admitted.push((group, reads, (now_ms, clock_ms)));
        }
    }
}

impl Reads {
    pub(super) fn new(reader: Reader) -> Reads {
        Reads { reader, view: None, applied: BTreeMap::new(), pool: BTreeMap::new(), count: 0 }
    }

    /// Returns the published view, as another shard finds it.
    pub(super) fn view(&self) -> Option<Arc<StateView>> {
        self.view.clone()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pool.is_empty()
    }

    pub(super) fn push(&mut self, due_ms: u64, work: PoolWork) {
        self.count += 1;
        self.pool.insert((due_ms, self.count), work);
    }
}

impl Running {
    /// After a failure there is no view, and the shard stops.
    pub(super) fn published_view(&mut self) -> Option<Arc<StateView>> {
        self.reads.view = self.reads.view.take().or_else(|| self.worker().view().map(Arc::new));
        self.reads.view.clone()
    }
}

impl Process {
    /// Starts reads on the published view.
    pub(super) fn start_reads(&mut self, number: usize, (group, reads, times): Admitted, shared: &mut Shared) {
        let running = &mut self.shards[number];
        let Some(view) = running.published_view() else { return };
        let index = running.reads.applied.get(&group).copied();
        if view.applied(group) < index {
            let seen =
                format!("node {} group {group}: view at {:?}, read at {index:?}", self.node, view.applied(group));
            shared.record_violation(Violation::new("a read uses no view below its index", seen));
        }
        drop(running.reads.reader.close_idle_views(times.0));
        let (started, has_read) = noting_reads(|| running.reads.reader.begin(&view, group, reads, times));
        if has_read {
            let seen = format!("node {} shard {number}: a read of group {group}", self.node);
            shared.record_violation(Violation::new("no shard waits for its store's disk", seen));
        }
        let (done, slow) = match started {
            Ok(started) => (running.reads.reader.report(started.results), started.slow),
            Err(error) => (StorageDone::Failed(error), Vec::new()),
        };
        running.reads.push(shared.now_ms, PoolWork::Done(done));
        slow.into_iter().for_each(|read| self.leave_to_pool(number, PoolWork::Read(read, Arc::clone(&view)), shared));
    }

    /// Lets work end at a time of its own.
    pub(super) fn leave_to_pool(&mut self, number: usize, work: PoolWork, shared: &mut Shared) {
        let due_ms = shared.now_ms + super::effects::job_ms(&self.storage, &mut self.rng, shared);
        self.shards[number].reads.push(due_ms, work);
    }

    /// Returns a result of the pool, with the number of its shard, if one is due.
    pub(super) fn finish_read(&mut self, shared: &mut Shared) -> Option<(usize, StorageDone)> {
        let (number, work) = self.shards.iter_mut().enumerate().find_map(|(number, running)| {
            Some((number, running.reads.pool.first_entry().filter(|first| first.key().0 <= shared.now_ms)?.remove()))
        })?;
        let now_ms = self.clock.read(shared.now_ms).mono_ms;
        let done = match work {
            PoolWork::Done(done) => done,
            PoolWork::Background(read) => self.maybe_failing(number, u64::MAX, shared, |_, _, _| read.perform()),
            PoolWork::Read(read, first) => {
                let latest = self.shards[number].reads.view.clone().filter(|_| self.rng.chance(500));
                self.maybe_failing(number, u64::MAX, shared, |process, _, _| {
                    let reader = &mut process.shards[number].reads.reader;
                    let finished = reader.complete(read.run(&latest.unwrap_or(first)), now_ms);
                    finished.map_or_else(StorageDone::Failed, |result| reader.report(vec![result]))
                })
            }
        };
        Some((number, done))
    }

    /// Publishes the effects of a job, before the shard learns of them.
    pub(super) fn publish(&mut self, number: usize, done: &mut StorageDone) {
        let running = &mut self.shards[number];
        if done.outdates_views() && running.reads.view.is_some() {
            let view = running.worker().view();
            running.reads.view = view.map(Arc::new);
        }
        running.reads.reader.observe(done);
        running.reads.applied.extend(match done {
            StorageDone::Applied { group, index, .. } => Some((*group, *index)),
            StorageDone::SnapshotInstalled { group, meta, .. } => Some((*group, meta.index)),
            _ => None,
        });
    }
}
