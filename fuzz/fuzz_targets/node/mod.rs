//! A node that runs as long as the fuzzer, and clients that send it the fuzzer's input.
//!
//! A panic of the node aborts the process, and a connection that does not end causes a panic. The
//! fuzzer reports both.

use std::io::{ErrorKind, Read, Write as _};
use std::net::TcpStream;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::Error;
use drey_core::executor::Task;
use drey_core::operation::{BucketInfo, Operation, Reply, Write};
use drey_core::system::Members;
use drey_node::metrics::{ExecutorMetrics, Measured};
use drey_node::{
    AccessRules, Config, ConnectionHandler, Invitation, InvitedMember, Node, NodeHandle, NodeStatus, Readiness,
    block_on,
};
use drey_server::listen;
use drey_service::{Backend, Budgets, Caller, Settings, Shards};

/// How long a node may take to start, or to answer an input.
const PATIENCE: Duration = Duration::from_secs(20);

static NODE: LazyLock<Node> = LazyLock::new(|| {
    let budgets = Budgets::new(&Settings::default());
    start(Arc::new(move |handle, stream, _| {
        let caller = Caller::of(&stream);
        Box::pin(listen::serve_client(Alone(Shards::new(handle)), Arc::clone(&budgets), caller, stream))
    }))
});

/// Starts a node, and waits for its leaders.
pub fn start(serve: ConnectionHandler) -> Node {
    let config = Config {
        shards: Some(1),
        groups: Some(2),
        on_connection: Some(serve),
        ..Config::in_memory().listen("127.0.0.1:0")
    };
    let node = Node::start_blocking(config).expect("it starts");
    drey_redis::extend(&node.handle());
    let deadline = Instant::now() + PATIENCE;
    while block_on(node.handle().status()).expect("it answers").groups.iter().any(|(_, group)| group.leader.is_none()) {
        assert!(Instant::now() < deadline, "a group has no leader");
        std::thread::sleep(Duration::from_millis(5));
    }
    node
}

/// Sends the bytes from a client that then closes its sending side. Returns all replies.
pub fn exchange(bytes: &[u8]) -> Vec<u8> {
    exchange_with(&NODE, bytes)
}

/// The same with any node.
pub fn exchange_with(node: &Node, bytes: &[u8]) -> Vec<u8> {
    let address = node.address().expect("it listens");
    let mut client = TcpStream::connect(address).expect("the node accepts connections");
    client.set_read_timeout(Some(PATIENCE)).expect("it is not zero");
    // Closes with a reset. Otherwise, each connection would occupy a port for a minute.
    socket2::SockRef::from(&client).set_linger(Some(Duration::ZERO)).expect("it is a socket");
    let mut replies = Vec::new();
    // The node may close the connection before it has read everything.
    if client.write_all(bytes).and_then(|()| client.shutdown(std::net::Shutdown::Write)).is_ok() {
        match client.read_to_end(&mut replies) {
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                panic!("the node neither replies nor closes the connection")
            }
            _ => {}
        }
    }
    replies
}

/// The input as a source of choices.
pub struct Choices<'a>(pub &'a [u8]);

impl<'a> Choices<'a> {
    /// Returns the next byte, or 0 at the end.
    pub fn byte(&mut self) -> u8 {
        self.0.split_off_first().copied().unwrap_or_default()
    }

    /// Returns one of these items.
    pub fn one_of<'b, T>(&mut self, things: &'b [T]) -> &'b T {
        &things[usize::from(self.byte()) % things.len()]
    }

    /// Returns a string: one of these words, or bytes of the input.
    pub fn string(&mut self, words: &[&'a str]) -> &'a [u8] {
        match usize::from(self.byte()) {
            length @ ..64 => self.0.split_off(..length.min(self.0.len())).unwrap_or_default(),
            other => words[other % words.len()].as_bytes(),
        }
    }
}

/// The shards of a node that never connects to other nodes, whatever a client requests.
#[derive(Clone)]
struct Alone(Shards);

impl Backend for Alone {
    fn node(&self) -> Result<&NodeHandle, Error> {
        // Refuses the calls that would write archives to files.
        Err(Error::NoLeader)
    }

    fn execute(&self, task: Task, timeout_ms: u64) -> impl Future<Output = Result<Bytes, Error>> {
        self.0.execute(task, timeout_ms)
    }

    fn groups(&self) -> u32 {
        self.0.groups()
    }

    fn member_changes(&self) -> u64 {
        self.0.member_changes()
    }

    fn access(&self) -> Rc<AccessRules> {
        self.0.access()
    }

    fn access_with(&self, members: Arc<Members>) -> AccessRules {
        self.0.access_with(members)
    }

    fn metrics(&self) -> &Arc<ExecutorMetrics> {
        self.0.metrics()
    }

    fn measured(&self) -> Measured {
        self.0.measured()
    }

    fn largest_buckets(&self, status: &NodeStatus) -> impl Future<Output = Vec<BucketInfo>> {
        self.0.largest_buckets(status)
    }

    fn readiness(&self) -> Readiness {
        self.0.readiness()
    }

    async fn request(
        &self,
        client: drey_node::ClientId,
        operation: Operation,
        timeout_ms: u64,
    ) -> Result<Reply, Error> {
        match &operation {
            // Refuses changes of the system group: after the first token, all later inputs would be
            // refused.
            Operation::Write(command) if matches!(command.write, Write::System(_)) => Err(Error::NoLeader),
            _ => self.0.request(client, operation, timeout_ms).await,
        }
    }

    fn status(&self) -> impl Future<Output = Result<NodeStatus, Error>> {
        self.0.status()
    }

    async fn invite(&self, _: Invitation, _: u64) -> Result<InvitedMember, Error> {
        Err(Error::NoLeader)
    }

    async fn accept_invitation(&self, _: Invitation) -> Result<(), Error> {
        Err(Error::NoLeader)
    }
}
