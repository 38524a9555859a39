//! The server under test: a real node in this process, and clients for it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use drey_client::proto::buckets_client::BucketsClient;
use drey_client::proto::cluster_client::ClusterClient;
use drey_client::proto::kv_client::KvClient;
use drey_node::{Config, ConnectionHandler, Engine, Node};
use drey_server::listen;
use drey_service::{Backend, Budgets, Caller, Settings};
use futures_lite::future::block_on;
use tempfile::TempDir;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use crate::support::instrumented::{Instrumented, TestControls};

/// Several groups, so that listing the buckets needs several reads.
const GROUPS: u32 = 4;

/// Timeout for everything that a test waits for.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// A node. Dropping it stops the node, and fails the test if the node had failed.
pub(crate) struct Server {
    pub controls: Arc<TestControls>,
    node: Option<Node>,
    _directory: TempDir,
}

impl Server {
    /// Starts a single node that keeps its data in memory, and waits until it can serve.
    pub(crate) fn start() -> Server {
        let directory = tempfile::tempdir().unwrap();
        let (controls, budgets) = (Arc::<TestControls>::default(), Budgets::new(&Settings::default()));
        let on_connection: ConnectionHandler = {
            let controls = Arc::clone(&controls);
            Arc::new(move |handle, stream, _| {
                let backend = Backend::new(handle).with_interceptor(Instrumented { controls: Arc::clone(&controls) });
                let caller = Caller::of(&stream);
                Box::pin(listen::serve_client(backend, Arc::clone(&budgets), caller, stream))
            })
        };
        let config = Config {
            engine: Some(Engine::Memory),
            shards: Some(1),
            groups: Some(GROUPS),
            min_free_disk: 0,
            on_connection: Some(on_connection),
            ..Config::new(directory.path()).listen("127.0.0.1:0")
        };
        let node = Node::start_blocking(config).unwrap();
        let deadline = Instant::now() + TIMEOUT;
        // A new node soon raises its data format, which counts as a change of the members.
        while {
            let status = block_on(node.handle().status()).unwrap();
            status.member_changes == 0 || status.groups.iter().any(|(_, group)| group.leader.is_none())
        } {
            assert!(Instant::now() < deadline, "a group has no leader, or the format was not raised");
            std::thread::sleep(Duration::from_millis(5));
        }
        Server { controls, node: Some(node), _directory: directory }
    }

    /// Waits until this many views of scans are open.
    pub(crate) async fn views_become(&self, wanted: u64) {
        let deadline = Instant::now() + TIMEOUT;
        let handle = self.node.as_ref().unwrap().handle();
        loop {
            let limits = handle.status().await.unwrap().limits;
            let open = limits.iter().find(|limit| limit.name == "views").unwrap().used;
            if open == wanted {
                return;
            }
            assert!(Instant::now() < deadline, "{open} views are open instead of {wanted}");
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Returns a bucket as the program that embeds this node sees it.
    pub(crate) fn embedded_bucket(&self, name: &'static str) -> drey_node::Bucket {
        self.node.as_ref().unwrap().bucket(name)
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.node.as_ref().unwrap().address().unwrap()
    }

    pub(crate) async fn channel(&self) -> Channel {
        Endpoint::from_shared(format!("http://{}", self.address())).unwrap().connect().await.unwrap()
    }

    pub(crate) async fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel().await)
    }

    pub(crate) async fn buckets(&self) -> BucketsClient<Channel> {
        BucketsClient::new(self.channel().await)
    }

    pub(crate) async fn cluster(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel().await)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let stopped = self.node.take().map(Node::close_blocking);
        if !std::thread::panicking() {
            assert_eq!(stopped, Some(Ok(())));
        }
    }
}

/// Calls a gRPC method by its path.
pub(crate) async fn unary<Q, A>(channel: &Channel, path: &'static str, request: Q) -> Result<Response<A>, Status>
where
    Q: prost::Message + Send + Sync + 'static,
    A: prost::Message + Default + Send + Sync + 'static,
{
    let mut grpc = tonic::client::Grpc::new(channel.clone());
    grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    grpc.unary(Request::new(request), PathAndQuery::from_static(path), ProstCodec::default()).await
}

/// Runs the client side of a test, with a timeout.
pub(crate) fn run<F: Future>(test: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(TIMEOUT * 2, test).await.expect("the test takes too long") })
}

/// Waits until a number has this value.
pub(crate) async fn becomes(number: &AtomicUsize, wanted: usize) {
    let deadline = Instant::now() + TIMEOUT;
    while number.load(Ordering::SeqCst) != wanted {
        let found = number.load(Ordering::SeqCst);
        assert!(Instant::now() < deadline, "the number is {found} instead of {wanted}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// Returns the metadata `drey-error` of a status.
pub(crate) fn name_of(status: &Status) -> &str {
    status.metadata().get(drey_client::ERROR_METADATA_KEY).map_or("", |name| name.to_str().unwrap())
}
