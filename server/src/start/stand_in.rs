//! Keeps the ports of a node open while it waits for disk space.
//!
//! A supervisor would otherwise kill the process again and again, and clients would not learn why it serves nothing.

use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use drey_cli::StartArgs;
use drey_node::listener::{BoundListener, Listener};
use drey_node::{Config, Node};

use crate::listen;

/// Answers `/livez`, and refuses all else with the reason, until it is dropped.
pub(super) struct StandIn {
    _listeners: Vec<Listener>,
    /// An empty node in memory, which only lends its executor and its TLS. No client or member reaches its service.
    _node: Node,
}

impl StandIn {
    /// Opens the ports of a node with this configuration.
    pub(super) fn start(of: &Config, args: &StartArgs) -> Result<Option<StandIn>, Box<dyn std::error::Error>> {
        let Some(listen) = &of.listen else { return Ok(None) };
        let address = listen.to_socket_addrs()?.next().ok_or("the name has no address")?;
        let mut config = Config::in_memory();
        config.runtime = of.runtime;
        config.shards = Some(1);
        config.groups = Some(1);
        config.cluster_secret = of.cluster_secret.clone();
        config.certificates = of.certificates.clone();
        config.on_connection = Some(Arc::new(|_, stream, _| Box::pin(listen::serve_on_full_disk(stream))));
        // The log would read as if the real node had started.
        let node = tracing::subscriber::with_default(tracing::subscriber::NoSubscriber::new(), || {
            Node::start_blocking(config)
        })?;
        let mut listeners = Vec::new();
        for port in args.further_ports().map(|(_, port)| port).chain([address.port()]) {
            let bound = BoundListener::bind(SocketAddr::new(address.ip(), port))?;
            listeners.push(drey_node::node::start::accept(bound, &node.handle())?);
        }
        Ok(Some(StandIn { _listeners: listeners, _node: node }))
    }
}
