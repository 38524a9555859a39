//! Queries about the whole world, which no node could answer: who leads, who votes, and whether all
//! membership changes are finished.

use std::cell::Ref;
use std::sync::Arc;

use drey_core::format::FORMAT_WITH_READ_REPLICAS;
use drey_core::placement::all_groups;
use drey_core::system::{Members, Vote};
use drey_core::{GroupId, LogIndex, NodeId};

use super::World;
use crate::checkers::Violation;
use crate::clients::operator::{MEMBERS_WANTED_MIN, OperatorState};
use crate::faults::targeted::ReplicaView;
use crate::node::Node;

impl World {
    /// Returns the hosts that have a member.
    pub fn member_hosts(&self) -> Vec<usize> {
        let nodes = self.nodes.iter().map(|node| node.borrow());
        nodes.filter(|node| node.member().is_some()).map(|node| node.host()).collect()
    }

    /// Returns whether the processes of all members are running.
    pub fn are_all_up(&self) -> bool {
        self.member_hosts().iter().all(|host| self.nodes[host - 1].borrow().is_up())
    }

    /// Returns the state of a group on every running member.
    pub fn replica_views(&self, group: GroupId) -> Vec<ReplicaView> {
        let nodes = self.nodes.iter().map(|node| node.borrow());
        let replica_view = |node: Ref<'_, Node>| {
            node.member()?;
            node.process.as_ref().filter(|process| !process.is_dead())?.replica_view(group)
        };
        nodes.filter_map(replica_view).collect()
    }

    /// Returns a learner that has the whole log of a group, according to the leader on this host.
    pub fn caught_up_learner(&self, leader: usize, group: GroupId) -> Option<NodeId> {
        self.nodes[leader - 1].borrow().process.as_ref()?.caught_up_learner(group)
    }

    /// Returns the last entry of a group that the node on a host has applied.
    pub(crate) fn applied(&self, host: usize, group: GroupId) -> Option<LogIndex> {
        Some(LogIndex(self.nodes[host - 1].borrow().process.as_ref()?.configuration(group).0))
    }

    /// Returns the time before which the standby member on a host claims to have all acknowledged writes.
    pub(crate) fn complete_until_ms(&self, host: usize) -> Option<u64> {
        self.nodes[host - 1].borrow_mut().process.as_mut()?.complete_until_ms(self.now_ms())
    }

    /// Returns a host without a member.
    pub fn spare_host(&self) -> Option<usize> {
        let members = self.member_hosts();
        (1..=self.plan.hosts()).find(|host| !members.contains(host))
    }

    /// Returns whether the node on `host` knows that the one on `leaver` is to leave.
    pub fn knows_removal(&self, host: usize, leaver: usize) -> bool {
        let leaver = self.nodes[leaver - 1].borrow().id();
        let shared = self.shared.borrow();
        shared.exchange.members.get(&host).is_some_and(|members| !members.stays(leaver))
    }

    /// Returns whether no membership change is in progress.
    pub fn is_operator_idle(&self) -> bool {
        matches!(self.operator.doing, OperatorState::Nothing(_))
    }

    /// Returns the members that may vote, according to the node that knows the most membership
    /// changes.
    pub(super) fn voters(&self) -> Vec<NodeId> {
        let latest = self.latest_members();
        let voters = latest.iter().flat_map(|members| members.iter()).filter(|member| member.vote == Vote::Has);
        voters.map(|member| member.id).collect()
    }

    pub(crate) fn latest_members(&self) -> Option<Arc<Members>> {
        let shared = self.shared.borrow();
        shared.exchange.members.values().max_by_key(|members| members.changes()).cloned()
    }

    /// Returns whether a new member may be a read replica for good: there are enough voters, and
    /// all members support it.
    pub(super) fn can_spare_vote(&self) -> bool {
        self.voters().len() >= MEMBERS_WANTED_MIN
            && self.latest_members().is_some_and(|members| members.format() >= FORMAT_WITH_READ_REPLICAS)
    }

    /// Returns whether the member on this host may vote.
    pub fn votes(&self, host: usize) -> bool {
        self.voters().contains(&self.nodes[host - 1].borrow().id())
    }

    /// Returns whether no node is joining or leaving, and the configuration of every group matches
    /// the members: as many of them as may are voters, and the others are learners.
    pub fn is_settled(&self) -> bool {
        if !self.is_operator_idle() {
            return false;
        }
        let mut members: Vec<NodeId> = self.nodes.iter().filter_map(|node| Some(node.borrow().member()?.id)).collect();
        members.sort();
        let voters = self.voters();
        let replicas: Vec<NodeId> = members.iter().copied().filter(|member| !voters.contains(member)).collect();
        let never_votes = |id| {
            let latest = self.latest_members();
            latest.is_some_and(|known| known.is_standby(id) || known.get(id).is_some_and(|it| it.vote == Vote::Never))
        };
        let may_vote = members.iter().filter(|member| !never_votes(**member)).count();
        if voters.len() < may_vote.min(self.plan.voters_max) {
            return false;
        }
        all_groups(self.plan.groups).all(|group| {
            let nodes = self.nodes.iter().map(|node| node.borrow());
            let configurations = nodes.filter_map(|node| Some(node.process.as_ref()?.configuration(group)));
            let latest = configurations.max_by_key(|(applied, _)| *applied);
            latest.is_some_and(|(_, latest)| {
                latest.voters() == voters && latest.learners() == replicas && !latest.is_joint()
            })
        })
    }

    /// Returns whether each group has all its voters, according to its leader. Only then may a
    /// minority of them be lost.
    pub(super) fn has_all_voters(&self) -> bool {
        let nodes: Vec<_> = self.nodes.iter().map(|node| node.borrow()).collect();
        let ids = self.voters();
        let running: Vec<_> =
            nodes.iter().filter_map(|node| node.process.as_ref()).filter(|process| !process.is_dead()).collect();
        all_groups(self.plan.groups)
            .all(|group| running.iter().any(|process| process.voters_if_leader(group).as_ref() == Some(&ids)))
    }

    /// Checks that a learner became a voter only after it had received the group's log. Otherwise,
    /// the group could depend on a voter that cannot do anything.
    pub(super) fn check_promoted(&self) {
        let promoted = std::mem::take(&mut self.shared.borrow_mut().promoted);
        for (group, voter) in promoted.into_iter().filter(|(_, voter)| voter.0 > self.plan.nodes as u64) {
            let nodes = self.nodes.iter().map(|node| node.borrow());
            let mut committed = nodes.filter(|node| node.id() == voter).filter_map(|node| {
                let (_, _, committed) = node.process.as_ref()?.follows(group)?;
                Some(committed)
            });
            if committed.next() == Some(0) {
                let seen = format!("group {group}: node {voter} has nothing of its log");
                self.shared.borrow_mut().record_violation(Violation::new("whoever votes has the log", seen));
            }
        }
    }

    /// Returns whether there can be membership changes: there were spare hosts at first, or there
    /// are some since a quorum was lost.
    pub fn may_change_members(&self) -> bool {
        self.plan.spares > 0 || self.epoch > 0
    }

    /// Returns the host of a group's leader, if a node considers itself the leader.
    pub fn leader_host(&self, group: GroupId) -> Option<usize> {
        let nodes = self.nodes.iter().map(|node| node.borrow());
        let leads = |node: &Ref<'_, Node>| {
            node.process.as_ref().is_some_and(|process| process.voters_if_leader(group).is_some())
        };
        nodes.filter(leads).map(|node| node.host()).next()
    }

    /// Returns whether each group has a leader.
    pub fn has_all_leaders(&self) -> bool {
        all_groups(self.plan.groups).all(|group| self.leader_host(group).is_some())
    }

    /// Returns the term of a group on a host.
    pub fn term(&self, host: usize, group: GroupId) -> Option<u64> {
        self.nodes[host - 1].borrow().process.as_ref()?.term(group)
    }

    /// Describes the members and the configuration of every group on every node, for people.
    pub fn describe_members(&self) -> String {
        let members = self.clients.borrow().members.as_ref().map_or(String::new(), |members| members.to_string());
        let mut text = format!("{:?}, members {members}", self.operator.doing);
        for node in self.nodes.iter().map(|node| node.borrow()) {
            let Some(process) = &node.process else { continue };
            for group in all_groups(self.plan.groups) {
                let (applied, configuration) = process.configuration(group);
                text += &format!("; node {} group {group} at {applied}: {configuration:?}", node.id());
            }
        }
        text
    }

    /// Returns whether the terms of all groups are older than the current second. With clock-based
    /// terms, a later election then gets a higher term, whatever a node has forgotten.
    pub fn terms_have_passed(&self) -> bool {
        let nodes = self.nodes.iter().map(|node| node.borrow());
        nodes.filter(|node| node.is_up()).all(|node| {
            let second = node.wall_clock_ms(self.now_ms()) / 1000;
            let process = node.process.as_ref();
            all_groups(self.plan.groups).all(|group| process.and_then(|it| it.term(group)).unwrap_or_default() < second)
        })
    }

    /// Returns the leader, the term and the commit index of a group, as a host's node knows them.
    /// The leader is 0 if there is none.
    pub fn follows(&self, host: usize, group: GroupId) -> Option<(NodeId, u64, u64)> {
        self.nodes[host - 1].borrow().process.as_ref()?.follows(group)
    }

    /// Returns the id of a host's node.
    pub fn id_of(&self, host: usize) -> NodeId {
        self.nodes[host - 1].borrow().id()
    }
}
