//! Conversions between protobuf and core's types, for the parts that several messages share.

use drey_client::proto::{self, condition::Test, op};
use drey_core::name::{Key, KeyRange};
use drey_core::operation::{BatchOp, Condition, OpResult, ReadMode, WriteId};
use drey_core::{Error, Version};
pub(crate) use drey_service::collections::message_of_entry as entry;

pub(crate) fn read_mode(mode: i32) -> Result<ReadMode, Error> {
    match proto::ReadMode::try_from(mode) {
        Ok(proto::ReadMode::Linearizable) => Ok(ReadMode::Linearizable),
        Ok(proto::ReadMode::Local) => Ok(ReadMode::Local),
        Err(_) => Err(Error::invalid(format!("unknown read mode {mode}: 0 is LINEARIZABLE, 1 is LOCAL"))),
    }
}

pub(crate) fn write_id(id: Option<proto::RequestId>) -> Option<WriteId> {
    id.map(|id| WriteId::in_session(id.session, id.sequence, id.first_unacked))
}

/// Converts a condition. Refuses one without a test, which would be always true or always false.
pub(crate) fn condition(condition: proto::Condition) -> Result<Condition, Error> {
    match condition.test {
        Some(Test::VersionIs(version)) => Ok(Condition::VersionIs(Version(version))),
        Some(Test::ValueIs(value)) => Ok(Condition::ValueIs(value)),
        Some(Test::Exists(exists)) => Ok(Condition::Exists(exists)),
        None => Err(Error::invalid("the condition is empty: set version_is, value_is or exists")),
    }
}

/// Converts a comparison. Refuses one without a condition, for the same reason.
pub(crate) fn compare(compare: proto::Compare) -> Result<(Key, Condition), Error> {
    let tested = compare.condition.ok_or_else(|| Error::invalid("a comparison has no condition"))?;
    Ok((Key::new(compare.key)?, condition(tested)?))
}

pub(crate) fn batch_ops(ops: Vec<proto::Op>) -> Result<Vec<BatchOp>, Error> {
    ops.into_iter().map(batch_op).collect()
}

fn batch_op(op: proto::Op) -> Result<BatchOp, Error> {
    match op.op {
        Some(op::Op::Put(put)) => match (put.keep_ttl, put.ttl_ms) {
            (true, Some(_)) => Err(Error::invalid("a put can keep the time to live or set it, not both")),
            (true, None) => Ok(BatchOp::Replace { key: Key::new(put.key)?, value: put.value }),
            (false, ttl_ms) => Ok(BatchOp::Put { key: Key::new(put.key)?, value: put.value, ttl_ms }),
        },
        Some(op::Op::Delete(delete)) => Ok(BatchOp::Delete { key: Key::new(delete.key)? }),
        Some(op::Op::Get(key)) => Ok(BatchOp::Get { key: Key::new(key)? }),
        Some(op::Op::DeleteRange(delete)) => {
            Ok(BatchOp::DeleteRange { range: key_range(delete.range)?, return_keys: delete.return_keys })
        }
        Some(op::Op::Expire(expire)) => Ok(BatchOp::Expire { key: Key::new(expire.key)?, ttl_ms: expire.ttl_ms }),
        Some(op::Op::Increment(increment)) => {
            Ok(BatchOp::Increment { key: Key::new(increment.key)?, by: increment.by })
        }
        Some(op::Op::Append(append)) => Ok(BatchOp::Append { key: Key::new(append.key)?, value: append.value }),
        None => Err(Error::invalid("an operation of the batch is empty, or newer than this version of drey")),
    }
}

/// Converts a range. `prefix` replaces both bounds. Without a range, all keys are meant.
pub(crate) fn key_range(range: Option<proto::KeyRange>) -> Result<KeyRange, Error> {
    match range {
        None => Ok(KeyRange::default()),
        Some(proto::KeyRange { prefix: Some(prefix), .. }) => KeyRange::prefix(prefix),
        Some(proto::KeyRange { start, end, prefix: None }) => KeyRange::new(start, end),
    }
}

pub(crate) fn op_results(results: Vec<OpResult>) -> Vec<proto::OpResult> {
    let op_result = |result: OpResult| proto::OpResult {
        affected: result.affected,
        entry: result.entry.map(entry),
        keys: result.keys,
    };
    results.into_iter().map(op_result).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn a_prefix_replaces_both_bounds() {
        let range = |start: Option<&'static str>, end: Option<&'static str>, prefix: Option<&'static str>| {
            key_range(Some(proto::KeyRange {
                start: start.map(Bytes::from),
                end: end.map(Bytes::from),
                prefix: prefix.map(Bytes::from),
            }))
        };
        let bounds = |start: Option<&'static str>, end: Option<&'static str>| KeyRange {
            start: start.map(Bytes::from),
            end: end.map(Bytes::from),
        };
        assert_eq!(key_range(None), Ok(KeyRange::default()));
        assert_eq!(range(Some("a"), Some("b"), None), Ok(bounds(Some("a"), Some("b"))));
        assert_eq!(range(Some("a"), None, Some("us")), Ok(bounds(Some("us"), Some("ut"))));
        assert_eq!(range(Some("a"), Some("b"), Some("")), Ok(bounds(Some(""), None)));
        assert!(range(Some("b"), Some("a"), None).is_err());
    }

    #[test]
    fn meaningless_messages_are_refused() {
        let both = proto::PutOp { key: "k".into(), ttl_ms: Some(1), keep_ttl: true, ..proto::PutOp::default() };
        assert!(batch_op(proto::Op { op: Some(op::Op::Put(both)) }).is_err());
        assert!(compare(proto::Compare { key: "k".into(), condition: None }).is_err());
        assert!(batch_op(proto::Op { op: None }).is_err());
        assert!(condition(proto::Condition { test: None }).is_err());
        assert!(read_mode(7).is_err());
    }
}
