//! `Transaction`: applies the branches that `decision` has chosen, all or nothing.

use bytes::Bytes;

use crate::error::Error;
use crate::knobs::Knob;
use crate::limits::{
    BATCH_OPS_MAX, REMOVED_BYTES_MAX, REMOVED_KEYS_MAX, REPLY_BYTES_MAX, TRANSACTION_DEPTH_MAX,
    TRANSACTION_READ_BYTES_MAX,
};
use crate::machine::applier::{Applier, Failure, NewValue, TargetBucket};
use crate::machine::history::Order;
use crate::machine::keyspace::Allowance;
use crate::machine::record::ValueRecord;
use crate::machine::writes::batch_op::RunningBatch;
use crate::machine::writes::decision::{Decisions, Grounds, visit_keys};
use crate::machine::writes::limits::check_value;
use crate::machine::writes::{batch, condition};
use crate::name::{BucketName, Key, KeyRange};
use crate::operation::keyspace::{Found, Query, Refusal};
use crate::operation::{
    Branch, Comparison, KeyValue, Operand, RangeRead, Transaction, TransactionOp, TransactionResult,
};

/// The size of a result in a reply, without its entries.
const RESULT_BYTES: usize = 32;

/// Checks a transaction. Some operations are only for keyspaces, because older members lack them.
pub(in crate::machine) fn validate(transaction: &Transaction, is_of_keyspace: bool) -> Result<(), Error> {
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
        }
    }
    Ok(count)
}

/// A transaction that is being applied.
struct Running<'a> {
    target: &'a TargetBucket<'a>,
    batch: RunningBatch<'a>,
    decisions: Decisions,
    read_bytes: usize,
    removed_keys: usize,
    removed_bytes: usize,
}

impl Running<'_> {
    fn add_result(&mut self, entries: &[KeyValue]) -> Result<(), Error> {
        let bytes = RESULT_BYTES + entries.iter().map(KeyValue::size).sum::<usize>();
        self.batch.add_reply_bytes(bytes).map_err(|_| Refusal::TooManyKeys.error())
    }
}

impl Applier<'_> {
    /// Returns None, and changes nothing, if the results have more than `reply_bytes_max`.
    pub(in crate::machine) fn transaction(
        &mut self,
        name: &BucketName,
        transaction: &Transaction,
        reply_bytes_max: usize,
    ) -> Result<Option<Branch>, Failure> {
        let (target, mut read_bytes) = (&self.target(name)?, 0);
        let past = target.has_history.then(|| self.past(name)).transpose()?;
        let grounds = Grounds { name, state: self.current(target), past: past.as_ref() };
        let (decisions, batch) = (grounds.decide(transaction, &mut read_bytes)?, self.start_batch(target));
        let mut running = Running { target, batch, decisions, read_bytes, removed_keys: 0, removed_bytes: 0 };
        self.begin(target);
        let branch = self.apply_branch(&mut running, transaction).inspect_err(|_| self.roll_back())?;
        if running.batch.reply_bytes > reply_bytes_max {
            self.roll_back();
            return Ok(None);
        }
        self.commit();
        Ok(Some(branch))
    }

    fn apply_branch(&mut self, running: &mut Running, transaction: &Transaction) -> Result<Branch, Failure> {
        let ((succeeded, ops), mut results) = (running.decisions.take(transaction), Vec::new());
        for op in ops {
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
                TransactionOp::Query(query) => TransactionResult::Found(self.query_whole(running, query)?),
                TransactionOp::Set { key, value, lease, with_previous } => {
                    TransactionResult::Set(self.set_leased(running, key, (value.clone(), *lease), *with_previous)?)
                }
                TransactionOp::Remove { range, with_previous } => self.remove(running, range, *with_previous)?,
            });
        }
        Ok(Branch { succeeded, results })
    }

    fn read_range(&self, running: &mut Running, read: &RangeRead) -> Result<TransactionResult, Failure> {
        let state = match read.at {
            Some(version) => self.past(running.target.name)?.state(version),
            None => self.current(running.target),
        };
        let (mut entries, mut more) = (Vec::new(), false);
        let order = Order { reverse: read.reverse, keys_only: read.keys_only };
        visit_keys(state, &read.range, order, &mut running.read_bytes, &mut |key, record| {
            more = read.limit > 0 && entries.len() as u64 >= read.limit;
            if !more {
                let entry = record.key_value(key, self.machine.clock_ms());
                running.batch.add_reply_bytes(entry.size())?;
                entries.push(entry);
            }
            Ok(!more)
        })?;
        Ok(TransactionResult::Scan { entries, more })
    }

    fn query_whole(&self, running: &mut Running, query: &Query) -> Result<Found, Failure> {
        let mut left =
            Allowance { reply_bytes: REPLY_BYTES_MAX, cost: TRANSACTION_READ_BYTES_MAX - running.read_bytes };
        let found = self.past(running.target.name)?.query(query, None, &mut left)?;
        running.read_bytes = TRANSACTION_READ_BYTES_MAX - left.cost;
        running.add_result(&found.entries)?;
        if found.rest.is_some() { Err(Refusal::TooManyKeys.error().into()) } else { Ok(found) }
    }

    fn set_leased(
        &mut self,
        running: &mut Running,
        key: &Key,
        (value, lease): (Option<Bytes>, Option<u64>),
        with_previous: bool,
    ) -> Result<Option<KeyValue>, Failure> {
        self.recorder.check_growth(running.batch.recorded_bytes)?;
        let (target, version) = (running.target, running.batch.version);
        let needs_old = with_previous || value.is_none() || lease.is_none();
        let old = if needs_old { self.current(target).get(key.as_bytes())? } else { None };
        let old = old.map(|old| old.key_value(key.as_bytes().clone(), self.machine.clock_ms()));
        let value = value.or_else(|| Some(old.as_ref()?.entry.value.clone()));
        let lease = lease.or_else(|| Some(old.as_ref()?.lease));
        let (value, lease) = value.zip(lease).ok_or_else(|| Refusal::KeyNotFound.error())?;
        let record = ValueRecord::plain(version, self.expiry_ms(target, None).filter(|_| lease == 0), value);
        self.check_room(&mut running.batch, record.value.len())?;
        self.change(target, target.store_key(key), None, NewValue::Leased(&record, lease), version)?;
        let previous = old.filter(|_| with_previous);
        running.add_result(previous.as_slice())?;
        Ok(previous)
    }

    fn remove(
        &mut self,
        running: &mut Running,
        range: &KeyRange,
        with_previous: bool,
    ) -> Result<TransactionResult, Failure> {
        let (target, mut keys, mut previous) = (running.target, Vec::new(), Vec::new());
        visit_keys(self.current(target), range, Order::default(), &mut running.read_bytes, &mut |key, record| {
            running.removed_keys += 1;
            running.removed_bytes += key.len() + record.value.len();
            if running.removed_keys > Knob::RemovedKeys.or(REMOVED_KEYS_MAX)
                || running.removed_bytes > REMOVED_BYTES_MAX
            {
                return Err(Refusal::TooManyKeys.error());
            }
            keys.push((target.data.key(&key), record.header.expiry_ms));
            previous.extend(with_previous.then(|| record.key_value(key, self.machine.clock_ms())));
            Ok(true)
        })?;
        running.add_result(&previous)?;
        let count = keys.len() as u64;
        for (store_key, expiry_ms) in keys {
            self.change(target, store_key, expiry_ms, NewValue::Delete, running.batch.version)?;
        }
        Ok(TransactionResult::Removed { count, previous })
    }
}
