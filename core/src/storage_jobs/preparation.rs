//! Work on an entry before it is committed. It changes no result, so a caller may leave it out.

use std::ops::RangeInclusive;

use bytes::Bytes;
use drey_machine::entry::EntryCommands;
use drey_types::GroupId;
use drey_types::store::Store;

use crate::storage_jobs::StorageWorker;

/// A smaller entry does not repay waking the storage thread. A larger one would delay other jobs,
/// perhaps for nothing.
const ENTRY_BYTES: RangeInclusive<usize> = 512..=256 << 10;

/// An [announced](crate::Effects::announce) entry that edits collections.
#[derive(Debug, PartialEq, Eq)]
pub struct Preparation {
    group: GroupId,
    commands: Bytes,
}

impl Preparation {
    /// Returns that of an entry, if it is worth one.
    pub fn of(group: GroupId, commands: &Bytes) -> Option<Preparation> {
        let can_be_prepared = || EntryCommands::new(commands.clone()).is_ok_and(EntryCommands::can_be_prepared);
        (ENTRY_BYTES.contains(&commands.len()) && can_be_prepared())
            .then(|| Preparation { group, commands: commands.clone() })
    }
}

impl<S: Store> StorageWorker<S> {
    /// Reads and edits the pages of an entry, so that applying it takes less time.
    pub fn prepare(&mut self, Preparation { group, commands }: Preparation) {
        if let Some(machine) = self.machines.get_mut(&group).filter(|_| !self.is_broken) {
            machine.prepare(&self.store, commands);
        }
    }
}
