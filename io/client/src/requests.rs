//! Builders for batches, transactions and scans, and constructors for key ranges and conditions.

use crate::bucket::whole_ms;
use crate::proto::{self, Condition, KeyRange, Op, ReadMode, ScanRequest, TxnRequest, condition::Test, op};
use bytes::Bytes;
use std::time::Duration;

impl KeyRange {
    /// Returns the range of all keys that start with `prefix`.
    pub fn with_prefix(prefix: impl Into<Bytes>) -> KeyRange {
        KeyRange { prefix: Some(prefix.into()), ..KeyRange::default() }
    }

    /// Returns the range of the keys from `start` (inclusive) to `end` (exclusive).
    pub fn between(start: impl Into<Bytes>, end: impl Into<Bytes>) -> KeyRange {
        KeyRange { start: Some(start.into()), end: Some(end.into()), prefix: None }
    }
}

impl Condition {
    /// Returns a condition that is met if the key does not exist.
    pub fn absent() -> Condition {
        Condition { test: Some(Test::VersionIs(0)) }
    }

    /// Returns a condition that is met if the key exists or, with `false`, if it does not exist.
    pub fn exists(exists: bool) -> Condition {
        Condition { test: Some(Test::Exists(exists)) }
    }

    /// Returns a condition that is met if the last write to the key has this version. Version 0
    /// means that the key does not exist.
    pub fn version_is(version: u64) -> Condition {
        Condition { test: Some(Test::VersionIs(version)) }
    }

    /// Returns a condition that is met if the key exists and has this value.
    pub fn value_is(value: impl Into<Bytes>) -> Condition {
        Condition { test: Some(Test::ValueIs(value.into())) }
    }
}

/// Operations that are applied in order, all of them or none.
#[derive(Debug, Clone, Default)]
pub struct Batch {
    pub(crate) ops: Vec<Op>,
}

impl Batch {
    /// Returns an empty batch.
    pub fn new() -> Batch {
        Batch::default()
    }

    /// Adds a write of a key.
    #[must_use]
    pub fn put(self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Batch {
        self.op(op::Op::Put(proto::PutOp { key: key.into(), value: value.into(), ..proto::PutOp::default() }))
    }

    /// Adds a write of a key that expires after `time_to_live`.
    #[must_use]
    pub fn put_with_ttl(self, key: impl Into<Bytes>, value: impl Into<Bytes>, time_to_live: Duration) -> Batch {
        let ttl_ms = Some(whole_ms(time_to_live));
        self.op(op::Op::Put(proto::PutOp { key: key.into(), value: value.into(), ttl_ms, keep_ttl: false }))
    }

    /// Adds the deletion of a key.
    #[must_use]
    pub fn delete(self, key: impl Into<Bytes>) -> Batch {
        self.op(op::Op::Delete(proto::DeleteOp { key: key.into() }))
    }

    /// Adds a read of a key, which sees the earlier operations of the batch.
    #[must_use]
    pub fn get(self, key: impl Into<Bytes>) -> Batch {
        self.op(op::Op::Get(key.into()))
    }

    /// Adds an increment of a value that is a decimal number. A missing key counts as 0. The result
    /// has the new entry.
    #[must_use]
    pub fn increment(self, key: impl Into<Bytes>, by: i64) -> Batch {
        self.op(op::Op::Increment(proto::IncrementOp { key: key.into(), by }))
    }

    /// Adds an operation that appends to a value. A missing key counts as empty.
    #[must_use]
    pub fn append(self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Batch {
        self.op(op::Op::Append(proto::AppendOp { key: key.into(), value: value.into() }))
    }

    /// Adds a write of a key. If the key exists, it keeps its time to live.
    #[must_use]
    pub fn replace(self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Batch {
        self.op(op::Op::Put(proto::PutOp { key: key.into(), value: value.into(), ttl_ms: None, keep_ttl: true }))
    }

    /// Adds a change of the time to live of a key, if the key exists. With `None`, the key never
    /// expires.
    #[must_use]
    pub fn expire(self, key: impl Into<Bytes>, time_to_live: Option<Duration>) -> Batch {
        self.op(op::Op::Expire(proto::ExpireOp { key: key.into(), ttl_ms: time_to_live.map(whole_ms) }))
    }

    /// Adds the deletion of all keys of a range, at most 250,000 for the whole write.
    #[must_use]
    pub fn delete_range(self, range: KeyRange) -> Batch {
        self.op(op::Op::DeleteRange(proto::RangeOp { range: Some(range), return_keys: false }))
    }

    /// Adds any operation of the protocol.
    #[must_use]
    pub fn op(mut self, op: op::Op) -> Batch {
        self.ops.push(Op { op: Some(op) });
        self
    }
}

/// A transaction: comparisons, and two batches, of which one is applied.
#[derive(Debug, Clone, Default)]
pub struct Txn {
    pub(crate) request: TxnRequest,
}

impl Txn {
    /// Returns a transaction without comparisons, which always succeeds.
    pub fn new() -> Txn {
        Txn::default()
    }

    /// Says that the times to live are copied from a bucket with a default one, so they make no key evictable.
    #[must_use]
    pub fn copies_default_ttls(mut self, copies_default_ttls: bool) -> Txn {
        self.request.copies_default_ttls = copies_default_ttls;
        self
    }

    /// Gives the keys that it puts the flags of Consul that they had at a version, as a revert does.
    #[must_use]
    pub fn flags_of_version(mut self, version: Option<u64>) -> Txn {
        self.request.flags_of_version = version;
        self
    }

    /// Adds a comparison.
    #[must_use]
    pub fn when(mut self, key: impl Into<Bytes>, condition: Condition) -> Txn {
        self.request.compare.push(proto::Compare { key: key.into(), condition: Some(condition) });
        self
    }

    /// Sets the batch that is applied if all comparisons are true.
    #[must_use]
    pub fn then(mut self, batch: Batch) -> Txn {
        self.request.success = batch.ops;
        self
    }

    /// Sets the batch that is applied if a comparison is false.
    #[must_use]
    pub fn otherwise(mut self, batch: Batch) -> Txn {
        self.request.failure = batch.ops;
        self
    }
}

/// The options of a scan. The default is a scan of the whole bucket in key order.
#[derive(Debug, Clone, Default)]
pub struct Scan {
    pub(crate) request: ScanRequest,
    /// Whether the entries may come from several snapshots.
    pub(crate) may_mix: bool,
}

impl Scan {
    /// Returns a scan of the whole bucket.
    pub fn all() -> Scan {
        Scan::default()
    }

    /// Returns a scan of the keys that start with `prefix`.
    pub fn prefix(prefix: impl Into<Bytes>) -> Scan {
        Scan::range(KeyRange { prefix: Some(prefix.into()), ..KeyRange::default() })
    }

    /// Returns a scan of a range of keys.
    pub fn range(range: KeyRange) -> Scan {
        Scan { request: ScanRequest { range: Some(range), ..ScanRequest::default() }, ..Scan::default() }
    }

    /// Keeps only the keys that match a pattern: `*` stands for any bytes, `?` for one, and `[a-z]`
    /// for one of these. The node does the search.
    #[must_use]
    pub fn matching(mut self, glob: impl Into<Bytes>) -> Scan {
        self.request.glob = Some(glob.into());
        self
    }

    /// Reads the state at this version. The bucket must have history.
    #[must_use]
    pub fn at_version(mut self, version: u64) -> Scan {
        self.request.at_version = Some(version);
        self
    }

    /// Sets the first key (inclusive).
    #[must_use]
    pub fn start(mut self, start: impl Into<Bytes>) -> Scan {
        self.request.range.get_or_insert_default().start = Some(start.into());
        self
    }

    /// Sets the end of the scan (exclusive).
    #[must_use]
    pub fn end(mut self, end: impl Into<Bytes>) -> Scan {
        self.request.range.get_or_insert_default().end = Some(end.into());
        self
    }

    /// Sets the maximum number of entries. 0 means no limit.
    #[must_use]
    pub fn limit(mut self, limit: u64) -> Scan {
        self.request.limit = limit;
        self
    }

    /// Sets whether the scan goes from the last key to the first.
    #[must_use]
    pub fn reverse(mut self, reverse: bool) -> Scan {
        self.request.reverse = reverse;
        self
    }

    /// Sets whether the entries have only keys and versions, without the values.
    #[must_use]
    pub fn keys_only(mut self, keys_only: bool) -> Scan {
        self.request.keys_only = keys_only;
        self
    }

    /// Returns collections in the `parts` of the chunks. After a lost view, an unfinished one begins again.
    #[must_use]
    pub fn elements(mut self) -> Scan {
        self.request.elements = true;
        self
    }

    /// Sets whether all entries must come from one snapshot, which is the default. A node drops a
    /// snapshot when it stops, or when the scan is not read for half a minute. If the bucket has changed
    /// by then and has no history, the scan fails. With `false`, it continues in a newer snapshot.
    #[must_use]
    pub fn consistent(mut self, consistent: bool) -> Scan {
        self.may_mix = !consistent;
        self
    }

    /// Sets the consistency of the scan.
    #[must_use]
    pub fn read(mut self, read: ReadMode) -> Scan {
        self.request.set_read(read);
        self
    }
}
