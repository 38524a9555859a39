//! Starts what a node has for Redis clients besides its main port.

use std::net::SocketAddr;

use drey_cli::StartArgs;
use drey_cli::internal::FailoverArgs;
use drey_io::Node;
use drey_io::listener::{BindError, BoundListener, Listener};
use drey_redis::internal::{ExtraPort, FailoverSettings, attend};

/// Returns the listeners of the further ports. They have the host of `--listen`, because that decides
/// whether the node serves clients without a token.
pub(super) fn start(node: &Node, args: &StartArgs) -> Result<Vec<Listener>, String> {
    let args = FailoverArgs::of(args);
    let settings = FailoverSettings {
        advertise: args.advertise,
        sentinel: args.sentinel_port.map(|port| ExtraPort { port, advertise: args.sentinel_advertise }),
        cluster: args.cluster_port.map(|port| ExtraPort { port, advertise: args.cluster_advertise }),
        names: args.names,
    };
    attend(node.handle(), settings).map_err(|error| format!("cannot start a thread: {error}"))?;
    drey_redis::extend(&node.handle());
    let mut listeners = Vec::new();
    for (option, port) in [("--sentinel-port", args.sentinel_port), ("--redis-cluster-port", args.cluster_port)] {
        let Some((port, main)) = port.zip(node.address()) else { continue };
        let bound = BoundListener::bind(SocketAddr::new(main.ip(), port)).map_err(|error| match error {
            BindError::AddressInUse(address) => format!("the address {address} is in use: choose another {option}"),
            error => error.to_string(),
        })?;
        let listener = drey_io::internal::accept(bound, &node.handle());
        listeners.push(listener.map_err(|error| format!("cannot accept connections on {option}: {error}"))?);
    }
    Ok(listeners)
}
