//! Transactions that compare and read ranges, and contain other transactions.

use bytes::Bytes;

use super::codec::codec;
use super::{BatchOp, Condition, KeyValue, OpResult};
use crate::name::{Key, KeyRange};
use crate::types::Version;

/// A superset of [`Write::Txn`](super::Write::Txn). All comparisons, also the nested ones, see the
/// state before the transaction. Each operation sees the changes of those before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Transaction {
    /// The comparisons that select a list.
    pub compare: Vec<Comparison>,
    /// The operations if all comparisons hold.
    pub success: Vec<TransactionOp>,
    /// The operations otherwise.
    pub failure: Vec<TransactionOp>,
}

/// A comparison of a [`Transaction`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Comparison {
    /// A condition on one key.
    Key {
        /// The key.
        key: Key,
        /// The condition.
        condition: Condition,
    },
    /// A relation that must hold for each key of a range. An empty range compares like a missing
    /// key: its numbers are 0, and no relation holds for its value.
    Range {
        /// The keys.
        range: KeyRange,
        /// How each key relates to the operand.
        relation: Relation,
        /// The field to compare, and what to compare it with.
        operand: Operand,
    },
}

/// How a field of a key relates to an [`Operand`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Relation {
    /// They are equal.
    Equal,
    /// They differ.
    NotEqual,
    /// The key's field is less.
    Less,
    /// The key's field is greater.
    Greater,
}

/// A field of a key, with a value to compare it with.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Operand {
    /// The version of its last write.
    Version(Version),
    /// Its value.
    Value(Bytes),
    /// [`KeyValue::created`]. The bucket must have history.
    Created(Version),
    /// [`KeyValue::puts`]. The bucket must have history.
    Puts(u64),
}

/// An operation of a [`Transaction`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum TransactionOp {
    /// Any operation of a batch.
    Op(BatchOp),
    /// Reads a range.
    Scan(RangeRead),
    /// Another transaction.
    Transaction(Transaction),
}

/// The read of a range in a [`Transaction`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct RangeRead {
    /// The keys.
    pub range: KeyRange,
    /// The maximum number of entries. 0: there is no limit.
    pub limit: u64,
    /// Whether to return the last key first.
    pub reverse: bool,
    /// Whether to leave the values empty.
    pub keys_only: bool,
    /// A version before the transaction to read at. The bucket must have history.
    pub at: Option<Version>,
}

/// The result of a [`TransactionOp`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum TransactionResult {
    /// The result of [`TransactionOp::Op`].
    Op(OpResult),
    /// The result of [`TransactionOp::Scan`].
    Scan {
        /// The entries, in the order of the read.
        entries: Vec<KeyValue>,
        /// Whether the limit has left out entries.
        more: bool,
    },
    /// The result of [`TransactionOp::Transaction`].
    Transaction(Branch),
}

/// The list of a [`Transaction`] that was applied.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Branch {
    /// Whether all comparisons held.
    pub succeeded: bool,
    /// The result of each operation.
    pub results: Vec<TransactionResult>,
}

impl Transaction {
    /// Creates a transaction.
    pub fn new(compare: Vec<Comparison>, success: Vec<TransactionOp>, failure: Vec<TransactionOp>) -> Transaction {
        Transaction { compare, success, failure }
    }

    /// Returns the operations of batches in all its branches.
    pub(crate) fn batch_ops(&self) -> Vec<BatchOp> {
        let of_op = |op: &TransactionOp| match op {
            TransactionOp::Op(op) => vec![op.clone()],
            TransactionOp::Scan(_) => Vec::new(),
            TransactionOp::Transaction(nested) => nested.batch_ops(),
        };
        self.success.iter().chain(&self.failure).flat_map(of_op).collect()
    }
}

impl RangeRead {
    /// Reads all current entries of a range.
    pub fn new(range: KeyRange) -> RangeRead {
        RangeRead { range, ..RangeRead::default() }
    }
}

codec! { struct Transaction { compare, success, failure } }
codec! { enum Comparison { 0: Key { key, condition }, 1: Range { range, relation, operand } } }
codec! { enum Condition { 0: VersionIs(version), 1: ValueIs(value), 2: Exists(exists) } }
codec! { enum Relation { 0: Equal, 1: NotEqual, 2: Less, 3: Greater } }
codec! { enum Operand { 0: Version(version), 1: Value(value), 2: Created(version), 3: Puts(puts) } }
codec! { enum TransactionOp { 0: Op(op), 1: Scan(read), 2: Transaction(nested) } }
codec! { struct RangeRead { range, limit, reverse, keys_only, at } }
codec! { enum TransactionResult { 0: Op(result), 1: Scan { entries, more }, 2: Transaction(branch) } }
codec! { struct Branch { succeeded, results } }
