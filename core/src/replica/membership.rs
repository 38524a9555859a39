//! How a leader changes its group's voters and learners until they match the cluster's members.

use std::collections::{BTreeMap, BTreeSet};

use drey_machine::entry::EntryBuilder;
use drey_types::disk_space::{DiskSpaceLevel, DiskSpaces};
use drey_types::mutation::{Mutation, is_on};
use drey_types::system::{Founder, Members, SystemWrite};
use drey_types::{LogIndex, NodeId, Term};

use crate::membership::reconcile::{Replication, Step, View};
use crate::output::{Event, Output};
use crate::replica::{Replica, Turn};

/// The time between two reports about the same members that have left the group.
const REPORT_EVERY_MS: u64 = 1_000;
/// A member that has run since its removal began may only be restarting. It counts as dead after this
/// time without a link.
const DEAD_AFTER_MS: u64 = 60_000;

/// A replica's knowledge of its group's configuration.
#[derive(Debug)]
pub(super) struct Membership {
    confirmation: Confirmation,
    /// When this leader last reported to the system group that members have left.
    reported_ms: Option<u64>,
    /// The members that must catch up before this leader removes a voter.
    pub(super) awaited: Vec<NodeId>,
    /// The leaving members that count as running, and when there last was a link to each.
    leaving_seen_ms: BTreeMap<NodeId, u64>,
}

/// Whether a majority has the current configuration on disk.
///
/// Until then, a crash may bring back the previous configuration: members that know only that one
/// elect a leader by its rules. So a removed voter may still be needed, and a new voter may not
/// count yet.
#[derive(Debug)]
struct Confirmation {
    /// The current voters are not confirmed.
    is_wanted: bool,
    /// The position of an entry that was proposed when the configuration was committed. Once that
    /// entry is committed, a majority has it on disk, together with everything before it.
    entry: Option<(Term, LogIndex)>,
    /// The voters that were confirmed last.
    voters: Vec<NodeId>,
}

impl Membership {
    /// Starts with the voters that were found on disk. They are not confirmed, because a restart
    /// forgets earlier confirmations, unless the group was founded with them.
    pub(super) fn recovered(voters: Vec<NodeId>, founders: &[Founder]) -> Membership {
        let is_founded = voters.iter().copied().eq(founders.iter().map(|founder| founder.id));
        let is_wanted = !is_founded && !voters.is_empty();
        Membership {
            confirmation: Confirmation { is_wanted, entry: None, voters },
            reported_ms: None,
            awaited: Vec::new(),
            leaving_seen_ms: BTreeMap::new(),
        }
    }

    /// Starts again with the configuration of an installed snapshot.
    pub(super) fn state_replaced(&mut self, voters: Vec<NodeId>, founders: &[Founder]) {
        self.confirmation = Membership::recovered(voters, founders).confirmation;
    }

    /// Notes the voters of a new configuration.
    pub(super) fn configuration_changed(&mut self, voters: &[NodeId]) {
        self.confirmation.is_wanted = voters != self.confirmation.voters;
        self.confirmation.entry = None;
    }
}

impl Replica {
    /// Notes which leaving members run. A follower does so too, because it may be the next leader.
    pub(crate) fn see_leaving(&mut self, members: &Members, turn: &Turn) {
        let now_ms = turn.now.mono_ms;
        self.membership.leaving_seen_ms.retain(|_, seen_ms| now_ms < *seen_ms + DEAD_AFTER_MS);
        let linked = members.iter().filter(|member| member.leaving.is_some() && turn.peers_up.contains(&member.id));
        self.membership.leaving_seen_ms.extend(linked.map(|member| (member.id, now_ms)));
    }

    /// Takes the next step towards the cluster's members, if this member leads and no other step is
    /// under way. Returns reports for the system group.
    pub(crate) fn reconcile(&mut self, members: &Members, turn: &mut Turn) -> Vec<SystemWrite> {
        self.membership.awaited.clear();
        if !self.raft.is_settled() || self.is_installing() {
            return Vec::new();
        }
        let configuration = self.raft.configuration();
        match self.next_step(members, LogIndex(0), turn) {
            Step::Nothing => {}
            Step::WaitFor(awaited) => self.membership.awaited = awaited,
            step if !self.is_step_confirmed(&step, members, turn) => {}
            Step::LeaveJoint => self.raft.leave_joint(),
            Step::HandOver => self.transfer_leadership(turn.peers_up, |peer| members.may_lead(peer)),
            Step::Change(changes) => self.raft.propose_change(&changes),
        }
        let is_due =
            self.membership.reported_ms.is_none_or(|reported_ms| turn.now.mono_ms >= reported_ms + REPORT_EVERY_MS);
        if configuration.is_joint() || !is_due {
            return Vec::new();
        }
        let is_leaving_group = |groups: &BTreeSet<_>| groups.contains(&self.group);
        let gone = members.iter().filter(|member| member.leaving.as_ref().is_some_and(is_leaving_group));
        let gone = gone.filter(|member| !configuration.has(member.id));
        let gone: Vec<_> = gone.map(|member| member.id).collect();
        if gone.is_empty() || !self.is_configuration_confirmed(turn) {
            return Vec::new();
        }
        let reports: Vec<_> = gone.into_iter().map(|member| SystemWrite::Left { member, group: self.group }).collect();
        self.membership.reported_ms = Some(turn.now.mono_ms);
        reports
    }

    /// Decides on the next step. A member that lacks the entry at `required` has not caught up.
    fn next_step(&self, members: &Members, required: LogIndex, turn: &Turn) -> Step {
        let replication = &|id| {
            if !turn.peers_up.contains(&id) {
                let may_be_restarting =
                    self.membership.leaving_seen_ms.contains_key(&id) && !is_on(Mutation::RestartingVoterLeaves);
                if may_be_restarting { Replication::Behind } else { Replication::Unreachable }
            } else if self.can_rely_on(id, turn.disk_spaces) && self.raft.matched_by(id) >= required {
                Replication::CaughtUp
            } else {
                Replication::Behind
            }
        };
        let configuration = &self.raft.configuration();
        let voters_max = turn.config.voters_max;
        let rank = |id| if id == self.node { Some(turn.leader_rank) } else { self.rank_of(id) };
        let ids = members.iter().map(|member| member.id);
        // A follower that has caught up reports its rank to a new leader with the next heartbeat.
        let is_joining = |id: &NodeId| rank(*id).map_or_else(|| self.raft.has_caught_up(*id), |rank| !rank.has_joined);
        let joining: &Vec<_> = &ids.filter(is_joining).collect();
        View { members, voters_max, group: self.group, configuration, leader: self.node, replication, joining }
            .next_step()
    }

    /// As a leader: returns whether a follower has the group's data, and takes new entries.
    pub(crate) fn can_rely_on(&self, id: NodeId, disk_spaces: &DiskSpaces) -> bool {
        self.raft.has_caught_up(id)
            && !self.health.is_stateless(id)
            && disk_spaces.of_peer(id) != DiskSpaceLevel::Exhausted
    }

    /// Returns whether a recent entry shows that a step is safe, and proposes one if there is none.
    ///
    /// Its commit shows that a majority has the current configuration. Majorities of two successive
    /// configurations overlap, but those that are two changes apart may not. The members that the
    /// step relies on must have the entry, too: in an idle group, a member whose disk hangs lacks
    /// nothing else.
    fn is_step_confirmed(&mut self, step: &Step, members: &Members, turn: &Turn) -> bool {
        self.membership.confirmation.entry.take_if(|(_, index)| *index <= self.raft.overdue_index());
        self.is_configuration_confirmed(turn)
            && self
                .membership
                .confirmation
                .entry
                .is_some_and(|(_, index)| self.next_step(members, index, turn) == *step)
    }

    /// Confirms each change of the configuration at once, so that a cluster soon tolerates as many
    /// failures as its size suggests.
    pub(super) fn confirm_configuration(&mut self, turn: &Turn) {
        let may_confirm = self.membership.confirmation.is_wanted && self.raft.is_settled() && !self.is_installing();
        if may_confirm && !self.raft.configuration().is_joint() && self.is_configuration_confirmed(turn) {
            self.membership.confirmation.is_wanted = false;
            self.membership.confirmation.voters = self.raft.configuration().steady_voters();
        }
    }

    /// Returns whether a majority has the configuration on disk. If this is not known, proposes an
    /// entry that will show it.
    fn is_configuration_confirmed(&mut self, turn: &Turn) -> bool {
        let term = self.raft.term();
        match self.membership.confirmation.entry {
            Some((proposed_in, index)) if proposed_in == term => self.raft.committed() >= index,
            _ => {
                let header = self.entry_header(turn);
                let proposed = header.map(|header| self.raft.propose(self.stamps.payload(header, EntryBuilder::new())));
                self.membership.confirmation.entry = proposed.and_then(Result::ok);
                false
            }
        }
    }

    /// Returns whether a majority may not have the current configuration on disk.
    pub(crate) fn has_unconfirmed_configuration(&self) -> bool {
        self.membership.confirmation.is_wanted
    }

    /// The members that vote now, and would still vote after any crash. Only a leader knows the
    /// difference.
    pub(super) fn confirmed_voters(&self) -> Vec<NodeId> {
        let confirmation = &self.membership.confirmation;
        let mut voters = self.raft.configuration().steady_voters();
        if confirmation.is_wanted && self.raft.is_leader() {
            voters.retain(|voter| confirmation.voters.contains(voter));
        }
        voters
    }

    pub(super) fn report_configuration(&self, turn: &mut Turn) {
        let (voters, learners) = (self.raft.voters(), self.raft.learners());
        turn.out.push(Output::Report(Event::MembershipChanged(self.group, voters, learners)));
    }
}
