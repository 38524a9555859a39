//! What the Redis connections of one node share.

use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, OnceLock};

use drey_core::operation::Owner;
use drey_node::NodeHandle;
use drey_node::node::program_state::state_of;
use drey_service::Backend;
use drey_service::live::records::Records;

use crate::access::log::Log;
use crate::connection::clients::Clients;
use crate::failover::Failover;
use crate::hub::Hub;
use crate::notices::Recipients;

#[derive(Default)]
pub(crate) struct NodeState {
    pub clients: Clients,
    pub recipients: Recipients,
    pub hub: Hub,
    pub denials: Log,
    pub failover: Failover,
    pub is_dumping: AtomicBool,
    /// The owner of each client that runs `MONITOR`.
    pub monitors: Mutex<Vec<Owner>>,
    /// The number of connections that may stay open without a login.
    pub guests: AtomicUsize,
    /// The calls that the node has served, in all protocols.
    pub records: OnceLock<Arc<Records>>,
}

impl NodeState {
    pub(crate) fn of(backend: &Backend) -> Arc<NodeState> {
        NodeState::of_node(backend.node())
    }

    pub(crate) fn of_node(node: &NodeHandle) -> Arc<NodeState> {
        let shared: Arc<NodeState> = state_of(node);
        shared.records.get_or_init(|| Records::of(node));
        shared
    }
}
