//! What the Redis connections of one node share.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, LazyLock};

use drey_io::internal::state_of;
use drey_service::{AnyBackend, Backend};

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
}

impl NodeState {
    pub(crate) fn of(backend: &AnyBackend) -> Arc<NodeState> {
        // Nothing tells apart the backends that a program has written itself.
        static WITHOUT_NODE: LazyLock<Arc<NodeState>> = LazyLock::new(Arc::default);
        backend.node().map_or_else(|_| Arc::clone(&WITHOUT_NODE), state_of)
    }
}
