//! The jobs that need no disk. The shard can do them itself, which saves waking the storage thread
//! and being woken by it.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::error::Error;
use crate::machine::Machine;
use crate::machine::entry::EntryCommands;
use crate::operation::{ReadOp, Reply};
use crate::storage_jobs::{Committed, StorageDone, StorageJob, StorageWorker};
use crate::store::{Read, Store, StoreError};

/// The approximate time of applying one command, in microseconds. Reading a key takes one.
const COMMAND_US: usize = 4;
/// The size of the commands that are copied in a microsecond.
const BYTES_PER_US: usize = 1 << 10;
/// With more waiting watches, answering those that want a change can take long.
const WATCHES_MAX: usize = 64;

impl StorageJob {
    /// Estimates the microseconds that the job takes without a disk. None if it always needs the
    /// storage thread.
    pub fn cost_us(&self) -> Option<usize> {
        match self {
            StorageJob::Apply { entries, .. } => entries.iter().map(entry_cost_us).sum(),
            StorageJob::Read { reads, .. } => reads.iter().map(|(_, read)| read_cost_us(read)).sum(),
            _ => None,
        }
    }
}

fn entry_cost_us(entry: &Committed) -> Option<usize> {
    let (commands, _) = EntryCommands::new(entry.commands.clone()).ok()?.size_hint();
    Some(COMMAND_US * commands.max(1) + entry.commands.len() / BYTES_PER_US)
}

fn read_cost_us(read: &ReadOp) -> Option<usize> {
    match read {
        ReadOp::Get { .. } | ReadOp::GetUpTo { .. } => Some(1),
        ReadOp::GetMany { keys, .. } | ReadOp::GetManyUpTo { keys, .. } => Some(keys.len().max(1)),
        _ => None,
    }
}

impl<S: Store> StorageWorker<S> {
    /// Does a small job with the same result as [`StorageWorker::run`], if that needs no disk.
    /// Otherwise, returns the job, and has changed nothing.
    pub fn run_inline(&mut self, job: StorageJob) -> Result<StorageDone, StorageJob> {
        match &job {
            _ if self.is_broken => Err(job),
            StorageJob::Apply { group, entries } if self.watches.len() <= WATCHES_MAX => {
                let is_blind = self.group(*group).is_some_and(|machine| machine.applies_blindly(entries));
                if is_blind && self.store.writes_at_once() { Ok(self.run(job)) } else { Err(job) }
            }
            // Closing a view can free much memory.
            StorageJob::Read { group, reads, now_ms, clock_ms } if !self.scans.has_idle(*now_ms) => {
                let answer = |(ticket, read): &(_, ReadOp)| {
                    Some((*ticket, InMemory(&self.store).answer(self.group(*group)?, read, *clock_ms)?))
                };
                let Some(results) = reads.iter().map(answer).collect() else { return Err(job) };
                Ok(StorageDone::Read { results, views: self.scans.counts() })
            }
            _ => Err(job),
        }
    }

    /// The former name of [`StorageWorker::run_inline`].
    #[doc(hidden)]
    pub fn run_at_once(&mut self, job: StorageJob) -> Result<StorageDone, StorageJob> {
        self.run_inline(job)
    }
}

/// Reads what a store has in memory. Everything else is an error, which nobody sees.
struct InMemory<'a, S>(&'a S);

const NOT_IN_MEMORY: StoreError = StoreError::Failed(String::new());

impl<S: Store> InMemory<'_, S> {
    /// Answers a read if all its keys are in memory.
    fn answer(&self, machine: &Machine, read: &ReadOp, clock_ms: u64) -> Option<Result<Reply, Error>> {
        let answer = match read {
            ReadOp::Get { bucket, key } | ReadOp::GetUpTo { bucket, key, .. } => {
                machine.get(self, bucket, key, clock_ms)
            }
            ReadOp::GetMany { bucket, keys } | ReadOp::GetManyUpTo { bucket, keys, .. } => {
                machine.get_many(self, bucket, keys, clock_ms)
            }
            _ => return None,
        };
        Some(answer.ok()?.map(|reply| read.bound(reply)))
    }
}

impl<S: Store> Read for InMemory<'_, S> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.0.peek(key).ok_or(NOT_IN_MEMORY)
    }

    fn scan(
        &self,
        _: &[u8],
        _: &[u8],
        _: bool,
        _: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        Err(NOT_IN_MEMORY)
    }
}
