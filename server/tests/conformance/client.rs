//! Drives the client library, which finds leaders and retries calls.

use drey_client::proto::{self, ReadMode};
use drey_client::{Batch, Error, Scan, Txn, blocking};

use super::messages::{self, Calls};
use super::model::Answer;
use super::protocol::{Driver, Protocol};
use super::server::{Server, TIMEOUT};
use super::table::Request;

pub(super) struct Client(blocking::Client);

impl Driver for Client {
    const PROTOCOL: Protocol = Protocol::Client;

    fn connect(server: &Server) -> Client {
        let client = drey_client::Client::builder([server.address().to_string()]).timeout(TIMEOUT);
        Client(client.connect_blocking().unwrap())
    }

    fn request(&mut self, bucket: &str, request: &Request) -> Option<Answer> {
        Some(messages::request(self, bucket, request))
    }
}

fn name(error: Error) -> &'static str {
    error.code.as_str()
}

fn batch(ops: Vec<proto::Op>) -> Batch {
    ops.into_iter().filter_map(|op| op.op).fold(Batch::new(), Batch::op)
}

impl Calls for Client {
    fn get(&mut self, request: proto::GetRequest) -> Result<Option<proto::Entry>, &'static str> {
        self.0.bucket(request.bucket).get(request.key).map_err(name)
    }

    fn get_many(&mut self, request: proto::GetManyRequest) -> Result<Vec<Option<proto::Entry>>, &'static str> {
        self.0.bucket(request.bucket).get_many(request.keys, ReadMode::Linearizable).map_err(name)
    }

    fn scan(&mut self, request: proto::ScanRequest) -> Result<proto::ScanChunk, &'static str> {
        let scan = Scan::range(request.range.unwrap_or_default()).limit(request.limit);
        let scan = scan.reverse(request.reverse).keys_only(request.keys_only);
        let entries = self.0.bucket(request.bucket).scan(scan).and_then(Iterator::collect).map_err(name)?;
        Ok(proto::ScanChunk { entries, ..proto::ScanChunk::default() })
    }

    fn put(&mut self, request: proto::PutRequest) -> Result<proto::PutResponse, &'static str> {
        self.0.bucket(&request.bucket).put_with(request).map_err(name)
    }

    fn delete(&mut self, request: proto::DeleteRequest) -> Result<proto::DeleteResponse, &'static str> {
        self.0.bucket(&request.bucket).delete_with(request).map_err(name)
    }

    fn expire(&mut self, request: proto::ExpireRequest) -> Result<proto::ExpireResponse, &'static str> {
        self.0.bucket(&request.bucket).expire_with(request).map_err(name)
    }

    fn delete_range(&mut self, request: proto::DeleteRangeRequest) -> Result<proto::DeleteRangeResponse, &'static str> {
        self.0.bucket(&request.bucket).delete_range_with(request).map_err(name)
    }

    fn batch(&mut self, request: proto::BatchRequest) -> Result<proto::BatchResponse, &'static str> {
        self.0.bucket(request.bucket).batch(batch(request.ops)).map_err(name)
    }

    fn txn(&mut self, request: proto::TxnRequest) -> Result<proto::TxnResponse, &'static str> {
        let txn = Txn::new().then(batch(request.success)).otherwise(batch(request.failure));
        let compared = request.compare.into_iter().map(|compare| (compare.key, compare.condition.unwrap()));
        let txn = compared.fold(txn, |txn, (key, condition)| txn.when(key, condition));
        self.0.bucket(request.bucket).txn(txn).map_err(name)
    }

    fn create(&mut self, request: proto::CreateBucketRequest) -> Result<(proto::Bucket, bool), &'static str> {
        self.0.create_bucket_with(request).map_err(name)
    }

    fn drop_bucket(&mut self, bucket: String) -> Result<bool, &'static str> {
        self.0.drop_bucket(&bucket).map_err(name)
    }

    fn describe(&mut self, bucket: String) -> Result<proto::Bucket, &'static str> {
        self.0.describe_bucket(&bucket).map_err(name)
    }

    fn list(&mut self, prefix: String) -> Result<Vec<proto::Bucket>, &'static str> {
        self.0.list_buckets(&prefix).map_err(name)
    }
}
