//! Reads that follow a write at once, at a replica that lags. A random client thinks first and asks
//! any node, so a stale replica has nearly always caught up.

use drey_core::RequestId;

use super::{Clients, State};
use crate::checkers::history::Call;
use crate::world::shared::Shared;

impl Clients {
    /// Sometimes lets the client of a completed write read its object next.
    pub(super) fn draw_reread(&mut self, recorded: usize, shared: &Shared) {
        let write = &self.history.operations[recorded];
        let may_read = self.is_drawing && self.drawn < self.plan.clients.operations_max;
        if !may_read || !write.call.writes() || !self.rereads_rng.chance(self.plan.clients.rereads) {
            return;
        }
        let group = self.keyspace.group(write.object);
        let applied = |host: &usize| shared.exchange.applied.get(&(group, *host));
        let latest = self.hosts.iter().filter_map(applied).max();
        let lags = |host: &usize| applied(host) < latest && shared.exchange.running.contains(host);
        let lagging: Vec<usize> = self.hosts.iter().copied().filter(lags).collect();
        if !lagging.is_empty() {
            self.rereads.insert(write.client, (write.object, *self.rereads_rng.pick(&lagging)));
            self.states[write.client] = State::Idle(shared.now_ms);
        }
    }

    /// Sends that read, if the client has one.
    pub(super) fn reread(&mut self, client: usize, shared: &mut Shared) -> Option<(usize, RequestId)> {
        let (object, host) = self.rereads.remove(&client)?;
        self.drawn += 1;
        let call = Call::Read((0..self.keyspace.objects[object.0].keys.len()).collect());
        // The replica may be cut off, and the client has more to do.
        let (deadline_in_ms, _) = self.plan.clients.deadline_ms;
        Some(self.send_recorded(client, host, object, call, deadline_in_ms, None, shared))
    }
}
