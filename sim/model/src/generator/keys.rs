//! Writes of plain keys.

use bytes::Bytes;
use drey_types::Version;
use drey_types::collection::{Kind, Summary};
use drey_types::format::FORMAT_WITH_BOUNDS;
use drey_types::name::{Key, KeyRange};
use drey_types::operation::ttl_flags::CARRIED_TTL;
use drey_types::operation::ttl_flags::mark_default_ttls;
use drey_types::operation::{BatchOp, Condition, Transaction, TransactionOp, Write};

use super::Generator;

/// Some keys begin with others, and one needs an escape in a history.
const KEYS: [&str; 6] = ["a", "a\0", "ab", "b", "c", "z"];
/// These are enough keys to count as nearly all of a protected bucket.
const MANY_KEYS: u64 = 130;

impl Generator<'_> {
    pub(crate) fn key(&self) -> Key {
        Key::unchecked(self.dice.pick(&KEYS).into())
    }

    pub(super) fn value(&self) -> Bytes {
        match self.dice.below(12) {
            0 => vec![b'v'; 1 + self.dice.below(400) as usize].into(),
            1 => i64::MAX.to_string().into(),
            // A value may look like the summary of a collection.
            2 if self.dice.one_in(3) && self.judge.model.format >= FORMAT_WITH_BOUNDS => {
                Summary::new(Kind::List, 1, 1).to_value()
            }
            _ => self.dice.pick(&["", "1", "1", "-7", "07", "x", "y"]).into(),
        }
    }

    pub(super) fn duration_ms(&self) -> u64 {
        self.dice.pick(&[1, 30, 30, 300, 300, 3_000, 100_000])
    }

    pub(super) fn ttl_ms(&self) -> Option<u64> {
        self.dice.maybe(|| if self.dice.one_in(100) { 0 } else { self.duration_ms() })
    }

    pub(crate) fn range(&self) -> KeyRange {
        let [one, other] = [self.key(), self.key()].map(|key| key.as_bytes().clone());
        match self.dice.below(8) {
            0 | 1 => KeyRange::default(),
            2 => KeyRange::of_key(one),
            3 => KeyRange { start: Some(one), end: None },
            4 => KeyRange { start: None, end: Some(one) },
            _ => KeyRange {
                start: Some(one.clone().min(other.clone())),
                end: Some([one.max(other), "!".into()].concat().into()),
            },
        }
    }

    /// Returns the version that a key has in the store, even if it has expired.
    pub(super) fn version_of_key(&self, key: &Key) -> Version {
        let found = self.bucket().and_then(|bucket| bucket.keys.get(key.as_bytes()));
        Version(self.about(found.map_or(0, |value| value.version.0)))
    }

    pub(super) fn condition(&self, key: &Key) -> Condition {
        match self.dice.below(4) {
            0 => Condition::Exists(self.dice.one_in(2)),
            1 => Condition::ValueIs(self.value()),
            _ => Condition::VersionIs(self.version_of_key(key)),
        }
    }

    pub(super) fn key_write(&self) -> Write {
        let key = self.key();
        let condition = self.dice.one_in(3).then(|| self.condition(&key));
        let returns = self.dice.one_in(2);
        match self.dice.below(40) {
            0..=11 => {
                Write::Put { key, value: self.value(), ttl_ms: self.ttl_ms(), condition, return_previous: returns }
            }
            12..=14 => Write::Delete { key, condition, return_previous: returns },
            15..=18 => Write::Expire { key, ttl_ms: self.ttl_ms(), condition },
            19..=21 => Write::DeleteRange { range: self.range(), return_keys: returns, in_steps: self.dice.one_in(3) },
            22..=27 => Write::Batch { ops: self.ops() },
            28..=33 => self.txn(),
            34 if self.dice.one_in(4) => self.many_keys(),
            _ => Write::Transaction(self.transaction(false, 0)),
        }
    }

    /// Draws a write that would empty the bucket, perhaps only in the branch that it does not take.
    pub(super) fn emptying(&self) -> Write {
        let delete = |range| BatchOp::DeleteRange { range, return_keys: false };
        let ops = self.dice.several(1, 2, || delete(self.range()));
        match self.dice.below(4) {
            0 => self.many_keys(),
            1 => Write::Batch { ops },
            _ => Write::Txn { compare: Vec::new(), success: self.ops(), failure: ops },
        }
    }

    /// Draws a write that needs the plain value of a key, perhaps after an operation that a refusal must take back.
    pub(super) fn write_of_value(&self, key: Key) -> Write {
        let mut ops = self.dice.several(0, 1, || self.simple_op());
        ops.push(match self.dice.below(2) {
            0 => BatchOp::Append { key, value: self.value() },
            _ => BatchOp::Increment { key, by: 1 },
        });
        match self.dice.below(3) {
            0 => Write::Batch { ops },
            1 => Write::Txn { compare: Vec::new(), success: ops, failure: Vec::new() },
            _ => {
                let ops = ops.into_iter().map(TransactionOp::Op).collect();
                Write::Transaction(Transaction::new(Vec::new(), ops, Vec::new()))
            }
        }
    }

    pub(super) fn new_ttl(&self) -> Write {
        let present = self.dice.pick_any(self.bucket().into_iter().flat_map(|bucket| bucket.keys.keys()));
        let key = present.map_or_else(|| self.key(), |key| Key::unchecked(key.clone()));
        Write::Expire { key, ttl_ms: self.ttl_ms(), condition: None }
    }

    fn many_keys(&self) -> Write {
        let ttl_ms = self.ttl_ms();
        let put = |number| BatchOp::Put { key: Key::unchecked(format!("b{number}").into()), value: "1".into(), ttl_ms };
        Write::Batch { ops: (0..MANY_KEYS).map(put).collect() }
    }

    fn txn(&self) -> Write {
        let compare = self.dice.several(0, 2, || self.key()).into_iter().map(|key| (key.clone(), self.condition(&key)));
        let mut success = self.ops();
        // A copy of a key carries its time to live along.
        match (self.dice.below(8), &mut success[0]) {
            (0, _) => mark_default_ttls(&mut success),
            (1 | 2, BatchOp::Put { ttl_ms: Some(ttl_ms), .. }) => *ttl_ms |= CARRIED_TTL,
            _ => {}
        }
        Write::Txn { compare: compare.collect(), success, failure: self.dice.several(0, 2, || self.op()) }
    }

    fn ops(&self) -> Vec<BatchOp> {
        self.dice.several(1, 4, || self.op())
    }

    /// An increment is often refused, which must take back the operations before it.
    pub(super) fn op(&self) -> BatchOp {
        let key =
            self.dice.pick_any(self.collection_keys()).filter(|_| self.dice.one_in(2)).unwrap_or_else(|| self.key());
        match self.dice.below(12) {
            0 => BatchOp::Get { key },
            1 => BatchOp::Append { key, value: self.value() },
            2 | 3 => BatchOp::Increment { key, by: self.dice.pick(&[1, -2]) },
            4 => BatchOp::DeleteRange { range: self.range(), return_keys: self.dice.one_in(2) },
            _ => self.simple_op(),
        }
    }

    /// Draws an operation that the write of a round can have, too.
    pub(super) fn simple_op(&self) -> BatchOp {
        let key = self.key();
        match self.dice.below(6) {
            0 => BatchOp::Delete { key },
            1 => BatchOp::Expire { key, ttl_ms: self.ttl_ms() },
            2 => BatchOp::Replace { key, value: self.value() },
            _ => BatchOp::Put { key, value: self.value(), ttl_ms: self.ttl_ms() },
        }
    }
}
