//! A fake cluster for tests of clients: nodes on real sockets, with faults on request.
//!
//! Each node forwards its calls to one real node, which keeps its data in memory, unless the test
//! makes them fail. The reported status of the cluster is fake ([`ClusterState`]), so that a test
//! can choose the leader. Each node has its own thread and runtime, so a test may block.
#![allow(dead_code, reason = "each test binary uses a part")]

mod cluster_state;
mod node;
mod service;

pub(crate) use cluster_state::ClusterState;
pub(crate) use node::{Fault, Node};

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use drey_core::name::{BucketName, Key};
use drey_core::operation::{BatchOp, Command, Operation, Write};
use drey_node::{Config, Engine};
use drey_server::listen;
use drey_service::{Budgets, Settings};
use futures_lite::future::block_on;
use tempfile::TempDir;

/// How long the real node may take to become the leader of all groups.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Fake nodes in front of one real node.
pub(crate) struct Cluster {
    pub nodes: Vec<Node>,
    cluster_state: Arc<Mutex<ClusterState>>,
    store: Option<drey_node::Node>,
    _directory: TempDir,
}

impl Cluster {
    /// Starts `count` nodes. The first one is the leader of all groups.
    pub(crate) fn of(count: usize) -> Cluster {
        let directory = tempfile::tempdir().expect("a directory");
        let store = start_store(&directory);
        let cluster_state = Arc::new(Mutex::new(ClusterState::new(store.address().expect("it listens"))));
        let nodes: Vec<Node> = (1..=count as u64).map(|id| Node::start(id, &cluster_state)).collect();
        let members = nodes.iter().map(|node| (node.id, node.address.clone())).collect();
        cluster_state.lock().expect("not poisoned").members = members;
        Cluster { nodes, cluster_state, store: Some(store), _directory: directory }
    }

    /// Returns the addresses of all nodes in the format of `--server`.
    pub(crate) fn servers(&self) -> String {
        self.nodes.iter().map(|node| node.address.as_str()).collect::<Vec<_>>().join(",")
    }

    /// Reads or changes the status that all nodes report.
    pub(crate) fn cluster_state<T>(&self, visit: impl FnOnce(&mut ClusterState) -> T) -> T {
        visit(&mut self.cluster_state.lock().expect("not poisoned"))
    }

    /// Writes all pairs to the bucket `default` in one batch.
    pub(crate) fn put_all(&self, pairs: impl IntoIterator<Item = (String, String)>) {
        let put = |(key, value): (String, String)| BatchOp::Put {
            key: Key::new(key).expect("a good key"),
            value: value.into(),
            ttl_ms: None,
        };
        let write = Write::Batch { ops: pairs.into_iter().map(put).collect() };
        let command = Command { bucket: BucketName::DEFAULT, id: None, write };
        let handle = self.store.as_ref().expect("it runs").handle();
        block_on(handle.call(Operation::Write(command), TIMEOUT.as_millis() as u64)).expect("written");
    }

    /// Kills a node and restarts it at the same address.
    pub(crate) fn restart(&mut self, index: usize) {
        self.nodes[index].kill();
        self.nodes[index].start_server(&self.cluster_state);
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.clear();
        let stopped = self.store.take().map(drey_node::Node::close_blocking);
        if !std::thread::panicking() {
            assert_eq!(stopped, Some(Ok(())));
        }
    }
}

/// Starts a real single-node cluster, and waits until it can serve.
fn start_store(directory: &TempDir) -> drey_node::Node {
    let budgets = Budgets::new(&Settings::default());
    let config = Config {
        engine: Some(Engine::Memory),
        shards: Some(1),
        groups: Some(cluster_state::GROUPS),
        min_free_disk: 0,
        on_connection: Some(Arc::new(move |handle, stream, admitted| {
            Box::pin(listen::serve(handle, Arc::clone(&budgets), stream, admitted))
        })),
        ..Config::new(directory.path()).listen("127.0.0.1:0")
    };
    let node = drey_node::Node::start_blocking(config).expect("it starts");
    let deadline = Instant::now() + TIMEOUT;
    while block_on(node.handle().status()).expect("it answers").groups.iter().any(|(_, group)| group.leader.is_none()) {
        assert!(Instant::now() < deadline, "a group has no leader");
        std::thread::sleep(Duration::from_millis(5));
    }
    node
}
