//! Carries out the operator's membership changes: nodes that join, members that leave, and lost
//! disks.

use std::collections::BTreeSet;

use drey_core::operation::{Command, Operation};
use drey_core::system::{SystemWrite, Vote};
use drey_core::{GroupId, Incarnation, NodeId};

use super::{Power, World};
use crate::checkers::Violation;
use crate::clients::Task;
use crate::clients::operator::{
    Change, DiskLossOutcome, MEMBERS_WANTED_MIN, Membership, OperatorState, Replacement, address_of, hosts_of,
};
use crate::faults::Fault;
use crate::faults::schedule::Action;
use crate::node::CrashKind;
use crate::timeline::{Event, Topic};

/// After this time, all other members have noticed that a member is gone, even one that was
/// suspended meanwhile.
const NOTICED_MS: u64 = 6_500;
/// The deadline of requests that should be refused.
const REQUEST_DEADLINE_MS: u64 = 1_500;

impl World {
    /// Begins the operator's next change, or continues the current one.
    pub(super) fn operate(&mut self, now_ms: u64) {
        if !self.may_change_members() {
            return;
        }
        self.check_places();
        match self.operator.doing {
            OperatorState::Nothing(until_ms) => match self.removed_without_reply() {
                Some((host, id)) => {
                    // The refusal was for a later attempt.
                    self.clients.borrow_mut().removal_refused = false;
                    self.operator.doing = OperatorState::Leaving(host, id);
                }
                None if self.has_faults.get() && self.operator.early_loss.is_some() => self.lose_disk_early(now_ms),
                None if self.has_faults.get() && now_ms >= until_ms => self.begin_change(now_ms),
                None if self.has_faults.get() || self.is_settled() || self.clients.borrow().will_read_members() => {}
                None => self.clients.borrow_mut().add_task(Task::Members),
            },
            OperatorState::Joining(host, incarnation) => self.continue_join(now_ms, host, incarnation),
            OperatorState::Forsaking(id) => self.continue_abandonment(now_ms, id),
            OperatorState::Leaving(host, id) => self.continue_leave(now_ms, host, id),
            OperatorState::Checking(host, _) => self.continue_check(now_ms, host),
        }
    }

    /// Checks that no member was removed that had arrived, unless the operator asked for it.
    fn check_places(&mut self) {
        let (shared, clients) = (self.shared.borrow(), self.clients.borrow());
        let wrongly = &shared.timed_out_wrongly;
        let Some(members) = clients.members.as_ref().filter(|_| !wrongly.is_empty()) else { return };
        let is_removed = |id: &&NodeId| !members.stays(**id) && !self.operator.asked_to_leave.contains(id);
        let removed = wrongly.iter().find(is_removed).copied();
        drop((shared, clients));
        if let Some(id) = removed {
            let seen = format!("node {id} was removed as if it had never come");
            self.shared.borrow_mut().record_violation(Violation::new("a member that came keeps its place", seen));
        }
    }

    /// Returns a member that is being removed although the operator's last request was refused. An
    /// earlier request, whose reply was lost, has taken effect since.
    fn removed_without_reply(&self) -> Option<(usize, NodeId)> {
        let clients = self.clients.borrow();
        let members = clients.members.as_ref()?;
        let is_removed = |id| members.is_gone(id) || members.get(id).is_some_and(|member| member.leaving.is_some());
        self.nodes.iter().zip(1..).find_map(|(node, host)| {
            let id = node.borrow().member()?.id;
            is_removed(id).then_some((host, id))
        })
    }

    fn begin_change(&mut self, now_ms: u64) {
        let members = self.member_hosts();
        let spares: Vec<usize> = (1..=self.plan.hosts()).filter(|host| !members.contains(host)).collect();
        // Before that, some groups may have fewer voters than members, and could lose their quorum
        // with one disk.
        let settled = self.is_settled() && self.has_all_voters();
        let Some(change) = self.operator.begin(now_ms, &spares, &members, settled) else { return };
        self.shared.borrow_mut().trace.event(format_args!("operator: {change:?}"));
        let event = || Some(Event::new(None, Topic::Members, format!("operator: {change:?}")));
        self.shared.borrow_mut().trace.timeline_event(event);
        self.clients.borrow_mut().removal_refused = false;
        match change {
            Change::Join(host) => self.begin_join(host),
            Change::Leave(host) => {
                self.begin_leave(host);
                if let Some(length_ms) = self.operator.leaver_isolation_ms(self.plan.timing.election_ms()) {
                    self.isolate_leaving_member(host, now_ms + length_ms);
                }
            }
            Change::LoseDisk(host) => self.lose_disk(now_ms, host),
            Change::LoseBit(host) => {
                let number = self.operator.draw_number();
                self.damage_log(host, number);
            }
        }
    }

    /// Takes a disk in an outage of all nodes, as soon as a third member votes in all groups.
    fn lose_disk_early(&mut self, now_ms: u64) {
        self.operator.early_loss.take_if(|(_, until_ms)| now_ms >= *until_ms);
        let is_due = self.voters().len() >= MEMBERS_WANTED_MIN && self.has_all_voters() && self.is_settled();
        if let Some((host, _)) = self.operator.early_loss.take_if(|_| is_due) {
            self.clients.borrow_mut().removal_refused = false;
            self.lose_disk(now_ms, host);
            self.apply(Action::DieAll);
        }
    }

    /// Begins to add a node on a host that has none.
    pub fn begin_join(&mut self, host: usize) {
        let now_ms = self.now_ms();
        let incarnation = Incarnation(now_ms * 100 + host as u64);
        let never_votes = self.operator.never_votes() && self.can_spare_vote();
        if self.operator.is_reserved() {
            self.clients.borrow_mut().add_task(Task::System(place(host, incarnation, None, never_votes)));
        }
        self.clients.borrow_mut().add_task(join(host, incarnation, never_votes));
        self.operator.doing = OperatorState::Joining(host, incarnation);
    }

    /// Begins to remove a member.
    pub fn begin_leave(&mut self, host: usize) {
        let id = self.nodes[host - 1].borrow().id();
        self.request_removal(host, id);
    }

    /// Isolates a member that was just told to leave.
    fn isolate_leaving_member(&mut self, host: usize, until_ms: u64) {
        self.shared.borrow_mut().record_fault(host, Fault::LeaverCutOff, format_args!("until {until_ms} ms"));
        let paths = self.paths_of(host);
        self.apply(Action::Cut(paths.clone()));
        self.fault_schedule.schedule(until_ms, Action::Heal(paths));
    }

    /// Cuts the power of a node, and changes a bit of its log.
    pub fn damage_log(&mut self, host: usize, number: u64) {
        if self.power[host - 1] == Power::On {
            self.take_down(host, CrashKind::PowerCut);
        }
        let lost = self.nodes[host - 1].borrow_mut().flip_log_bit(number);
        self.check(host, lost);
    }

    /// Cuts the power of a node, and changes a bit near the end of what its log has of a group.
    pub fn damage_log_end(&mut self, host: usize, group: GroupId, number: u64) {
        if self.power[host - 1] == Power::On {
            self.take_down(host, CrashKind::PowerCut);
        }
        let lost = self.nodes[host - 1].borrow_mut().flip_last_log_bit(group, number);
        self.check(host, lost);
    }

    /// Changes a value in a node's store. Returns false if the group has no values there.
    pub fn corrupt_value(&mut self, host: usize, group: GroupId, number: u64) -> bool {
        let mut node = self.nodes[host - 1].borrow_mut();
        if !node.corrupt_value(group, number) {
            return false;
        }
        let mut shared = self.shared.borrow_mut();
        shared.corrupted.add(group, node.id());
        shared.record_fault(host, Fault::ValueChanged, format_args!("node {}, group {group}", node.id()));
        true
    }

    /// Returns whether all running nodes have applied the same entries of a group and have equal
    /// states.
    pub fn agrees(&self, group: GroupId) -> bool {
        let nodes = self.nodes.iter().map(|node| node.borrow());
        let states: BTreeSet<_> = nodes.filter_map(|node| Some(node.process.as_ref()?.state(group))).collect();
        states.len() == 1
    }

    /// Begins to watch a node that has lost a bit: it should not start.
    fn check(&mut self, host: usize, lost: bool) {
        if lost {
            let node = self.nodes[host - 1].borrow();
            self.shared.borrow_mut().record_fault(host, Fault::BitLost, format_args!("node {}", node.id()));
            self.operator.doing = OperatorState::Checking(host, node.id());
        }
    }

    fn request_removal(&mut self, host: usize, id: NodeId) {
        self.request_removal_at(0, host, id);
    }

    fn request_removal_at(&mut self, at_ms: u64, host: usize, id: NodeId) {
        self.operator.asked_to_leave.insert(id);
        self.clients.borrow_mut().removal_refused = false;
        self.clients.borrow_mut().add_task_at(at_ms, Task::System(SystemWrite::Leave { member: id }));
        self.operator.doing = OperatorState::Leaving(host, id);
    }

    /// Takes the disk of a member, and begins to remove it. The operator may make mistakes
    /// meanwhile.
    fn lose_disk(&mut self, now_ms: u64, host: usize) {
        let membership = self.nodes[host - 1].borrow().membership.clone();
        let Some(membership) = membership else { return };
        let id = membership.id;
        self.shared.borrow_mut().record_fault(host, Fault::DiskGone, format_args!("node {id}"));
        self.retire(host, Power::Spare);
        if self.has_faults.get() && self.operator.is_outage() {
            self.apply(Action::DieAll);
        }
        if membership.joined && self.operator.asks_again() {
            // The node asks under its old name and with an empty directory. It must wait until the
            // old member was removed.
            let write = place(host, membership.incarnation, Some(Incarnation(membership.incarnation.0 + 1)), false);
            let operation = Operation::Write(Command::system(write));
            self.clients.borrow_mut().add_task(Task::Stray(operation, REQUEST_DEADLINE_MS));
        }
        let (aftermath, other) = self.operator.aftermath(&self.member_hosts());
        match aftermath {
            // Only founders return this way. A node that joined would ask for a place.
            DiskLossOutcome::ComesBack
                if !membership.joined && membership.peers.len() > 1 && self.all_know(&membership) =>
            {
                self.shared.borrow_mut().record_fault(host, Fault::WipedCameBack, format_args!("node {id}"));
                self.nodes[host - 1].borrow_mut().restart_wiped(membership);
                self.power[host - 1] = Power::Off(now_ms + self.fault_schedule.down_ms());
                self.request_removal(host, id);
            }
            DiskLossOutcome::WrongOneFirst => {
                let other_id = self.nodes[other - 1].borrow().id();
                self.shared.borrow_mut().record_fault(
                    other,
                    Fault::WrongRemoval,
                    format_args!("node {other_id}, not {id}"),
                );
                self.operator.lost = Some((host, id));
                let others: Vec<usize> = self.member_hosts().into_iter().filter(|&host| host != other).collect();
                if let Some(second) = self.operator.draw_second_removal(&others) {
                    // Either could be removed, but not both.
                    let second = self.nodes[second - 1].borrow().id();
                    self.operator.asked_to_leave.insert(second);
                    let leave = Operation::Write(Command::system(SystemWrite::Leave { member: second }));
                    self.clients.borrow_mut().add_task_at(now_ms + NOTICED_MS, Task::Stray(leave, REQUEST_DEADLINE_MS));
                }
                self.request_removal_at(now_ms + NOTICED_MS, other, other_id);
            }
            DiskLossOutcome::Removed | DiskLossOutcome::ComesBack => self.request_removal(host, id),
        }
    }

    /// Returns whether all members have met this one. Before that, they cannot distinguish a
    /// founder that lost its disk from one that starts for the first time.
    fn all_know(&self, membership: &Membership) -> bool {
        self.nodes
            .iter()
            .map(|node| node.borrow())
            .filter(|node| node.member().is_some())
            .all(|node| node.knows(membership))
    }

    /// Checks whether a node with a changed bit has started, or has noticed the damage.
    fn continue_check(&mut self, now_ms: u64, host: usize) {
        let (is_up, is_damaged) = {
            let node = self.nodes[host - 1].borrow();
            (node.is_up(), node.is_damaged)
        };
        if is_damaged {
            self.lose_disk(now_ms, host);
        } else if is_up {
            self.nodes[host - 1].borrow_mut().has_bit_rot = false;
            self.operator.rest(now_ms);
        }
    }

    /// Ends the removal of a member, and begins the next one, if a member with a lost disk is
    /// waiting.
    fn finish_leave(&mut self, now_ms: u64) {
        match self.operator.lost.take() {
            Some((host, id)) => self.request_removal(host, id),
            None => self.operator.rest(now_ms),
        }
    }

    fn continue_join(&mut self, now_ms: u64, host: usize, incarnation: Incarnation) {
        let (members, refused) = {
            let clients = self.clients.borrow();
            (clients.members.clone(), clients.refused_incarnations.contains(&incarnation))
        };
        let joined = members.as_ref().and_then(|members| {
            let id = members.iter().find(|member| member.incarnation == Some(incarnation))?.id;
            Some(Membership {
                id,
                incarnation,
                joined: true,
                epoch: self.epoch,
                impostor: false,
                peers: hosts_of(members),
            })
        });
        let Some(membership) = joined else {
            if refused {
                // The place was lost before the reply arrived.
                self.operator.rest(now_ms);
            }
            return;
        };
        if self.has_faults.get() && self.operator.is_abandoned() {
            self.shared.borrow_mut().record_fault(host, Fault::NeverCame, format_args!("node {}", membership.id));
            self.operator.doing = OperatorState::Forsaking(membership.id);
            return;
        }
        self.shared.borrow_mut().record_fault(
            host,
            Fault::Joined,
            format_args!("node {} on host {host}", membership.id),
        );
        let others = self.member_hosts();
        self.operator.draw_early_loss(now_ms, &others);
        self.nodes[host - 1].borrow_mut().membership = Some(membership);
        self.power[host - 1] = Power::Off(now_ms);
        self.clients.borrow_mut().hosts = self.member_hosts();
        self.operator.rest(now_ms);
        if self.has_faults.get()
            && let Some(replacement) = self.operator.draw_replacement(&others)
        {
            self.replace(now_ms, host, replacement);
        }
    }

    fn replace(&mut self, now_ms: u64, new: usize, replacement: Replacement) {
        let Replacement { leaving, suspended_after_ms, suspended_for_ms, killed_after_ms } = replacement;
        self.fault_schedule.schedule(now_ms + suspended_after_ms, Action::Pause(new, suspended_for_ms));
        if let Some(after_ms) = killed_after_ms {
            self.fault_schedule.schedule(now_ms + after_ms, Action::Die(leaving, CrashKind::Kill));
        }
        self.begin_leave(leaving);
    }

    /// Waits until the others have removed a member that never arrived.
    fn continue_abandonment(&mut self, now_ms: u64, id: NodeId) {
        let (is_gone, will_read_members) = {
            let clients = self.clients.borrow();
            (clients.members.as_ref().is_some_and(|members| members.is_gone(id)), clients.will_read_members())
        };
        if is_gone {
            self.operator.rest(now_ms);
        } else if !will_read_members {
            self.clients.borrow_mut().add_task(Task::Members);
        }
    }

    fn continue_leave(&mut self, now_ms: u64, host: usize, id: NodeId) {
        let (is_gone, refused, will_read_members) = {
            let clients = self.clients.borrow();
            let is_gone = clients.members.as_ref().is_some_and(|members| members.is_gone(id));
            (is_gone, clients.removal_refused, clients.will_read_members())
        };
        let lost = self.nodes[host - 1].borrow().member().is_none();
        if is_gone {
            self.shared.borrow_mut().record_fault(host, Fault::Left, format_args!("node {id} of host {host}"));
            self.repeat_join(now_ms, host);
            self.retire(host, Power::Spare);
            self.finish_leave(now_ms);
        } else if refused && lost {
            // Other members are down. The removal is possible once they are back.
            self.clients.borrow_mut().removal_refused = false;
            self.clients.borrow_mut().add_task(Task::System(SystemWrite::Leave { member: id }));
        } else if refused || self.may_wait_for_lost_learner(id) {
            self.finish_leave(now_ms);
        } else if !will_read_members {
            self.clients.borrow_mut().add_task(Task::Members);
        }
    }

    /// A running voter stays until its successor has the data, and has said so. If that one has lost its
    /// disk, only its removal ends the wait.
    fn may_wait_for_lost_learner(&self, id: NodeId) -> bool {
        let clients = self.clients.borrow();
        let member = |id| clients.members.as_ref()?.get(id);
        let is_awaited = |lost| {
            self.nodes.iter().any(|node| node.borrow().process.as_ref().is_some_and(|it| it.removal_waits_for(lost)))
        };
        let lost = self.operator.lost.and_then(|(_, lost)| member(lost));
        member(id).is_some_and(|member| member.leaving.is_some())
            && lost.is_some_and(|lost| lost.vote == Vote::Waits || (!self.has_faults.get() && is_awaited(lost.id)))
    }

    /// Repeats the join request of a node that has left, as if it had been delayed in the network.
    fn repeat_join(&mut self, now_ms: u64, host: usize) {
        let joined_as = {
            let node = self.nodes[host - 1].borrow();
            node.member().filter(|membership| membership.joined).map(|membership| membership.incarnation)
        };
        if let Some(incarnation) = joined_as
            && let Some(late_ms) = self.operator.late_join_ms()
        {
            self.shared.borrow_mut().record_fault(host, Fault::JoinCameLate, format_args!("by {late_ms} ms"));
            self.clients.borrow_mut().add_task_at(now_ms + late_ms, join(host, incarnation, false));
        }
    }

    /// Ends a node's process and deletes everything that it had.
    pub(super) fn retire(&mut self, host: usize, power: Power) {
        if self.power[host - 1] == Power::On {
            self.take_down(host, CrashKind::PowerCut);
        }
        self.nodes[host - 1].borrow_mut().wipe();
        self.power[host - 1] = power;
        self.clients.borrow_mut().hosts = self.member_hosts();
    }
}

/// Returns the task that joins a node with this disk.
fn join(host: usize, incarnation: Incarnation, never_votes: bool) -> Task {
    Task::System(place(host, incarnation, Some(incarnation), never_votes))
}

/// Returns the request for the place of the node whose first disk had the incarnation `first`. It
/// is for the disk `incarnation`, or reserves the place.
fn place(host: usize, first: Incarnation, incarnation: Option<Incarnation>, never_votes: bool) -> SystemWrite {
    let name = format!("h{host}-{}", first.0);
    SystemWrite::Join { name, address: address_of(host), incarnation, never_votes }
}
