//! The connections to one node.
//!
//! A node handles each connection on one core. So a client opens another connection when all
//! existing ones are busy.

use crate::Error;
use crate::transport::Stubs;
use std::sync::Arc;

/// The default for the maximum number of connections to each node.
pub(crate) const CONNECTIONS_DEFAULT: usize = 4;

/// A connection with this many calls in progress is busy.
const BUSY_CALLS: usize = 16;

/// The connections to the node at an address.
#[derive(Debug)]
pub(crate) struct Pool {
    address: String,
    connections: Vec<(Stubs, Lease)>,
}

/// A call holds a lease while it uses a connection. The leases count the calls in progress.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lease(Arc<()>);

impl Lease {
    fn calls(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }
}

impl Pool {
    pub(crate) fn new(address: &str) -> Pool {
        Pool { address: address.to_owned(), connections: Vec::new() }
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Returns the connection with the fewest calls in progress. If it is busy, opens another one,
    /// up to `connections_max`, which is at least 1.
    pub(crate) fn take(
        &mut self,
        connections_max: usize,
        open: impl FnOnce(&str) -> Result<Stubs, Error>,
    ) -> Result<(Stubs, Lease), Error> {
        self.connections.retain(|(stubs, _)| !stubs.check.as_ref().is_some_and(|check| check.is_useless()));
        let least_busy = self.connections.iter().min_by_key(|(_, lease)| lease.calls());
        match least_busy {
            Some(found) if found.1.calls() < BUSY_CALLS || self.connections.len() >= connections_max => {
                Ok(found.clone())
            }
            _ => {
                let opened = (open(&self.address)?, Lease::default());
                self.connections.push(opened.clone());
                Ok(opened)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_busy_client_opens_more_connections_and_spreads_its_calls() {
        let open = |address: &str| Stubs::lazy(address, &crate::tls::Connector::default());
        let mut pool = Pool::new("127.0.0.1:1");
        for _ in 0..100 {
            drop(pool.take(3, open).unwrap());
        }
        assert_eq!(pool.connections.len(), 1, "calls in sequence share a connection");
        let calls: Vec<_> = (0..90).map(|_| pool.take(3, open).unwrap()).collect();
        let busy = |pool: &Pool| pool.connections.iter().map(|(_, lease)| lease.calls()).collect::<Vec<_>>();
        assert_eq!(busy(&pool), [30, 30, 30]);
        drop(calls);
        assert_eq!(busy(&pool), [0, 0, 0]);
    }
}
