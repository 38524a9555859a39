//! Runs the storage jobs of a process, and checks the state that each leaves behind.

use drey_core::storage_jobs::{StorageDone, StorageJob};

use super::Process;
use crate::checkers::Violation;
use crate::faults::Fault;
use crate::node::store::{failing_after, noting_reads};
use crate::world::shared::Shared;

/// The most calls of the store that succeed in a job before one fails.
const CALLS_BEFORE_FAILURE_MAX: u64 = 3;
/// Snapshots are rare, so their installation fails more often than other jobs.
const INSTALLATION_FAILS_IN: u64 = 4;

impl Process {
    /// Runs a job of a shard. In some seeds, the store may fail in it.
    pub(super) fn run_job(&mut self, number: usize, job: StorageJob, shared: &mut Shared) -> StorageDone {
        let fails_in = match job {
            StorageJob::SnapshotInstall { .. } => self.storage.job_fails_in.min(INSTALLATION_FAILS_IN),
            _ => self.storage.job_fails_in,
        };
        let is_damage = shared.now_ms.is_multiple_of(2);
        let worker = &mut self.shards[number].worker;
        let (done, failure) = match fails_in > 0 && self.rng.below(fails_in) == 0 {
            true => failing_after(self.rng.between(0, CALLS_BEFORE_FAILURE_MAX), is_damage, || worker.run(job)),
            false => (self.run_inline_if_possible(number, job, shared), None),
        };
        if failure.is_some() {
            self.disk_failed = true;
            shared.record_fault(self.host, Fault::StoreFailed, format_args!("node {} shard {number}", self.node));
            if !matches!(done, StorageDone::Failed(_)) {
                let seen = format!("node {} shard {number}: {done:?}", self.node);
                shared.record_violation(Violation::new("an error of the store fails its job", seen));
            }
        }
        self.check_state(number, &done, shared);
        done
    }

    /// Runs a job as a shard would try to. The delay of the job is the same in both cases.
    fn run_inline_if_possible(&mut self, number: usize, job: StorageJob, shared: &mut Shared) -> StorageDone {
        let worker = &mut self.shards[number].worker;
        let (done, has_read) = noting_reads(|| worker.run_inline(job));
        if has_read {
            let seen = format!("node {} shard {number}: {done:?}", self.node);
            shared.record_violation(Violation::new("no shard waits for its store's disk", seen));
        }
        done.unwrap_or_else(|job| worker.run(job))
    }

    fn check_state(&self, number: usize, done: &StorageDone, shared: &mut Shared) {
        match done {
            StorageDone::Applied { group, .. } | StorageDone::SnapshotInstalled { group, .. } => {
                // All nodes compare their states at the same indexes, however the entries were
                // batched.
                let applied = self.applied(*group);
                shared.exchange.applied.insert((*group, self.host), applied);
                let is_corrupted =
                    shared.corrupted.is_wrong(*group, self.node) || shared.divergence.has_diverged(*group, self.node);
                if applied.is_multiple_of(self.compare_every) && !is_corrupted && !self.has_lost(*group) {
                    let (_, hash) = self.state(*group);
                    let result = shared.cluster_checker.state(*group, applied, self.node, hash);
                    shared.record_result(result);
                    let result = self.check_memory(*group);
                    shared.record_result(result);
                }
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
