//! Decides what a group's leader does next, so that the group's configuration becomes what the
//! members are.
//!
//! A new member learns before it votes, so that it never counts in a quorum that it cannot help.
//! All changes that are possible now are made together, through a joint configuration. Two rules
//! hold for each group by itself, because one group may need hours for a copy that takes the others
//! a moment:
//! - After each change, a quorum of the voters is reachable and has caught up.
//! - A running voter stays until the new members have the data. So while a member is replaced, the
//!   group never tolerates one failure less. A dead voter helps no quorum, and may go first.
//!
//! The promotion of a [region](super::regions) takes three steps: its members get their votes, one of them becomes the
//! leader, and that leader makes the voters of other regions learners.

use drey_types::mutation::{Mutation, is_on};
use drey_types::system::{Member, Members, Vote};
use drey_types::{GroupId, NodeId};

use crate::raft::Configuration;

/// One change of a configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// Adds a learner, which gets the log and has no vote.
    AddLearner(NodeId),
    /// Makes a learner a voter.
    Promote(NodeId),
    /// Makes a voter a learner.
    Demote(NodeId),
    /// Removes a member from the group.
    Remove(NodeId),
}

/// A leader's next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Nothing: the configuration is what it should be, as far as it can be now.
    Nothing,
    /// A voter cannot leave before these members have caught up.
    WaitFor(Vec<NodeId>),
    /// End the joint configuration.
    LeaveJoint,
    /// Transfer the leadership, because this leader is leaving, or is a standby member now.
    HandOver,
    /// Change the configuration.
    Change(Vec<Change>),
}

/// What a leader knows about a member of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replication {
    /// There is no link to it.
    Unreachable,
    /// It runs, but could not acknowledge a write now.
    Behind,
    /// It has the group's data, and acknowledges new entries.
    CaughtUp,
}

/// A leader's view of its group and of the cluster.
pub(crate) struct View<'a> {
    pub members: &'a Members,
    pub voters_max: usize,
    pub group: GroupId,
    pub configuration: &'a Configuration,
    pub leader: NodeId,
    pub replication: &'a dyn Fn(NodeId) -> Replication,
    /// The members that still wait for their votes in other groups. They are not ready for clients, so
    /// a running voter stays in this group, too, and remains ready itself.
    pub joining: &'a [NodeId],
}

impl View<'_> {
    /// Compares the group's configuration with the members.
    pub(crate) fn next_step(&self) -> Step {
        if self.configuration.is_joint() {
            return Step::LeaveJoint;
        }
        let members = self.members;
        let mut promoted = self.configuration.learners();
        promoted.retain(|&id| members.stays(id) && self.has_vote(id) && self.is_caught_up(id));
        let (staying, mut leaving): (Vec<_>, Vec<_>) =
            self.configuration.voters().into_iter().partition(|&voter| self.keeps_vote(voter));
        let remaining = [&staying[..], &promoted].concat();
        let mut awaited = if leaving.is_empty() { Vec::new() } else { self.awaited(&remaining) };
        // Nobody leaves in a promotion, so it need not wait for a minority of the new region that is down.
        if leaving.iter().all(|&id| members.stays(id)) && 2 * remaining.len() > members.votes() {
            awaited.retain(|&id| self.is_running(id) || remaining.contains(&id));
        }
        // A transfer waits, too, because the next leader would begin each copy again.
        let may_running_go = awaited.is_empty() && !staying.is_empty();
        if may_running_go && leaving.contains(&self.leader) && staying.iter().any(|&id| self.is_caught_up(id)) {
            return Step::HandOver;
        }
        let may_go = |voter: &mut NodeId| {
            *voter != self.leader
                && members.is_to_go(*voter, self.group)
                && (may_running_go || !self.is_running(*voter))
        };
        let removed: Vec<NodeId> = leaving.extract_if(.., may_go).collect();

        let is_demoted = |voter: &mut NodeId| {
            *voter != self.leader && members.stays(*voter) && may_running_go && !is_on(Mutation::NobodyIsDemoted)
        };
        let demoted: Vec<NodeId> = leaving.extract_if(.., is_demoted).collect();
        let mut changes = self.changes_of_learners();
        if self.has_quorum(&[&staying[..], &promoted, &leaving].concat()) {
            changes.extend(promoted.into_iter().map(Change::Promote));
            changes.extend(demoted.into_iter().map(Change::Demote));
            changes.extend(removed.into_iter().map(Change::Remove));
        }
        if !changes.is_empty() {
            Step::Change(changes)
        } else if awaited.is_empty() {
            Step::Nothing
        } else {
            Step::WaitFor(awaited)
        }
    }

    fn changes_of_learners(&self) -> Vec<Change> {
        // A new member is added once there is a link to it: see `pending_members`.
        let is_new = |id: &NodeId| self.members.stays(*id) && self.is_running(*id) && !self.configuration.has(*id);
        let added = self.members.iter().map(|member| member.id).filter(is_new);
        let removed = self.configuration.learners().into_iter().filter(|&id| self.members.is_to_go(id, self.group));
        added.map(Change::AddLearner).chain(removed.map(Change::Remove)).collect()
    }

    /// Returns the members that must catch up before `remaining` may be the only voters.
    fn awaited(&self, remaining: &[NodeId]) -> Vec<NodeId> {
        let has_quorum = self.has_quorum(remaining);
        let is_awaited = |member: &&Member| match remaining.contains(&member.id) {
            true if !has_quorum && !self.is_caught_up(member.id) => true,
            _ if is_on(Mutation::VoterLeavesDuringCopy) => false,
            true => self.joining.contains(&member.id),
            false => self.is_unfinished_replacement(member),
        };
        self.members.iter().filter(is_awaited).map(|member| member.id).collect()
    }

    /// Returns whether a member that does not vote in this group yet is meant to.
    fn is_unfinished_replacement(&self, member: &Member) -> bool {
        // If all votes are taken, the successor gets its own only after the removal.
        // A new member names its region only a moment after it has joined.
        let is_elsewhere = self.members.is_standby(member.id) && self.members.regions().of(member.id).is_some();
        let may_succeed = member.vote == Vote::Waits && member.leaving.is_none() && !is_elsewhere;
        self.members.will_vote(member.id, self.voters_max)
            || (may_succeed && (self.replication)(member.id) == Replication::Behind)
    }

    fn has_quorum(&self, voters: &[NodeId]) -> bool {
        2 * voters.iter().filter(|&&voter| self.is_caught_up(voter)).count() > voters.len()
            || is_on(Mutation::ChangeNeedsNoQuorum)
    }

    /// A list of members that is a moment old can lack a new vote. So only a region takes the vote of a member that stays.
    fn keeps_vote(&self, voter: NodeId) -> bool {
        self.members.stays(voter) && (self.has_vote(voter) || !self.members.is_standby(voter))
    }

    fn has_vote(&self, id: NodeId) -> bool {
        self.members.get(id).is_some_and(|member| member.vote == Vote::Has)
    }

    fn is_caught_up(&self, id: NodeId) -> bool {
        id == self.leader || (self.replication)(id) == Replication::CaughtUp
    }

    fn is_running(&self, id: NodeId) -> bool {
        (self.replication)(id) != Replication::Unreachable
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use drey_types::Incarnation;
    use drey_types::placement::SYSTEM_GROUP;
    use drey_types::system::Founder;
    use drey_types::system::regions::RegionChange;

    const GROUP: GroupId = GroupId(2);

    /// Decides with links to all members.
    fn next(
        members: &Members,
        group: GroupId,
        now: &Configuration,
        own: NodeId,
        caught_up: impl Fn(NodeId) -> bool,
    ) -> Step {
        let replication = &|id| if caught_up(id) { Replication::CaughtUp } else { Replication::Behind };
        View { members, voters_max: 3, group, configuration: now, leader: own, replication, joining: &[] }.next_step()
    }

    /// Decides as node 1. The members that are not named have caught up.
    fn next_with(members: &Members, configuration: &Configuration, behind: &[u64], dead: &[u64]) -> Step {
        let replication = &|NodeId(id)| match id {
            _ if dead.contains(&id) => Replication::Unreachable,
            _ if behind.contains(&id) => Replication::Behind,
            _ => Replication::CaughtUp,
        };
        View { members, voters_max: 3, group: GROUP, configuration, leader: NodeId(1), replication, joining: &[] }
            .next_step()
    }

    fn without(mut members: Members, leaving: &[u64]) -> Members {
        for &id in leaving {
            members.leave(NodeId(id), [SYSTEM_GROUP, GROUP].into_iter()).unwrap();
        }
        members
    }

    fn wait_for(ids: &[u64]) -> Step {
        Step::WaitFor(ids.iter().copied().map(NodeId).collect())
    }

    fn members(count: u64) -> Members {
        let founder = |id: u64| Founder { id: NodeId(id), name: format!("n{id}"), address: format!("h:{id}") };
        Members::bootstrap(&(1..=count).map(founder).collect::<Vec<_>>())
    }

    fn of(voters: &[u64], learners: &[u64]) -> Configuration {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        Configuration::with_learners(ids(voters), ids(learners))
    }

    #[test]
    fn a_new_member_learns_first_and_votes_when_it_has_caught_up() {
        let mut wanted = members(3);
        let own = NodeId(1);
        assert_eq!(next(&wanted, GROUP, &of(&[1, 2, 3], &[]), own, |_| true), Step::Nothing);
        wanted.join("n4", "h:4", Some(Incarnation(4))).unwrap();
        let four = NodeId(4);
        let before_it_comes = next_with(&wanted, &of(&[1, 2, 3], &[]), &[], &[4]);
        assert_eq!(before_it_comes, Step::Nothing);
        assert_eq!(
            next(&wanted, GROUP, &of(&[1, 2, 3], &[]), own, |_| true),
            Step::Change(vec![Change::AddLearner(four)])
        );
        assert_eq!(next(&wanted, GROUP, &of(&[1, 2, 3], &[4]), own, |_| false), Step::Nothing);
        assert_eq!(
            next(&wanted, GROUP, &of(&[1, 2, 3], &[4]), own, |_| true),
            Step::Change(vec![Change::Promote(four)])
        );
    }

    #[test]
    fn a_leaving_leader_hands_over_and_others_are_removed() {
        let mut wanted = members(3);
        wanted.leave(NodeId(3), [SYSTEM_GROUP, GROUP].into_iter()).unwrap();
        let now = of(&[1, 2, 3], &[]);
        assert_eq!(next(&wanted, GROUP, &now, NodeId(3), |_| true), Step::HandOver);
        assert_eq!(next(&wanted, GROUP, &now, NodeId(1), |_| true), Step::Change(vec![Change::Remove(NodeId(3))]));
    }

    #[test]
    fn the_system_group_removes_a_member_last() {
        let (mut wanted, three) = (members(3), NodeId(3));
        wanted.leave(three, [SYSTEM_GROUP, GROUP].into_iter()).unwrap();
        let now = of(&[1, 2, 3], &[]);
        assert_eq!(next(&wanted, SYSTEM_GROUP, &now, NodeId(1), |_| true), Step::Nothing);
        assert_eq!(next(&wanted, SYSTEM_GROUP, &of(&[1, 2], &[3]), NodeId(1), |_| true), Step::Nothing);
        assert_eq!(next(&wanted, SYSTEM_GROUP, &now, three, |_| true), Step::HandOver);
        wanted.left(three, GROUP);
        let gone = Step::Change(vec![Change::Remove(three)]);
        assert_eq!(next(&wanted, SYSTEM_GROUP, &now, NodeId(1), |_| true), gone);
    }

    #[test]
    fn a_member_is_replaced_in_one_change() {
        let mut wanted = members(3);
        let four = wanted.join("n4", "h:4", Some(Incarnation(4))).unwrap();
        wanted.leave(NodeId(3), [SYSTEM_GROUP, GROUP].into_iter()).unwrap();
        let changes = vec![Change::Promote(four), Change::Remove(NodeId(3))];
        assert_eq!(next(&wanted, GROUP, &of(&[1, 2, 3], &[4]), NodeId(1), |_| true), Step::Change(changes));
    }

    #[test]
    fn running_voters_stay_until_their_replacements_have_the_data() {
        let wanted = without(members(5), &[2, 3]);
        let copying = of(&[1, 2, 3], &[4, 5]);
        assert_eq!(next_with(&wanted, &copying, &[4, 5], &[]), wait_for(&[4, 5]));
        assert_eq!(next_with(&wanted, &copying, &[], &[4, 5]), wait_for(&[4, 5]), "they may be restarting");
        assert_eq!(next_with(&wanted, &copying, &[5], &[]), Step::Change(vec![Change::Promote(NodeId(4))]));
        let only_the_dead = Step::Change(vec![Change::Remove(NodeId(3))]);
        assert_eq!(next_with(&wanted, &copying, &[4, 5], &[3]), only_the_dead);
        let leader_leaves = without(members(5), &[1]);
        assert_eq!(next_with(&leader_leaves, &copying, &[4, 5], &[]), wait_for(&[4, 5]), "it finishes its copies");
    }

    #[test]
    fn a_removal_leaves_a_quorum_that_has_caught_up() {
        let three = of(&[1, 2, 3], &[]);
        let wanted = without(members(3), &[3]);
        assert_eq!(next_with(&wanted, &three, &[2], &[]), wait_for(&[2]));
        assert_eq!(next_with(&wanted, &three, &[], &[2]), wait_for(&[2]));
        let removal = Step::Change(vec![Change::Remove(NodeId(3))]);
        assert_eq!(next_with(&wanted, &three, &[3], &[]), removal);
        assert_eq!(next_with(&without(members(4), &[3]), &of(&[1, 2, 3, 4], &[]), &[2], &[]), removal);
    }

    #[test]
    fn a_voter_waits_for_a_running_read_replica_that_will_get_its_vote() {
        let mut wanted = members(3);
        wanted.raise_format(drey_types::format::FORMAT_WITH_READ_REPLICAS, 0);
        let four = wanted.join("n4", "h:4", Some(Incarnation(4))).unwrap();
        let mut wanted = without(wanted, &[3]);
        let now = of(&[1, 2, 3], &[4]);
        let removal = Step::Change(vec![Change::Remove(NodeId(3))]);
        assert_eq!(next_with(&wanted, &now, &[4], &[]), wait_for(&[4]));
        assert_eq!(next_with(&wanted, &now, &[], &[]), removal);
        assert_eq!(next_with(&wanted, &now, &[], &[4]), removal);
        wanted.exclude_from_votes(four);
        assert_eq!(next_with(&wanted, &now, &[4], &[]), removal);
    }

    #[test]
    fn a_promoted_region_votes_then_leads_and_then_demotes_the_others() {
        let mut wanted = members(4);
        let mut change = |change| wanted.change_regions(&change).unwrap();
        for (id, region) in [(1, "a"), (2, "a"), (3, "b"), (4, "b")] {
            change(RegionChange::Place { member: NodeId(id), region: region.into() });
        }
        change(RegionChange::Promote { region: "a".into(), voters: Vec::new(), promotions: 0 });
        change(RegionChange::Promote { region: "b".into(), voters: vec![NodeId(3), NodeId(4)], promotions: 1 });
        let promotions = Step::Change(vec![Change::Promote(NodeId(3)), Change::Promote(NodeId(4))]);
        assert_eq!(next_with(&wanted, &of(&[1, 2], &[3, 4]), &[], &[]), promotions);
        assert_eq!(next_with(&wanted, &of(&[1, 2, 3], &[4]), &[4], &[]), wait_for(&[4]));
        assert_eq!(next_with(&wanted, &of(&[1, 2, 3], &[4]), &[4], &[2]), wait_for(&[4]), "a dead voter stays, too");
        let all = of(&[1, 2, 3, 4], &[]);
        assert_eq!(next_with(&wanted, &all, &[], &[]), Step::HandOver);
        let demotions = Step::Change(vec![Change::Demote(NodeId(1)), Change::Demote(NodeId(2))]);
        assert_eq!(next(&wanted, GROUP, &all, NodeId(3), |_| true), demotions);
        assert_eq!(next(&wanted, GROUP, &of(&[3, 4], &[1, 2]), NodeId(3), |_| true), Step::Nothing);
    }

    #[test]
    fn a_promotion_waits_only_for_a_majority_of_its_region_if_the_others_are_down() {
        let mut wanted = members(4);
        let mut change = |change| wanted.change_regions(&change).unwrap();
        (2..=4).for_each(|id| change(RegionChange::Place { member: NodeId(id), region: "b".into() }));
        change(RegionChange::Promote { region: "b".into(), voters: Vec::new(), promotions: 0 });
        assert_eq!(next_with(&wanted, &of(&[1, 2, 3], &[4]), &[], &[4]), Step::HandOver);
        assert_eq!(next_with(&wanted, &of(&[1, 2], &[3, 4]), &[], &[3, 4]), wait_for(&[3, 4]));
    }

    #[test]
    fn the_only_voter_waits_for_a_successor() {
        let mut wanted = members(1);
        let two = wanted.join("n2", "h:2", Some(Incarnation(2))).unwrap();
        wanted.leave(NodeId(1), [SYSTEM_GROUP, GROUP].into_iter()).unwrap();
        assert_eq!(
            next(&wanted, GROUP, &of(&[1], &[]), NodeId(1), |_| false),
            Step::Change(vec![Change::AddLearner(two)])
        );
        assert_eq!(next(&wanted, GROUP, &of(&[1], &[2]), NodeId(1), |_| false), wait_for(&[2]));
        assert_eq!(
            next(&wanted, GROUP, &of(&[1], &[2]), NodeId(1), |_| true),
            Step::Change(vec![Change::Promote(two)])
        );
        assert_eq!(next(&wanted, GROUP, &of(&[1, 2], &[]), NodeId(1), |_| true), Step::HandOver);
    }
}
