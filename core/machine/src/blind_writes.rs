//! Recognizes entries that can be applied without the disk: those with only blind puts, and those with a few
//! transactions on single keys of a keyspace that the store has in memory.
//!
//! A wrong "no" costs a handover to the storage thread. A wrong "yes" can make a shard wait for the
//! disk, so the simulator checks each.

use drey_types::encoding::writes::is_put;
use drey_types::knobs::Knob;
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::KeyRange;
use drey_types::operation::keyspace::KeyspaceWrite;
use drey_types::operation::{Command, Comparison, TransactionOp, Write, WriteId};
use drey_types::store::Read;

use crate::apply::Committed;
use crate::entry::EntryCommands;
use crate::state::Machine;

/// A transaction takes several times as long as a put, and is decoded once more for this check.
const TRANSACTIONS_MAX: usize = 8;
/// Far more operations would be read with a scan.
const OPERATIONS_MAX: usize = 4;
const TRANSACTION_ENTRY_BYTES_MAX: usize = 32 << 10;

impl Machine {
    /// Returns true only if [`Machine::apply`] reads nothing for these entries.
    pub fn applies_blindly(&self, entries: &[Committed]) -> bool {
        !self.recent_changes.wants_previous() && entries.iter().all(|entry| self.is_blind_entry(entry))
    }

    /// Returns true only if applying these entries reads nothing but keys that the store has in memory.
    pub fn applies_from_memory(&self, store: &dyn Read, entries: &[Committed]) -> bool {
        let mut count = 0;
        let is_in_memory = |entry: &Committed| {
            let Some(commands) = self.commands_alone(entry) else { return false };
            count += commands.remaining();
            count <= TRANSACTIONS_MAX
                && entry.commands.len() <= TRANSACTION_ENTRY_BYTES_MAX
                && commands.all(|_| true, |command| self.is_transaction_in_memory(store, command))
        };
        self.applies_blindly(entries) || entries.iter().all(is_in_memory)
    }

    /// Returns the commands of an entry, if nothing else is due in it.
    fn commands_alone(&self, entry: &Committed) -> Option<EntryCommands> {
        let commands = EntryCommands::new(entry.commands.clone()).ok()?;
        let clock_ms = commands.stamp.clock_ms.max(self.clock_ms());
        self.clock().next_due_ms.is_none_or(|due_ms| due_ms > clock_ms).then_some(commands)
    }

    fn is_blind_entry(&self, entry: &Committed) -> bool {
        self.commands_alone(entry).is_some_and(|commands| commands.all(is_put, |command| self.is_blind_put(command)))
    }

    fn is_transaction_in_memory(&self, store: &dyn Read, command: &Command) -> bool {
        let Write::Keyspace(KeyspaceWrite::Transaction { transaction, .. }) = &command.write else { return false };
        let bucket = self.buckets.records.get(&command.bucket).filter(|bucket| bucket.max_bytes.is_none());
        let Some(bucket) = bucket.filter(|bucket| !self.heaps.contains_key(&bucket.data_version())) else {
            return false;
        };
        let data = self.generation().data(bucket.data_version());
        let has_key = |key: &[u8]| store.get_from_memory(&data.key(key)).is_some();
        let has_range = |range: &KeyRange| range.only_key().is_some_and(|key| has_key(key));
        let has_op = |op: &TransactionOp| match op {
            TransactionOp::Set { key, lease: Some(0), .. } => has_key(key.as_bytes()),
            TransactionOp::Query(query) => query.read.at.is_none() && has_range(&query.read.range),
            _ => false,
        };
        let lengths = [transaction.compare.len(), transaction.success.len(), transaction.failure.len()];
        lengths.iter().all(|length| *length <= Knob::ScannedKeys.or(OPERATIONS_MAX))
            && !command.id.is_some_and(|id| self.may_be_retry(id))
            && transaction.compare.iter().all(|it| matches!(it, Comparison::Range { range, .. } if has_range(range)))
            && transaction.success.iter().chain(&transaction.failure).all(has_op)
    }

    fn is_blind_put(&self, command: &Command) -> bool {
        // A time to live needs the old expiry, a bound the old size, and a history the old value.
        // That may also be a collection. A tally must know whether the key is new.
        let bucket = self.buckets.records.get(&command.bucket);
        matches!(command.write, Write::Put { ttl_ms: None, condition: None, return_previous: false, .. })
            && !self.buckets.histories.contains_key(&command.bucket)
            && bucket.is_some_and(|bucket| !self.heaps.contains_key(&bucket.data_version()))
            && bucket.is_some_and(|bucket| !self.tallies.may_follow(bucket.data_version()))
            && bucket.is_some_and(|bucket| bucket.default_ttl_ms.is_none() && bucket.max_bytes.is_none())
            && (!command.id.is_some_and(|id| self.may_be_retry(id)) || is_on(Mutation::RetryCountsAsBlind))
    }

    /// The store has the reply to a retry.
    fn may_be_retry(&self, id: WriteId) -> bool {
        id.is_keyed() || self.sessions.has_reply(id)
    }
}
