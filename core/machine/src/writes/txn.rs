//! `Txn`: compares keys, then does one of two lists of operations, all or nothing.

use drey_types::name::{BucketName, Key};
use drey_types::operation::{BatchOp, Condition, Reply};

use crate::applier::{Applier, Outcome};
use crate::evaluator::Conditional;

impl Applier<'_> {
    pub(super) fn txn(
        &mut self,
        bucket: &BucketName,
        compare: &[(Key, Condition)],
        success: &[BatchOp],
        failure: &[BatchOp],
    ) -> Outcome {
        let evaluated = self.evaluate(bucket, Conditional::Txn { compare, success, failure })?;
        let (succeeded, version) = (evaluated.branch.succeeded, evaluated.version);
        self.note_default_ttls(bucket, if succeeded { success } else { failure })?;
        Ok(Reply::Txn { succeeded, version, results: evaluated.into_results() })
    }
}
