//! The rules of a change of voters. Each change that a group commits is judged by what its leader could know when
//! it proposed that change.

use std::collections::BTreeMap;
use std::sync::Arc;

use drey_core::machine::apply::Committed;
use drey_core::raft::Configuration;
use drey_core::system::{Member, Members, Vote};
use drey_core::{GroupId, LogIndex, NodeId, Term};

use super::{Violation, ensure};

const REPLACED_FIRST: &str = "a running voter stays until its replacement has the data";
const RESTART_IS_NO_DEATH: &str = "a leaving voter that restarts is not taken for dead";
const QUORUM_IS_REACHED: &str = "a change of the voters leaves a quorum that has the data";

/// What a leader could know when it proposed a change.
pub(crate) struct Proposal {
    pub before: Configuration,
    pub members: Arc<Members>,
    /// The leader, and the members to which it had a link.
    pub linked: Vec<NodeId>,
    /// The leader, and the members that have acknowledged some of its log.
    pub with_data: Vec<NodeId>,
    /// The leaving members to which it had a link not long before.
    pub seen_lately: Vec<NodeId>,
}

/// The proposals that are not judged yet, by the positions of their entries.
#[derive(Default)]
pub(crate) struct Proposals(BTreeMap<(GroupId, Term, LogIndex), Proposal>);

impl Proposals {
    pub(crate) fn add(&mut self, position: (GroupId, Term, LogIndex), proposal: Proposal) {
        self.0.insert(position, proposal);
    }

    /// Judges the changes among committed entries.
    pub(crate) fn judge(&mut self, group: GroupId, entries: &[Committed]) -> Result<(), Violation> {
        for entry in entries {
            if let Some(after) = entry.configuration.as_ref().and_then(|bytes| Configuration::decode(bytes).ok())
                && let Some(proposal) = self.0.remove(&(group, entry.term, entry.index))
            {
                proposal.judge(&after).map_err(|broken| Violation { group: Some(group), ..broken })?;
            }
        }
        Ok(())
    }
}

impl Proposal {
    fn judge(&self, after: &Configuration) -> Result<(), Violation> {
        let voters = after.voters();
        if voters == self.before.voters() {
            return Ok(());
        }
        let Proposal { before, linked, with_data, .. } = self;
        let seen = || format!("{before} becomes {after}, with links to {linked:?}, and data at {with_data:?}");
        let helping = voters.iter().filter(|voter| linked.contains(voter) && with_data.contains(voter));
        ensure(2 * helping.count() > voters.len(), QUORUM_IS_REACHED, seen)?;

        let is_awaited = |member: &Member| match member.vote {
            Vote::Has => !voters.contains(&member.id),
            // It gets its vote only after the removal, so it must have its data before.
            Vote::Waits if self.members.is_standby(member.id) => false,
            Vote::Waits => linked.contains(&member.id) && !with_data.contains(&member.id),
            Vote::Never => false,
        };
        if !self.members.iter().any(|member| member.leaving.is_none() && is_awaited(member)) {
            return Ok(());
        }
        for removed in before.voters().iter().filter(|voter| !voters.contains(voter)) {
            ensure(!linked.contains(removed), REPLACED_FIRST, seen)?;
            ensure(!self.seen_lately.contains(removed), RESTART_IS_NO_DEATH, seen)?;
        }
        Ok(())
    }
}
