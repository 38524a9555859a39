//! Recognizes entries that can be applied without reading the store: those with only blind puts.
//!
//! A wrong "no" costs a handover to the storage thread. A wrong "yes" can make a shard wait for the
//! disk, so the simulator checks each.

use crate::machine::entry::EntryCommands;
use crate::machine::state::Machine;
use crate::mutation::{Mutation, is_on};
use crate::operation::WriteId;
use crate::operation::typed::{Command, Write};
use crate::storage_jobs::Committed;

impl Machine {
    /// Returns true only if [`Machine::apply`] reads nothing for these entries.
    pub fn applies_blindly(&self, entries: &[Committed]) -> bool {
        !self.recent_changes.wants_previous() && entries.iter().all(|entry| self.is_blind_entry(entry))
    }

    fn is_blind_entry(&self, entry: &Committed) -> bool {
        let Ok(commands) = EntryCommands::new(entry.commands.clone()) else { return false };
        let clock_ms = commands.stamp.clock_ms.max(self.clock_ms());
        self.clock().next_due_ms.is_none_or(|due_ms| due_ms > clock_ms)
            && commands.are_puts(|command| self.is_blind_put(command))
    }

    fn is_blind_put(&self, command: &Command) -> bool {
        // A time to live needs the old expiry, a bound the old size, and a history the old value.
        // That may also be a collection.
        let bucket = self.buckets.get(&command.bucket);
        matches!(command.write, Write::Put { ttl_ms: None, condition: None, return_previous: false, .. })
            && !self.histories.contains_key(&command.bucket)
            && bucket.is_some_and(|bucket| !self.heaps.contains_key(&bucket.data_version()))
            && bucket.is_some_and(|bucket| bucket.default_ttl_ms.is_none() && bucket.max_bytes.is_none())
            && (!command.id.is_some_and(|id| self.may_be_retry(id)) || is_on(Mutation::RetryCountsAsBlind))
    }

    /// The store has the reply to a retry.
    fn may_be_retry(&self, id: WriteId) -> bool {
        id.is_keyed() || self.sessions.has_reply(id)
    }
}
