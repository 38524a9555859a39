//! Draws the writes of buckets with history.

use bytes::Bytes;
use drey_core::Version;
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::{BatchOp, Moment, Transaction, TransactionOp, Write};

use super::{Asked, History, bucket, changing_bucket};
use crate::workloads::subset::actions;

actions! {
    /// A write of the workload.
    pub(super) enum Action {
        Batch = 50,
        Transaction = 10,
        Empty = 2,
        DeleteRange = 2,
        Compact = 3,
        WriteChanging = 12,
        CreateChanging = 4,
        EmptyChanging = 1,
        DropChanging = 1,
        SetHistory = 4,
        CompactChanging = 1,
    }
}

fn extended(write: Write) -> Write {
    write.checked().expect("a valid write")
}

impl History {
    fn value(&mut self) -> Bytes {
        self.values += 1;
        format!("{},", self.values).into()
    }

    fn keep_ms(&self) -> u64 {
        self.past.keep_ms.unwrap_or(drey_core::limits::HISTORY_MS_MAX)
    }

    pub(super) fn creation(&self, max_bytes: Option<u64>) -> Write {
        let (default_ttl_ms, keep_ms) = (None, self.keep_ms());
        extended(Write::CreateWithHistory { default_ttl_ms, max_bytes, if_not_exists: true, created_ms: 1, keep_ms })
    }

    /// Returns operations on a few keys, of which some may be the same.
    fn ops(&mut self) -> Vec<BatchOp> {
        let mut ops = vec![BatchOp::Put { key: self.key(), value: self.value(), ttl_ms: None }];
        for _ in 0..self.rng.below(4) {
            let (key, value, ttl_ms) = (self.key(), self.value(), Some(self.rng.between(1, 2_000)));
            ops.push(match self.rng.below(12) {
                0 => BatchOp::DeleteRange { range: self.range(), return_keys: false },
                1..4 => BatchOp::Delete { key },
                4 => BatchOp::Append { key, value },
                5 => BatchOp::Replace { key, value },
                number => BatchOp::Put { key, value, ttl_ms: ttl_ms.filter(|_| number < 8) },
            });
        }
        ops
    }

    pub(super) fn write(&mut self, now_ms: u64) -> (Asked, BucketName, Write) {
        let delete = |range, in_steps| Write::DeleteRange { range, return_keys: false, in_steps };
        let (bucket, write) = match self.writes.pick(&mut self.rng) {
            Action::Batch => {
                let ops = self.ops();
                return (Asked::Write(ops.clone(), now_ms), bucket(), Write::Batch { ops });
            }
            Action::Transaction => {
                let ops = self.ops();
                let nested =
                    Transaction::new(Vec::new(), ops.iter().cloned().map(TransactionOp::Op).collect(), Vec::new());
                let outer = Transaction::new(Vec::new(), vec![TransactionOp::Transaction(nested)], Vec::new());
                return (Asked::Write(ops, now_ms), bucket(), extended(Write::Transaction(outer)));
            }
            Action::Empty => return (Asked::Delete(KeyRange::default()), bucket(), delete(KeyRange::default(), false)),
            Action::DeleteRange => {
                let range = self.range();
                return (Asked::Delete(range.clone()), bucket(), delete(range, true));
            }
            Action::Compact => {
                let version = self.past_version(self.latest);
                self.past.compactions.insert(version);
                return (Asked::Compact(version), bucket(), extended(Write::Compact { to: Version(version).into() }));
            }
            Action::WriteChanging => {
                let expire = BatchOp::Expire { key: self.key(), ttl_ms: self.rng.chance(500).then_some(500) };
                (changing_bucket(), Write::Batch { ops: [self.ops(), vec![expire]].concat() })
            }
            Action::CreateChanging => {
                let max_bytes = self.rng.chance(300).then_some(300);
                (changing_bucket(), self.creation(max_bytes))
            }
            Action::EmptyChanging => (changing_bucket(), delete(KeyRange::default(), false)),
            Action::DropChanging => (changing_bucket(), Write::DropBucket { created_version: None }),
            Action::SetHistory => {
                let keep_ms = self.rng.chance(500).then_some(self.keep_ms());
                (changing_bucket(), extended(Write::SetHistory { keep_ms }))
            }
            Action::CompactChanging => {
                let to = *self.rng.pick(&[Moment::Now, Moment::AgoMs(500)]);
                (changing_bucket(), extended(Write::Compact { to }))
            }
        };
        (Asked::Unchecked, bucket, write)
    }
}
