//! Drives an embedded node through its Rust API.

use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use drey_core::Version;
use drey_core::name::KeyRange;
use drey_core::operation::{BatchOp, Page, Reply};
use drey_node::{Batch, DeleteOptions, DeleteRangeOptions, Error, NodeHandle, PutOptions, Read, Scan, Txn, block_on};

use super::model::Answer;
use super::protocol::{Driver, Protocol};
use super::server::Server;
use super::table::{Range, Request};

pub(super) struct Embedded(NodeHandle);

impl Driver for Embedded {
    const PROTOCOL: Protocol = Protocol::Embedded;

    fn connect(server: &Server) -> Embedded {
        Embedded(server.handle())
    }

    fn request(&mut self, bucket: &str, request: &Request) -> Option<Answer> {
        let answer = block_on(self.call(bucket, request.clone())).transpose()?;
        Some(answer.map_err(|error| error.code()))
    }
}

impl Embedded {
    async fn call(&self, name: &str, request: Request) -> Result<Option<Reply>, Error> {
        let (node, bucket, version) = (&self.0, self.0.bucket(name), Version(0));
        Ok(Some(match request {
            Request::Get(key) => Reply::Entry(bucket.get(key, Read::Linearizable).await?),
            Request::GetMany(keys) => Reply::Entries(bucket.get_many(keys, Read::Linearizable).await?),
            Request::Scan { range, limit, reverse, keys_only } => {
                let scan = match range {
                    Range::All => Scan::all(),
                    Range::Prefix(prefix) => Scan::prefix(prefix),
                    Range::Between(start, end) => Scan::range(start..end),
                };
                let entries = bucket.scan(scan.limit(limit).reverse(reverse).keys_only(keys_only)).collect().await?;
                Reply::Page(Page { entries, version, next: None, more: false })
            }
            Request::Put { key, value, ttl_ms, condition, return_previous } => {
                let options = PutOptions { ttl: ttl_ms.map(Duration::from_millis), condition, return_previous };
                let reply = bucket.put_with(key, value, options).await?;
                Reply::Put { applied: reply.applied, version: reply.version, previous: reply.previous }
            }
            Request::Delete { key, condition, return_previous } => {
                let reply = bucket.delete_with(key, DeleteOptions { condition, return_previous }).await?;
                Reply::Delete { applied: reply.applied, existed: reply.existed, version, previous: reply.previous }
            }
            Request::Expire { condition: Some(_), .. } => return Ok(None),
            Request::Expire { key, ttl_ms, condition: None } => {
                let existed = bucket.expire(key, ttl_ms.map(Duration::from_millis)).await?;
                Reply::Expire { applied: true, existed, version }
            }
            Request::DeleteRange { range, return_keys, in_steps } => {
                let options = DeleteRangeOptions { return_keys, in_steps };
                let reply = bucket.delete_range_with(range.bounds(), options).await?;
                Reply::DeleteRange { deleted: reply.deleted, keys: reply.keys, more: reply.more, version }
            }
            Request::Batch(ops) => {
                let Some(batch) = batch(ops) else { return Ok(None) };
                let reply = bucket.batch(batch).await?;
                Reply::Batch { version: reply.version, results: reply.results }
            }
            Request::Txn { compare, success, failure } => {
                let (Some(success), Some(failure)) = (batch(success), batch(failure)) else { return Ok(None) };
                let txn = Txn::new().then(success).otherwise(failure);
                let txn = compare.into_iter().fold(txn, |txn, (key, condition)| txn.when(key.as_bytes(), condition));
                let reply = bucket.txn(txn).await?;
                Reply::Txn { succeeded: reply.succeeded, version: reply.version, results: reply.results }
            }
            Request::CreateBucket(options) => {
                let (bucket, created) = node.create_bucket_with(name, options).await?;
                Reply::Created { bucket, created }
            }
            Request::DropBucket => Reply::Dropped { existed: node.drop_bucket(name).await? },
            Request::DescribeBucket => Reply::Buckets(vec![node.describe_bucket(name).await?]),
            Request::ListBuckets => Reply::Buckets(node.list_buckets(name).await?),
        }))
    }
}

fn batch(ops: Vec<BatchOp>) -> Option<Batch> {
    ops.into_iter().try_fold(Batch::new(), |batch, op| {
        Some(match op {
            BatchOp::Put { key, value, ttl_ms: None } => batch.put(key.as_bytes(), value),
            BatchOp::Put { key, value, ttl_ms: Some(ttl_ms) } => {
                batch.put_with_ttl(key.as_bytes(), value, Duration::from_millis(ttl_ms))
            }
            BatchOp::Replace { key, value } => batch.replace(key.as_bytes(), value),
            BatchOp::Delete { key } => batch.delete(key.as_bytes()),
            BatchOp::Get { key } => batch.get(key.as_bytes()),
            BatchOp::Increment { key, by } => batch.increment(key.as_bytes(), by),
            BatchOp::Append { key, value } => batch.append(key.as_bytes(), value),
            BatchOp::Expire { key, ttl_ms } => batch.expire(key.as_bytes(), ttl_ms.map(Duration::from_millis)),
            BatchOp::DeleteRange { return_keys: true, .. } => return None,
            BatchOp::DeleteRange { range: KeyRange { start, end }, return_keys: false } => {
                let start = start.map_or(Bound::Unbounded, Bound::Included);
                batch.delete_range::<Bytes>((start, end.map_or(Bound::Unbounded, Bound::Excluded)))
            }
        })
    })
}
