//! Tracks which replicas may have another history than the rest of their group. That is possible
//! only after a disk was rolled back.

use std::collections::BTreeSet;

use drey_core::{GroupId, NodeId};

/// The replicas that may differ from the others.
#[derive(Debug, Default)]
pub struct Divergence {
    /// Whether a disk was rolled back. Then others may have entries that no quorum knows any more.
    pub disk_was_rolled_back: bool,
    /// Whether a peer sent false messages.
    pub has_false_messages: bool,
    /// Replicas that may have entries that the others have lost, until their state is replaced.
    diverged: BTreeSet<(GroupId, NodeId)>,
    replaced: BTreeSet<(GroupId, NodeId)>,
    /// Replicas whose leader has told them that they lost entries.
    notified: BTreeSet<(GroupId, NodeId)>,
}

impl Divergence {
    /// Marks a replica that may have entries that the others have lost.
    pub fn mark_diverged(&mut self, group: GroupId, node: NodeId) {
        self.diverged.insert((group, node));
    }

    /// Records that a replica has set aside its divergent data, and that its state is being
    /// replaced.
    pub fn mark_replaced(&mut self, group: GroupId, node: NodeId) {
        self.diverged.remove(&(group, node));
        self.replaced.insert((group, node));
    }

    /// Returns whether a replica's state may differ from the others'.
    pub fn has_diverged(&self, group: GroupId, node: NodeId) -> bool {
        self.diverged.contains(&(group, node))
    }

    /// Records that a replica's leader has told it that it lost entries.
    pub fn mark_notified(&mut self, group: GroupId, node: NodeId) {
        self.notified.insert((group, node));
    }

    /// Returns whether a replica's leader has told it that it lost entries.
    pub fn was_notified(&self, group: GroupId, node: NodeId) -> bool {
        self.notified.contains(&(group, node))
    }

    /// Returns whether a replica's state was replaced.
    pub fn was_replaced(&self, group: GroupId, node: NodeId) -> bool {
        self.replaced.contains(&(group, node))
    }
}
