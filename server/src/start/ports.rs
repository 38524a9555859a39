//! Opens the further ports of a node.

use std::net::SocketAddr;

use drey_cli::StartArgs;
use drey_node::Node;
use drey_node::listener::{BindError, BoundListener, Listener};

/// Returns their listeners. They have the host of `--listen`, because that decides whether the node serves
/// clients without a token.
pub(super) fn open(node: &Node, args: &StartArgs) -> Result<Vec<Listener>, String> {
    let mut listeners = Vec::new();
    for (option, port) in args.further_ports() {
        let Some(main) = node.address() else { continue };
        let bound = BoundListener::bind(SocketAddr::new(main.ip(), port)).map_err(|error| match error {
            BindError::AddressInUse(address) => format!("the address {address} is in use: choose another {option}"),
            error => error.to_string(),
        })?;
        let listener = drey_node::node::start::accept(bound, &node.handle());
        listeners.push(listener.map_err(|error| format!("cannot accept connections on {option}: {error}"))?);
    }
    Ok(listeners)
}
