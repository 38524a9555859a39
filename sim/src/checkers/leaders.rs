//! There is one leader in each term of each group (Raft's election safety).

use std::collections::BTreeMap;

use drey_core::{GroupId, NodeId};

use super::Violation;

/// The leaders that nodes have reported.
#[derive(Default)]
pub struct Leaders {
    /// The leaders by the cluster's epoch, the group and the term.
    of: BTreeMap<(u64, GroupId, u64), NodeId>,
    epoch: u64,
}

impl Leaders {
    /// Records that a node became the leader. The same node must not report a term twice: after a
    /// restart, it can lead only in a new term.
    pub fn leads(&mut self, group: GroupId, term: u64, node: NodeId) -> Result<(), Violation> {
        match self.of.insert((self.epoch, group, term), node) {
            None => Ok(()),
            Some(other) => Err(Violation::new(
                "one leader per term",
                format!("group {group} term {term}: node {other} and node {node} both became its leader"),
            )),
        }
    }

    /// Begins a new epoch. The survivor of a lost quorum does not know the latest terms, and uses
    /// them again.
    pub fn begin_epoch(&mut self) {
        self.epoch += 1;
    }

    /// Returns how many elections were won.
    pub fn elections(&self) -> usize {
        self.of.len()
    }
}
