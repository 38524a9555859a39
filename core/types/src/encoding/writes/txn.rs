//! The bytes and the limits of a transaction, and of its reply.
//!
//! ```text
//! command  count | count x (key length u16 | key | condition) | the operations of success, of failure: each as a batch
//! reply    succeeded u8 | version u64 | results, as of a batch
//! ```

use bytes::BufMut;

use crate::codec::{Cursor, DecodeError};
use crate::encoding::fields::{take_count, take_key};
use crate::encoding::writes::command_writer::CommandWriter;
use crate::encoding::writes::{batch, condition};
use crate::limits::BATCH_OPS_MAX;
use crate::name::Key;
use crate::operation::{BatchOp, Condition, OpResult, Reply, Write};
use crate::types::Version;

pub fn encode(compare: &[(Key, Condition)], success: &[BatchOp], failure: &[BatchOp], out: &mut CommandWriter) {
    out.count(compare.len());
    for (key, condition) in compare {
        out.key(key);
        condition::encode(condition, out);
    }
    batch::encode_ops(success, out);
    batch::encode_ops(failure, out);
}

pub fn decode(input: &mut Cursor) -> Result<Write, DecodeError> {
    Ok(Write::Txn {
        compare: decode_compare(input)?,
        success: batch::decode_ops(input)?,
        failure: batch::decode_ops(input)?,
    })
}

pub fn decode_compare(input: &mut Cursor) -> Result<Vec<(Key, Condition)>, DecodeError> {
    let count = take_count(input, BATCH_OPS_MAX, 4)?;
    (0..count).map(|_| Ok((take_key(input)?, condition::decode(input)?))).collect()
}

pub fn encode_reply(succeeded: bool, version: Version, results: &[OpResult], out: &mut Vec<u8>) {
    out.put_u8(u8::from(succeeded));
    out.put_u64_le(version.0);
    batch::put_results(results, out);
}

pub fn decode_reply(with_keys: bool, input: &mut Cursor) -> Result<Reply, DecodeError> {
    Ok(Reply::Txn {
        succeeded: input.bool()?,
        version: Version(input.u64()?),
        results: batch::take_results(input, with_keys)?,
    })
}
