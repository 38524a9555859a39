//! The data that a stopped node has of each group. After the permanent loss of a majority, an
//! operator compares these to choose the node that continues.

use drey_core::recovery::quorum_loss::RecoveredGroup;
use serde::{Deserialize, Serialize};

use super::inspect::NodeFiles;
use super::quorum_loss::{next_epoch, recover_groups};
use crate::error::StartError;
use crate::files::identity::Member;
use crate::files::lock::DirectoryLock;
use crate::store::{AnyStore, Engine, StoreCopy, is_absent_or_empty};

/// The data of a stopped node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survivor {
    /// The id of its cluster.
    pub cluster: String,
    /// The cluster's epoch, as far as the node knows.
    pub epoch: u64,
    /// The node's id.
    pub node: u64,
    /// The node's name.
    pub name: String,
    /// Its data directory.
    pub data_dir: String,
    /// The members that the node knows, itself included.
    pub members: Vec<Member>,
    /// The ids of the voters, without read replicas. Empty if an earlier version wrote this.
    #[serde(default)]
    pub voters: Vec<u64>,
    /// Each group, in order.
    pub groups: Vec<SurvivingGroup>,
}

/// The data that a node has of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurvivingGroup {
    /// Its number.
    pub group: u32,
    /// The term of its last entry.
    pub term: u64,
    /// The index of its last entry; 0 if the node was new and has nothing of the group.
    pub index: u64,
    /// The index of the last entry that the node knew to be committed.
    pub committed: u64,
    /// When the last entry was written, in milliseconds since 1970 by the group's clock. 0 if
    /// nothing was ever written.
    pub written_ms: u64,
    /// The buckets.
    pub buckets: Vec<String>,
}

impl NodeFiles {
    /// Returns the data with which this node could continue as the only member. The node must not
    /// run. This performs the recovery on a copy of the store, so the real one will succeed.
    ///
    /// # Errors
    /// If the node runs, or cannot continue.
    pub fn survey(&self) -> Result<Survivor, StartError> {
        let _lock = DirectoryLock::acquire(self.data_dir())?;
        let identity = self.identity();
        identity.check_usable(self.data_dir())?;
        identity.check_log_owner(self.log_dir())?;
        if identity.engine == Engine::Memory {
            return Err(StartError::QuorumLoss("the engine memory lost its data when the node stopped".to_owned()));
        }
        let log = self.recover_log()?;
        let path = self.data_dir().join("store");
        let failed = |source| StartError::Io { operation: format!("copy {} to look at", path.display()), source };
        let groups = if is_absent_or_empty(&path).map_err(failed)? {
            recover_groups(identity, next_epoch(identity), &log, AnyStore::Memory, false)?
        } else {
            let copy = StoreCopy::of(&path).map_err(failed)?;
            let store = AnyStore::open(identity.engine, copy.path());
            let store = store.map_err(|error| StartError::QuorumLoss(error.to_string()))?;
            recover_groups(identity, next_epoch(identity), &log, store, false)?
        };
        let members = groups.values().find_map(|group| group.members.as_ref());
        let members = members.iter().flat_map(|members| members.iter()).map(|member| Member {
            id: member.id.0,
            name: member.name.clone(),
            address: member.address.clone(),
        });
        // While a member joins or leaves, the groups differ. One group without its quorum is enough to need a recovery.
        // Of equal lists, this takes that of the system group.
        let most_voters = groups.values().rev().map(|group| &group.voters).max_by_key(|voters| voters.len());
        Ok(Survivor {
            cluster: identity.cluster().to_string(),
            epoch: identity.epoch,
            node: identity.node,
            name: identity.name.clone(),
            data_dir: self.data_dir().display().to_string(),
            members: members.collect(),
            voters: most_voters.into_iter().flatten().map(|voter| voter.0).collect(),
            groups: groups.iter().map(|(group, found)| SurvivingGroup::of(group.0, found)).collect(),
        })
    }
}

impl SurvivingGroup {
    fn of(group: u32, found: &RecoveredGroup) -> SurvivingGroup {
        SurvivingGroup {
            group,
            term: found.last.0.0,
            index: found.last.1.0,
            committed: found.committed.0,
            written_ms: found.clock_ms,
            buckets: found.buckets.iter().map(ToString::to_string).collect(),
        }
    }

    /// Returns how many entries this copy lacks that the other one has. Of two Raft logs, the one
    /// whose last entry has the higher term, or the higher index in the same term, has everything
    /// that is committed in the other.
    pub fn lacks(&self, other: &SurvivingGroup) -> u64 {
        if (other.term, other.index) <= (self.term, self.index) {
            return 0;
        }
        // With a later term, the copies may differ in entries that this one did not know as
        // committed.
        let common = if other.term == self.term { self.index } else { self.committed };
        other.index.saturating_sub(common).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_with_the_later_last_entry_lacks_nothing() {
        let copy = |term, index, committed| SurvivingGroup {
            group: 1,
            term,
            index,
            committed,
            written_ms: 0,
            buckets: Vec::new(),
        };
        for (one, other, lacking) in [
            (copy(2, 10, 10), copy(2, 10, 9), (0, 0)),
            (copy(2, 10, 10), copy(2, 13, 9), (3, 0)),
            (copy(3, 11, 10), copy(2, 13, 8), (0, 3)),
            (copy(3, 11, 10), copy(2, 13, 11), (0, 1)),
            (copy(0, 0, 0), copy(2, 13, 11), (13, 0)),
        ] {
            assert_eq!((one.lacks(&other), other.lacks(&one)), lacking, "{one:?} {other:?}");
        }
    }
}
