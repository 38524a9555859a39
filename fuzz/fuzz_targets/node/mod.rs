//! A node that runs as long as the fuzzer, and clients that send it the fuzzer's input.
//!
//! A panic of the node aborts the process, and a connection that does not end causes a panic. The
//! fuzzer reports both.

use std::io::{ErrorKind, Read, Write as _};
use std::net::TcpStream;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use drey_core::Error;
use drey_core::operation::{Operation, Reply, Write};
use drey_node::{ClientId, Config, ConnectionHandler, Node, ShardHandle, block_on};
use drey_server::listen;
use drey_service::{Backend, Budgets, Caller, Interceptor, Settings};

/// How long a node may take to start, or to answer an input.
const PATIENCE: Duration = Duration::from_secs(20);

static NODE: LazyLock<Node> = LazyLock::new(|| {
    let budgets = Budgets::new(&Settings::default());
    start(Arc::new(move |handle, stream, _| {
        let caller = Caller::of(&stream);
        Box::pin(listen::serve_client(
            Backend::new(handle).with_interceptor(Alone),
            Arc::clone(&budgets),
            caller,
            stream,
        ))
    }))
});

/// Starts a node, and waits for its leaders.
pub(crate) fn start(serve: ConnectionHandler) -> Node {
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
pub(crate) fn exchange(bytes: &[u8]) -> Vec<u8> {
    exchange_with(&NODE, bytes)
}

/// The same with any node.
pub(crate) fn exchange_with(node: &Node, bytes: &[u8]) -> Vec<u8> {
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
pub(crate) struct Choices<'a>(pub &'a [u8]);

impl<'a> Choices<'a> {
    /// Returns the next byte, or 0 at the end.
    pub(crate) fn byte(&mut self) -> u8 {
        self.0.split_off_first().copied().unwrap_or_default()
    }

    /// Returns one of these items.
    pub(crate) fn one_of<'b, T>(&mut self, things: &'b [T]) -> &'b T {
        &things[usize::from(self.byte()) % things.len()]
    }

    /// Returns a string: one of these words, or bytes of the input.
    pub(crate) fn string(&mut self, words: &[&'a str]) -> &'a [u8] {
        match usize::from(self.byte()) {
            length @ ..64 => self.0.split_off(..length.min(self.0.len())).unwrap_or_default(),
            other => words[other % words.len()].as_bytes(),
        }
    }
}

/// Keeps a node from connecting to other nodes and from writing files, whatever a client requests.
struct Alone;

impl Interceptor for Alone {
    fn check_administration(&self) -> Result<(), Error> {
        Err(Error::NoLeader)
    }

    fn request<'a>(
        &'a self,
        node: &'a ShardHandle,
        client: ClientId,
        operation: Operation,
        timeout_ms: u64,
    ) -> Pin<Box<dyn Future<Output = Result<Reply, Error>> + 'a>> {
        match &operation {
            // After the first token, all later inputs would be refused.
            Operation::Write(command) if matches!(command.write, Write::System(_)) => {
                Box::pin(std::future::ready(Err(Error::NoLeader)))
            }
            _ => Box::pin(node.request(client, operation, timeout_ms)),
        }
    }
}
