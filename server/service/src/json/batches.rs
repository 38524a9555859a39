//! Batches and transactions in JSON, with the structure of `drey.proto`. REST and `drey txn` use
//! the same format.

use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use drey_core::limits::BATCH_OPS_MAX;
use drey_core::name::{Key, KeyRange};
use drey_core::operation::ttl_flags::mark_default_ttls;
use drey_core::operation::{BatchOp, Condition, OpResult};
use drey_core::{Error, Version};
use drey_node::calls::requests::{self};
use schemars::JsonSchema;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::values::{JsonData, JsonEntry, JsonKey, TtlMs, data_bytes};
use crate::keys::scan;

/// Operations in order.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Batch {
    #[serde(deserialize_with = "bounded")]
    #[schemars(length(max = BATCH_OPS_MAX))]
    ops: Vec<Op>,
}

/// Applies `success` if all comparisons are true, otherwise `failure`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Txn {
    #[serde(default, deserialize_with = "bounded")]
    #[schemars(length(max = BATCH_OPS_MAX))]
    compare: Vec<Compare>,
    #[serde(default, deserialize_with = "bounded")]
    #[schemars(length(max = BATCH_OPS_MAX))]
    success: Vec<Op>,
    #[serde(default, deserialize_with = "bounded")]
    #[schemars(length(max = BATCH_OPS_MAX))]
    failure: Vec<Op>,
    /// The times to live in `success` are copied from a bucket with `had_default_ttl`, so they do not make their keys
    /// evictable.
    #[serde(default)]
    copies_default_ttls: bool,
    /// For a revert: the keys that `success` puts then get the flags of Consul's API that they had at this version.
    pub flags_of_version: Option<u64>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Compare {
    key: JsonKey,
    condition: Test,
}

/// A condition on the current state of a key.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Condition")]
enum Test {
    /// The key has this version. 0 means that the key does not exist.
    VersionIs(u64),
    ValueIs(JsonData),
    Exists(bool),
}

/// One operation of a batch.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Op {
    Put {
        key: JsonKey,
        value: JsonData,
        ttl_ms: Option<TtlMs>,
        /// If the key exists, it keeps its time to live. Excludes `ttl_ms`.
        #[serde(default)]
        keep_ttl: bool,
    },
    Delete {
        key: JsonKey,
    },
    /// Deletes the keys of a range, at most 250,000 for the whole write.
    DeleteRange {
        range: Range,
        #[serde(default)]
        return_keys: bool,
    },
    Get(JsonKey),
    /// Adds to a decimal number. A missing key counts as 0.
    Increment {
        key: JsonKey,
        by: i64,
    },
    /// Appends to a value. A missing key counts as empty.
    Append {
        key: JsonKey,
        value: JsonData,
    },
    /// Sets the time to live of a key, if it exists. Without `ttl_ms`, it never expires.
    Expire {
        key: JsonKey,
        ttl_ms: Option<TtlMs>,
    },
}

/// The keys from `start` (inclusive) to `end` (exclusive), with a prefix.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Range {
    start: Option<JsonData>,
    end: Option<JsonData>,
    prefix: Option<JsonData>,
}

/// Parses a list, and stops at the first element beyond the limit, because parsed elements take
/// many times the memory of their JSON.
fn bounded<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    struct Elements<T>(PhantomData<T>);
    impl<'de, T: Deserialize<'de>> Visitor<'de> for Elements<T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "a list of at most {BATCH_OPS_MAX}")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Vec<T>, A::Error> {
            let mut parsed = Vec::new();
            while let Some(element) = elements.next_element()? {
                if parsed.len() == BATCH_OPS_MAX {
                    return Err(A::Error::custom(format!(
                        "the list has too many elements; the maximum is {BATCH_OPS_MAX}"
                    )));
                }
                parsed.push(element);
            }
            Ok(parsed)
        }
    }
    deserializer.deserialize_seq(Elements(PhantomData))
}

impl TryFrom<Op> for BatchOp {
    type Error = Error;

    fn try_from(op: Op) -> Result<BatchOp, Error> {
        let ms = |ttl: Option<TtlMs>| ttl.map(|TtlMs(ttl_ms)| ttl_ms);
        Ok(match op {
            Op::Put { ttl_ms: Some(_), keep_ttl: true, .. } => {
                return Err(Error::invalid("a put can keep the time to live or set it, not both"));
            }
            Op::Put { key, value, keep_ttl: true, .. } => BatchOp::Replace { key: key.0, value: value.0 },
            Op::Put { key, value, ttl_ms, .. } => BatchOp::Put { key: key.0, value: value.0, ttl_ms: ms(ttl_ms) },
            Op::Delete { key } => BatchOp::Delete { key: key.0 },
            Op::DeleteRange { range, return_keys } => BatchOp::DeleteRange { range: range.try_into()?, return_keys },
            Op::Get(key) => BatchOp::Get { key: key.0 },
            Op::Increment { key, by } => BatchOp::Increment { key: key.0, by },
            Op::Append { key, value } => BatchOp::Append { key: key.0, value: value.0 },
            Op::Expire { key, ttl_ms } => BatchOp::Expire { key: key.0, ttl_ms: ms(ttl_ms) },
        })
    }
}

impl TryFrom<Range> for KeyRange {
    type Error = Error;

    fn try_from(Range { start, end, prefix }: Range) -> Result<KeyRange, Error> {
        let bytes = |data: Option<JsonData>| data.map(|JsonData(bytes)| bytes);
        let range = scan::range(bytes(prefix), bytes(start), bytes(end))?;
        // An empty variable in a script must not empty a bucket.
        if range.is_everything() {
            return Err(Error::invalid("name the keys by prefix, start or end"));
        }
        Ok(range)
    }
}

impl From<Compare> for (Key, Condition) {
    fn from(Compare { key, condition }: Compare) -> Self {
        let condition = match condition {
            Test::VersionIs(version) => Condition::VersionIs(Version(version)),
            Test::ValueIs(JsonData(value)) => Condition::ValueIs(value),
            Test::Exists(exists) => Condition::Exists(exists),
        };
        (key.0, condition)
    }
}

impl TryFrom<Batch> for requests::Batch {
    type Error = Error;

    fn try_from(Batch { ops }: Batch) -> Result<Self, Error> {
        Ok(Self { ops: operations(ops)? })
    }
}

impl TryFrom<Txn> for requests::Txn {
    type Error = Error;

    fn try_from(Txn { compare, success, failure, copies_default_ttls, .. }: Txn) -> Result<Self, Error> {
        let mut success = operations(success)?;
        if copies_default_ttls {
            mark_default_ttls(&mut success);
        }
        Ok(Self { compare: compare.into_iter().map(Into::into).collect(), success, failure: operations(failure)? })
    }
}

fn operations(ops: Vec<Op>) -> Result<Vec<BatchOp>, Error> {
    ops.into_iter().map(BatchOp::try_from).collect()
}

/// The result of one operation.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "OpResult")]
struct JsonResult {
    /// The number of keys that were written or deleted.
    affected: u64,
    /// The entry that was read, or the new entry of an increment.
    #[serde(skip_serializing_if = "Option::is_none")]
    entry: Option<JsonEntry>,
    /// The keys that were deleted, if requested.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    keys: Vec<JsonData>,
}

/// Returns the size of the keys and values in these results.
pub fn result_bytes(results: &[OpResult]) -> usize {
    let keys = results.iter().flat_map(|result| &result.keys).map(Bytes::len).sum::<usize>();
    keys + data_bytes(results.iter().flat_map(|result| &result.entry))
}

impl From<OpResult> for JsonResult {
    fn from(result: OpResult) -> JsonResult {
        JsonResult {
            affected: result.affected,
            entry: result.entry.map(|entry| JsonEntry::of(entry, true)),
            keys: result.keys.into_iter().map(JsonData).collect(),
        }
    }
}

/// The results of a batch.
#[derive(Debug, Serialize, JsonSchema)]
pub struct BatchResults {
    version: u64,
    /// One for each operation.
    results: Vec<JsonResult>,
}

impl BatchResults {
    /// Creates the results from the reply to a batch.
    pub fn new(version: Version, results: Vec<OpResult>) -> BatchResults {
        BatchResults { version: version.0, results: results.into_iter().map(JsonResult::from).collect() }
    }
}

/// The results of a transaction.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TxnResults {
    /// Whether all comparisons were true.
    succeeded: bool,
    version: u64,
    /// One for each operation that was applied.
    results: Vec<JsonResult>,
}

impl TxnResults {
    /// Creates the results from the reply to a transaction.
    pub fn new(succeeded: bool, version: Version, results: Vec<OpResult>) -> TxnResults {
        TxnResults { succeeded, version: version.0, results: results.into_iter().map(JsonResult::from).collect() }
    }
}
