//! The entries that can be applied without a disk. The shard can apply them itself, which saves
//! waking the storage thread and being woken by it.

use drey_machine::apply::Committed;
use drey_machine::entry::EntryCommands;
use drey_types::store::Store;

use crate::storage_jobs::StorageWorker;
use crate::storage_jobs::job::{StorageDone, StorageJob};

/// The approximate time of applying one command, in microseconds.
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
            _ => None,
        }
    }
}

fn entry_cost_us(entry: &Committed) -> Option<usize> {
    let commands = EntryCommands::new(entry.commands.clone()).ok()?.remaining();
    Some(COMMAND_US * commands.max(1) + entry.commands.len() / BYTES_PER_US)
}

impl<S: Store> StorageWorker<S> {
    /// Does a small job with the same result as [`StorageWorker::perform`], if that needs no disk.
    /// Otherwise, returns the job, and has changed nothing.
    pub fn perform_inline(&mut self, job: StorageJob) -> Result<StorageDone, StorageJob> {
        match &job {
            _ if self.is_broken => Err(job),
            StorageJob::Apply { group, entries } if self.watches.len() <= WATCHES_MAX => {
                let is_quick = self.group(*group).is_some_and(|it| it.applies_from_memory(&self.store, entries));
                if is_quick && self.store.writes_at_once() { Ok(self.perform(job)) } else { Err(job) }
            }
            _ => Err(job),
        }
    }
}
