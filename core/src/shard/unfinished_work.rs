//! Lists the unfinished work of a shard. Without requests and faults, all of it must end soon. The
//! rest is a leak.

use crate::shard::Shard;

impl Shard {
    /// Returns the kinds of unfinished work, for people. For tests and the simulator.
    pub fn unfinished(&self) -> Option<String> {
        let own = [
            ("requests", self.requests.len() == 0),
            ("tasks", self.execution.is_idle()),
            ("paused writes", !self.writes_paused),
            ("places for snapshots", self.transfers.is_idle()),
        ];
        let own = own.iter().filter(|(_, is_idle)| !is_idle).map(|(what, _)| (*what).to_owned());
        let of_replicas = self.replicas.iter().flat_map(|(group, replica)| {
            replica.unfinished().into_iter().map(move |what| format!("{what} of group {group}"))
        });
        let unfinished: Vec<String> = own.chain(of_replicas).collect();
        (!unfinished.is_empty()).then(|| unfinished.join(", "))
    }
}
