//! The replicas whose stores the simulator has corrupted. Only these may be found to differ.

use std::collections::{BTreeMap, BTreeSet};

use drey_core::{GroupId, NodeId};

/// The corrupted replicas of a run.
#[derive(Debug, Default)]
pub struct Corruptions {
    present: BTreeSet<(GroupId, NodeId)>,
    /// Healed replicas, each with an index at which it was right again. A leader waits for late
    /// hashes, so it may report a scrub at an earlier index long after that.
    healed: BTreeMap<(GroupId, NodeId), u64>,
}

impl Corruptions {
    /// A value in the store of a replica has changed.
    pub fn add(&mut self, group: GroupId, node: NodeId) {
        self.present.insert((group, node));
    }

    /// All replicas of a group are equal at this index.
    pub fn heal(&mut self, group: GroupId, index: u64) {
        let healed = self.present.extract_if(.., |(of, _)| *of == group).collect::<Vec<_>>().into_iter();
        self.healed.extend(healed.map(|replica| (replica, index)));
    }

    /// Returns whether the state of a replica may be wrong now.
    pub fn is_wrong(&self, group: GroupId, node: NodeId) -> bool {
        self.present.contains(&(group, node))
    }

    /// Returns the replicas of a group whose state may have been wrong at this index.
    pub fn wrong_at(&self, group: GroupId, index: u64) -> Vec<NodeId> {
        let healed_later = self.healed.iter().filter(|(_, healed_at)| index <= **healed_at).map(|(replica, _)| replica);
        self.present.iter().chain(healed_later).filter(|(of, _)| *of == group).map(|(_, node)| *node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_healed_replica_may_differ_only_in_earlier_scrubs() {
        let (group, other, node) = (GroupId(1), GroupId(2), NodeId(3));
        let mut corruptions = Corruptions::default();
        corruptions.add(group, node);
        corruptions.add(other, node);
        assert_eq!(corruptions.wrong_at(group, 99), [node]);
        corruptions.heal(group, 20);
        assert!(!corruptions.is_wrong(group, node) && corruptions.is_wrong(other, node));
        assert_eq!(corruptions.wrong_at(group, 20), [node]);
        assert_eq!(corruptions.wrong_at(group, 21), []);
        assert_eq!(corruptions.wrong_at(GroupId(0), 0), []);
    }
}
