//! The gRPC services of a fake node, which forward calls to the real node.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use drey_client::proto::buckets_client::BucketsClient;
use drey_client::proto::kv_client::KvClient;
use drey_client::proto::*;
use drey_grpc::proto::buckets_server::Buckets;
use drey_grpc::proto::cluster_server::Cluster;
use drey_grpc::proto::health;
use drey_grpc::proto::kv_server::Kv;
use tonic::codegen::{BoxStream, tokio_stream};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status, async_trait};

use super::ClusterState;
use super::node::{Call, Fault, Shared};

/// The largest message that is forwarded. The real node has its own limit.
const MESSAGE_BYTES_MAX: usize = drey_core::limits::COMMAND_BYTES_MAX;

#[derive(Clone)]
pub(super) struct Service {
    pub id: u64,
    pub cluster_state: Arc<Mutex<ClusterState>>,
    pub shared: Arc<Shared>,
    /// The channel to the real node.
    store: Channel,
}

/// Returns an error as drey's servers send it, with the error code in the metadata.
fn refusal(code: Code, name: &str, message: &str) -> Status {
    let mut status = Status::new(code, message);
    status.metadata_mut().insert("drey-error", name.parse().expect("codes are ASCII"));
    status
}

/// Returns the error of the real node without its other headers.
fn passed_on(status: Status) -> Status {
    let name = status.metadata().get("drey-error").and_then(|name| name.to_str().ok()).unwrap_or_default();
    refusal(status.code(), name, status.message())
}

fn answer<T>(answered: Result<Response<T>, Status>) -> Result<Response<T>, Status> {
    answered.map(|response| Response::new(response.into_inner())).map_err(passed_on)
}

impl Service {
    /// Creates the service. Must be called on the runtime that serves it.
    pub(super) fn new(id: u64, cluster_state: Arc<Mutex<ClusterState>>, shared: Arc<Shared>) -> Service {
        let address = cluster_state.lock().expect("not poisoned").store;
        let store = Endpoint::from_shared(format!("http://{address}")).expect("an address").connect_lazy();
        Service { id, cluster_state, shared, store }
    }

    fn cluster_state(&self) -> MutexGuard<'_, ClusterState> {
        self.cluster_state.lock().expect("not poisoned")
    }

    fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.store.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    fn buckets(&self) -> BucketsClient<Channel> {
        BucketsClient::new(self.store.clone())
    }

    /// Records a call, and applies the next fault to it.
    async fn enter<T>(&self, name: &'static str, request: &Request<T>) -> Result<Option<Fault>, Status> {
        let timeout = request.metadata().get("grpc-timeout").and_then(|value| parse_timeout(value.to_str().ok()?));
        self.shared.calls.lock().expect("not poisoned").push(Call { name, timeout });
        let fault = self.shared.faults.lock().expect("not poisoned").pop_front();
        match fault {
            Some(Fault::Refuse(code, name)) => Err(refusal(code, name, "refused on request")),
            Some(Fault::RefuseUnnamed(code)) => Err(Status::new(code, "refused on request")),
            Some(Fault::Hang) => std::future::pending().await,
            other => Ok(other),
        }
    }
}

/// Parses a `grpc-timeout`: at most eight digits and a unit.
fn parse_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u64 = digits.parse().ok()?;
    match unit {
        "S" => Some(Duration::from_secs(number)),
        "m" => Some(Duration::from_millis(number)),
        "u" => Some(Duration::from_micros(number)),
        "n" => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

#[async_trait]
impl Kv for Service {
    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        self.enter("Get", &request).await?;
        answer(self.kv().get(request.into_inner()).await)
    }

    async fn get_many(&self, request: Request<GetManyRequest>) -> Result<Response<GetManyResponse>, Status> {
        self.enter("GetMany", &request).await?;
        answer(self.kv().get_many(request.into_inner()).await)
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        self.enter("Put", &request).await?;
        answer(self.kv().put(request.into_inner()).await)
    }

    async fn delete(&self, request: Request<DeleteRequest>) -> Result<Response<DeleteResponse>, Status> {
        self.enter("Delete", &request).await?;
        answer(self.kv().delete(request.into_inner()).await)
    }

    async fn expire(&self, request: Request<ExpireRequest>) -> Result<Response<ExpireResponse>, Status> {
        self.enter("Expire", &request).await?;
        answer(self.kv().expire(request.into_inner()).await)
    }

    async fn batch(&self, request: Request<BatchRequest>) -> Result<Response<BatchResponse>, Status> {
        self.enter("Batch", &request).await?;
        answer(self.kv().batch(request.into_inner()).await)
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        self.enter("Txn", &request).await?;
        answer(self.kv().txn(request.into_inner()).await)
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        self.enter("DeleteRange", &request).await?;
        answer(self.kv().delete_range(request.into_inner()).await)
    }

    async fn open_session(
        &self,
        request: Request<OpenSessionRequest>,
    ) -> Result<Response<OpenSessionResponse>, Status> {
        answer(self.kv().open_session(request.into_inner()).await)
    }

    /// Returns at least one chunk, and at most two entries per chunk.
    async fn scan(&self, request: Request<ScanRequest>) -> Result<Response<BoxStream<ScanChunk>>, Status> {
        let fault = self.enter("Scan", &request).await?;
        let mut pages = self.kv().scan(request.into_inner()).await.map_err(passed_on)?.into_inner();
        let mut last = ScanChunk::default();
        while let Some(page) = pages.message().await.map_err(passed_on)? {
            last.entries.extend(page.entries);
            (last.version, last.more) = (page.version, page.more);
        }
        let mut chunks = Vec::new();
        while last.entries.len() > 2 {
            let rest = last.entries.split_off(2);
            let entries = std::mem::replace(&mut last.entries, rest);
            chunks.push(Ok(ScanChunk { entries, version: last.version, ..ScanChunk::default() }));
        }
        chunks.push(Ok(last));
        Ok(Response::new(match fault {
            Some(Fault::HangAfterFirstChunk) => {
                let first = tokio_stream::iter(chunks.into_iter().take(1));
                Box::pin(tokio_stream::StreamExt::chain(first, tokio_stream::pending()))
            }
            _ => Box::pin(tokio_stream::iter(chunks)),
        }))
    }

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<BoxStream<WatchEvents>>, Status> {
        self.enter("Watch", &request).await?;
        let events = self.kv().watch(request.into_inner()).await.map_err(passed_on)?.into_inner();
        Ok(Response::new(Box::pin(tokio_stream::StreamExt::map(events, |events| events.map_err(passed_on)))))
    }
}

#[async_trait]
impl Buckets for Service {
    async fn create(&self, request: Request<CreateBucketRequest>) -> Result<Response<CreateBucketResponse>, Status> {
        self.enter("Create", &request).await?;
        answer(self.buckets().create(request.into_inner()).await)
    }

    async fn drop(&self, request: Request<DropBucketRequest>) -> Result<Response<DropBucketResponse>, Status> {
        self.enter("Drop", &request).await?;
        answer(self.buckets().drop(request.into_inner()).await)
    }

    async fn list(&self, request: Request<ListBucketsRequest>) -> Result<Response<ListBucketsResponse>, Status> {
        self.enter("List", &request).await?;
        answer(self.buckets().list(request.into_inner()).await)
    }

    async fn describe(&self, request: Request<DescribeBucketRequest>) -> Result<Response<Bucket>, Status> {
        self.enter("Describe", &request).await?;
        answer(self.buckets().describe(request.into_inner()).await)
    }
}

#[async_trait]
impl Cluster for Service {
    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let state = self.cluster_state();
        let asked = state.status(self.id).members.into_iter().find(|member| member.name == request.get_ref().member);
        Ok(Response::new(state.status(asked.map_or(self.id, |member| member.id))))
    }
}

/// The standard health service. All services are always healthy.
pub(super) struct Health;

#[async_trait]
impl health::health_server::Health for Health {
    async fn check(
        &self,
        request: Request<health::HealthCheckRequest>,
    ) -> Result<Response<health::HealthCheckResponse>, Status> {
        match request.get_ref().service.as_str() {
            service
                if ["", "drey.v1.Kv", "drey.v1.Buckets", "drey.v1.Cluster"].contains(&service)
                    || service.starts_with(drey_client::CLUSTER_SERVICE_PREFIX) =>
            {
                let status = health::health_check_response::ServingStatus::Serving.into();
                Ok(Response::new(health::HealthCheckResponse { status }))
            }
            service => Err(Status::not_found(format!("no service `{service}`"))),
        }
    }
}
