//! A node of a fake cluster: a socket, a thread, and the faults that the test requests.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use drey_grpc::proto::buckets_server::BucketsServer;
use drey_grpc::proto::cluster_server::ClusterServer;
use drey_grpc::proto::health::health_server::HealthServer;
use drey_grpc::proto::kv_server::KvServer;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tonic::body::Body;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tower::{Service as _, service_fn};

use super::ClusterState;
use super::service::{Health, Service};
use crate::support::ports::reserve_address;

/// The largest accepted request. It exceeds the largest value, so that a value that is too large
/// gets a proper error.
const MESSAGE_BYTES_MAX: usize = drey_core::limits::COMMAND_BYTES_MAX;

/// A fault of a call on keys or buckets.
#[derive(Debug, Clone)]
pub(crate) enum Fault {
    /// Refuses the call with this status and this `drey-error`.
    Refuse(tonic::Code, &'static str),
    /// Refuses the call with this status alone.
    RefuseUnnamed(tonic::Code),
    /// Never answers.
    Hang,
    /// Sends the first chunk of a scan, and then nothing.
    HangAfterFirstChunk,
}

/// A call that the node received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Call {
    pub name: &'static str,
    /// The timeout in the `grpc-timeout` header.
    pub timeout: Option<Duration>,
}

/// State that a node's service shares with the test.
#[derive(Default)]
pub(super) struct Shared {
    pub calls: Mutex<Vec<Call>>,
    pub faults: Mutex<VecDeque<Fault>>,
}

struct Running {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

/// A node that listens on loopback until it is dropped.
pub(crate) struct Node {
    pub id: u64,
    pub address: String,
    shared: Arc<Shared>,
    running: Option<Running>,
}

impl Node {
    pub(super) fn start(id: u64, cluster_state: &Arc<Mutex<ClusterState>>) -> Node {
        let mut node = Node { id, address: reserve_address(), shared: Arc::default(), running: None };
        node.start_server(cluster_state);
        node
    }

    pub(super) fn start_server(&mut self, cluster_state: &Arc<Mutex<ClusterState>>) {
        let (id, cluster_state, shared) = (self.id, Arc::clone(cluster_state), Arc::clone(&self.shared));
        let address = self.address.clone();
        let (stop, stopped) = oneshot::channel();
        let (bound, listening) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(async move {
                let service = Service::new(id, cluster_state, shared);
                let listener = bind(&address).await;
                bound.send(listener.local_addr().expect("it is bound")).expect("the test waits");
                tokio::select! {
                    outcome = serve(service, listener) => outcome.expect("it serves until it is stopped"),
                    _ = stopped => {}
                }
            });
            // Dropping the runtime closes all connections, whatever their state.
        });
        self.address = listening.recv().expect("the node listens").to_string();
        self.running = Some(Running { stop, thread });
    }

    /// Stops the node like a crash: its connections break, and it accepts no more.
    pub(crate) fn kill(&mut self) {
        if let Some(running) = self.running.take() {
            drop(running.stop);
            running.thread.join().expect("the node did not panic");
        }
    }

    /// Adds a fault for the next call on keys or buckets. Each fault applies to one call, in order.
    pub(crate) fn fail_next(&self, fault: Fault) {
        self.shared.faults.lock().expect("not poisoned").push_back(fault);
    }

    /// Returns the received calls, except `Cluster.Status` and health checks.
    pub(crate) fn calls(&self) -> Vec<Call> {
        self.shared.calls.lock().expect("not poisoned").clone()
    }

    /// Returns the number of received calls with this name.
    pub(crate) fn count(&self, name: &str) -> usize {
        self.calls().iter().filter(|call| call.name == name).count()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Binds an address. After a restart, a process that another test is just starting may still hold a
/// copy of the former listener.
async fn bind(address: &str) -> TcpListener {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        match TcpListener::bind(address).await {
            Err(error) if error.kind() == ErrorKind::AddrInUse && Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            bound => return bound.expect("the address is free"),
        }
    }
}

async fn serve(service: Service, listener: TcpListener) -> Result<(), tonic::transport::Error> {
    let kv = KvServer::new(service.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let (buckets, cluster) = (BucketsServer::new(service.clone()), ClusterServer::new(service));
    // tonic's own router would add axum to the build.
    let route = service_fn(move |request: http::Request<Body>| match request.uri().path().split('/').nth(1) {
        Some("drey.v1.Kv") => kv.clone().call(request),
        Some("drey.v1.Buckets") => buckets.clone().call(request),
        Some("drey.v1.Cluster") => cluster.clone().call(request),
        _ => HealthServer::new(Health).call(request),
    });
    Server::builder().serve_with_incoming(route, TcpIncoming::from(listener)).await
}
