//! Drives gRPC through a client that is generated from the proto file.

use drey_client::ERROR_METADATA_KEY;
use drey_client::proto::buckets_client::BucketsClient;
use drey_client::proto::kv_client::KvClient;
use drey_client::proto::{self, DescribeBucketRequest, DropBucketRequest, ListBucketsRequest};
use tokio::runtime::Runtime;
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status};

use super::messages::{self, Calls};
use super::model::Answer;
use super::protocol::{Driver, Protocol, grpc_error};
use super::server::Server;
use super::table::Request;

pub(super) struct Grpc {
    runtime: Runtime,
    kv: KvClient<Channel>,
    buckets: BucketsClient<Channel>,
}

impl Driver for Grpc {
    const PROTOCOL: Protocol = Protocol::Grpc;

    fn connect(server: &Server) -> Grpc {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let endpoint = Endpoint::from_shared(format!("http://{}", server.address())).unwrap();
        let channel = runtime.block_on(endpoint.connect()).unwrap();
        Grpc { runtime, kv: KvClient::new(channel.clone()), buckets: BucketsClient::new(channel) }
    }

    fn request(&mut self, bucket: &str, request: &Request) -> Option<Answer> {
        Some(messages::request(self, bucket, request))
    }
}

fn message<T>(response: Result<Response<T>, Status>) -> Result<T, &'static str> {
    response.map(Response::into_inner).map_err(|status| {
        let name = status.metadata().get(ERROR_METADATA_KEY).map_or("", |name| name.to_str().unwrap());
        grpc_error(name, status.code())
    })
}

impl Calls for Grpc {
    fn get(&mut self, request: proto::GetRequest) -> Result<Option<proto::Entry>, &'static str> {
        message(self.runtime.block_on(self.kv.get(request))).map(|response| response.entry)
    }

    fn get_many(&mut self, request: proto::GetManyRequest) -> Result<Vec<Option<proto::Entry>>, &'static str> {
        let response = message(self.runtime.block_on(self.kv.get_many(request)))?;
        Ok(response.entries.into_iter().map(|response| response.entry).collect())
    }

    fn scan(&mut self, request: proto::ScanRequest) -> Result<proto::ScanChunk, &'static str> {
        self.runtime.block_on(async {
            let mut chunks = message(self.kv.scan(request).await)?;
            let mut all = proto::ScanChunk::default();
            while let Some(mut chunk) = message(chunks.message().await.map(Response::new))? {
                all.entries.append(&mut chunk.entries);
                all.more = chunk.more;
            }
            Ok(all)
        })
    }

    fn put(&mut self, request: proto::PutRequest) -> Result<proto::PutResponse, &'static str> {
        message(self.runtime.block_on(self.kv.put(request)))
    }

    fn delete(&mut self, request: proto::DeleteRequest) -> Result<proto::DeleteResponse, &'static str> {
        message(self.runtime.block_on(self.kv.delete(request)))
    }

    fn expire(&mut self, request: proto::ExpireRequest) -> Result<proto::ExpireResponse, &'static str> {
        message(self.runtime.block_on(self.kv.expire(request)))
    }

    fn delete_range(&mut self, request: proto::DeleteRangeRequest) -> Result<proto::DeleteRangeResponse, &'static str> {
        message(self.runtime.block_on(self.kv.delete_range(request)))
    }

    fn batch(&mut self, request: proto::BatchRequest) -> Result<proto::BatchResponse, &'static str> {
        message(self.runtime.block_on(self.kv.batch(request)))
    }

    fn txn(&mut self, request: proto::TxnRequest) -> Result<proto::TxnResponse, &'static str> {
        message(self.runtime.block_on(self.kv.txn(request)))
    }

    fn create(&mut self, request: proto::CreateBucketRequest) -> Result<(proto::Bucket, bool), &'static str> {
        let response = message(self.runtime.block_on(self.buckets.create(request)))?;
        Ok((response.bucket.unwrap(), response.created))
    }

    fn drop_bucket(&mut self, name: String) -> Result<bool, &'static str> {
        let request = DropBucketRequest { name, ..DropBucketRequest::default() };
        message(self.runtime.block_on(self.buckets.drop(request))).map(|response| response.existed)
    }

    fn describe(&mut self, name: String) -> Result<proto::Bucket, &'static str> {
        message(self.runtime.block_on(self.buckets.describe(DescribeBucketRequest { name })))
    }

    fn list(&mut self, prefix: String) -> Result<Vec<proto::Bucket>, &'static str> {
        message(self.runtime.block_on(self.buckets.list(ListBucketsRequest { prefix })))
            .map(|response| response.buckets)
    }
}
