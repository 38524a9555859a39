//! Evaluates the writes of several operations: batches, transactions, and the edits of a round.
//!
//! All comparisons see the state before the write. Each operation sees those before it. All
//! operations are applied under one version, or none is.
//!
//! - `conditional` shows each such command as comparisons and operations.
//! - `decision` compares, and chooses the operations. A transaction that only reads uses it, too.
//! - This file applies them, with `transaction_ops`, `guarded_ops`, `writes::batch_op` and `collections::edits`.

mod conditional;
mod decision;
mod guarded_ops;
mod transaction_ops;

pub(super) use conditional::{Conditional, Op};
pub(super) use decision::{Effort, Grounds, Path};

use bytes::Bytes;
use drey_types::Version;
use drey_types::collection::write::Step;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::knobs::Knob;
use drey_types::limits::COMPARED_BYTES_MAX;
use drey_types::name::BucketName;
use drey_types::operation::{BatchOp, Branch, OpResult, TransactionOp, TransactionResult};
use drey_types::small_limits;

use crate::applier::{Applier, TargetBucket};
use crate::collections::OpenCollections;
use crate::pending::SortedReads;
use crate::writes::RunningBatch;

/// The outcome of a write that was applied.
pub(super) struct Evaluated {
    pub branch: Branch,
    /// The version of the bucket afterwards.
    pub version: Version,
}

/// A write that is being applied.
struct Running<'a> {
    target: &'a TargetBucket<'a>,
    batch: RunningBatch<'a>,
    collections: OpenCollections,
    read_bytes: usize,
    /// What large removals have read.
    removal_read_bytes: usize,
    removed_keys: usize,
    removed_bytes: usize,
    /// What guarded operations have read, and whether one has failed.
    guarded_bytes: usize,
    has_failed: bool,
}

impl Evaluated {
    /// Returns the results of a write that only has operations of a batch.
    pub(super) fn into_results(self) -> Vec<OpResult> {
        let of_batch = |result| match result {
            TransactionResult::Op(result) => result,
            _ => unreachable!("only a transaction has other results"),
        };
        self.branch.results.into_iter().map(of_batch).collect()
    }
}

impl Applier<'_> {
    pub(super) fn evaluate(&mut self, name: &BucketName, write: Conditional) -> Result<Evaluated, Failure> {
        Ok(self.evaluate_within(name, write, usize::MAX)?.expect("no reply is so large"))
    }

    /// Returns None, and changes nothing, if the results have more than `reply_bytes_max`.
    pub(super) fn evaluate_within(
        &mut self,
        name: &BucketName,
        write: Conditional,
        reply_bytes_max: usize,
    ) -> Result<Option<Evaluated>, Failure> {
        let target = &self.target(name)?;
        let collections = self.open_collections(target, write);
        let mut effort = Effort::default();
        let path = self.decide(target, write, &mut effort)?;
        // Only its reply could refuse a single put after its change.
        let is_final = matches!(path.ops[..], [Op::Transaction(TransactionOp::Set { with_previous: false, .. })])
            && reply_bytes_max >= transaction_ops::RESULT_BYTES;
        if self.check_path(target, write, &path)? && !is_final {
            self.begin(target);
        }
        let batch = self.start_batch(target);
        let read_bytes = effort.read_bytes;
        let mut running = Running {
            target,
            batch,
            collections,
            read_bytes,
            removal_read_bytes: 0,
            removed_keys: 0,
            removed_bytes: 0,
            guarded_bytes: 0,
            has_failed: false,
        };
        let branch = self.apply_path(&mut running, path);
        self.read_ahead = None;
        let branch = branch.inspect_err(|_| self.roll_back())?;
        if running.batch.reply_bytes > reply_bytes_max {
            self.roll_back();
            return Ok(None);
        }
        if running.has_failed {
            self.roll_back();
            return Ok(Some(Evaluated {
                branch: Branch { succeeded: false, ..branch },
                version: self.version_of(target),
            }));
        }
        // The write cannot be refused from here on, so the pages of collections need no undo.
        self.commit();
        self.close_collections(target, running.collections)?;
        Ok(Some(Evaluated { branch, version: self.version_of(target) }))
    }

    fn decide<'w>(
        &self,
        target: &TargetBucket,
        write: Conditional<'w>,
        effort: &mut Effort,
    ) -> Result<Path<'w>, Failure> {
        let reads_past = target.has_history && matches!(write, Conditional::Transaction(_));
        let past = reads_past.then(|| self.past(target.name)).transpose()?;
        if matches!(write, Conditional::Txn { .. }) && self.has_bounds() {
            effort.compared_bytes_left = Some(COMPARED_BYTES_MAX);
        }
        Grounds { name: target.name, state: self.current(target), past: past.as_ref(), format: self.format }
            .decide(write, effort)
    }

    /// Refuses operations before any is applied. Returns whether one can still be refused later.
    fn check_path(&self, target: &TargetBucket, write: Conditional, path: &Path) -> Result<bool, Failure> {
        match write {
            Conditional::Txn { success, failure, .. } => {
                let ops = if path.succeeded { success } else { failure };
                self.check_rewrites(target, ops)?;
                let can_be_refused = |op: &BatchOp| !matches!(op, BatchOp::Put { .. } | BatchOp::Delete { .. });
                Ok(target.has_history || ops.iter().any(can_be_refused))
            }
            // An import also sets plain keys with edits.
            Conditional::Edits(edits)
                if self.machine.buckets.imports.contains_key(target.name)
                    && edits.steps.iter().all(|step| matches!(step, Step::Op(_))) =>
            {
                Ok(true)
            }
            Conditional::Edits(_) if path.succeeded && target.has_history => {
                Err(Error::no_collections(target.name).into())
            }
            Conditional::Edits(_) | Conditional::Transaction(_) => Ok(true),
        }
    }

    fn apply_path(&mut self, running: &mut Running, path: Path) -> Result<Branch, Failure> {
        let mut nested = path.nested.into_iter();
        let mut results = Vec::with_capacity(path.ops.len());
        let keys = self.keys_to_read_ahead(running.target, &path.ops);
        let mut reads = SortedReads::of(self.replaced_detail(running.target));
        for (at, op) in path.ops.into_iter().enumerate() {
            if let Some(key) = keys.get(at) {
                self.read_ahead = Some((key.clone(), reads.next(self, keys[at..].iter())?));
            }
            match op {
                Op::Batch(op) => results.push(TransactionResult::Op(self.apply_op(&mut running.batch, op)?)),
                Op::Transaction(op) => results.push(self.apply_transaction_op(running, op, &mut nested)?),
                Op::Collection(step) => self.apply_step(running, step)?,
            }
        }
        Ok(Branch { succeeded: path.succeeded, results })
    }

    /// Returns the keys of the store for all operations, if these are many, and each reads a later key.
    fn keys_to_read_ahead(&self, target: &TargetBucket, ops: &[Op]) -> Vec<Bytes> {
        // A scan may have to pass many deleted keys, for which only a long job has the time.
        if ops.len() <= Knob::ScannedKeys.or(small_limits::BATCH_OPS_MAX) {
            return Vec::new();
        }
        let reads_all = self.reads_replaced_records(target);
        let keys = ops.iter().map(|op| op.changed_key().filter(|(_, reads)| *reads || reads_all).map(|(key, _)| key));
        match keys.clone().is_sorted_by(|one, next| one.is_some() && one < next) {
            true => keys.flatten().map(|key| target.store_key(key)).collect(),
            false => Vec::new(),
        }
    }

    fn apply_transaction_op<'w>(
        &mut self,
        running: &mut Running,
        op: &TransactionOp,
        nested: &mut impl Iterator<Item = Path<'w>>,
    ) -> Result<TransactionResult, Failure> {
        Ok(match op {
            TransactionOp::Op(op) => {
                let result = self.apply_op(&mut running.batch, op)?;
                running.batch.add_reply_bytes(result.keys.len() * size_of::<u32>())?;
                TransactionResult::Op(result)
            }
            TransactionOp::Scan(read) => self.read_range(running, read)?,
            TransactionOp::Transaction(_) => {
                let path = nested.next().expect("each nested transaction was decided");
                TransactionResult::Transaction(self.apply_path(running, path)?)
            }
            TransactionOp::Query(query) => TransactionResult::Found(self.query_whole(running, query)?),
            TransactionOp::Set { key, value, lease, with_previous } => {
                TransactionResult::Set(self.set_leased(running, key, (value.clone(), *lease), *with_previous)?)
            }
            TransactionOp::Remove { range, with_previous } => self.remove(running, range, *with_previous)?,
            TransactionOp::Guarded(op) => self.apply_guarded(running, op)?,
        })
    }

    /// A step has no result, because the leader's round has computed the replies.
    fn apply_step(&mut self, running: &mut Running, step: &Step) -> Result<(), Failure> {
        let Running { target, batch, collections, .. } = running;
        match step {
            Step::Edit { key, new, event, edits } => self.edit_collection(target, collections, key, *new, event, edits),
            Step::Rename { from, to } => self.rename_collection(target, collections, from, to),
            Step::Op(op) => {
                self.close_collection_under(target, collections, op)?;
                self.apply_op(batch, op).map(drop)
            }
        }
    }
}
