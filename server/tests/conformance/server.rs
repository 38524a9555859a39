//! Nodes that run in the test process, so that the tests can also use them as embedded nodes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use drey_node::{Config, ConnectionHandler, Node, NodeHandle};
use drey_server::listen;
use drey_service::{Budgets, Settings};

use crate::support::ports::reserve_address;

/// Timeout for everything that a test waits for.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

/// A node. Dropping it stops the node, and fails the test if the node had failed.
pub(super) struct Server(Option<Node>);

impl Server {
    /// Starts a single node.
    pub(super) fn start() -> Server {
        Server::with(Config::in_memory().listen("127.0.0.1:0"))
    }

    /// Starts a cluster of three nodes.
    pub(super) fn start_three() -> Vec<Server> {
        let members = [1, 2, 3].map(|number| (format!("n{number}"), reserve_address()));
        let config = |(name, address): &(String, String)| {
            Config::in_memory().name(name).listen(address).initial_members(members.clone())
        };
        members.iter().map(|member| Server::with(config(member))).collect()
    }

    fn with(config: Config) -> Server {
        let budgets = Budgets::new(&Settings::default());
        let on_connection: ConnectionHandler = Arc::new(move |handle, stream, admitted| {
            Box::pin(listen::serve(handle, Arc::clone(&budgets), stream, admitted))
        });
        let config = Config { on_connection: Some(on_connection), ..config.groups(4) };
        Server(Some(Node::start_blocking(config).unwrap()))
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.0.as_ref().unwrap().address().unwrap()
    }

    pub(super) fn handle(&self) -> NodeHandle {
        self.0.as_ref().unwrap().handle().with_timeout(TIMEOUT)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let stopped = self.0.take().map(Node::close_blocking);
        if !std::thread::panicking() {
            assert_eq!(stopped, Some(Ok(())));
        }
    }
}
