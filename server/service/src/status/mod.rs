//! The status of a node. The node itself provides the [`NodeStatus`], and this module adds the
//! limits of its clients and of its log.

mod message;
pub mod probes;

use drey_core::Error;
use drey_node::NodeStatus;

use crate::{Call, logging};
pub(crate) use message::check_is_no_relay;
pub use message::{of_member, of_others};

/// Returns the node's view of itself and its cluster. Never waits for another node.
pub async fn status(call: &Call) -> Result<NodeStatus, Error> {
    let mut status = call.backend().status().await?;
    status.limits.extend(logging::limits());
    status.limits.extend(call.client().budgets().status());
    Ok(status)
}
