//! Makes clients wait until the node has started completely.
//!
//! A node accepts connections before `drey start` has added the Redis interpreter, the backups and
//! the graceful shutdown to it. No client may get a reply from such a node, not even for `/readyz`.

use std::sync::Arc;

use drey_node::Config;
use tokio::sync::SetOnce;

/// The clients that connect during one start of a node. If the start fails, they are disconnected.
pub(super) struct EarlyClients {
    started: Arc<SetOnce<()>>,
}

impl EarlyClients {
    /// Makes the clients of a node with this configuration wait. Links from other members do not wait.
    pub(super) fn hold(config: &mut Config) -> EarlyClients {
        let started = Arc::new(SetOnce::new());
        let clients = EarlyClients { started: Arc::clone(&started) };
        let Some(serve) = config.on_connection.take() else { return clients };
        config.on_connection = Some(Arc::new(move |handle, stream, admitted| {
            let connection = serve(handle, stream, admitted);
            if started.initialized() {
                return connection;
            }
            let started = Arc::clone(&started);
            Box::pin(async move {
                started.wait().await;
                connection.await;
            })
        }));
        clients
    }

    /// Lets the node serve the clients that wait, and all later ones.
    pub(super) fn release(self) {
        self.started.set(()).expect("only this function sets it");
    }
}
