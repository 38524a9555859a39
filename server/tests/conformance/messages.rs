//! Translates the requests of the table to gRPC messages, which the client library uses as well.

use drey_client::proto::condition::Test;
use drey_client::proto::{self, op};
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::{BatchOp, BucketInfo, Condition, Entry, OpResult, Page, Reply};
use drey_core::{GroupId, Version};

use super::model::Answer;
use super::table::{Range, Request};

type Response<T> = Result<T, &'static str>;

/// A client that accepts gRPC messages.
pub(super) trait Calls {
    fn get(&mut self, request: proto::GetRequest) -> Response<Option<proto::Entry>>;
    fn get_many(&mut self, request: proto::GetManyRequest) -> Response<Vec<Option<proto::Entry>>>;
    /// Returns all chunks as a single one.
    fn scan(&mut self, request: proto::ScanRequest) -> Response<proto::ScanChunk>;
    fn put(&mut self, request: proto::PutRequest) -> Response<proto::PutResponse>;
    fn delete(&mut self, request: proto::DeleteRequest) -> Response<proto::DeleteResponse>;
    fn expire(&mut self, request: proto::ExpireRequest) -> Response<proto::ExpireResponse>;
    fn delete_range(&mut self, request: proto::DeleteRangeRequest) -> Response<proto::DeleteRangeResponse>;
    fn batch(&mut self, request: proto::BatchRequest) -> Response<proto::BatchResponse>;
    fn txn(&mut self, request: proto::TxnRequest) -> Response<proto::TxnResponse>;
    fn create(&mut self, request: proto::CreateBucketRequest) -> Response<(proto::Bucket, bool)>;
    fn drop_bucket(&mut self, name: String) -> Response<bool>;
    fn describe(&mut self, name: String) -> Response<proto::Bucket>;
    fn list(&mut self, prefix: String) -> Response<Vec<proto::Bucket>>;
}

/// Sends any request.
pub(super) fn request(calls: &mut impl Calls, bucket: &str, request: &Request) -> Answer {
    let bucket = bucket.to_owned();
    let previous = |entry: Option<proto::Entry>| entry.map(from_entry);
    Ok(match request.clone() {
        Request::Get(key) => {
            Reply::Entry(calls.get(proto::GetRequest { bucket, key, ..Default::default() })?.map(from_entry))
        }
        Request::GetMany(keys) => {
            let entries = calls.get_many(proto::GetManyRequest { bucket, keys, ..Default::default() })?;
            Reply::Entries(entries.into_iter().map(previous).collect())
        }
        Request::Scan { range, limit, reverse, keys_only } => {
            let range = Some(to_range(&range));
            let chunk =
                calls.scan(proto::ScanRequest { bucket, range, limit, reverse, keys_only, ..Default::default() })?;
            let entries = chunk.entries.into_iter().map(from_entry).collect();
            Reply::Page(Page { entries, version: Version(0), next: None, more: chunk.more })
        }
        Request::Put { key, value, ttl_ms, condition, return_previous } => {
            let condition = condition.map(to_condition);
            let put = proto::PutRequest { bucket, key, value, ttl_ms, condition, return_previous, id: None };
            let response = calls.put(put)?;
            let (applied, version) = (response.applied, Version(response.version));
            Reply::Put { applied, version, previous: previous(response.previous) }
        }
        Request::Delete { key, condition, return_previous } => {
            let condition = condition.map(to_condition);
            let response = calls.delete(proto::DeleteRequest { bucket, key, condition, return_previous, id: None })?;
            let (applied, existed, version) = (response.applied, response.existed, Version(response.version));
            Reply::Delete { applied, existed, version, previous: previous(response.previous) }
        }
        Request::Expire { key, ttl_ms, condition } => {
            let condition = condition.map(to_condition);
            let response = calls.expire(proto::ExpireRequest { bucket, key, ttl_ms, condition, id: None })?;
            let (applied, existed, version) = (response.applied, response.existed, Version(response.version));
            Reply::Expire { applied, existed, version }
        }
        Request::DeleteRange { range, return_keys, in_steps } => {
            let range = Some(to_range(&range));
            let response =
                calls.delete_range(proto::DeleteRangeRequest { bucket, range, return_keys, id: None, in_steps })?;
            let (deleted, keys, more) = (response.deleted, response.keys, response.more);
            Reply::DeleteRange { deleted, keys, more, version: Version(response.version) }
        }
        Request::Batch(ops) => {
            let ops = ops.into_iter().map(to_op).collect();
            let response = calls.batch(proto::BatchRequest { bucket, ops, id: None })?;
            Reply::Batch { version: Version(response.version), results: from_results(response.results) }
        }
        Request::Txn { compare, success, failure } => {
            let compared = |(key, condition): (Key, Condition)| {
                let condition = Some(to_condition(condition));
                proto::Compare { key: key.as_bytes().clone(), condition }
            };
            let compare = compare.into_iter().map(compared).collect();
            let [success, failure] = [success, failure].map(|ops| ops.into_iter().map(to_op).collect());
            let response = calls.txn(proto::TxnRequest { bucket, compare, success, failure, ..Default::default() })?;
            let (succeeded, version) = (response.succeeded, Version(response.version));
            Reply::Txn { succeeded, version, results: from_results(response.results) }
        }
        Request::CreateBucket(options) => {
            let (bucket, created) = calls.create(proto::CreateBucketRequest {
                name: bucket,
                default_ttl_ms: options.default_ttl_ms,
                max_bytes: options.max_bytes,
                if_not_exists: options.if_not_exists,
                ..Default::default()
            })?;
            Reply::Created { bucket: from_bucket(bucket), created }
        }
        Request::DropBucket => Reply::Dropped { existed: calls.drop_bucket(bucket)? },
        Request::DescribeBucket => Reply::Buckets(vec![from_bucket(calls.describe(bucket)?)]),
        Request::ListBuckets => Reply::Buckets(calls.list(bucket)?.into_iter().map(from_bucket).collect()),
    })
}

fn to_range(range: &Range) -> proto::KeyRange {
    match *range {
        Range::All => proto::KeyRange::default(),
        Range::Prefix(prefix) => proto::KeyRange::with_prefix(prefix),
        Range::Between(start, end) => proto::KeyRange::between(start, end),
    }
}

fn to_condition(condition: Condition) -> proto::Condition {
    let test = match condition {
        Condition::VersionIs(version) => Test::VersionIs(version.0),
        Condition::ValueIs(value) => Test::ValueIs(value),
        Condition::Exists(exists) => Test::Exists(exists),
    };
    proto::Condition { test: Some(test) }
}

fn to_op(op: BatchOp) -> proto::Op {
    let bytes = |key: Key| key.as_bytes().clone();
    let op = match op {
        BatchOp::Put { key, value, ttl_ms } => {
            op::Op::Put(proto::PutOp { key: bytes(key), value, ttl_ms, keep_ttl: false })
        }
        BatchOp::Replace { key, value } => {
            op::Op::Put(proto::PutOp { key: bytes(key), value, ttl_ms: None, keep_ttl: true })
        }
        BatchOp::Delete { key } => op::Op::Delete(proto::DeleteOp { key: bytes(key) }),
        BatchOp::Get { key } => op::Op::Get(bytes(key)),
        BatchOp::Increment { key, by } => op::Op::Increment(proto::IncrementOp { key: bytes(key), by }),
        BatchOp::Append { key, value } => op::Op::Append(proto::AppendOp { key: bytes(key), value }),
        BatchOp::Expire { key, ttl_ms } => op::Op::Expire(proto::ExpireOp { key: bytes(key), ttl_ms }),
        BatchOp::DeleteRange { range: KeyRange { start, end }, return_keys } => op::Op::DeleteRange(proto::RangeOp {
            range: Some(proto::KeyRange { start, end, prefix: None }),
            return_keys,
        }),
    };
    proto::Op { op: Some(op) }
}

fn from_entry(entry: proto::Entry) -> Entry {
    Entry::plain(entry.key, entry.value, Version(entry.version), entry.ttl_ms)
}

fn from_results(results: Vec<proto::OpResult>) -> Vec<OpResult> {
    let result = |result: proto::OpResult| OpResult {
        affected: result.affected,
        entry: result.entry.map(from_entry),
        keys: result.keys,
    };
    results.into_iter().map(result).collect()
}

fn from_bucket(bucket: proto::Bucket) -> BucketInfo {
    BucketInfo {
        name: BucketName::new(bucket.name).unwrap(),
        group: GroupId(bucket.group),
        keys_estimate: bucket.keys_estimate,
        bytes_estimate: bucket.bytes_estimate,
        default_ttl_ms: bucket.default_ttl_ms,
        max_bytes: bucket.max_bytes,
        created_ms: bucket.created_ms,
        created_version: Version(bucket.created_version),
    }
}
