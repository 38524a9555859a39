//! Measures a write: its size decides which format it needs, and what it costs.

use bytes::Bytes;

use crate::codec::Tagged;
use crate::collection::write::Step;
use crate::encoding::writes::batch_op;
use crate::limits::ENTRY_BYTES_MAX;
use crate::operation::keyspace::locks::{Action, GuardedOp};
use crate::operation::keyspace::{ImportStep, KeyspaceWrite};
use crate::operation::replication::ReplicationStep;
use crate::operation::{BatchOp, Comparison, Condition, Operand, Transaction, TransactionOp, Write};
use crate::small_limits::{BATCH_BYTES_MAX, BATCH_OPS_MAX, EDITS_MAX, VALUE_BYTES_MAX};

/// The largest extended write before format 17. An entry has room for it with all headers.
const EXTENDED_BYTES_MAX: usize = ENTRY_BYTES_MAX - 1_024;

/// The size of a write, as the [small limits](crate::small_limits) count it.
#[derive(Default)]
pub struct Extent {
    pub largest_value: usize,
    /// The number of comparisons and operations.
    pub items: usize,
    /// The size of their keys and values.
    bytes: usize,
    pub removes_range: bool,
}

impl Extent {
    pub fn of(write: &Write) -> Extent {
        let mut extent = Extent::default();
        match write {
            Write::Put { value, condition, .. } => {
                extent.bytes = extent.see(value) + condition.as_ref().map_or(0, |it| extent.see_condition(it));
            }
            Write::Delete { condition: Some(condition), .. } | Write::Expire { condition: Some(condition), .. } => {
                extent.see_condition(condition);
            }
            Write::Batch { ops } => ops.iter().for_each(|op| extent.add(op)),
            Write::Txn { compare, success, failure } => {
                for (key, condition) in compare {
                    extent.bytes += key.as_bytes().len() + extent.see_condition(condition);
                }
                extent.items = compare.len();
                success.iter().chain(failure).for_each(|op| extent.add(op));
            }
            Write::Transaction(transaction) | Write::Keyspace(KeyspaceWrite::Transaction { transaction, .. }) => {
                extent.add_transaction(transaction);
            }
            Write::Edits(edits) | Write::Replicate { step: ReplicationStep::Edit { edits, .. }, .. } => {
                for step in &edits.steps {
                    if let Step::Op(op) = step {
                        extent.see_op(op);
                    }
                }
                extent.items = edits.compare.len() + edits.steps.len();
            }
            Write::LoggedRound(round) => extent.items = round.items,
            Write::Keyspace(KeyspaceWrite::Import { step: ImportStep::Keys { keys, .. }, .. }) => {
                keys.iter().for_each(|key| _ = extent.see(&key.entry.value));
            }
            Write::Keyspace(KeyspaceWrite::Import { step: ImportStep::Changes(changes), .. }) => {
                changes.iter().flat_map(|change| &change.value).for_each(|value| _ = extent.see(value));
            }
            _ => {}
        }
        extent
    }

    /// Returns whether members before format 17 refuse this write. It must be exact: an entry of theirs
    /// cannot have such a write.
    pub fn is_large(&self, write: &Write) -> bool {
        self.largest_value > VALUE_BYTES_MAX
            || self.items > if matches!(write, Write::Edits(_)) { EDITS_MAX } else { BATCH_OPS_MAX }
            || self.bytes > BATCH_BYTES_MAX
            || write.tagged_len() > EXTENDED_BYTES_MAX
    }

    /// Notes a value, and returns its size.
    fn see(&mut self, value: &Bytes) -> usize {
        self.largest_value = self.largest_value.max(value.len());
        value.len()
    }

    fn see_condition(&mut self, condition: &Condition) -> usize {
        if let Condition::ValueIs(value) = condition { self.see(value) } else { 0 }
    }

    fn see_op(&mut self, op: &BatchOp) {
        if let BatchOp::Put { value, .. } | BatchOp::Replace { value, .. } | BatchOp::Append { value, .. } = op {
            self.see(value);
        }
    }

    fn add(&mut self, op: &BatchOp) {
        self.see_op(op);
        self.items += 1;
        self.bytes += batch_op::size(op);
        self.removes_range |= matches!(op, BatchOp::DeleteRange { .. });
    }

    fn add_transaction(&mut self, Transaction { compare, success, failure }: &Transaction) {
        self.items += compare.len();
        for comparison in compare {
            match comparison {
                Comparison::Key { condition, .. } => _ = self.see_condition(condition),
                Comparison::Range { operand: Operand::Value(value), .. } => _ = self.see(value),
                Comparison::Range { .. } => {}
            }
        }
        for op in success.iter().chain(failure) {
            self.items += usize::from(!matches!(op, TransactionOp::Op(_)));
            match op {
                TransactionOp::Op(op) => self.add(op),
                TransactionOp::Transaction(nested) => self.add_transaction(nested),
                TransactionOp::Set { value, .. } => value.iter().for_each(|value| _ = self.see(value)),
                TransactionOp::Remove { range, .. } => self.removes_range |= range.only_key().is_none(),
                TransactionOp::Guarded(GuardedOp { action: Action::Put { value, .. }, .. }) => _ = self.see(value),
                TransactionOp::Scan(_) | TransactionOp::Query(_) | TransactionOp::Guarded(_) => {}
            }
        }
    }
}
