//! The requests of [`crate::drills`], which belong to none of the clients and to no history.

use drey_core::operation::{Operation, Reply};
use drey_core::{Error, RequestId};

use super::{Clients, Exchange, PendingRequest};
use crate::world::shared::Shared;

impl Clients {
    /// Sends a request in the next tick.
    pub fn send_for_drill(
        &mut self,
        host: usize,
        operation: Operation,
        deadline_in_ms: u64,
        shared: &mut Shared,
    ) -> RequestId {
        self.requests += 1;
        let id = RequestId(self.requests);
        shared.exchange.requests.insert(id, PendingRequest { operation, deadline_in_ms });
        shared.exchange.drilled.insert(id, None);
        self.drill_requests.push((host, id));
        id
    }
}

impl Exchange {
    /// Returns the reply to a request of a drill, if it has arrived.
    pub fn take_drill_reply(&mut self, id: RequestId) -> Option<Result<Reply, Error>> {
        self.drilled.get(&id)?.as_ref()?;
        self.requests.remove(&id);
        self.drilled.remove(&id)?
    }
}
