//! The storage thread of a shard, and the second one that runs beside a long job. Core's schedule gives them their
//! requests, as on a real node.
//!
//! A job takes effect at the end of its time. A long one then writes its batches, and each pause between two of
//! them can have other jobs, reads, or the end of the process.

use std::ops::Range;
use std::sync::Arc;

use drey_core::operation::ReadOp;
use drey_core::recovery::lost_store::Positions;
use drey_core::scheduler::storage::{StorageRequest, StorageSchedule};
use drey_core::storage_jobs::long_jobs::Pause;
use drey_core::storage_jobs::{StorageDone, StorageJob, StorageWorker};
use drey_core::{GroupId, Ticket};

use super::effects::job_ms;
use super::{Process, Running};
use crate::checkers::Violation;
use crate::faults::Fault;
use crate::node::disk::Disk;
use crate::node::store::{stop_job, stoppable};
use crate::node::{CrashPoint, PlannedCrash};
use crate::world::shared::Shared;

/// How often a long job takes up to so much longer, in a store that can be slow.
const DELAYED_PER_MILLE: u32 = 50;
const DELAY_MS_MAX: u64 = 150;
/// How often the views during a long job are compared with the state before it, which reads all keys.
const COMPARED_PER_MILLE: u32 = 100;

#[derive(Default)]
pub(super) struct Threads {
    pub schedule: StorageSchedule,
    /// The requests in progress, with their times.
    short: Option<(StorageRequest, Range<u64>)>,
    long: Option<(StorageJob, Range<u64>)>,
}

impl Running {
    pub(super) fn request_storage(&mut self, mut requests: Vec<StorageRequest>, now_ms: u64) {
        // As on a real node, a busy thread prepares nothing.
        if !self.threads.schedule.waiting().is_empty() {
            requests.retain(|request| !matches!(request, StorageRequest::Prepare(_)));
        }
        self.busy_until_ms = self.busy_until_ms.max(now_ms);
        self.threads.schedule.extend(requests);
    }
}

impl Process {
    /// Begins and ends the requests whose time has come.
    pub(super) fn run_storage_threads(&mut self, number: usize, disk: &mut Disk, shared: &mut Shared) {
        while !self.is_dead() {
            self.begin_requests(number, shared);
            let Threads { short, long, .. } = &mut self.shards[number].threads;
            let short_end_ms = short.as_ref().map_or(u64::MAX, |(_, time)| time.end);
            match long.take_if(|(_, time)| time.end <= shared.now_ms.min(short_end_ms)) {
                Some((job, time)) => self.end_long_job(number, job, time, disk, shared),
                None if short_end_ms <= shared.now_ms => self.end_short_request(number, disk, shared),
                None => break,
            }
        }
    }

    fn begin_requests(&mut self, number: usize, shared: &mut Shared) {
        let Running { threads, busy_until_ms, .. } = &mut self.shards[number];
        while threads.short.is_none() {
            let Some(next) = threads.schedule.begin_next() else {
                if threads.schedule.waiting().contains(&StorageRequest::Job(StorageJob::Persist)) {
                    let seen = format!("node {} shard {number}", self.node);
                    shared.record_violation(Violation::new("a persist does not wait for a long job", seen));
                }
                return;
            };
            let mut time = *busy_until_ms..*busy_until_ms;
            if let StorageRequest::LongJob(_) | StorageRequest::Job(_) = next {
                time.end += job_ms(&self.storage, &mut self.rng, shared);
            }
            match next {
                StorageRequest::LongJob(job) => {
                    if self.storage.slow_job > 0 && self.rng.chance(DELAYED_PER_MILLE) {
                        time.end += self.rng.below(DELAY_MS_MAX);
                    }
                    threads.long = Some((job, time));
                }
                request => threads.short = Some((request, time)),
            }
        }
    }

    fn end_short_request(&mut self, number: usize, disk: &mut Disk, shared: &mut Shared) {
        let Some((request, time)) = self.shards[number].threads.short.take() else { return };
        self.note_end(number, request.group(), time);
        match request {
            StorageRequest::Job(job) => {
                if self.check_order(&job, shared)
                    && let Some(done) = self.run_job(number, job, shared)
                {
                    if Positions::are_due_after(&done) {
                        disk.positions.update(self.shards[number].worker().positions());
                    }
                    self.pass_on(number, done, disk, shared);
                }
            }
            StorageRequest::Publish => drop(self.shards[number].published_view()),
            StorageRequest::Prepare(entry) => self.shards[number].worker().prepare(entry),
            StorageRequest::LongJob(_) => unreachable!("the request is short"),
            StorageRequest::Seek(ticket, start) => self.shards[number].worker().seek_snapshot(ticket, start),
        }
    }

    fn end_long_job(&mut self, number: usize, job: StorageJob, time: Range<u64>, disk: &mut Disk, shared: &mut Shared) {
        if !self.check_order(&job, shared) {
            return;
        }
        let group = job.group().expect("a long job applies entries");
        let before = self.rng.chance(COMPARED_PER_MILLE).then(|| self.count_keys(number, group));
        let worker = Arc::clone(&self.shards[number].worker);
        let mut done = self.maybe_failing(number, u64::MAX, shared, |process, shared, may_fail| {
            if may_fail {
                // Other jobs would take the failure that is meant for this one.
                return StorageWorker::perform_long(&worker, job, &mut |_| {});
            }
            let mut pause = |why| {
                if !process.is_dead() {
                    process.check_view(number, group, before.as_ref(), shared);
                    process.use_pause(number, why, disk, shared);
                }
            };
            stoppable(|| StorageWorker::perform_long(&worker, job, &mut pause))
        });
        if !self.is_dead() {
            self.note_end(number, Some(group), time);
            self.publish(number, &mut done);
            self.pass_on(number, done, disk, shared);
        }
    }

    fn use_pause(&mut self, number: usize, why: Pause, disk: &mut Disk, shared: &mut Shared) {
        let is_stalled = shared.now_ms < self.shards[number].stalled_until_ms;
        while !is_stalled && self.shards[number].threads.short.is_some() && self.rng.chance(600) {
            self.end_short_request(number, disk, shared);
            self.begin_requests(number, shared);
        }
        while let Some((number, done)) = self.finish_read(shared) {
            self.pass_on(number, done, disk, shared);
        }
        if let Some(PlannedCrash { behind: CrashPoint::Anything, death, .. }) = self.doom
            && self.rng.chance(200)
        {
            shared.record_fault(
                self.host,
                Fault::DiedInTurn,
                format_args!("node {} in a long job: {why:?}", self.node),
            );
            self.died = Some(death);
            stop_job();
        }
    }

    fn note_end(&mut self, number: usize, group: Option<GroupId>, time: Range<u64>) {
        let running = &mut self.shards[number];
        running.busy_until_ms = running.busy_until_ms.max(time.end);
        running.threads.schedule.end(group, time);
    }

    /// Returns whether a job lacks no entry before its own. The reference model judges the entries of such a job.
    fn check_order(&self, job: &StorageJob, shared: &mut Shared) -> bool {
        let StorageJob::Apply { group, entries } = job else { return true };
        let applied = self.applied(*group);
        let is_in_order = self.disk_failed || entries.first().is_none_or(|first| first.index.0 <= applied + 1);
        if !is_in_order {
            let seen = format!("node {} group {group}: entry {} follows {applied}", self.node, entries[0].index);
            shared.record_violation(Violation::new("the storage jobs of a group keep their order", seen));
        }
        if is_in_order {
            let judged = shared.judges.entries(*group, self.node, entries);
            let judged = judged.and_then(|()| shared.proposals.judge(*group, entries));
            shared.record_result(judged);
        }
        is_in_order
    }

    fn check_view(&self, number: usize, group: GroupId, before: Option<&StorageDone>, shared: &mut Shared) {
        if !self.disk_failed && before.is_some_and(|before| *before != self.count_keys(number, group)) {
            let seen =
                format!("node {} group {group}: {:?} after {before:?}", self.node, self.count_keys(number, group));
            shared.record_violation(Violation::new("no view shows a part of a long job", seen));
        }
    }

    /// Returns the number and the size of the keys in each bucket, as a new view has them.
    fn count_keys(&self, number: usize, group: GroupId) -> StorageDone {
        let reads = vec![(Ticket(0), ReadOp::ListBuckets { prefix: String::new() })];
        self.shards[number].worker().perform(StorageJob::Read { group, reads, now_ms: 0, clock_ms: 0 })
    }
}
