//! `Transaction`: its limits. The `evaluator` applies it.

use crate::encoding::writes::limits::check_value;
use crate::encoding::writes::{batch, condition};
use crate::error::Error;
use crate::limits::{BATCH_OPS_MAX, TRANSACTION_DEPTH_MAX};
use crate::operation::keyspace::locks::{Action, GuardedOp};
use crate::operation::{Comparison, Operand, Transaction, TransactionOp};

/// Checks a transaction. Some operations are only for keyspaces, because older members lack them.
pub fn validate(transaction: &Transaction, is_of_keyspace: bool) -> Result<(), Error> {
    let count = count_items(transaction, 1, is_of_keyspace)?;
    if count > BATCH_OPS_MAX {
        return Err(Error::invalid(format!("the transaction has {count} operations; the maximum is {BATCH_OPS_MAX}")));
    }
    let mut ops = Vec::new();
    transaction.visit_ops(&mut |op| ops.extend(if let TransactionOp::Op(op) = op { Some(op.clone()) } else { None }));
    batch::validate(&[], &[&ops])
}

/// Checks the comparisons and the ranges, and counts them with all operations.
fn count_items(transaction: &Transaction, depth: usize, is_of_keyspace: bool) -> Result<usize, Error> {
    let Transaction { compare, success, failure } = transaction;
    let needs_keyspace = || Err(Error::invalid("only the transaction of a keyspace can have this operation"));
    if depth > TRANSACTION_DEPTH_MAX {
        return Err(Error::invalid(format!("transactions are nested more than {TRANSACTION_DEPTH_MAX} deep")));
    }
    for comparison in compare {
        match comparison {
            Comparison::Key { condition, .. } => condition::validate(Some(condition))?,
            Comparison::Range { operand: Operand::Lease(_), .. } if !is_of_keyspace => return needs_keyspace(),
            Comparison::Range { range, operand: Operand::Value(value), .. } => range.check().and(check_value(value))?,
            Comparison::Range { range, .. } => range.check()?,
        }
    }
    let mut count = compare.len() + success.len() + failure.len();
    for op in success.iter().chain(failure) {
        match op {
            TransactionOp::Op(_) => {}
            TransactionOp::Scan(read) => read.range.check()?,
            TransactionOp::Transaction(nested) => count += count_items(nested, depth + 1, is_of_keyspace)?,
            _ if !is_of_keyspace => return needs_keyspace(),
            TransactionOp::Query(query) => query.read.range.check()?,
            TransactionOp::Set { value, .. } => value.iter().try_for_each(check_value)?,
            TransactionOp::Remove { range, .. } => range.check()?,
            TransactionOp::Guarded(GuardedOp { action: Action::Put { value, .. }, .. }) => check_value(value)?,
            TransactionOp::Guarded(_) => {}
        }
    }
    Ok(count)
}
