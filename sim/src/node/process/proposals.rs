//! Follows what the shards of a process are told about the members, for the
//! [rules of membership changes](crate::checkers::membership).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use drey_core::system::Members;
use drey_core::{GroupId, Input, LogIndex, NodeId, Term};

use super::Process;
use crate::checkers::membership::Proposal;
use crate::world::TICK_MS;
use crate::world::shared::Shared;

/// After this time, each shard has taken a turn with the latest inputs.
const TOLD_WITHIN_MS: u64 = 2 * TICK_MS;
/// After so many of its own ticks, each replica has noticed that a leaving member runs.
const NOTICED_WITHIN_TICKS: u64 = 3;
/// A member counts as dead after a minute without a link. The clocks of processes drift.
const RESTART_MS_MAX: u64 = 55_000;

#[derive(Default)]
pub(super) struct Told {
    members: Option<Arc<Members>>,
    linked: BTreeSet<NodeId>,
    /// When one of the two has last changed.
    changed_ms: u64,
    /// For each leaving member with a link: how long the process has run since that is so.
    leaving_for_ms: BTreeMap<NodeId, u64>,
    /// When each leaving member has last been known to run.
    seen_ms: BTreeMap<NodeId, u64>,
    /// The last proposal of each group.
    proposed: BTreeMap<GroupId, (Term, LogIndex)>,
}

impl Told {
    pub(super) fn see(&mut self, input: &Input, now_ms: u64) {
        match input {
            Input::Members(members) => self.members = Some(Arc::clone(members)),
            Input::PeerUp(peer, _) => _ = self.linked.insert(*peer),
            Input::PeerDown(peer) => {
                self.linked.remove(peer);
                self.leaving_for_ms.remove(peer);
            }
            _ => return,
        }
        self.changed_ms = now_ms;
    }

    /// Lets one tick of the simulation pass in which the process runs.
    pub(super) fn tick(&mut self, now_ms: u64, raft_tick_ms: u64) {
        let members = self.members.iter().flat_map(|members| members.iter());
        for member in members.filter(|member| member.leaving.is_some() && self.linked.contains(&member.id)) {
            let leaving_for_ms = self.leaving_for_ms.entry(member.id).or_default();
            *leaving_for_ms += TICK_MS;
            if *leaving_for_ms >= NOTICED_WITHIN_TICKS * raft_tick_ms {
                self.seen_ms.insert(member.id, now_ms);
            }
        }
    }
}

impl Process {
    /// Records the changes that a shard has proposed in its last turn.
    pub(super) fn note_proposals(&mut self, number: usize, shared: &mut Shared) {
        let shard = &self.shards[number].shard;
        let told = &mut self.told;
        for (group, term, index) in shard.proposed_changes() {
            let is_new = told.proposed.insert(group, (term, index)) != Some((term, index));
            let is_told = shared.now_ms >= told.changed_ms.max(self.paused_until_ms) + TOLD_WITHIN_MS;
            if is_new
                && is_told
                && let Some(members) = told.members.clone()
                && let Some((before, status)) = shard.configuration(group).zip(shard.group_status(group))
            {
                let with_data = status.matched.iter().filter(|(_, matched)| matched.0 > 0).map(|(node, _)| *node);
                let seen_lately = told.seen_ms.iter().filter(|(_, seen_ms)| shared.now_ms < **seen_ms + RESTART_MS_MAX);
                let proposal = Proposal {
                    before,
                    members,
                    linked: told.linked.iter().copied().chain([self.node]).collect(),
                    with_data: with_data.chain([self.node]).collect(),
                    seen_lately: seen_lately.map(|(node, _)| *node).collect(),
                };
                shared.proposals.add((group, term, index), proposal);
            }
        }
    }
}
