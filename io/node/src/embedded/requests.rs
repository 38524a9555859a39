//! The options and results of the calls on a bucket.

use std::ops::RangeBounds;
use std::time::Duration;

use bytes::Bytes;
use drey_core::name::{Key, KeyRange};
use drey_core::operation::Entry;
use drey_core::operation::{BatchOp, Condition, Moment, OpResult, ReadMode};
use drey_core::{Error, Version};

use super::IntoBytes;
use super::range::key_range;
use crate::config::whole_ms;

/// The options of a put.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PutOptions {
    /// The time to live. Without it, the default of the bucket applies.
    pub ttl: Option<Duration>,
    /// A condition without which nothing is written.
    pub condition: Option<Condition>,
    /// Whether to return the previous entry.
    pub return_previous: bool,
}

/// The result of a put.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutReply {
    /// Whether the key was written. False if the condition did not hold.
    pub applied: bool,
    /// The version of this write. If the key was not written, its version, or 0 if it does not
    /// exist.
    pub version: Version,
    /// The previous entry, if it was requested and existed.
    pub previous: Option<Entry>,
}

/// The options of a delete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteOptions {
    /// A condition without which nothing is deleted.
    pub condition: Option<Condition>,
    /// Whether to return the previous entry.
    pub return_previous: bool,
}

/// The result of a delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteReply {
    /// Whether the condition held. If not, nothing was deleted.
    pub applied: bool,
    /// Whether the key existed.
    pub existed: bool,
    /// The previous entry, if it was requested and existed.
    pub previous: Option<Entry>,
}

/// The options of a range delete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeleteRangeOptions {
    /// Whether to return the deleted keys.
    pub return_keys: bool,
    /// If the range is too large to be deleted at once, deletes only its first keys, and returns
    /// that there are more.
    pub in_steps: bool,
}

/// The result of a range delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteRangeReply {
    /// The number of deleted keys. `None` if the whole bucket was emptied, which does not count
    /// them.
    pub deleted: Option<u64>,
    /// The deleted keys, if they were requested.
    pub keys: Vec<Bytes>,
    /// Whether the range has more keys, for the next step.
    pub more: bool,
}

/// The result of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchReply {
    /// The version of all its writes.
    pub version: Version,
    /// One result for each operation.
    pub results: Vec<OpResult>,
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnReply {
    /// Whether all comparisons held.
    pub succeeded: bool,
    /// The version of all its writes.
    pub version: Version,
    /// One result for each operation of the batch that was applied.
    pub results: Vec<OpResult>,
}

/// Operations that are applied together or not at all, in this order. A key that is not valid is
/// reported when the batch is applied.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    ops: Vec<BatchOp>,
    error: Option<Error>,
}

impl Batch {
    /// Creates an empty batch.
    pub fn new() -> Batch {
        Batch::default()
    }

    /// Writes a key.
    #[must_use]
    pub fn put(self, key: impl IntoBytes, value: impl IntoBytes) -> Batch {
        self.with(key, |key| BatchOp::Put { key, value: value.into_bytes(), ttl_ms: None })
    }

    /// Writes a key that expires after a time.
    #[must_use]
    pub fn put_with_ttl(self, key: impl IntoBytes, value: impl IntoBytes, ttl: Duration) -> Batch {
        let ttl_ms = Some(whole_ms(ttl));
        self.with(key, |key| BatchOp::Put { key, value: value.into_bytes(), ttl_ms })
    }

    /// Writes a key. If it exists, it keeps its time to live.
    #[must_use]
    pub fn replace(self, key: impl IntoBytes, value: impl IntoBytes) -> Batch {
        self.with(key, |key| BatchOp::Replace { key, value: value.into_bytes() })
    }

    /// Deletes a key.
    #[must_use]
    pub fn delete(self, key: impl IntoBytes) -> Batch {
        self.with(key, |key| BatchOp::Delete { key })
    }

    /// Reads a key, as it is at this point of the batch.
    #[must_use]
    pub fn get(self, key: impl IntoBytes) -> Batch {
        self.with(key, |key| BatchOp::Get { key })
    }

    /// Adds to a value that is a decimal number; a missing one counts as 0. The result has the new
    /// entry.
    #[must_use]
    pub fn increment(self, key: impl IntoBytes, by: i64) -> Batch {
        self.with(key, |key| BatchOp::Increment { key, by })
    }

    /// Appends to a value; a missing one counts as empty.
    #[must_use]
    pub fn append(self, key: impl IntoBytes, value: impl IntoBytes) -> Batch {
        self.with(key, |key| BatchOp::Append { key, value: value.into_bytes() })
    }

    /// Sets the time to live of a key, if it exists. `None`: it never expires.
    #[must_use]
    pub fn expire(self, key: impl IntoBytes, ttl: Option<Duration>) -> Batch {
        self.with(key, |key| BatchOp::Expire { key, ttl_ms: ttl.map(whole_ms) })
    }

    /// Deletes the keys of a range, at most 250,000 for the whole write.
    #[must_use]
    pub fn delete_range<K: AsRef<[u8]>>(self, range: impl RangeBounds<K>) -> Batch {
        self.op(key_range(&range).map(|range| BatchOp::DeleteRange { range, return_keys: false }))
    }

    fn with(self, key: impl IntoBytes, op: impl FnOnce(Key) -> BatchOp) -> Batch {
        self.op(Key::new(key.into_bytes()).map(op))
    }

    fn op(mut self, op: Result<BatchOp, Error>) -> Batch {
        match op {
            Ok(op) => self.ops.push(op),
            Err(error) => drop(self.error.get_or_insert(error)),
        }
        self
    }

    pub(super) fn into_ops(self) -> Result<Vec<BatchOp>, Error> {
        self.error.map_or(Ok(self.ops), Err)
    }
}

/// A transaction: comparisons, and a batch for either outcome.
///
/// ```
/// use drey_node::{Batch, Condition, Txn};
///
/// let move_once = Txn::new()
///     .when("from", Condition::Exists(true))
///     .when("to", Condition::Exists(false))
///     .then(Batch::new().delete("from").put("to", "here"))
///     .otherwise(Batch::new().get("to"));
/// ```
#[derive(Clone, Debug, Default)]
pub struct Txn {
    compare: Vec<(Key, Condition)>,
    success: Batch,
    failure: Batch,
    error: Option<Error>,
}

/// Comparisons, and the operations for either outcome.
type TxnParts = (Vec<(Key, Condition)>, Vec<BatchOp>, Vec<BatchOp>);

impl Txn {
    /// Creates a transaction without comparisons, which always succeeds.
    pub fn new() -> Txn {
        Txn::default()
    }

    /// Adds a comparison.
    #[must_use]
    pub fn when(mut self, key: impl IntoBytes, condition: Condition) -> Txn {
        match Key::new(key.into_bytes()) {
            Ok(key) => self.compare.push((key, condition)),
            Err(error) => drop(self.error.get_or_insert(error)),
        }
        self
    }

    /// Sets the batch that is applied if all comparisons hold.
    #[must_use]
    pub fn then(mut self, batch: Batch) -> Txn {
        self.success = batch;
        self
    }

    /// Sets the batch that is applied if not.
    #[must_use]
    pub fn otherwise(mut self, batch: Batch) -> Txn {
        self.failure = batch;
        self
    }

    pub(super) fn into_parts(self) -> Result<TxnParts, Error> {
        self.error.map_or(Ok(()), Err)?;
        Ok((self.compare, self.success.into_ops()?, self.failure.into_ops()?))
    }
}

/// The range and the options of a scan. By default, it reads all keys in order.
#[derive(Clone, Debug, Default)]
pub struct Scan {
    pub(super) range: KeyRange,
    pub(super) read: ReadMode,
    pub(super) limit: u64,
    pub(super) reverse: bool,
    pub(super) keys_only: bool,
    pub(super) at: Option<Moment>,
    pub(super) error: Option<Error>,
}

impl Scan {
    /// Scans all keys of the bucket.
    pub fn all() -> Scan {
        Scan::default()
    }

    /// Scans the keys that begin with `prefix`.
    pub fn prefix(prefix: impl IntoBytes) -> Scan {
        Scan::of(KeyRange::prefix(prefix.into_bytes()))
    }

    /// Scans the keys of a range, such as `"a".."c"` or `"a"..="c"`.
    pub fn range<K: AsRef<[u8]>>(range: impl RangeBounds<K>) -> Scan {
        Scan::of(key_range(&range))
    }

    fn of(range: Result<KeyRange, Error>) -> Scan {
        match range {
            Ok(range) => Scan { range, ..Scan::default() },
            Err(error) => Scan { error: Some(error), ..Scan::default() },
        }
    }

    /// Sets whether to read this node's copy, or all writes acknowledged before the scan began (the
    /// default).
    #[must_use]
    pub fn read(mut self, read: ReadMode) -> Scan {
        self.read = read;
        self
    }

    /// Reads the keys as they were at a version or a time. The bucket must have history.
    #[must_use]
    pub fn at(mut self, at: impl Into<Moment>) -> Scan {
        self.at = Some(at.into());
        self
    }

    /// Sets the maximum number of entries; 0 means no limit.
    #[must_use]
    pub fn limit(mut self, limit: u64) -> Scan {
        self.limit = limit;
        self
    }

    /// Sets whether to scan from the last key to the first.
    #[must_use]
    pub fn reverse(mut self, reverse: bool) -> Scan {
        self.reverse = reverse;
        self
    }

    /// Sets whether to leave out the values.
    #[must_use]
    pub fn keys_only(mut self, keys_only: bool) -> Scan {
        self.keys_only = keys_only;
        self
    }
}
