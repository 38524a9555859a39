//! Decides all branches of a write, and checks their operations, on the state before it.

use std::cmp::Ordering;

use bytes::Bytes;
use drey_types::Version;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::format::corrections;
use drey_types::limits::{COMPARED_BYTES_MAX, SCAN_PAGE_ENTRIES_MAX, TRANSACTION_READ_BYTES_MAX};
use drey_types::name::{BucketName, KeyRange};
use drey_types::operation::keyspace::{Query, Refusal};
use drey_types::operation::{Operand, Relation, TransactionOp};
use drey_types::store::Detail;

use super::conditional::{Conditional, Op, Test};
use crate::history::{Order, Past, State};
use crate::record::{StoredRecord, ValueRecord};
use crate::writes::condition;

/// A bucket before a write.
pub(crate) struct Grounds<'a> {
    pub name: &'a BucketName,
    pub state: State<'a>,
    pub past: Option<&'a Past<'a>>,
    /// The format of the entry, or the newest one for a read.
    pub format: u16,
}

/// The operations that the comparisons have chosen.
pub(crate) struct Path<'a> {
    pub succeeded: bool,
    pub ops: Vec<Op<'a>>,
    /// The paths through the transactions among them, in order.
    pub nested: Vec<Path<'a>>,
}

/// A past version that an operation reads.
enum VersionRead {
    ByScan(Version),
    /// Only the clients of keyspaces have queries.
    ByQuery(Version),
}

/// What the comparisons have cost.
#[derive(Default)]
pub(crate) struct Effort {
    /// For ranges.
    pub(super) read_bytes: usize,
    /// What the values of single keys may still add up to, if that is limited.
    pub(super) compared_bytes_left: Option<usize>,
}

impl Effort {
    fn count_compared(&mut self, bytes: usize) -> Result<(), Error> {
        let Some(left) = &mut self.compared_bytes_left else { return Ok(()) };
        let max_mib = COMPARED_BYTES_MAX >> 20;
        let too_much = || Error::invalid(format!("the compared keys have more than {max_mib} MiB: split it"));
        *left = left.checked_sub(bytes).ok_or_else(too_much)?;
        Ok(())
    }
}

impl Grounds<'_> {
    pub(crate) fn decide<'w>(&self, write: Conditional<'w>, effort: &mut Effort) -> Result<Path<'w>, Failure> {
        let mut versions_read = Vec::new();
        let path = self.walk(write, &mut versions_read, effort)?;
        // As in etcd, the error of a put comes before that of a read.
        versions_read.iter().try_for_each(|read| match *read {
            VersionRead::ByScan(version) => self.past()?.history.check_readable(version),
            VersionRead::ByQuery(version) => self.past()?.history.check_visible(version),
        })?;
        Ok(path)
    }

    fn past(&self) -> Result<&Past<'_>, Error> {
        self.past.ok_or_else(|| Error::no_history(self.name))
    }

    fn walk<'w>(
        &self,
        write: Conditional<'w>,
        versions_read: &mut Vec<VersionRead>,
        effort: &mut Effort,
    ) -> Result<Path<'w>, Failure> {
        let mut succeeded = true;
        for test in write.tests() {
            succeeded &= self.holds(test, effort)?;
        }
        let mut path = Path { succeeded, ops: write.ops(succeeded), nested: Vec::new() };
        for op in &path.ops {
            let Op::Transaction(op) = *op else { continue };
            match op {
                TransactionOp::Transaction(nested) => {
                    path.nested.push(self.walk(Conditional::Transaction(nested), versions_read, effort)?);
                }
                TransactionOp::Scan(read) => versions_read.extend(read.at.map(VersionRead::ByScan)),
                TransactionOp::Query(Query { read, .. }) => versions_read.extend(read.at.map(VersionRead::ByQuery)),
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
                TransactionOp::Op(_) | TransactionOp::Remove { .. } | TransactionOp::Guarded(_) => {}
            }
        }
        Ok(path)
    }

    fn holds(&self, test: Test, effort: &mut Effort) -> Result<bool, Failure> {
        let (range, relation, operand) = match test {
            Test::Key(key, condition) => {
                let detail = Detail::values_if(condition::needs_value(Some(&condition)));
                let (record, value_bytes) = self.state.get_in(key.as_bytes(), detail)?.unzip();
                effort.count_compared(value_bytes.unwrap_or(0))?;
                let record = record.map(ValueRecord::from);
                return Ok(condition::holds(Some(&condition), record.as_ref()));
            }
            Test::Range(range, relation, operand) => (range, relation, operand),
        };
        if matches!(operand, Operand::Created(_) | Operand::Puts(_)) {
            self.past()?;
        }
        let order = Order { reverse: false, keys_only: !matches!(operand, Operand::Value(_)) };
        let mut holds = relates(None, relation, operand);
        visit_keys(self.state, range, order, &mut effort.read_bytes, &mut |_, record| {
            let lacks_value = record.header.is_head && self.format >= corrections::COLLECTION_HAS_NO_VALUE;
            holds = relates(Some(&record), relation, operand) && !(lacks_value && matches!(operand, Operand::Value(_)));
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
    visit_keys_within(state, range, order, (read_bytes, TRANSACTION_READ_BYTES_MAX), visit)
}

/// Like [`visit_keys`], with another maximum for `read_bytes`.
pub(super) fn visit_keys_within(
    state: State,
    range: &KeyRange,
    order: Order,
    (read_bytes, read_bytes_max): (&mut usize, usize),
    visit: &mut dyn FnMut(Bytes, StoredRecord) -> Result<bool, Error>,
) -> Result<(), Failure> {
    // Most visitors want few keys.
    let (mut rest, mut wanted) = (Some(range.clone()), 4);
    while let Some(range) = rest {
        let span = state.span_or_key(&range, order, wanted)?;
        *read_bytes += span.cost;
        if *read_bytes > read_bytes_max {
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
