//! Draws the transactions and queries of a keyspace.

use bytes::Bytes;
use drey_core::Version;
use drey_core::name::{Key, KeyRange};
use drey_core::operation::keyspace::{Query, SortField};
use drey_core::operation::{BatchOp, Comparison, Condition, Operand, RangeRead, Relation, Transaction, TransactionOp};

use super::Leases;
use crate::workloads::programs::key;
use crate::workloads::subset::actions;

/// Enough keys for a few blocks of counts.
const KEYS: u64 = 20;

actions! {
    /// An operation of a transaction that writes.
    pub(super) enum Op {
        Set = 16,
        Query = 4,
        Scan = 1,
        Remove = 3,
        Nested = 2,
        /// One of a batch.
        Plain = 3,
    }
}

impl Leases {
    pub(super) fn key(&mut self) -> Key {
        key(format!("k{:02}", self.rng.below(KEYS)))
    }

    pub(super) fn value(&mut self) -> Bytes {
        self.values += 1;
        self.values.to_string().into()
    }

    pub(super) fn range(&mut self, of_one_key: u32) -> KeyRange {
        let mut bounds = [(); 2].map(|()| self.key().as_bytes().clone());
        bounds.sort();
        let [low, high] = bounds;
        match self.rng.chance(of_one_key) || low == high {
            true => KeyRange::of_key(high),
            false => KeyRange { start: self.rng.chance(600).then_some(low), end: self.rng.chance(600).then_some(high) },
        }
    }

    fn comparison(&mut self) -> Comparison {
        let relation = *self.rng.pick(&[Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater]);
        let operand = match self.rng.below(6) {
            0 => Operand::Version(self.past_version()),
            1 => Operand::Created(self.past_version()),
            2 => Operand::Puts(self.rng.below(3)),
            3 => Operand::Lease(self.lease()),
            4 => Operand::Value(self.values.saturating_sub(self.rng.below(100)).to_string().into()),
            _ => return Comparison::Key { key: self.key(), condition: Condition::Exists(self.rng.chance(500)) },
        };
        Comparison::Range { range: self.range(800), relation, operand }
    }

    fn range_read(&mut self) -> RangeRead {
        let mut read = RangeRead::new(self.range(150));
        (read.limit, read.reverse) = (*self.rng.pick(&[0, 0, 1, 2, 7]), self.rng.chance(300));
        (read.at, read.keys_only) = (self.rng.chance(300).then(|| self.past_version()), self.rng.chance(200));
        read
    }

    pub(super) fn query(&mut self) -> Query {
        let mut query = Query::new(KeyRange::default());
        (query.read, query.count_only) = (self.range_read(), self.rng.chance(300));
        if self.rng.chance(300) {
            let fields = [SortField::Version, SortField::Value, SortField::Created, SortField::Puts];
            query.sort = Some(*self.rng.pick(&fields));
        }
        match self.rng.below(8) {
            0 => query.created = Version(0)..=self.past_version(),
            1 => query.versions = self.past_version()..=Version(u64::MAX),
            _ => {}
        }
        query
    }

    fn op(&mut self, writes: bool, depth: u32) -> TransactionOp {
        let (key, with_previous) = (self.key(), self.rng.chance(700));
        match (self.ops.pick(&mut self.rng), writes) {
            (Op::Nested, _) if depth < 3 => TransactionOp::Transaction(self.transaction(writes, depth + 1)),
            (Op::Set, true) => {
                let (value, lease) = (self.value(), self.lease());
                let (value, lease) = (self.rng.chance(970).then_some(value), self.rng.chance(950).then_some(lease));
                TransactionOp::Set { key, value, lease, with_previous }
            }
            (Op::Remove, true) => TransactionOp::Remove { range: self.range(850), with_previous },
            (Op::Scan, true) => TransactionOp::Scan(self.range_read()),
            (Op::Plain, true) => TransactionOp::Op(match self.rng.below(3) {
                0 => BatchOp::Put { key, value: self.value(), ttl_ms: None },
                1 => BatchOp::Delete { key },
                _ => BatchOp::Get { key },
            }),
            _ => TransactionOp::Query(self.query()),
        }
    }

    pub(super) fn transaction(&mut self, writes: bool, depth: u32) -> Transaction {
        let compare = (0..self.rng.below(3)).map(|_| self.comparison()).collect();
        let [success, failure] = [(); 2].map(|()| (0..self.rng.below(4)).map(|_| self.op(writes, depth)).collect());
        Transaction::new(compare, success, failure)
    }
}
