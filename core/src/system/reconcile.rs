//! Decides what a group's leader does next, so that the group's configuration becomes what the
//! members are.
//!
//! A new member learns before it votes, so that it never counts in a quorum that it cannot help.
//! All changes that are possible now are made together, through a joint configuration. So while a
//! member is replaced, the group never tolerates one failure less.

use crate::raft::Configuration;
use crate::system::{Members, Vote};
use crate::types::{GroupId, NodeId};

/// One change of a configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// Adds a learner, which gets the log and has no vote.
    AddLearner(NodeId),
    /// Makes a learner a voter.
    Promote(NodeId),
    /// Removes a member from the group.
    Remove(NodeId),
}

/// A leader's next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Nothing: the configuration is what it should be, as far as it can be now.
    Nothing,
    /// End the joint configuration.
    LeaveJoint,
    /// Transfer the leadership, because this leader is leaving.
    HandOver,
    /// Change the configuration.
    Change(Vec<Change>),
}

/// Compares the group's configuration `now` with the members. `own` is the leader. `is_linked` says
/// whether it has a link to a member, and `caught_up` whether a learner has nearly all of the log.
pub(crate) fn next(
    members: &Members,
    group: GroupId,
    now: &Configuration,
    own: NodeId,
    is_linked: impl Fn(NodeId) -> bool,
    caught_up: impl Fn(NodeId) -> bool,
) -> Step {
    if now.is_joint() {
        return Step::LeaveJoint;
    }
    let (voters, learners) = (now.voters(), now.learners());
    let has_vote = |id| members.get(id).is_some_and(|member| member.vote == Vote::Has);
    let mut changes = Vec::new();
    // A new member is added once there is a link to it: see `pending_members`.
    for member in members.iter().filter(|member| member.leaving.is_none() && is_linked(member.id)) {
        if !voters.contains(&member.id) && !learners.contains(&member.id) {
            changes.push(Change::AddLearner(member.id));
        }
    }
    for learner in learners {
        if members.is_to_go(learner, group) {
            changes.push(Change::Remove(learner));
        } else if members.stays(learner) && has_vote(learner) && caught_up(learner) {
            changes.push(Change::Promote(learner));
        }
    }
    let promoted = changes.iter().filter(|change| matches!(change, Change::Promote(_))).count();
    let staying = voters.iter().filter(|voter| members.stays(**voter)).count();
    if staying + promoted == 0 {
        // No other member could take over yet.
        changes.retain(|change| matches!(change, Change::AddLearner(_)));
    } else if staying < voters.len() {
        if !members.stays(own) && staying > 0 {
            return Step::HandOver;
        }
        let leaving = voters.iter().filter(|voter| members.is_to_go(**voter, group) && **voter != own);
        changes.extend(leaving.map(|voter| Change::Remove(*voter)));
    }
    if changes.is_empty() { Step::Nothing } else { Step::Change(changes) }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::placement::SYSTEM_GROUP;
    use crate::system::Founder;
    use crate::types::Incarnation;

    const GROUP: GroupId = GroupId(2);

    /// Decides with links to all members.
    fn next(
        members: &Members,
        group: GroupId,
        now: &Configuration,
        own: NodeId,
        caught_up: impl Fn(NodeId) -> bool,
    ) -> Step {
        super::next(members, group, now, own, |_| true, caught_up)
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
        let before_it_comes = super::next(&wanted, GROUP, &of(&[1, 2, 3], &[]), own, |id| id != four, |_| false);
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
    fn the_only_voter_waits_for_a_successor() {
        let mut wanted = members(1);
        let two = wanted.join("n2", "h:2", Some(Incarnation(2))).unwrap();
        wanted.leave(NodeId(1), [SYSTEM_GROUP, GROUP].into_iter()).unwrap();
        assert_eq!(
            next(&wanted, GROUP, &of(&[1], &[]), NodeId(1), |_| false),
            Step::Change(vec![Change::AddLearner(two)])
        );
        assert_eq!(next(&wanted, GROUP, &of(&[1], &[2]), NodeId(1), |_| false), Step::Nothing);
        assert_eq!(
            next(&wanted, GROUP, &of(&[1], &[2]), NodeId(1), |_| true),
            Step::Change(vec![Change::Promote(two)])
        );
        assert_eq!(next(&wanted, GROUP, &of(&[1, 2], &[]), NodeId(1), |_| true), Step::HandOver);
    }
}
