//! The spool of a shard. Its jobs end out of order, and sometimes fail. It goes with the process.

use std::collections::BTreeMap;

use drey_core::Ticket;
use drey_core::copies::{SpoolBlock, SpoolDone, SpoolJob};

use super::Process;
use super::effects::job_ms;
use crate::checkers::Violation;
use crate::faults::disk_space::is_full;
use crate::world::shared::Shared;

/// How often a job fails in the seeds with failing stores, in thousandths.
const FAILS_PER_MILLE: u32 = 10;

#[derive(Default)]
pub(super) struct Spool {
    blocks: BTreeMap<Ticket, Vec<u8>>,
    /// The jobs, by the time at which they end.
    jobs: BTreeMap<(u64, u64), SpoolJob>,
    count: u64,
}

impl Spool {
    pub(super) fn is_empty(&self) -> bool {
        self.blocks.is_empty() && self.jobs.is_empty()
    }
}

impl Process {
    pub(super) fn start_spool_job(&mut self, number: usize, job: SpoolJob, shared: &mut Shared) {
        let due_ms = shared.now_ms + job_ms(&self.storage, &mut self.rng, shared);
        let spool = &mut self.shards[number].spool;
        spool.count += 1;
        spool.jobs.insert((due_ms, spool.count), job);
    }

    /// Tells the shards the results of the jobs that are due.
    pub(super) fn finish_spool_jobs(&mut self, shared: &mut Shared) {
        for number in 0..self.shards.len() {
            while let Some(due) = self.shards[number].spool.jobs.first_entry()
                && due.key().0 <= shared.now_ms
            {
                let job = due.remove();
                let Some(done) = self.run_spool_job(number, job, shared) else { continue };
                let (SpoolDone::Written(ticket) | SpoolDone::Read(ticket, _) | SpoolDone::Failed(ticket, _)) = done;
                let kind = match done {
                    SpoolDone::Written(_) => "written",
                    SpoolDone::Read(..) => "read",
                    SpoolDone::Failed(..) => "failed",
                };
                let text = format_args!("n{}.{number} <- spool block {ticket} {kind}", self.node);
                shared.trace.event_hashed_as(&(self.node, number, ticket, kind), text);
                self.shards[number].inbox.spool_done(done);
            }
        }
    }

    fn run_spool_job(&mut self, number: usize, job: SpoolJob, shared: &mut Shared) -> Option<SpoolDone> {
        let fails = self.storage.job_fails_in > 0 && self.rng.chance(FAILS_PER_MILLE);
        let failed = |ticket| SpoolDone::Failed(ticket, "the disk says so".to_owned());
        let blocks = &mut self.shards[number].spool.blocks;
        match job {
            SpoolJob::Write(ticket, _) if fails || is_full(self.space) => Some(failed(ticket)),
            SpoolJob::Write(ticket, block) => {
                blocks.insert(ticket, block.encode());
                Some(SpoolDone::Written(ticket))
            }
            SpoolJob::Read(ticket) => {
                let block = blocks.get(&ticket).filter(|_| !fails).and_then(|bytes| SpoolBlock::decode(bytes));
                Some(block.map_or_else(|| failed(ticket), |block| SpoolDone::Read(ticket, block)))
            }
            SpoolJob::Delete(ticket) => {
                if blocks.remove(&ticket).is_none() {
                    let seen = format!("node {} shard {number}: its spool has no block {ticket}", self.node);
                    shared.record_violation(Violation::new("the log's rules for its files", seen));
                }
                None
            }
        }
    }
}
