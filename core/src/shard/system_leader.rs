//! The tasks of the system group's leader: it checks changes of the cluster's members, and proposes
//! some on its own.

use std::collections::{BTreeMap, BTreeSet};

use drey_types::error::Error;
use drey_types::format::{FORMAT, FORMAT_OLDEST};
use drey_types::operation::cost::Cost;
use drey_types::operation::{Command, Write};
use drey_types::placement::SYSTEM_GROUP;
use drey_types::system::{SystemWrite, format_upgrade, preflight, votes};
use drey_types::{Incarnation, NodeId, Tick};

use crate::membership::pending_members;
use crate::membership::pending_members::PendingMembers;
use crate::output::{Event, Output};
use crate::replica::Replica;
use crate::replica::proposals::Waiter;
use crate::shard::Shard;

/// How long the system group's leader waits before it proposes the same change of the members
/// again.
const PROPOSE_AGAIN_MS: u64 = 2_000;

/// The memory of the system group's leader.
#[derive(Default)]
pub(super) struct SystemLeader {
    /// The new members that have not started yet.
    pending_members: PendingMembers,
    /// The founders that a new cluster does not wait for, each with the format of its last link.
    pub(super) absent_founders: BTreeMap<NodeId, Option<u16>>,
    /// When it last proposed to raise the cluster's format.
    raised_ms: Option<u64>,
    /// When it last proposed to give a member a vote, and after how many changes of the members.
    vote_given: Option<(u64, u64)>,
}

impl Shard {
    /// Names the founders that cannot have data of a version before format 6, such as those that this node has never
    /// met, before the first input. A new cluster raises its format without them.
    pub fn set_absent_founders(&mut self, founders: BTreeSet<NodeId>) {
        self.system_leader.absent_founders = founders.into_iter().map(|founder| (founder, None)).collect();
    }

    /// Removes a new member that has not started in time.
    pub(super) fn remove_absent_member(&mut self, now: Tick, out: &mut Vec<Output>) {
        let (Some(members), Some(replica)) = (&self.members, self.replicas.get(&SYSTEM_GROUP)) else { return };
        if !replica.raft.is_leader() {
            self.system_leader.pending_members = PendingMembers::default();
            return;
        }
        // The log may have a change that adds the member to a group.
        if !replica.raft.is_settled() {
            return;
        }
        let configuration = &replica.raft.configuration();
        let view = pending_members::View { members, configuration, peers_up: &self.peers_up, now_ms: now.mono_ms };
        if let Some(member) = self.system_leader.pending_members.give_up(&view, self.config.timing.join_timeout_ms)
            && let leave = Command::system(SystemWrite::Leave { member })
            && self.preflight(now, &leave).is_ok()
        {
            out.push(Output::Report(Event::JoinTimedOut(member)));
            // Only this leader may propose it: under the next one, the member may have started.
            self.write_as_system_leader(now, leave, out);
        }
    }

    /// Raises the cluster's format once all members can read a newer one.
    pub(super) fn raise_format(&mut self, now: Tick, out: &mut Vec<Output>) {
        let Some(members) = self.members.as_ref().filter(|members| !members.has_unconfirmed()) else { return };
        let leads = self.replicas.get(&SYSTEM_GROUP).is_some_and(|replica| replica.leads_since().is_some());
        let is_proposed = |raised_ms| now.mono_ms < raised_ms + PROPOSE_AGAIN_MS;
        if !leads || self.system_leader.raised_ms.is_some_and(is_proposed) {
            return;
        }
        let own = (self.config.node, self.config.format);
        if let Some(format) = format_upgrade::next(members, own, &self.formats, &self.system_leader.absent_founders) {
            self.system_leader.raised_ms = Some(now.mono_ms);
            out.push(Output::Report(Event::FormatRaised(format)));
            let raise = Command::system(SystemWrite::RaiseFormat { format, changes: members.changes() });
            self.write_as_system_leader(now, raise, out);
        }
    }

    /// Gives a read replica a vote if the cluster has fewer voters than it may have.
    pub(super) fn give_vote(&mut self, now: Tick, out: &mut Vec<Output>) {
        let (Some(members), Some(replica)) = (&self.members, self.replicas.get(&SYSTEM_GROUP)) else { return };
        if members.has_unconfirmed() || replica.leads_since().is_none() {
            return;
        }
        let has_caught_up = |id| self.peers_up.contains(&id) && replica.raft.has_caught_up(id);
        let Some(member) = votes::next(members, self.config.voters_max, has_caught_up) else { return };
        let changes = members.changes();
        let is_proposed = |&(for_changes, at_ms)| for_changes == changes && now.mono_ms < at_ms + PROPOSE_AGAIN_MS;
        if self.system_leader.vote_given.as_ref().is_some_and(is_proposed) {
            return;
        }
        self.system_leader.vote_given = Some((changes, now.mono_ms));
        self.write_as_system_leader(now, Command::system(SystemWrite::GiveVote { member, changes }), out);
    }

    /// Proposes a write that has no requester.
    fn write_as_system_leader(&mut self, now: Tick, command: Command, out: &mut Vec<Output>) {
        let cost = Cost::of(&command);
        self.with_replica(now, SYSTEM_GROUP, out, |replica, turn| replica.write(command, cost, Waiter::Nobody, turn));
    }

    /// Checks a write, as leader of its group, before it is proposed.
    pub(super) fn preflight(&mut self, now: Tick, command: &Command) -> Result<(), Error> {
        if self.writes_paused {
            return Err(Error::NotReady("it is joining another cluster".into()));
        }
        if !self.is_readable_by_all(command) || self.must_wait(command) {
            // A peer that has forwarded the write tries again.
            return Err(Error::NoLeader);
        }
        match &command.write {
            Write::System(SystemWrite::Leave { member }) => self.check_leave(*member),
            Write::System(SystemWrite::Join { name, address, incarnation, .. }) => {
                self.check_join(now, (name, address, *incarnation))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether all members can read this write, as far as this node knows. A peer cannot
    /// raise the format either: only the leader knows what all members read.
    pub(super) fn is_readable_by_all(&self, command: &Command) -> bool {
        let format = self.cluster_format();
        format >= FORMAT || command.format() <= format
    }

    /// Returns whether a member is known to run a version without this format. Otherwise, the
    /// cluster may have the format already, or get it at any moment.
    pub(super) fn is_format_held_back(&self, format: u16) -> bool {
        self.formats.values().chain([&self.config.format]).any(|supported| *supported < format)
    }

    /// Returns the format of the cluster, as far as this node knows.
    pub(super) fn cluster_format(&self) -> u16 {
        self.members.as_ref().map_or(FORMAT_OLDEST, |members| members.format())
    }

    /// Returns whether a removal must wait until the system group's leader has applied all entries
    /// of its log, also those of earlier leaders. One of them may remove another member, and the
    /// cluster may not be able to spare both.
    pub(super) fn must_wait(&self, command: &Command) -> bool {
        let has_unapplied = |replica: &Replica| replica.raft.is_leader() && !replica.has_applied_all();
        matches!(command.write, Write::System(SystemWrite::Leave { .. }))
            && self.replicas.get(&SYSTEM_GROUP).is_some_and(has_unapplied)
    }

    /// Refuses a new member while too many others have joined, but not started. Only the leader of
    /// the system group knows this.
    fn check_join(&mut self, now: Tick, joining: (&str, &str, Option<Incarnation>)) -> Result<(), Error> {
        match (&self.members, self.replicas.get(&SYSTEM_GROUP)) {
            (Some(members), Some(replica)) if replica.raft.is_leader() => {
                let configuration = &replica.raft.configuration();
                let view =
                    pending_members::View { members, configuration, peers_up: &self.peers_up, now_ms: now.mono_ms };
                self.system_leader.pending_members.accept(&view, joining)
            }
            _ => Ok(()),
        }
    }

    /// Refuses to remove a member that the cluster cannot spare. Only the leader of the system
    /// group knows this.
    fn check_leave(&self, member: NodeId) -> Result<(), Error> {
        match (self.known_members.own(), self.replicas.get(&SYSTEM_GROUP)) {
            (Some(members), Some(replica)) if replica.raft.is_leader() => {
                let voters = replica.raft.configuration().voters();
                // The link to a frozen member stays up.
                let mut reachable = self.peers_up.clone();
                reachable.retain(|&peer| replica.reachability.is_heard_lately(peer, &self.config.timing));
                preflight::check(members, &voters, member, self.config.node, &reachable)
            }
            _ => Ok(()),
        }
    }
}
