//! The replicas of a shard, and which of them may have work. A turn visits only these, so that idle groups
//! cost the others nothing. Each tick visits all.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use drey_types::GroupId;

use crate::replica::{Replica, Turn};

/// Whoever can change a replica makes it active.
pub(super) struct Replicas {
    by_group: BTreeMap<GroupId, Replica>,
    active: BTreeSet<GroupId>,
    are_all_active: bool,
}

impl Deref for Replicas {
    type Target = BTreeMap<GroupId, Replica>;

    fn deref(&self) -> &Self::Target {
        &self.by_group
    }
}

impl Replicas {
    pub(super) fn new(by_group: BTreeMap<GroupId, Replica>) -> Replicas {
        Replicas { by_group, active: BTreeSet::new(), are_all_active: true }
    }

    pub(super) fn get_mut(&mut self, group: &GroupId) -> Option<&mut Replica> {
        self.by_group.get_mut(group).inspect(|_| _ = self.active.insert(*group))
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut Replica> {
        self.are_all_active = true;
        self.by_group.values_mut()
    }

    /// Pairs the replicas with one value each, for a function that gives them no work.
    pub(super) fn judge_each<T, R>(&mut self, values: Vec<T>, judge: impl Fn(&mut Replica, T) -> R) -> Vec<R> {
        self.by_group.values_mut().zip(values).map(|(replica, value)| judge(replica, value)).collect()
    }

    /// Ends the turn of the active replicas, in the order of their groups.
    pub(super) fn finish(&mut self, turn: &mut Turn) {
        if std::mem::take(&mut self.are_all_active) {
            self.active = self.by_group.keys().copied().collect();
        }
        // A replica at rest has no backlog.
        turn.backlog.clear();
        self.active.retain(|group| {
            let replica = self.by_group.get_mut(group).expect("no replica leaves its shard");
            let of_others = turn.wake_ms.take();
            replica.finish(turn);
            turn.backlog.add(replica.backlog_bytes(), replica.raft.is_leader());
            let wants_turn = turn.wake_ms.is_some();
            of_others.into_iter().for_each(|at_ms| turn.wake_at(at_ms));
            wants_turn || !replica.is_at_rest()
        });
        turn.backlog.announce();
    }
}
