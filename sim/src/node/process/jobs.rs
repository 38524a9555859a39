//! Runs the storage jobs of a process, and checks the state that each leaves behind.

use drey_core::knobs::Knob;
use drey_core::scheduler::storage::StorageSchedule;
use drey_core::storage_jobs::{StorageDone, StorageJob};

use super::Process;
use super::reads::PoolWork;
use crate::checkers::Violation;
use crate::faults::Fault;
use crate::node::store::{failing_after, noting_reads};
use crate::rng::Rng;
use crate::world::shared::Shared;
use drey_core::GroupId;

/// The most calls of the store that succeed in a job before one fails.
const CALLS_BEFORE_FAILURE_MAX: u64 = 3;
/// The contents are compared after one in so many of the jobs whose states are compared.
const CONTENTS_COMPARED_IN: u64 = 32;
/// Snapshots are rare, so their installation fails more often than other jobs.
const INSTALLATION_FAILS_IN: u64 = 4;

impl Process {
    /// Runs a job of a shard. Returns its result, unless the pool will.
    pub(super) fn run_job(&mut self, number: usize, job: StorageJob, shared: &mut Shared) -> Option<StorageDone> {
        let read = self.shards[number].worker().background_read(&job);
        if let Some(read) = read {
            self.leave_to_pool(number, PoolWork::Background(read), shared);
            return None;
        }
        let (fails_in_max, job) = match job {
            StorageJob::Read { group, reads, now_ms, clock_ms }
                if !reads.iter().any(|(_, read)| read.needs_worker()) =>
            {
                self.start_reads(number, (group, reads, (now_ms, clock_ms)), shared);
                return None;
            }
            StorageJob::SnapshotInstall { .. } => (INSTALLATION_FAILS_IN, job),
            _ => (u64::MAX, job),
        };
        let mut read_inline = None;
        let mut done = self.maybe_failing(number, fails_in_max, shared, |process, _, may_fail| {
            let mut worker = process.shards[number].worker();
            // The few entries that a real shard applies itself are never spilled.
            if may_fail
                || !StorageSchedule::fit_inline(std::slice::from_ref(&job))
                || Knob::PendingBytes.or(usize::MAX) < usize::MAX
            {
                return worker.perform(job);
            }
            // As a shard would try to. The delay of the job is the same in both cases.
            let (done, has_read) = noting_reads(|| worker.perform_inline(job));
            read_inline = has_read.then(|| format!("{done:?}"));
            done.unwrap_or_else(|job| worker.perform(job))
        });
        if let Some(done) = read_inline {
            let seen = format!("node {} shard {number}: {done}", self.node);
            shared.record_violation(Violation::new("no shard waits for its store's disk", seen));
        }
        self.publish(number, &mut done);
        Some(done)
    }

    /// Does work on the store of a shard, and checks its result. In some seeds, the store may fail
    /// in it, at least once in `fails_in_max` times. `work` is told whether it may.
    pub(super) fn maybe_failing(
        &mut self,
        number: usize,
        fails_in_max: u64,
        shared: &mut Shared,
        work: impl FnOnce(&mut Process, &mut Shared, bool) -> StorageDone,
    ) -> StorageDone {
        let fails_in = self.storage.job_fails_in.min(fails_in_max);
        let is_damage = shared.now_ms.is_multiple_of(2);
        let (done, failure) = match fails_in > 0 && self.rng.below(fails_in) == 0 {
            true => {
                failing_after(self.rng.between(0, CALLS_BEFORE_FAILURE_MAX), is_damage, || work(self, shared, true))
            }
            false => (work(self, shared, false), None),
        };
        if failure.is_some() {
            self.disk_failed = true;
            shared.record_fault(self.host, Fault::StoreFailed, format_args!("node {} shard {number}", self.node));
            if !matches!(done, StorageDone::Failed(_)) {
                let seen = format!("node {} shard {number}: {done:?}", self.node);
                shared.record_violation(Violation::new("an error of the store fails its job", seen));
            }
        }
        if matches!(done, StorageDone::SnapshotInstalled { .. }) {
            self.tasks.returned_pops.snapshot_installed();
        }
        if !self.is_dead() {
            self.check_state(number, &done, shared);
        }
        done
    }

    /// Compares all replies. Compares the contents after a snapshot, and after some other jobs.
    fn compare_with_model(&self, group: GroupId, done: &StorageDone, shared: &mut Shared) {
        let mut result = Ok(());
        let mut is_due = true;
        if let StorageDone::Applied { replies, index, .. } = done {
            let mut replies = replies.iter().filter(|_| self.is_intact(group, shared));
            result =
                replies.try_for_each(|(index, answers)| shared.judges.replies((group, *index), self.node, answers));
            is_due =
                Rng::stream(shared.now_ms, "contents", index.0).below(CONTENTS_COMPARED_IN * self.compare_every) == 0;
        }
        result = result.and_then(|()| if is_due { self.check_contents(group, shared) } else { Ok(()) });
        shared.record_result(result);
    }

    fn check_state(&self, number: usize, done: &StorageDone, shared: &mut Shared) {
        match done {
            StorageDone::Applied { group, clock, .. } | StorageDone::SnapshotInstalled { group, clock, .. } => {
                // All nodes compare their states at the same indexes, however the entries were
                // batched.
                let applied = self.applied(*group);
                shared.exchange.applied.insert((*group, self.host), applied);
                shared.clock_offsets.applied(*group, drey_core::LogIndex(applied), clock.stamp.walls_ahead_ms);
                if applied.is_multiple_of(self.compare_every) && self.is_intact(*group, shared) {
                    let (_, hash) = self.state(*group);
                    let result = shared.cluster_checker.state(*group, applied, self.node, hash);
                    shared.record_result(result);
                    let result = self.check_memory(*group);
                    shared.record_result(result);
                }
                self.compare_with_model(*group, done, shared);
            }
            StorageDone::Purged { group, more: false, .. } => {
                let result = self.check_stray_keys(*group);
                shared.record_result(result);
            }
            StorageDone::Failed(error) if !self.disk_failed => {
                let seen = format!("node {} shard {number}: {error}", self.node);
                shared.record_violation(Violation::new("the store takes what core gives it", seen));
            }
            _ => {}
        }
    }
}
