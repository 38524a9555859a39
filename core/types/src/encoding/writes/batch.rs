//! The bytes and the limits of a batch, and of its reply.
//!
//! ```text
//! command  count | count x operation, as `batch_op` describes
//! reply    version u64 | results
//! results  count | count x (affected u64 | entry | keys); without the keys if no result has any
//! ```

use bytes::BufMut;

use crate::codec::{Cursor, DecodeError};
use crate::encoding::entries::{put_plain_entry, take_entry};
use crate::encoding::fields::{put_count, put_keys, take_count, take_keys};
use crate::encoding::writes::command_writer::CommandWriter;
use crate::encoding::writes::{batch_op, condition};
use crate::error::Error;
use crate::limits::{BATCH_BYTES_MAX, BATCH_OPS_MAX, BATCH_RANGES_MAX};
use crate::name::Key;
use crate::operation::{BatchOp, Condition, Entry, OpResult, Reply};
use crate::types::Version;

pub fn encode_ops(ops: &[BatchOp], out: &mut CommandWriter) {
    out.list(ops, batch_op::encode);
}

pub fn decode_ops(input: &mut Cursor) -> Result<Vec<BatchOp>, DecodeError> {
    let count = take_count(input, BATCH_OPS_MAX, 3)?;
    let mut ops = Vec::with_capacity(count);
    for _ in 0..count {
        ops.push(batch_op::decode(input)?);
    }
    Ok(ops)
}

/// Checks the limits of all comparisons and operations in one command: their number and size. A command
/// can compare each key that it changes.
pub fn validate(compare: &[(Key, Condition)], lists: &[&Vec<BatchOp>]) -> Result<(), Error> {
    let count = compare.len().max(lists.iter().map(|ops| ops.len()).sum());
    if count > BATCH_OPS_MAX {
        return Err(Error::invalid(format!("the batch has {count} operations; the maximum is {BATCH_OPS_MAX}")));
    }
    let ranges = lists.iter().copied().flatten().filter(|op| matches!(op, BatchOp::DeleteRange { .. })).count();
    if ranges > BATCH_RANGES_MAX {
        return Err(Error::invalid(format!("the batch deletes {ranges} ranges; the maximum is {BATCH_RANGES_MAX}")));
    }
    let mut bytes = 0;
    for (_, condition) in compare {
        condition::validate(Some(condition))?;
        if let Condition::ValueIs(value) = condition {
            bytes += value.len();
        }
    }
    for op in lists.iter().copied().flatten() {
        batch_op::validate(op)?;
        bytes += batch_op::size(op);
    }
    if bytes > BATCH_BYTES_MAX {
        return Err(Error::invalid(format!(
            "the batch has {bytes} bytes of keys and values; the maximum is {BATCH_BYTES_MAX}"
        )));
    }
    Ok(())
}

pub fn encode_reply(version: Version, results: &[OpResult], out: &mut Vec<u8>) {
    out.put_u64_le(version.0);
    put_results(results, out);
}

pub fn decode_reply(with_keys: bool, input: &mut Cursor) -> Result<Reply, DecodeError> {
    Ok(Reply::Batch { version: Version(input.u64()?), results: take_results(input, with_keys)? })
}

pub fn put_results(results: &[OpResult], out: &mut Vec<u8>) {
    let with_keys = have_keys(results);
    put_count(results.len(), |bytes| out.put_slice(bytes));
    for result in results {
        out.put_u64_le(result.affected);
        put_plain_entry(result.entry.as_ref(), out);
        if with_keys {
            put_keys(&result.keys, out);
        }
    }
}

pub fn take_results(input: &mut Cursor, with_keys: bool) -> Result<Vec<OpResult>, DecodeError> {
    let count = take_count(input, BATCH_OPS_MAX, 9)?;
    let mut results = Vec::with_capacity(count);
    for _ in 0..count {
        let affected = input.u64()?;
        let entry = take_entry(input)?.map(Entry::into_plain);
        results.push(OpResult { affected, entry, keys: if with_keys { take_keys(input)? } else { Vec::new() } });
    }
    if with_keys && !have_keys(&results) {
        return Err(DecodeError::Malformed("an answer with keys that has none"));
    }
    Ok(results)
}

/// Returns whether a result has keys. Such a reply has a kind of its own, because older programs do
/// not know the operations that return keys.
pub fn have_keys(results: &[OpResult]) -> bool {
    results.iter().any(|result| !result.keys.is_empty())
}
