//! Transactions that compare and read ranges, and contain other transactions.

use bytes::Bytes;

use super::keyspace::{Found, Query};
use super::{BatchOp, Condition, KeyValue, OpResult};
use crate::codec::codec;
use crate::name::{Key, KeyRange};
use crate::operation::keyspace::locks::{GuardedOp, Unmet};
use crate::types::Version;

/// A superset of [`Write::Txn`](super::Write::Txn). All comparisons, also the nested ones, see the
/// state before the transaction. Each operation sees the changes of those before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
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
pub enum Operand {
    /// The version of its last write.
    Version(Version),
    /// Its value. No such comparison holds for a missing key or for a collection.
    Value(Bytes),
    /// [`KeyValue::created`]. The bucket must have history.
    Created(Version),
    /// [`KeyValue::puts`]. The bucket must have history.
    Puts(u64),
    /// [`KeyValue::lease`], compared as a signed number. Only in a keyspace.
    Lease(u64),
}

/// An operation of a [`Transaction`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TransactionOp {
    /// Any operation of a batch.
    Op(BatchOp),
    /// Reads a range.
    Scan(RangeRead),
    /// Another transaction.
    Transaction(Transaction),
    /// Counts, filters and sorts a range. Only in a keyspace.
    Query(Query),
    /// Sets a key with a lease. Only in a keyspace.
    Set {
        /// The key.
        key: Key,
        /// The value. None: the key must exist, and keeps its value.
        value: Option<Bytes>,
        /// The lease, or 0. None: the key must exist, and keeps its lease.
        lease: Option<u64>,
        /// Whether to return the replaced entry.
        with_previous: bool,
    },
    /// Deletes a range. Only in a keyspace.
    Remove {
        /// The keys.
        range: KeyRange,
        /// Whether to return their entries.
        with_previous: bool,
    },
    /// An operation with a condition of its own. Only in a keyspace.
    Guarded(GuardedOp),
}

/// The read of a range in a [`Transaction`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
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
    /// The result of [`TransactionOp::Query`].
    Found(Found),
    /// The result of [`TransactionOp::Set`]: the replaced entry.
    Set(Option<KeyValue>),
    /// The result of [`TransactionOp::Remove`].
    Removed {
        /// The number of keys.
        count: u64,
        /// Their entries.
        previous: Vec<KeyValue>,
    },
    /// The key after a guarded operation, and why that has failed.
    Guarded { entry: Option<KeyValue>, unmet: Option<Unmet> },
}

/// The list of a [`Transaction`] that was applied.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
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

    /// Returns whether no branch has other operations than [`TransactionOp::Query`].
    pub fn only_queries(&self) -> bool {
        let mut only_queries = true;
        self.visit_ops(&mut |op| only_queries &= matches!(op, TransactionOp::Query(_)));
        only_queries
    }

    /// Drops a transaction that may be nested too deeply for the stack.
    pub fn drop_without_recursion(self) {
        let mut ops = vec![TransactionOp::Transaction(self)];
        while let Some(op) = ops.pop() {
            if let TransactionOp::Transaction(nested) = op {
                ops.extend(nested.success.into_iter().chain(nested.failure));
            }
        }
    }

    /// Visits the operations in all branches, except the transactions that contain them.
    pub fn visit_ops(&self, visit: &mut dyn FnMut(&TransactionOp)) {
        for op in self.success.iter().chain(&self.failure) {
            match op {
                TransactionOp::Transaction(nested) => nested.visit_ops(visit),
                op => visit(op),
            }
        }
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
codec! { enum Operand { 0: Version(version), 1: Value(value), 2: Created(version), 3: Puts(puts), 4: Lease(id) } }
codec! {
    enum TransactionOp {
        0: Op(op),
        1: Scan(read),
        2: Transaction(nested),
        3: Query(query),
        4: Set { key, value, lease, with_previous },
        5: Remove { range, with_previous },
        6: Guarded(op),
    }
}
codec! { struct RangeRead { range, limit, reverse, keys_only, at } }
codec! {
    enum TransactionResult {
        0: Op(result),
        1: Scan { entries, more },
        2: Transaction(branch),
        3: Found(found),
        4: Set(previous),
        5: Removed { count, previous },
        6: Guarded { entry, unmet },
    }
}
codec! { struct Branch { succeeded, results } }

impl Branch {
    /// Marks the scanned entries whose values are the summaries of collections.
    pub fn recognize_collections(&mut self) {
        for result in &mut self.results {
            match result {
                TransactionResult::Transaction(nested) => nested.recognize_collections(),
                TransactionResult::Scan { entries, .. } => {
                    let summaries = entries
                        .iter_mut()
                        .filter(|found| crate::collection::Summary::of_value(&found.entry.value).is_some());
                    summaries.for_each(|found| found.entry.content = super::Content::Collection);
                }
                _ => {}
            }
        }
    }
}
