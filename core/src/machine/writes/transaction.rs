//! `Transaction`: decides all branches on the state before it, then applies them, all or nothing.

use std::cmp::Ordering;
use std::collections::VecDeque;

use bytes::Bytes;

use crate::error::Error;
use crate::limits::{BATCH_OPS_MAX, SCAN_PAGE_ENTRIES_MAX, TRANSACTION_DEPTH_MAX, TRANSACTION_READ_BYTES_MAX};
use crate::machine::applier::{Applier, Failure, Outcome, TargetBucket};
use crate::machine::history::{Order, State};
use crate::machine::record::{Lineage, StoredRecord};
use crate::machine::writes::batch_op::RunningBatch;
use crate::machine::writes::limits::check_value;
use crate::machine::writes::{batch, condition};
use crate::name::{BucketName, KeyRange};
use crate::operation::{
    Branch, Comparison, ExtendedReply, KeyValue, Operand, RangeRead, Relation, Reply, Transaction, TransactionOp,
    TransactionResult,
};

/// The size of an entry in a reply, without its key and value.
const ENTRY_OVERHEAD_BYTES: usize = 64;

pub(super) fn validate(transaction: &Transaction) -> Result<(), Error> {
    let count = count_items(transaction, 1)?;
    if count > BATCH_OPS_MAX {
        return Err(Error::invalid(format!("the transaction has {count} operations; the maximum is {BATCH_OPS_MAX}")));
    }
    batch::validate(&[], &[&transaction.batch_ops()])
}

/// Checks the comparisons and the ranges, and counts them with all operations.
fn count_items(Transaction { compare, success, failure }: &Transaction, depth: usize) -> Result<usize, Error> {
    if depth > TRANSACTION_DEPTH_MAX {
        return Err(Error::invalid(format!("transactions are nested more than {TRANSACTION_DEPTH_MAX} deep")));
    }
    for comparison in compare {
        match comparison {
            Comparison::Key { condition, .. } => condition::validate(Some(condition))?,
            Comparison::Range { range, operand: Operand::Value(value), .. } => range.check().and(check_value(value))?,
            Comparison::Range { range, .. } => range.check()?,
        }
    }
    let mut count = compare.len() + success.len() + failure.len();
    for op in success.iter().chain(failure) {
        match op {
            TransactionOp::Op(_) => {}
            TransactionOp::Scan(read) => read.range.check()?,
            TransactionOp::Transaction(nested) => count += count_items(nested, depth + 1)?,
        }
    }
    Ok(count)
}

/// A transaction that is being applied.
struct Running<'a> {
    target: &'a TargetBucket<'a>,
    batch: RunningBatch<'a>,
    /// Whether each transaction on the chosen path has succeeded, in the order in which they begin.
    decisions: VecDeque<bool>,
    read_bytes: usize,
}

impl Applier<'_> {
    pub(super) fn transaction(&mut self, name: &BucketName, transaction: &Transaction) -> Outcome {
        let target = &self.target(name)?;
        let mut running =
            Running { target, batch: self.start_batch(target), decisions: VecDeque::new(), read_bytes: 0 };
        self.decide(&mut running, transaction)?;
        self.begin(target);
        let branch = self.apply_branch(&mut running, transaction).inspect_err(|_| self.roll_back())?;
        self.commit();
        Ok(Reply::carrying(&ExtendedReply::Transaction { version: self.version_of(target), branch }))
    }

    fn decide(&self, running: &mut Running, transaction: &Transaction) -> Result<(), Failure> {
        let mut succeeded = true;
        for comparison in &transaction.compare {
            succeeded &= self.compare(running, comparison)?;
        }
        running.decisions.push_back(succeeded);
        for op in if succeeded { &transaction.success } else { &transaction.failure } {
            match op {
                TransactionOp::Transaction(nested) => self.decide(running, nested)?,
                TransactionOp::Scan(RangeRead { at: Some(version), .. }) => {
                    self.past(running.target.name)?.history.check_readable(*version)?;
                }
                TransactionOp::Scan(_) | TransactionOp::Op(_) => {}
            }
        }
        Ok(())
    }

    fn compare(&self, running: &mut Running, comparison: &Comparison) -> Result<bool, Failure> {
        let target = running.target;
        let (range, relation, operand) = match comparison {
            Comparison::Key { key, condition } => {
                return Ok(condition::holds(Some(condition), self.existing(target, key)?.record.as_ref()));
            }
            Comparison::Range { range, relation, operand } => (range, *relation, operand),
        };
        if matches!(operand, Operand::Created(_) | Operand::Puts(_)) && !target.has_history {
            return Err(Error::no_history(target.name).into());
        }
        let order = Order { reverse: false, keys_only: !matches!(operand, Operand::Value(_)) };
        let state = State::current(self, target.data, target.hidden_ms);
        let mut holds = relates(None, relation, operand);
        visit_keys(state, range, order, &mut running.read_bytes, &mut |_, record| {
            holds = relates(Some(&record), relation, operand);
            Ok(holds)
        })?;
        Ok(holds)
    }

    fn apply_branch(&mut self, running: &mut Running, transaction: &Transaction) -> Result<Branch, Failure> {
        let succeeded = running.decisions.pop_front().expect("`decide` took the same path");
        let mut results = Vec::new();
        for op in if succeeded { &transaction.success } else { &transaction.failure } {
            results.push(match op {
                TransactionOp::Op(op) => {
                    let result = self.apply_op(&mut running.batch, op)?;
                    running.batch.add_reply_bytes(result.keys.len() * size_of::<u32>())?;
                    TransactionResult::Op(result)
                }
                TransactionOp::Scan(read) => self.read_range(running, read)?,
                TransactionOp::Transaction(nested) => {
                    TransactionResult::Transaction(self.apply_branch(running, nested)?)
                }
            });
        }
        Ok(Branch { succeeded, results })
    }

    fn read_range(&self, running: &mut Running, read: &RangeRead) -> Result<TransactionResult, Failure> {
        let state = match read.at {
            Some(version) => self.past(running.target.name)?.state(version),
            None => State::current(self, running.target.data, running.target.hidden_ms),
        };
        let (mut entries, mut more) = (Vec::new(), false);
        let order = Order { reverse: read.reverse, keys_only: read.keys_only };
        visit_keys(state, &read.range, order, &mut running.read_bytes, &mut |key, record| {
            more = read.limit > 0 && entries.len() as u64 >= read.limit;
            if !more {
                running.batch.add_reply_bytes(key.len() + record.value.len() + ENTRY_OVERHEAD_BYTES)?;
                let Lineage { created, puts, .. } = record.header.lineage;
                entries.push(KeyValue { entry: record.entry(key, self.machine.clock_ms()), created, puts });
            }
            Ok(!more)
        })?;
        Ok(TransactionResult::Scan { entries, more })
    }
}

/// Visits the keys of a range while `visit` returns true. Adds the effort to `read_bytes`.
fn visit_keys(
    state: State,
    range: &KeyRange,
    order: Order,
    read_bytes: &mut usize,
    visit: &mut dyn FnMut(Bytes, StoredRecord) -> Result<bool, Error>,
) -> Result<(), Failure> {
    // Most visitors want few keys.
    let (mut rest, mut wanted) = (Some(range.clone()), 4);
    while let Some(range) = rest {
        let span = state.span(&range, order, wanted)?;
        *read_bytes += span.cost;
        if *read_bytes > TRANSACTION_READ_BYTES_MAX {
            return Err(Error::invalid("the ranges of the transaction have too many keys: use smaller ones").into());
        }
        for (key, record) in span.records {
            if !visit(key, record)? {
                return Ok(());
            }
        }
        (rest, wanted) = (span.rest, (wanted * 4).min(SCAN_PAGE_ENTRIES_MAX));
    }
    Ok(())
}

fn relates(record: Option<&StoredRecord>, relation: Relation, operand: &Operand) -> bool {
    let (version, lineage) = record.map(|record| (record.header.version, record.header.lineage)).unwrap_or_default();
    let ordering = match (operand, record) {
        (Operand::Version(other), _) => version.cmp(other),
        (Operand::Created(other), _) => lineage.created.cmp(other),
        (Operand::Puts(other), _) => lineage.puts.cmp(other),
        (Operand::Value(other), Some(record)) => record.value.cmp(other),
        (Operand::Value(_), None) => return false,
    };
    match relation {
        Relation::Equal => ordering == Ordering::Equal,
        Relation::NotEqual => ordering != Ordering::Equal,
        Relation::Less => ordering == Ordering::Less,
        Relation::Greater => ordering == Ordering::Greater,
    }
}
