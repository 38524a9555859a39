//! `Batch`: operations in order, each of which sees those before it. All or none are applied, under
//! one version. A transaction has two such lists.

use drey_types::name::BucketName;
use drey_types::operation::{BatchOp, Reply};

use crate::applier::{Applier, Outcome};
use crate::evaluator::Conditional;

impl Applier<'_> {
    pub(super) fn batch(&mut self, bucket: &BucketName, ops: &[BatchOp]) -> Outcome {
        let evaluated = self.evaluate(bucket, Conditional::Txn { compare: &[], success: ops, failure: &[] })?;
        Ok(Reply::Batch { version: evaluated.version, results: evaluated.into_results() })
    }
}
