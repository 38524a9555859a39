//! `Txn`: compares keys, then does one of two lists of operations, all or nothing.
//!
//! ```text
//! command  count | count x (key length u16 | key | condition) | the operations of success, of failure: each as a batch
//! reply    succeeded u8 | version u64 | results, as of a batch
//! ```

use bytes::BufMut;

use crate::codec::{Cursor, DecodeError};
use crate::limits::BATCH_OPS_MAX;
use crate::machine::applier::{Applier, Outcome};
use crate::machine::evaluator::Conditional;
use crate::machine::fields::{take_count, take_key};
use crate::machine::writes::command_writer::CommandWriter;
use crate::machine::writes::{batch, condition};
use crate::name::{BucketName, Key};
use crate::operation::{BatchOp, Condition, OpResult, Reply, Write};
use crate::types::Version;

pub(super) fn encode(compare: &[(Key, Condition)], success: &[BatchOp], failure: &[BatchOp], out: &mut CommandWriter) {
    out.count(compare.len());
    for (key, condition) in compare {
        out.key(key);
        condition::encode(condition, out);
    }
    batch::encode_ops(success, out);
    batch::encode_ops(failure, out);
}

pub(super) fn decode(input: &mut Cursor) -> Result<Write, DecodeError> {
    Ok(Write::Txn {
        compare: decode_compare(input)?,
        success: batch::decode_ops(input)?,
        failure: batch::decode_ops(input)?,
    })
}

fn decode_compare(input: &mut Cursor) -> Result<Vec<(Key, Condition)>, DecodeError> {
    let count = take_count(input, BATCH_OPS_MAX, 4)?;
    (0..count).map(|_| Ok((take_key(input)?, condition::decode(input)?))).collect()
}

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

pub(super) fn encode_reply(succeeded: bool, version: Version, results: &[OpResult], out: &mut Vec<u8>) {
    out.put_u8(u8::from(succeeded));
    out.put_u64_le(version.0);
    batch::put_results(results, out);
}

pub(super) fn decode_reply(with_keys: bool, input: &mut Cursor) -> Result<Reply, DecodeError> {
    Ok(Reply::Txn {
        succeeded: input.bool()?,
        version: Version(input.u64()?),
        results: batch::take_results(input, with_keys)?,
    })
}
