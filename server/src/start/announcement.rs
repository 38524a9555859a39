//! The `ready` line of `drey start`.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use drey_cli::StartArgs;
use drey_node::Node;
use drey_service::logging;
use futures_lite::future::block_on;

/// How long the line waits until the node admits clients. There is a limit because a script may
/// start the other members only after this line.
const ADMISSION_WAIT_MAX: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Prints one line to stdout when the node is ready. Scripts wait for this line, and search it for
/// the address. So only a terminal gets a second address in it.
pub(super) fn announce(node: &Node, args: &StartArgs, scheme: &str) {
    let deadline = Instant::now() + ADMISSION_WAIT_MAX;
    while !admits_clients(node) {
        if node.has_stopped() {
            return;
        }
        if Instant::now() >= deadline {
            tracing::warn!("the node listens, but refuses clients until it has reached a quorum of its cluster");
            break;
        }
        std::thread::sleep(CHECK_INTERVAL);
    }
    let address = node.address().map_or_else(String::new, |address| address.to_string());
    let on_all = node.address().filter(|address| address.ip().is_unspecified());
    let host = args
        .advertise
        .clone()
        .or(on_all.map(|all| format!("localhost:{}", all.port())))
        .unwrap_or_else(|| address.clone());
    let dashboard = if std::io::stdout().is_terminal() {
        format!(", dashboard: {scheme}://{host}")
    } else {
        tracing::info!("dashboard: {scheme}://{host}");
        String::new()
    };
    match block_on(node.status()) {
        Ok(status) => logging::announce(&format!(
            "drey {} ready on {} (cluster {}, members: {}, shards: {}, engine: {}, data: {}){dashboard}",
            status.name,
            address,
            status.cluster,
            status.members.len(),
            status.shards,
            status.engine,
            args.data_dir.display()
        )),
        Err(error) => {
            tracing::error!(address, %error, "the node listens, but cannot report its status")
        }
    }
}

/// A node that has joined, or that restarts in a cluster with identities, refuses all clients until
/// it has caught up with the system group. If it knows of no identity, its first calls wait for that.
fn admits_clients(node: &Node) -> bool {
    let rules = drey_node::node::instruments::access_rules(node);
    rules.knows_no_identity || (rules.is_certain && !rules.awaits_administrator)
}
