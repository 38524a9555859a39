//! New members that have not started yet.
//!
//! A node gets its place in the list of members before it starts, and it may never start: its
//! process died, or places were requested for nodes that do not exist. The system group's leader
//! waits for such members, and removes them after a while. A member has arrived when that leader
//! has a link to it and adds it to the group's configuration. This survives every restart, so a
//! member that has arrived is never removed here.

use std::collections::{BTreeMap, BTreeSet};

use drey_types::error::Error;
use drey_types::limits::JOINS_PENDING_MAX;
use drey_types::mutation::{Mutation, is_on};
use drey_types::system::{Member, Members};
use drey_types::{Incarnation, NodeId};

use crate::raft::Configuration;

/// An accepted join shows among the members within this time, or never.
const ACCEPTED_JOIN_MS: u64 = 5_000;
/// How long to wait before proposing again to remove a member that never arrived.
const GIVE_UP_AGAIN_MS: u64 = 5_000;

/// The facts by which the system group's leader decides about such members.
pub(crate) struct View<'a> {
    /// The members.
    pub members: &'a Members,
    /// The system group's configuration.
    pub configuration: &'a Configuration,
    /// The peers that this node has a link to.
    pub peers_up: &'a BTreeSet<NodeId>,
    /// The leader's monotonic clock.
    pub now_ms: u64,
}

impl View<'_> {
    fn awaited(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| {
            let has_come = self.configuration.has(member.id) && !is_on(Mutation::TakenPlacesGivenUp);
            member.leaving.is_none() && !has_come && !self.peers_up.contains(&member.id)
        })
    }
}

/// The new members that the system group's leader waits for. A new leader starts with an empty
/// list.
#[derive(Debug, Default)]
pub(crate) struct PendingMembers {
    /// Since when this leader has been waiting for each member.
    since_ms: BTreeMap<NodeId, u64>,
    /// Names whose join was accepted but is not applied yet, and how long to wait for that.
    accepted: Vec<(String, u64)>,
}

impl PendingMembers {
    /// Returns a member to remove, if the leader has been waiting for it for `timeout_ms`.
    pub(crate) fn give_up(&mut self, view: &View, timeout_ms: u64) -> Option<NodeId> {
        let now_ms = view.now_ms;
        let awaited: BTreeSet<NodeId> = view.awaited().map(|member| member.id).collect();
        self.since_ms.retain(|id, _| awaited.contains(id));
        for id in awaited {
            self.since_ms.entry(id).or_insert(now_ms);
        }
        let (&id, since_ms) =
            self.since_ms.iter_mut().find(|(_, since_ms)| now_ms >= since_ms.saturating_add(timeout_ms))?;
        *since_ms = (now_ms + GIVE_UP_AGAIN_MS).saturating_sub(timeout_ms);
        Some(id)
    }

    /// Refuses a new member while the leader is waiting for too many others. Repeating the request
    /// for an existing place is always allowed.
    pub(crate) fn accept(
        &mut self,
        view: &View,
        (name, address, incarnation): (&str, &str, Option<Incarnation>),
    ) -> Result<(), Error> {
        let is_known = |member: &Member| {
            member.name == name
                || member.address == address
                || incarnation.is_some() && member.incarnation == incarnation
        };
        let has_shown = |name: &str| view.members.iter().any(|member| member.name == name);
        self.accepted.retain(|(name, until_ms)| view.now_ms < *until_ms && !has_shown(name));
        if view.members.iter().any(is_known) || self.accepted.iter().any(|(accepted, _)| accepted == name) {
            // Applying the write decides about it.
            return Ok(());
        }
        let awaited: Vec<String> =
            view.awaited().map(|member| format!("{} at {}", member.name, member.address)).collect();
        if awaited.len() + self.accepted.len() < JOINS_PENDING_MAX {
            self.accepted.push((name.to_owned(), view.now_ms + ACCEPTED_JOIN_MS));
            return Ok(());
        }
        let awaited = if awaited.is_empty() { "just accepted".to_owned() } else { awaited.join(", ") };
        Err(Error::Overloaded(format!(
            "{JOINS_PENDING_MAX} new members have not started yet ({awaited}): start them, or run `drey remove NAME`"
        )))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use drey_types::system::Founder;

    const TIMEOUT_MS: u64 = 60_000;

    /// A cluster of one that others join.
    struct World {
        members: Members,
        configuration: Configuration,
        peers_up: BTreeSet<NodeId>,
        pending: PendingMembers,
    }

    impl World {
        fn new() -> World {
            let members = Members::bootstrap(&[Founder::numbered(1)]);
            let configuration = Configuration::of([NodeId(1)]);
            World { members, configuration, peers_up: BTreeSet::new(), pending: PendingMembers::default() }
        }

        fn view(&self, now_ms: u64) -> View<'_> {
            let World { members, configuration, peers_up, .. } = self;
            View { members, configuration, peers_up, now_ms }
        }

        fn accept(&mut self, now_ms: u64, id: u64) -> Result<(), Error> {
            let mut pending = std::mem::take(&mut self.pending);
            let (name, address) = (format!("n{id}"), format!("h:{id}"));
            let accepted = pending.accept(&self.view(now_ms), (&name, &address, Some(Incarnation(id))));
            self.pending = pending;
            accepted
        }

        fn join(&mut self, id: u64) -> NodeId {
            self.members.join(&format!("n{id}"), &format!("h:{id}"), Some(Incarnation(id))).unwrap()
        }

        fn give_up(&mut self, now_ms: u64) -> Option<NodeId> {
            let mut pending = std::mem::take(&mut self.pending);
            let given_up = pending.give_up(&self.view(now_ms), TIMEOUT_MS);
            self.pending = pending;
            given_up
        }
    }

    #[test]
    fn a_member_that_never_arrives_is_given_up_and_one_that_arrived_is_not() {
        let mut world = World::new();
        let (two, three, four) = (world.join(2), world.join(3), world.join(4));
        assert_eq!(world.give_up(0), None);
        // The second has arrived and gone away again. The third only has a link.
        world.configuration = Configuration::with_learners([NodeId(1)], [two]);
        world.peers_up.insert(three);
        assert_eq!(world.give_up(TIMEOUT_MS - 1), None);
        assert_eq!(world.give_up(TIMEOUT_MS), Some(four));
        assert_eq!(world.give_up(TIMEOUT_MS + 1), None, "the removal is on its way");
        assert_eq!(world.give_up(TIMEOUT_MS + GIVE_UP_AGAIN_MS), Some(four), "the removal was lost");
        world.members.leave(four, [drey_types::placement::SYSTEM_GROUP].into_iter()).unwrap();
        // A broken link starts the wait again.
        world.peers_up.clear();
        let broken_ms = 10 * TIMEOUT_MS;
        assert_eq!(world.give_up(broken_ms), None);
        assert_eq!(world.give_up(broken_ms + TIMEOUT_MS), Some(three));
    }

    #[test]
    fn too_many_missing_members_block_new_ones_and_are_named() {
        let mut world = World::new();
        let last = 1 + JOINS_PENDING_MAX as u64;
        for id in 2..=last {
            // Only every second join is applied.
            assert_eq!(world.accept(0, id), Ok(()));
            if id % 2 == 0 {
                world.join(id);
            }
        }
        let refused = world.accept(1, last + 1).unwrap_err();
        assert!(refused.to_string().contains("n2 at h:2, n4 at h:4"), "{refused}");
        assert_eq!(refused.code(), "overloaded");
        assert_eq!((world.accept(1, 2), world.accept(1, 3)), (Ok(()), Ok(())), "a repeated request");
        // An accepted join that never shows was lost.
        assert_eq!(world.accept(ACCEPTED_JOIN_MS, last + 1), Ok(()));
        // Members that have a link make room for new ones.
        for id in 2..=last + 1 {
            world.join(id);
        }
        assert!(world.accept(ACCEPTED_JOIN_MS, 90).is_err());
        world.peers_up.extend([NodeId(2), NodeId(3)]);
        assert_eq!(world.accept(ACCEPTED_JOIN_MS, 90), Ok(()));
    }
}
