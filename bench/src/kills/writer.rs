//! A client that keeps writing while nodes fail: it repeats a failed write at the next node.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_load::grpc::{CallError, Connection, Link};
use drey_load::protocol::{Messages, Target};
use http::Request;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::acks::Acks;
use super::args::KillsArgs;

/// Pause between two attempts at a write. A longer pause would show in the gap. Without a pause, 64
/// clients in tight loops would take CPU time from the nodes that elect a leader.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(10);

/// State shared by the clients of a cluster.
pub(super) struct Shared {
    target: Target,
    args: KillsArgs,
    value: Bytes,
    acks: Mutex<Acks>,
    /// Notified when the first write that was sent after a kill is acknowledged.
    pub(super) resumed: Notify,
    /// Number of restarts of killed nodes.
    restarts: AtomicU64,
    stopped: AtomicBool,
}

impl Shared {
    pub(super) fn new(target: Target, args: &KillsArgs) -> Arc<Self> {
        Arc::new(Self {
            target,
            args: args.clone(),
            value: vec![b'v'; args.value_size].into(),
            acks: Mutex::new(Acks::new(Instant::now())),
            resumed: Notify::new(),
            restarts: AtomicU64::new(0),
            stopped: AtomicBool::new(false),
        })
    }

    /// Locks the acknowledgements. The lock is never contended: all clients run on one thread and
    /// do not hold it across an await.
    pub(super) fn acks(&self) -> MutexGuard<'_, Acks> {
        self.acks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the clients to their first nodes, so that they are spread over all nodes at the next
    /// kill.
    pub(super) fn return_to_first_nodes(&self) {
        self.restarts.fetch_add(1, Ordering::Relaxed);
    }

    /// Stops the clients, each after its current write.
    pub(super) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }
}

/// A node's link, and the put request for it.
struct Node {
    link: Link,
    put: Request<()>,
}

/// A client.
pub(super) struct Writer {
    number: usize,
    shared: Arc<Shared>,
    nodes: Vec<Node>,
    current: usize,
    connection: Connection,
    messages: Messages,
    /// The value of `Shared::restarts` at which the client last returned to its first node.
    restarts: u64,
}

impl Writer {
    /// Creates client `number`. Its number selects its first node.
    pub(super) async fn new(number: usize, shared: Arc<Shared>, links: &[Link]) -> Self {
        let node = |link: &Link| Node { link: link.clone(), put: link.request(shared.target.put_method()) };
        let current = number % links.len();
        Self {
            number,
            nodes: links.iter().map(node).collect(),
            current,
            connection: links[current].connection().await,
            messages: Messages::new(shared.target, &shared.args.bucket),
            restarts: 0,
            shared,
        }
    }

    /// Writes until the clients are stopped.
    pub(super) async fn run(mut self) {
        let (step, keys) = (self.shared.args.clients as u64, self.shared.args.key_count);
        let mut key = self.number as u64;
        while !self.shared.stopped.load(Ordering::Relaxed) {
            let body = self.messages.put(key % keys, self.shared.value.clone());
            if self.attempt(body).await {
                key = key.wrapping_add(step);
                self.return_to_first_node().await;
            }
        }
    }

    /// Attempts a write on the current node. If it fails, selects the node for the next attempt and
    /// returns false.
    async fn attempt(&mut self, body: Bytes) -> bool {
        let sent = Instant::now();
        let call = self.connection.call(self.nodes[self.current].put.clone(), body);
        let error = match timeout(self.shared.args.attempt_timeout, call).await {
            Ok(Ok(_)) => {
                if self.shared.acks().acknowledged(sent, Instant::now()) {
                    self.shared.resumed.notify_one();
                }
                return true;
            }
            Ok(Err(error)) => Some(error),
            Err(_) => None,
        };
        self.shared.acks().failed(error.as_ref().map_or("timeout", CallError::name));
        sleep(PAUSE_AFTER_ERROR).await;
        self.fail_over(matches!(error, Some(CallError::Connection(_)))).await;
        false
    }

    /// Fails over to the next node. If only the connection broke and the node accepts a new one,
    /// stays there. Reconnecting to a stopped node fails at once.
    async fn fail_over(&mut self, is_broken: bool) {
        if is_broken && let Ok(connection) = self.nodes[self.current].link.replace(&self.connection).await {
            self.connection = connection;
            return;
        }
        self.switch_to((self.current + 1) % self.nodes.len()).await;
    }

    /// Returns to the first node, if a killed node has restarted since the last time.
    async fn return_to_first_node(&mut self) {
        let restarts = self.shared.restarts.load(Ordering::Relaxed);
        if self.restarts != restarts {
            self.restarts = restarts;
            self.switch_to(self.number % self.nodes.len()).await;
        }
    }

    async fn switch_to(&mut self, current: usize) {
        self.current = current;
        self.connection = self.nodes[current].link.connection().await;
    }
}
