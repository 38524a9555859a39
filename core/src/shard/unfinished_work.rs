//! Lists the unfinished work of a shard. Without requests and faults, all of it must end soon. The
//! rest is a leak.
//!
//! The patterns here, and in the functions that they call, name every field. So a new table does not
//! compile until it is checked, or is known to hold nothing for finished work.

use crate::shard::Shard;

impl Shard {
    /// Returns the kinds of unfinished work, for people. For tests and the simulator.
    pub fn unfinished(&self) -> Option<String> {
        let Shard {
            replicas,
            requests,
            queues,
            retries,
            execution,
            writes_paused,
            transfers,
            members_to_tell,
            answers,
            reads_for_leaders,
            // The caller takes these after each turn, or the next one replaces them.
            read_rounds: _,
            appended: _,
            // The simulator checks the length of the log.
            log: _,
            retention: _,
            // These have an entry for each member or group at most.
            disk_spaces: _,
            peers_up: _,
            formats: _,
            members: _,
            known_members: _,
            system_leader: _,
            balance: _,
            // These have a fixed size.
            config: _,
            failed: _,
            required_member_changes: _,
            log_disk: _,
            low_space_transfer_ms: _,
            requests_refused: _,
            views: _,
            last_tick_ms: _,
            wake_ms: _,
            next_wake_ms: _,
            tickets: _,
            backlog: _,
        } = self;
        let own = [
            ("requests", requests.is_idle()),
            ("queued writes", queues.is_empty()),
            ("attempts of writes", retries.is_idle()),
            ("paused writes", !writes_paused),
            ("places for snapshots", transfers.is_idle()),
            ("news of members", members_to_tell.is_none()),
            ("answers", answers.is_empty() && reads_for_leaders.is_empty()),
        ];
        let own = own.into_iter().chain(execution.idle_parts());
        let own = own.filter(|(_, is_idle)| !is_idle).map(|(what, _)| what.to_owned());
        let of_replicas = replicas.iter().flat_map(|(group, replica)| {
            replica.unfinished().into_iter().map(move |what| format!("{what} of group {group}"))
        });
        let unfinished: Vec<String> = own.chain(of_replicas).collect();
        (!unfinished.is_empty()).then(|| unfinished.join(", "))
    }
}
