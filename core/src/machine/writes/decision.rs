//! Decides all branches of a transaction, and checks their operations, on the state before it.

use std::cmp::Ordering;
use std::collections::VecDeque;

use bytes::Bytes;

use crate::error::Error;
use crate::limits::{SCAN_PAGE_ENTRIES_MAX, TRANSACTION_READ_BYTES_MAX};
use crate::machine::applier::Failure;
use crate::machine::history::{Order, Past, State};
use crate::machine::record::StoredRecord;
use crate::machine::writes::condition;
use crate::name::{BucketName, KeyRange};
use crate::operation::keyspace::{Query, Refusal};
use crate::operation::{Comparison, Operand, Relation, Transaction, TransactionOp};
use crate::types::Version;

/// A bucket before a transaction.
pub(in crate::machine) struct Grounds<'a> {
    pub name: &'a BucketName,
    pub state: State<'a>,
    pub past: Option<&'a Past<'a>>,
}

/// The path through a transaction.
#[derive(Default)]
pub(in crate::machine) struct Decisions {
    /// Whether each transaction on it has succeeded, in the order in which they begin.
    succeeded: VecDeque<bool>,
    /// The past versions that it reads.
    versions: Vec<Version>,
}

impl Decisions {
    /// Returns whether the next transaction has succeeded, and its operations.
    pub(crate) fn take<'t>(&mut self, transaction: &'t Transaction) -> (bool, &'t [TransactionOp]) {
        let succeeded = self.succeeded.pop_front().expect("`decide` took the same path");
        (succeeded, if succeeded { &transaction.success } else { &transaction.failure })
    }
}

impl Grounds<'_> {
    /// Adds the effort to `read_bytes`.
    pub(crate) fn decide(&self, transaction: &Transaction, read_bytes: &mut usize) -> Result<Decisions, Failure> {
        let mut decisions = Decisions::default();
        self.walk(transaction, &mut decisions, read_bytes)?;
        // As in etcd, the error of a put comes before that of a read.
        decisions.versions.iter().try_for_each(|version| self.past()?.history.check_readable(*version))?;
        Ok(decisions)
    }

    fn past(&self) -> Result<&Past<'_>, Error> {
        self.past.ok_or_else(|| Error::no_history(self.name))
    }

    fn walk(
        &self,
        transaction: &Transaction,
        decisions: &mut Decisions,
        read_bytes: &mut usize,
    ) -> Result<(), Failure> {
        let mut succeeded = true;
        for comparison in &transaction.compare {
            succeeded &= self.compare(comparison, read_bytes)?;
        }
        decisions.succeeded.push_back(succeeded);
        for op in if succeeded { &transaction.success } else { &transaction.failure } {
            match op {
                TransactionOp::Transaction(nested) => self.walk(nested, decisions, read_bytes)?,
                TransactionOp::Scan(read) | TransactionOp::Query(Query { read, .. }) => {
                    decisions.versions.extend(read.at)
                }
                TransactionOp::Set { key, value, lease, .. } => {
                    if (value.is_none() || lease.is_none()) && self.state.get(key.as_bytes())?.is_none() {
                        return Err(Refusal::KeyNotFound.error().into());
                    }
                    if let Some(id @ 1..) = *lease
                        && !self.past()?.lease(id)?.exists()
                    {
                        return Err(Refusal::LeaseNotFound.error().into());
                    }
                }
                TransactionOp::Op(_) | TransactionOp::Remove { .. } => {}
            }
        }
        Ok(())
    }

    fn compare(&self, comparison: &Comparison, read_bytes: &mut usize) -> Result<bool, Failure> {
        let (range, relation, operand) = match comparison {
            Comparison::Key { key, condition } => {
                return Ok(condition::holds(Some(condition), self.state.get(key.as_bytes())?.map(Into::into).as_ref()));
            }
            Comparison::Range { range, relation, operand } => (range, *relation, operand),
        };
        if matches!(operand, Operand::Created(_) | Operand::Puts(_)) {
            self.past()?;
        }
        let order = Order { reverse: false, keys_only: !matches!(operand, Operand::Value(_)) };
        let mut holds = relates(None, relation, operand);
        visit_keys(self.state, range, order, read_bytes, &mut |_, record| {
            holds = relates(Some(&record), relation, operand);
            Ok(holds)
        })?;
        Ok(holds)
    }
}

/// Visits the keys of a range while `visit` returns true. Adds the effort to `read_bytes`.
pub(super) fn visit_keys(
    state: State,
    range: &KeyRange,
    order: Order,
    read_bytes: &mut usize,
    visit: &mut dyn FnMut(Bytes, StoredRecord) -> Result<bool, Error>,
) -> Result<(), Failure> {
    // Most visitors want few keys.
    let (mut rest, mut wanted) = (Some(range.clone()), 4);
    while let Some(range) = rest {
        let span = state.span_or_key(&range, order, wanted)?;
        *read_bytes += span.cost;
        if *read_bytes > TRANSACTION_READ_BYTES_MAX {
            return Err(Refusal::TooManyKeys.error().into());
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
        (Operand::Lease(other), _) => lineage.lease.cast_signed().cmp(&other.cast_signed()),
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
