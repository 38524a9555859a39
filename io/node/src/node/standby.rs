//! A node as a standby member: its lag, and the fence that a forced promotion puts on the others.

use std::time::Duration;

use drey_core::replica::readiness::ReplicaReadiness;
use drey_core::system::Vote;
use drey_core::wire::fence::{Fence, FenceVerdict};

use super::handle::NodeHandle;
use super::shared::{Shared, StopReason};
use crate::files::identity::fence::{Fenced, remember_region};
use crate::runtime;
use crate::store::Engine;

/// A node has the list of members from its store within this time after its start, unless it has never had one.
const MEMBERS_LOADED_WITHIN: Duration = Duration::from_secs(5);

/// What a forced promotion of one member would keep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standby {
    /// The member has all writes that were acknowledged longer ago than this. `None` if it does not know.
    pub lag_ms: Option<u64>,
    /// The time of the latest write that it has, in milliseconds since 1970.
    pub last_write_ms: u64,
    /// Whether it lacks the data of a group altogether.
    pub is_incomplete: bool,
    /// Whether it may reach a quorum that has voters of another region.
    pub reaches_other_quorum: bool,
    /// Whether no forced promotion continues with it, because it never votes, or has its data only in memory.
    pub never_continues: bool,
}

impl Standby {
    /// Returns the state of a node, unless it is in the primary region and all groups have followed that.
    pub fn of(node: &NodeHandle) -> Option<Standby> {
        let shared = &node.shared;
        let members = shared.roster.members();
        members.regions().primary.as_ref()?;
        let replicas = shared.readiness.replicas(|_| true);
        let region = members.regions().of(shared.node());
        let has_foreign_voter = |replica: &&ReplicaReadiness| {
            let mut voters = replica.report.voters.iter().chain(&replica.report.outgoing_voters);
            voters.any(|voter| members.regions().of(*voter) != region)
        };
        if !members.is_standby(shared.node()) && !replicas.iter().any(|replica| has_foreign_voter(&replica)) {
            return None;
        }
        let is_incomplete =
            replicas.len() <= node.groups() as usize || replicas.iter().any(|replica| replica.report.lacks_state);
        // A group whose promotion is complete has no lag in its new region.
        let is_measured = |replica: &&ReplicaReadiness| members.is_standby(shared.node()) || has_foreign_voter(replica);
        let complete_until_ms =
            replicas.iter().filter(is_measured).map(|replica| replica.report.complete_until_ms).min();
        let lag_ms = complete_until_ms.flatten().map(|until_ms| runtime::now().mono_ms.saturating_sub(until_ms));
        Some(Standby {
            lag_ms: if is_incomplete { None } else { lag_ms },
            last_write_ms: replicas.iter().map(|replica| replica.report.written_ms).max().unwrap_or(0),
            is_incomplete,
            reaches_other_quorum: replicas.iter().filter(has_foreign_voter).any(|replica| !replica.report.is_cut_off),
            never_continues: shared.identity.engine == Engine::Memory
                || members.get(shared.node()).is_some_and(|member| member.vote == Vote::Never),
        })
    }
}

impl Shared {
    /// Stops the node for good if a fence concerns it. The member at `address` has sent it.
    pub(crate) fn hear_fence(&self, fence: &Fence, address: &str) {
        let (members, is_certain) = self.roster.certain_members();
        // A node that has just started does not know its region yet. It hears of the fence again at its next attempt.
        if !is_certain && self.started.elapsed() < MEMBERS_LOADED_WITHIN {
            return;
        }
        let own = self.node();
        let earlier_members = || members.candidates(&fence.region).filter(|member| member.id < own);
        // After a crash, the list in the store can be older than the node's region.
        let saved = self.directories.as_ref().and_then(|directories| remember_region(&directories.data, None).ok()?);
        let region = members.regions().of(own).or(saved.as_deref());
        // A cluster that was itself promoted by force may have acknowledged writes before this start.
        let is_rival = members.regions().forced.is_some() && members.regions().primary.as_ref() == Some(&fence.region);
        let has_quorum = (is_rival || self.readiness.now().is_ready()) && !members.is_standby(own);
        let rejoins_after = match fence.verdict(self.identity.epoch, region, has_quorum) {
            FenceVerdict::GoOn => return,
            FenceVerdict::Stop => None,
            FenceVerdict::Rejoin => Some(earlier_members().map(|member| member.name.clone()).collect()),
        };
        let fenced = Fenced {
            region: fence.region.clone(),
            epoch: fence.epoch,
            address: address.to_owned(),
            rejoins_after,
            never_votes: members.get(own).is_some_and(|member| member.vote == Vote::Never),
        };
        self.end(StopReason::LeftBehind(fenced.explain()));
        if self.fenced.set(fenced).is_ok() {
            self.save_fence();
        }
    }

    /// Saves the fence, if the node has heard of one.
    pub(crate) fn save_fence(&self) {
        if let (Some(fenced), Some(directories)) = (self.fenced.get(), &self.directories)
            && let Err(error) = fenced.save(&directories.data)
        {
            tracing::error!(%error, "cannot save that this node is fenced: do not start it again from this directory");
        }
    }
}
