//! The commands that the evaluator applies, as comparisons and operations of one kind.
//!
//! All members must apply a command alike, also those of earlier releases. So each command keeps
//! the limits that it came with.

use std::borrow::Cow;

use drey_types::collection::Edits;
use drey_types::collection::write::Step;
use drey_types::name::{Key, KeyRange};
use drey_types::operation::{BatchOp, Comparison, Condition, Operand, Relation, Transaction, TransactionOp};

/// A write that compares, and then applies one of two lists of operations.
#[derive(Clone, Copy)]
pub(crate) enum Conditional<'a> {
    /// A batch is one without comparisons.
    Txn {
        compare: &'a [(Key, Condition)],
        success: &'a [BatchOp],
        failure: &'a [BatchOp],
    },
    Transaction(&'a Transaction),
    Edits(&'a Edits),
}

/// A comparison.
pub(super) enum Test<'a> {
    Key(&'a Key, Cow<'a, Condition>),
    Range(&'a KeyRange, Relation, &'a Operand),
}

/// An operation.
#[derive(Clone, Copy)]
pub(crate) enum Op<'a> {
    Batch(&'a BatchOp),
    Transaction(&'a TransactionOp),
    Collection(&'a Step),
}

impl<'a> Op<'a> {
    /// Returns the key of a put or a delete, and whether it needs the key's record in any bucket.
    pub(super) fn changed_key(self) -> Option<(&'a Key, bool)> {
        match self {
            Op::Batch(op) | Op::Transaction(TransactionOp::Op(op)) | Op::Collection(Step::Op(op)) => match op {
                BatchOp::Put { key, ttl_ms, .. } => Some((key, ttl_ms.is_some())),
                BatchOp::Delete { key } => Some((key, true)),
                _ => None,
            },
            Op::Transaction(TransactionOp::Set { key, .. }) => Some((key, true)),
            Op::Transaction(_) | Op::Collection(_) => None,
        }
    }
}

impl<'a> Conditional<'a> {
    pub(super) fn tests(self) -> Vec<Test<'a>> {
        match self {
            Conditional::Txn { compare, .. } => {
                compare.iter().map(|(key, condition)| Test::Key(key, Cow::Borrowed(condition))).collect()
            }
            Conditional::Transaction(transaction) => transaction.compare.iter().map(Test::from).collect(),
            Conditional::Edits(edits) => {
                let condition = |version| Cow::Owned(Condition::VersionIs(version));
                edits.compare.iter().map(|expected| Test::Key(&expected.key, condition(expected.version))).collect()
            }
        }
    }

    pub(super) fn ops(self, succeeded: bool) -> Vec<Op<'a>> {
        match (self, succeeded) {
            (Conditional::Txn { success: ops, .. }, true) | (Conditional::Txn { failure: ops, .. }, false) => {
                ops.iter().map(Op::Batch).collect()
            }
            (Conditional::Transaction(Transaction { success: ops, .. }), true)
            | (Conditional::Transaction(Transaction { failure: ops, .. }), false) => {
                ops.iter().map(Op::Transaction).collect()
            }
            (Conditional::Edits(edits), true) => edits.steps.iter().map(Op::Collection).collect(),
            (Conditional::Edits(_), false) => Vec::new(),
        }
    }
}

impl<'a> From<&'a Comparison> for Test<'a> {
    fn from(comparison: &'a Comparison) -> Test<'a> {
        match comparison {
            Comparison::Key { key, condition } => Test::Key(key, Cow::Borrowed(condition)),
            Comparison::Range { range, relation, operand } => Test::Range(range, *relation, operand),
        }
    }
}
