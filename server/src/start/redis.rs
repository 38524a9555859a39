//! Starts what a node has for Redis clients.

use drey_cli::StartArgs;
use drey_node::Node;
use drey_redis::{ExtraPort, FailoverSettings, attend};

pub(super) fn start(node: &Node, args: &StartArgs) -> Result<(), String> {
    let args = args.failover.clone();
    let settings = FailoverSettings {
        advertise: args.advertise,
        sentinel: args.sentinel_port.map(|port| ExtraPort { port, advertise: args.sentinel_advertise }),
        cluster: args.cluster_port.map(|port| ExtraPort { port, advertise: args.cluster_advertise }),
        names: args.names,
    };
    attend(node.handle(), settings).map_err(|error| format!("cannot start a thread: {error}"))?;
    drey_redis::extend(&node.handle());
    Ok(())
}
