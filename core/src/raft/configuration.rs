//! A group's configuration: who votes and who learns. Stores keep it with the applied index, so
//! that it never runs ahead of the applied entries.

use std::fmt;

use bytes::Bytes;
use drey_types::NodeId;
use drey_types::limits::MEMBERS_MAX;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfState, EntryType};

use super::protobuf::{Encode, decode_change, entry_type, merge_configuration};

/// A configuration as Raft defines it, plain or joint.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Configuration(pub(super) ConfState);

impl Configuration {
    /// Creates a plain configuration. The order of `voters` does not matter.
    pub fn of(voters: impl IntoIterator<Item = NodeId>) -> Configuration {
        let mut voters: Vec<u64> = voters.into_iter().map(|id| id.0).collect();
        voters.sort_unstable();
        Configuration(ConfState { voters, ..Default::default() })
    }

    /// Sorts Raft's lists, which are in the order of a hash table and differ between nodes.
    pub(super) fn sorted(mut state: ConfState) -> Configuration {
        let ConfState { voters, learners, voters_outgoing, learners_next, .. } = &mut state;
        [voters, learners, voters_outgoing, learners_next].into_iter().for_each(|list| list.sort_unstable());
        Configuration(state)
    }

    /// Creates a plain configuration with learners.
    #[cfg(test)]
    pub(crate) fn with_learners(
        voters: impl IntoIterator<Item = NodeId>,
        learners: impl IntoIterator<Item = NodeId>,
    ) -> Configuration {
        let mut configuration = Configuration::of(voters);
        configuration.0.learners = learners.into_iter().map(|id| id.0).collect();
        configuration
    }

    /// Whether this is a joint configuration, with two sets of voters during a change.
    pub fn is_joint(&self) -> bool {
        !self.0.voters_outgoing.is_empty()
    }

    /// Whether a node votes or learns in it, now or when a joint configuration ends.
    pub fn has(&self, id: NodeId) -> bool {
        let ConfState { voters, learners, voters_outgoing, learners_next, .. } = &self.0;
        [voters, learners, voters_outgoing, learners_next].iter().any(|list| list.contains(&id.0))
    }

    /// The current voters.
    pub fn voters(&self) -> Vec<NodeId> {
        self.0.voters.iter().map(|&id| NodeId(id)).collect()
    }

    /// Whether these members are a quorum: a majority of the voters and, in a joint configuration,
    /// of the previous voters too.
    pub fn is_quorum(&self, members: &[NodeId]) -> bool {
        let is_majority =
            |voters: &[u64]| 2 * voters.iter().filter(|&&id| members.contains(&NodeId(id))).count() > voters.len();
        is_majority(&self.0.voters) && (!self.is_joint() || is_majority(&self.0.voters_outgoing))
    }

    /// The current voters that remain voters: in a joint configuration, those in both sets.
    pub fn steady_voters(&self) -> Vec<NodeId> {
        let votes_in_both = |id: &&u64| !self.is_joint() || self.0.voters_outgoing.contains(id);
        self.0.voters.iter().filter(votes_in_both).map(|&id| NodeId(id)).collect()
    }

    /// The previous voters of a joint configuration. Otherwise, there are none.
    pub(crate) fn outgoing_voters(&self) -> Vec<NodeId> {
        self.0.voters_outgoing.iter().map(|&id| NodeId(id)).collect()
    }

    /// The current learners.
    pub fn learners(&self) -> Vec<NodeId> {
        self.0.learners.iter().map(|&id| NodeId(id)).collect()
    }

    /// Returns the bytes that stores and snapshots keep.
    pub fn encode(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(self.0.encoded_len());
        self.0.encode(&mut bytes);
        bytes.into()
    }

    /// Reads and checks what [`Self::encode`] wrote.
    pub fn decode(bytes: &[u8]) -> Result<Configuration, &'static str> {
        let mut state = ConfState::default();
        merge_configuration(&mut state, bytes).ok_or("a configuration that is no protobuf")?;
        check(&state)?;
        Ok(Configuration(state))
    }
}

/// Returns the members whose vote an entry changes, and whether each votes afterwards.
pub(crate) fn changed_votes(kind: u8, data: &[u8]) -> Vec<(NodeId, bool)> {
    let Some(entry_type @ (EntryType::EntryConfChange | EntryType::EntryConfChangeV2)) = entry_type(kind) else {
        return Vec::new();
    };
    let changes = decode_change(entry_type, data).into_iter().flat_map(|change| change.changes);
    changes.map(|change| (NodeId(change.node_id), change.get_change_type() == ConfChangeType::AddNode)).collect()
}

impl fmt::Display for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ConfState { voters, learners, voters_outgoing, learners_next, .. } = &self.0;
        write!(f, "voters {voters:?}")?;
        for (what, list) in
            [("learners", learners), ("voters before", voters_outgoing), ("later learners", learners_next)]
        {
            if !list.is_empty() {
                write!(f, ", {what} {list:?}")?;
            }
        }
        Ok(())
    }
}

/// Describes the configuration change in an entry whose type is `kind` in Raft.
pub fn describe_change(kind: u8, data: &[u8]) -> String {
    let Some(entry_type @ (EntryType::EntryConfChange | EntryType::EntryConfChangeV2)) = entry_type(kind) else {
        return format!("an entry of the unknown kind {kind}");
    };
    let Some(change) = decode_change(entry_type, data) else {
        return "a change of the configuration that cannot be read".to_owned();
    };
    let changes = change.changes;
    if changes.is_empty() {
        return "the joint configuration is left".to_owned();
    }
    let word = |change: &ConfChangeSingle| match change.get_change_type() {
        ConfChangeType::AddNode => format!("node {} votes", change.node_id),
        ConfChangeType::AddLearnerNode => format!("node {} learns", change.node_id),
        ConfChangeType::RemoveNode => format!("node {} goes", change.node_id),
    };
    changes.iter().map(word).collect::<Vec<_>>().join(", ")
}

/// Refuses configurations that make raft-rs panic: without voters, with overlapping or repeated
/// members, or with an incomplete joint state.
pub(super) fn check(state: &ConfState) -> Result<(), &'static str> {
    let lists = [&state.voters, &state.learners, &state.voters_outgoing, &state.learners_next];
    for list in lists {
        let mut sorted = list.clone();
        sorted.sort_unstable();
        sorted.dedup();
        if sorted.len() != list.len() || list.len() > MEMBERS_MAX || list.contains(&0) {
            return Err("a configuration with repeated, too many or impossible members");
        }
    }
    let overlap = |a: &[u64], b: &[u64]| a.iter().any(|id| b.contains(id));
    if state.voters.is_empty() {
        return Err("a configuration without voters");
    }
    if overlap(&state.voters, &state.learners)
        || overlap(&state.voters_outgoing, &state.learners)
        || overlap(&state.learners_next, &state.learners)
    {
        return Err("a configuration whose voters also learn");
    }
    if !state.learners_next.iter().all(|id| state.voters_outgoing.contains(id)) {
        return Err("a configuration whose next learners are not leaving");
    }
    if state.voters_outgoing.is_empty() && state.auto_leave {
        return Err("a configuration that leaves a joint one without being in it");
    }
    Ok(())
}
