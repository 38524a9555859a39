//! What a node needs to know about a replica to decide whether it is ready, and whether a member can stop.

use drey_types::mutation::{Mutation, is_on};
use drey_types::{GroupId, LogIndex, NodeId};

use crate::config::Timing;
use crate::replica::Replica;
use crate::replica::lag::Lag;

/// The state of a replica at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaReport {
    /// The group.
    pub group: GroupId,
    /// Whether the replica knows a leader.
    pub has_leader: bool,
    /// Whether it has reached no quorum for an election timeout.
    pub is_cut_off: bool,
    /// Whether it has a leader with a quorum, or reaches a quorum that may be electing one.
    pub is_in_touch: bool,
    /// For how long it has had no leader in reach, or has been stalled, in milliseconds.
    pub missed_ms: u64,
    /// If it leads: the last entry of its log.
    pub led_until: Option<LogIndex>,
    /// The last entry that it has applied.
    pub applied: LogIndex,
    /// Whether its state is missing or wrong.
    pub lacks_state: bool,
    /// Whether it knows of committed entries that it has not applied.
    pub lacks_entries: bool,
    /// Whether it follows its group.
    pub lag: Lag,
    /// On a standby member: it has all writes that were acknowledged before this time of the node's monotonic clock.
    pub complete_until_ms: Option<u64>,
    /// The time of its last applied entry, in milliseconds since 1970.
    pub written_ms: u64,
    /// Whether this node is meant to vote, and does not vote in this group yet.
    pub awaits_vote: bool,
    /// The voters.
    pub voters: Vec<NodeId>,
    /// The previous voters, while a joint configuration needs their quorum, too.
    pub outgoing_voters: Vec<NodeId>,
    /// If it leads: the members that must catch up before a leaving voter is removed.
    pub removal_waits_for: Vec<NodeId>,
    /// Whether it leads because an operator has chosen it.
    pub is_chosen_leader: bool,
}

impl Replica {
    pub(crate) fn report(&self, will_vote: bool, timing: &Timing) -> ReplicaReport {
        let configuration = self.raft.configuration();
        ReplicaReport {
            group: self.group,
            has_leader: self.known_leader().is_some(),
            is_in_touch: self.reachability.is_in_touch(timing)
                || (is_on(Mutation::StandbyNeedsNoQuorum) && self.standby_lag.complete_until_ms.is_some()),
            missed_ms: self.reachability.silent_ms(timing).max(self.lag.stalled_ms(timing)),
            is_cut_off: self.reachability.is_cut_off(),
            led_until: self.raft.is_leader().then(|| self.raft.last_index()),
            applied: self.applied_index(),
            lacks_state: self.lacks_state(),
            lacks_entries: self.lacks_entries(),
            lag: self.lag.lag,
            complete_until_ms: self.standby_lag.complete_until_ms,
            written_ms: drey_machine::entry::wall_time_ms(self.applied_stamp()),
            awaits_vote: will_vote && !configuration.steady_voters().contains(&self.node),
            voters: configuration.voters(),
            outgoing_voters: configuration.outgoing_voters(),
            removal_waits_for: self.membership.awaited.clone(),
            is_chosen_leader: self.is_chosen_leader(),
        }
    }
}
