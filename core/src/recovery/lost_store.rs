//! How a member continues if its store is damaged and its log is not.
//!
//! The log contains everything that the member has promised to others: its votes, and the entries
//! that it acknowledged. So it remains a member, and several members can do this at the same time.
//! A member whose log is damaged must be replaced instead, which needs a majority of the others.
//!
//! The member gets an empty store, which only says where each lost state was. It requests the state
//! from its leader. It keeps its log until then, because another member may need the entries. If a
//! log goes back to the foundation of the cluster, its group has lost nothing: the entries are
//! applied again.
//!
//! What a log does not contain is who voted before its first entry. So the caller keeps the
//! [`Positions`] outside of the store, and updates them before a log is truncated.

use std::collections::BTreeMap;
use std::sync::Arc;

use drey_machine::Meta;
use drey_machine::keys::{self, Generation};
use drey_types::mutation::{Mutation, is_on};
use drey_types::placement::{SYSTEM_GROUP, all_groups};
use drey_types::store::{Store, WriteSet};
use drey_types::system::Members;
use drey_types::{GroupId, NodeId};

use crate::log::{GroupLog, RecoveredLog};
use crate::raft::Configuration;
use crate::replica::INITIAL_LOG_POSITION;
use crate::storage_jobs::SnapshotMeta;
use crate::storage_jobs::job::StorageDone;

/// The type of Raft's entries that do not change the configuration.
const NORMAL: u8 = 0;

/// Where the states of a node's groups are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Positions {
    /// For each group, the last entry in its state, and the configuration there. The configuration
    /// still holds where the log begins now, if that is later.
    pub groups: BTreeMap<GroupId, SnapshotMeta>,
    /// The members at the position of the system group. The node also needs them to know who may
    /// use the cluster.
    pub members: Option<Arc<Members>>,
}

impl Positions {
    /// Whether they may have changed, and a log may be truncated next.
    pub fn are_due_after(done: &StorageDone) -> bool {
        matches!(done, StorageDone::Persisted { .. } | StorageDone::SnapshotInstalled { .. })
    }

    /// Whether they may have changed before a start with this log: the last process ended while it
    /// installed a snapshot, and this one drops the entries before that snapshot.
    pub fn are_due_at_start(log: &RecoveredLog) -> bool {
        log.groups.values().any(|group| group.intent.is_some()) && !is_on(Mutation::PositionsMissInstallation)
    }

    /// Takes the latest positions of a shard. Returns whether there is something new to keep:
    /// another configuration, or other members.
    pub fn update(&mut self, latest: Positions) -> bool {
        let has_other_members = latest.members.is_some() && latest.members != self.members;
        let mut is_new = has_other_members;
        for (group, position) in latest.groups {
            let known = self.groups.get(&group).map(|known| &known.configuration);
            // No entry may change the members twice.
            if known != Some(&position.configuration) || (group == SYSTEM_GROUP && has_other_members) {
                self.groups.insert(group, position);
                is_new = true;
            }
        }
        if has_other_members {
            self.members = latest.members;
        }
        is_new
    }
}

/// A member that has lost its store.
#[derive(Clone, Copy, Debug)]
pub struct LostStore<'a> {
    /// Its id.
    pub node: NodeId,
    /// How many groups hold buckets.
    pub groups: u32,
    /// Whether it was there when the cluster was founded.
    pub is_founder: bool,
    /// Its log, which is intact.
    pub log: &'a RecoveredLog,
    /// What was kept outside of the store.
    pub positions: &'a Positions,
}

impl LostStore<'_> {
    /// Prepares an empty store to continue with. The error says why that is impossible.
    pub fn begin_again<S: Store>(&self, empty: &mut S) -> Result<(), String> {
        let mut writes = WriteSet::default();
        for group in all_groups(self.groups) {
            let log = self.log.groups.get(&group).cloned().unwrap_or_default();
            if !self.can_apply_again(&log) {
                self.note_position(group, &log, &mut writes).map_err(|why| format!("group {group}: {why}"))?;
            }
        }
        empty.write(writes).and_then(|()| empty.persist()).map_err(|error| error.to_string())
    }

    fn can_apply_again(&self, log: &GroupLog) -> bool {
        self.is_founder && log.truncated.0 <= INITIAL_LOG_POSITION.0 && log.intent.is_none()
    }

    fn note_position(&self, group: GroupId, log: &GroupLog, writes: &mut WriteSet) -> Result<(), String> {
        let Some(known) = self.positions.groups.get(&group) else {
            // A new member may not have received this group yet.
            return if log.truncated.0.0 == 0 { Ok(()) } else { Err("it is not known who votes".to_owned()) };
        };
        let configuration = known.configuration.clone();
        let may_change = log.entries.iter().any(|entry| entry.kind != NORMAL && entry.index > known.index);
        if Configuration::decode(&configuration)?.voters() == [self.node] && !may_change {
            return Err("no other member has a copy".to_owned());
        }
        if group == SYSTEM_GROUP {
            let members = self.positions.members.as_ref().ok_or("the members are not known")?;
            writes.changes.insert(Generation::new(group, 0).members(), Some(members.encode()));
        }
        let (applied, term) = (known.index, known.term).max(log.truncated);
        let meta = Meta { applied, term, configuration, is_lost: true, ..Meta::default() };
        writes.changes.insert(keys::meta(group), Some(meta.encode()));
        Ok(())
    }
}
