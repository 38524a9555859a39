//! Election timeouts without a random generator, so that the same inputs lead to the same
//! elections.
//!
//! Members that lose their leader campaign one after the other, in the order of their places among
//! the voters. This avoids split votes, and there is a new leader soon. Any other timeout is a hash
//! of everything that distinguishes this wait from others.
//!
//! raft-rs draws its own timeouts from the operating system's random generator.
//! [`ElectionTimeout::update`] replaces them after every call.

use drey_types::{GroupId, NodeId};
use raft::{Raft, StateRole};
use xxhash_rust::xxh3::xxh3_64;

use super::configuration::Configuration;
use super::log_in_memory::LogInMemory;

/// How long a member waits before it campaigns.
pub(super) struct ElectionTimeout {
    group: GroupId,
    seed: u64,
    /// The minimum, in ticks. The maximum is twice as long.
    pub base_ticks: usize,
    /// Campaigns since the last change of term.
    retries: u64,
    /// The term, the role and the retries that `ticks` was computed for.
    computed_for: (u64, StateRole, u64),
    /// The leader that `ticks` was computed for, if there is one.
    leader: u64,
    ticks: usize,
}

impl ElectionTimeout {
    pub(super) fn new(group: GroupId, seed: u64, base_ticks: usize) -> ElectionTimeout {
        let computed_for = (u64::MAX, StateRole::Follower, 0);
        ElectionTimeout { group, seed, base_ticks, retries: 0, computed_for, leader: raft::INVALID_ID, ticks: 0 }
    }

    /// The timeout, in ticks.
    pub(super) fn ticks(&self) -> usize {
        self.ticks
    }

    /// The term that the last update has seen.
    pub(super) fn term(&self) -> u64 {
        self.computed_for.0
    }

    /// An election began, or the leader named a new term.
    pub(super) fn term_changed(&mut self) {
        self.retries = 0;
    }

    /// The timeout has expired without a change of term.
    pub(super) fn expired(&mut self) {
        self.retries += 1;
    }

    /// Makes the next update compute a new timeout, since it depends on who votes.
    pub(super) fn voters_changed(&mut self) {
        self.leader = u64::MAX;
    }

    /// Replaces the timeout that raft-rs drew. It stays the same as long as term, role, leader and
    /// voters do.
    pub(super) fn update(&mut self, raft: &mut Raft<LogInMemory>) {
        let wait = (raft.term, raft.state, self.retries);
        let leader = if raft.state == StateRole::Follower { raft.leader_id } else { raft::INVALID_ID };
        if wait != self.computed_for || leader != self.leader {
            if wait.0 != self.computed_for.0 {
                self.retries = 0;
            }
            self.computed_for = (raft.term, raft.state, self.retries);
            self.leader = leader;
            let node = NodeId(raft.id);
            self.ticks = if leader == raft::INVALID_ID {
                election_timeout(self.seed, self.group, node, raft.term, raft.state, self.retries, self.base_ticks)
            } else {
                let mut others = Configuration::sorted(raft.prs().conf().to_conf_state()).voters();
                others.retain(|voter| voter.0 != leader);
                timeout_after_leader(self.group, node, &others, self.base_ticks)
            };
        }
        if raft.randomized_election_timeout() != self.ticks {
            raft.set_randomized_election_timeout(self.ticks);
        }
    }
}

/// Returns how long a follower waits for its leader, in ticks, in `(ticks, 2 * ticks)`. `voters`
/// are all voters but the leader. Their order differs from group to group, which spreads the
/// leaders.
fn timeout_after_leader(group: GroupId, node: NodeId, voters: &[NodeId], ticks: usize) -> usize {
    let place = voters.iter().position(|voter| *voter == node).unwrap_or_default();
    let rank = (place + group.0 as usize).checked_rem(voters.len()).unwrap_or_default();
    // The ticks of two nodes are up to one apart, and an election takes some time.
    let distance = if 2 * voters.len() <= ticks { 2 } else { 1 };
    // The others refuse to vote for `ticks` after they last heard from the leader.
    (ticks + 1 + rank * distance).min(2 * ticks - 1)
}

/// Returns any other timeout, in ticks, in `[ticks, 2 * ticks)`.
///
/// `retry` counts the campaigns without a change of term. A failed pre-vote does not raise the
/// term. Without `retry`, two nodes with the same timeout would have the same one again, for ever.
fn election_timeout(
    seed: u64,
    group: GroupId,
    node: NodeId,
    term: u64,
    role: StateRole,
    retry: u64,
    ticks: usize,
) -> usize {
    let words = [seed, u64::from(group.0), node.0, term, role as u64, retry];
    ticks + (xxh3_64(words.map(u64::to_le_bytes).as_flattened()) % ticks as u64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voters_campaign_in_turn_and_each_is_first_in_some_group() {
        for count in 1..=6 {
            let voters: Vec<NodeId> = (1..=count).map(NodeId).collect();
            let mut first = std::collections::BTreeSet::new();
            for group in (0..6).map(GroupId) {
                let wait = |node: &NodeId| timeout_after_leader(group, *node, &voters, 10);
                let mut waits: Vec<usize> = voters.iter().map(wait).collect();
                first.extend(voters.iter().copied().filter(|node| wait(node) == 11));
                waits.sort_unstable();
                waits.dedup();
                assert_eq!(waits.len(), voters.len(), "no two campaign together");
                assert!(waits.iter().all(|wait| (11..20).contains(wait)));
            }
            assert_eq!(first.len(), voters.len());
        }
    }
}
