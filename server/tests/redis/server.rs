//! The server under test: a real node in this process, and a client that sends and expects text.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use drey_node::{Config, ConnectionHandler, Engine, Node};
use drey_server::listen;
use drey_service::budgets::script_time::{SCRIPT_TIME_MAX, set_script_time_limit};
use drey_service::{Budgets, Settings};
use futures_lite::future::block_on;
use tempfile::TempDir;

/// Timeout for everything that a test waits for.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// A node. Dropping it stops the node, and fails the test if the node had failed.
pub(crate) struct Server {
    node: Option<Node>,
    _directory: TempDir,
}

impl Server {
    /// Starts a single node that keeps its data in memory, and waits until it can serve.
    pub(crate) fn start() -> Server {
        Server::with(Settings::default())
    }

    /// Starts a node with these limits for clients.
    pub(super) fn with(settings: Settings) -> Server {
        Server::with_budgets(Budgets::new(&settings))
    }

    /// Starts a node with the highest `--max-script-time`, so that a script meets its other limits
    /// first, also on a busy machine.
    pub(super) fn with_time_for_scripts() -> Server {
        let budgets = Budgets::new(&Settings::default());
        set_script_time_limit(&budgets, SCRIPT_TIME_MAX);
        Server::with_budgets(budgets)
    }

    fn with_budgets(budgets: Arc<Budgets>) -> Server {
        let directory = tempfile::tempdir().unwrap();
        let on_connection: ConnectionHandler = Arc::new(move |handle, stream, admitted| {
            Box::pin(listen::serve(handle, Arc::clone(&budgets), stream, admitted))
        });
        let config = Config {
            engine: Some(Engine::Memory),
            shards: Some(1),
            groups: Some(4),
            min_free_disk: 0,
            on_connection: Some(on_connection),
            ..Config::new(directory.path()).listen("127.0.0.1:0")
        };
        let node = Node::start_blocking(config).unwrap();
        let deadline = Instant::now() + TIMEOUT;
        while block_on(node.handle().status()).unwrap().groups.iter().any(|(_, group)| group.leader.is_none()) {
            assert!(Instant::now() < deadline, "a group has no leader");
            std::thread::sleep(Duration::from_millis(5));
        }
        let server = Server { node: Some(node), _directory: directory };
        // Until the node has raised its data format, it refuses some writes.
        let mut client = server.connect();
        while client.request("FLUSHDB") != "+OK" {
            assert!(Instant::now() < deadline, "the node does not accept all writes");
            std::thread::sleep(Duration::from_millis(5));
        }
        server
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.node.as_ref().unwrap().address().unwrap()
    }

    pub(crate) fn connect(&self) -> Client {
        let stream = TcpStream::connect(self.address()).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.set_write_timeout(Some(TIMEOUT)).unwrap();
        stream.set_nodelay(true).unwrap();
        Client { stream }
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

/// A connection to the server.
pub(crate) struct Client {
    pub stream: TcpStream,
}

impl Client {
    /// Sends one or more lines, as a person would type them.
    pub(super) fn send(&mut self, lines: &str) {
        self.stream.write_all(format!("{lines}\r\n").as_bytes()).unwrap();
    }

    /// Checks that exactly these bytes follow. A space stands for a line break, and `~` for a
    /// space.
    pub(super) fn expect(&mut self, reply: &str) {
        let wanted = reply.split(' ').map(|part| format!("{part}\r\n")).collect::<String>().replace('~', " ");
        let mut bytes = vec![0; wanted.len()];
        let mut received = 0;
        while received < bytes.len() {
            let count = self.read(&mut bytes[received..]);
            let so_far = String::from_utf8_lossy(&bytes[..received + count]).into_owned();
            assert!(count > 0, "the connection ended after {so_far:?} instead of {wanted:?}");
            received += count;
            if !wanted.as_bytes().starts_with(&bytes[..received]) {
                let rest = self.line();
                panic!("received {so_far:?} instead of {wanted:?}, and then {rest:?}");
            }
        }
    }

    /// Sends a line, and returns the first line of the reply.
    pub(crate) fn request(&mut self, line: &str) -> String {
        self.send(line);
        self.line()
    }

    /// Sends a line, and checks the reply.
    pub(crate) fn check(&mut self, line: &str, reply: &str) {
        self.send(line);
        self.expect(reply);
    }

    fn read(&mut self, bytes: &mut [u8]) -> usize {
        loop {
            match self.stream.read(bytes) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => return read.unwrap(),
            }
        }
    }

    /// Reads the next line of a reply.
    pub(super) fn line(&mut self) -> String {
        let mut line = Vec::new();
        while !line.ends_with(b"\r\n") {
            let mut byte = [0];
            assert_eq!(self.read(&mut byte), 1, "the connection ended after {line:?}");
            line.push(byte[0]);
        }
        String::from_utf8(line).unwrap().trim_end_matches("\r\n").to_owned()
    }

    /// Checks that the server closes the connection.
    pub(super) fn expect_end(&mut self) {
        assert_eq!(self.read(&mut [0]), 0);
    }
}
