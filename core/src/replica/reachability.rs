//! Whether a replica can reach its group's leader and a majority, and whom it asks otherwise.
//!
//! A node that is cut off notices only that it hears nothing. Without this module, it would keep
//! each request until its deadline, although another node could answer at once.
//!
//! A single connection may be cut, too. If it is the one to the leader, the other members still
//! reach the leader, and one of them relays requests. A relay also helps when this replica still
//! hears a leader that has lost its majority: the others may have elected a new one.
//!
//! A message counts as a sign of life only if this node has a link to its sender. A link is closed when its frames are
//! not acknowledged, so the two together are a round trip.

use std::collections::{BTreeMap, BTreeSet};

use drey_types::NodeId;
use drey_types::mutation::{Mutation, is_on};

use crate::config::Timing;
use crate::replica::gaps::Gaps;
use crate::replica::{Replica, Turn};
use crate::wire::envelope::Body;

/// How many heartbeats of a leader may be missing before it gets no more requests.
const HEARTBEATS_MISSED: u64 = 3;

/// How long a leader that has refused a request gets no more requests.
const REFUSAL_TICKS: u64 = 3;
/// After so many election timeouts without a leader, an election is no longer the explanation.
const ELECTION_TIMEOUTS_MAX: u64 = 4;

/// The latest signs of life from the other members of a group.
///
/// Time is counted in Raft's ticks, so that a process that was paused for a minute does not take
/// the pause for silence.
#[derive(Debug, Default)]
pub(crate) struct Reachability {
    ticks: u64,
    /// The tick of the last message from each member.
    heard: BTreeMap<NodeId, u64>,
    /// The tick of the last sign of a leader with a majority.
    led: u64,
    /// That sign is so recent that the leader is taken to be in reach.
    is_led: bool,
    /// This replica leads, and hears no majority.
    leads_alone: bool,
    /// The last leader that refused a request, and the tick.
    refused: Option<(NodeId, u64)>,
    /// A majority may have a leader that this replica does not reach.
    needs_relay: bool,
    /// The last relay that reached no leader, and the tick of its answer.
    failed_relay: Option<(NodeId, u64)>,
    /// Neither a leader nor a quorum was heard for an election timeout.
    is_cut_off: bool,
    /// There is neither a leader nor a relay for requests.
    is_lost: bool,
    pub(super) gaps: Gaps,
}

/// The state of Raft at a tick.
struct RaftView<'a> {
    own: NodeId,
    leader: Option<NodeId>,
    voters: &'a [NodeId],
    is_quorum: &'a dyn Fn(&[NodeId]) -> bool,
}

impl Reachability {
    /// Notes that a member has sent something.
    fn heard(&mut self, from: NodeId) {
        self.heard.insert(from, self.ticks);
    }

    fn tick(&mut self, view: &RaftView, timing: &Timing) {
        self.ticks += 1;
        let is_led = |silent_ticks: &u64| match view.leader {
            Some(leader) if leader == view.own => self.hears_quorum(view, *silent_ticks),
            // A leader without a majority would refuse the next request, too.
            Some(leader) => self.is_heard(leader, *silent_ticks) && !self.has_refused(leader, 2 * REFUSAL_TICKS),
            None => false,
        };
        let silent_ticks = (0..=silent_ticks_max(timing)).find(is_led);
        self.is_led = silent_ticks.is_some();
        self.led = silent_ticks.map_or(self.led, |silent_ticks| self.ticks - silent_ticks);
        self.leads_alone = !self.is_led && view.leader == Some(view.own);

        let silent_ticks = self.ticks - self.led;
        self.gaps.tick(view.leader, silent_ticks, timing);
        let election_ticks = timing.election_ticks as u64;
        let hears_quorum = self.hears_quorum(view, election_ticks);
        self.is_cut_off = !hears_quorum && silent_ticks >= election_ticks;
        // Most elections are over by then, so the others probably have a leader.
        let is_bypassed = hears_quorum && silent_ticks >= election_ticks * 3 / 2 && self.led > 0;
        let is_refused = self.refused.is_some_and(|(_, at)| self.ticks - at <= election_ticks);
        self.needs_relay = is_bypassed || is_refused;
        let is_leaderless = silent_ticks * timing.tick_ms >= timing.leader_wait_ms;
        self.is_lost = self.is_cut_off || (is_leaderless && !self.needs_relay);
    }

    fn hears_quorum(&self, view: &RaftView, within_ticks: u64) -> bool {
        let is_heard = |voter: &NodeId| *voter == view.own || self.is_heard(*voter, within_ticks);
        let heard: Vec<NodeId> = view.voters.iter().copied().filter(is_heard).collect();
        (view.is_quorum)(&heard)
    }

    fn is_heard(&self, member: NodeId, within_ticks: u64) -> bool {
        self.heard.get(&member).is_some_and(|at| self.ticks - at <= within_ticks)
    }

    /// Returns whether a leader takes requests: it does not refuse them, and not too many of its
    /// heartbeats are missing.
    fn takes_requests(&self, leader: NodeId, timing: &Timing) -> bool {
        self.is_heard(leader, silent_ticks_max(timing)) && !self.has_refused(leader, REFUSAL_TICKS)
    }

    /// Returns whether this replica leads without a majority. Its proposals might be lost.
    pub(crate) fn leads_alone(&self) -> bool {
        self.leads_alone
    }

    /// Returns whether requests should go to another node, because this one has been without a
    /// leader for too long.
    pub(crate) fn is_lost(&self) -> bool {
        self.is_lost
    }

    pub(super) fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }

    /// Returns whether this replica has a leader with a quorum, or reaches a quorum that may be electing one.
    pub(super) fn is_in_touch(&self, timing: &Timing) -> bool {
        let elections_ms = timing.leader_wait_ms.max(ELECTION_TIMEOUTS_MAX * timing.election_ms());
        !self.is_cut_off && self.silent_ms(timing) < elections_ms
    }

    /// Returns the time since the last sign of a leader with a quorum, or 0 if one is in reach.
    pub(super) fn silent_ms(&self, timing: &Timing) -> u64 {
        if self.is_led { 0 } else { (self.ticks - self.led) * timing.tick_ms }
    }

    /// Returns whether a member has been silent for so long that it would get no requests as a leader.
    pub(crate) fn is_silent(&self, member: NodeId, timing: &Timing) -> bool {
        !self.is_heard(member, silent_ticks_max(timing))
    }

    /// Notes that a leader refused a request: it has lost its majority, or transfers its
    /// leadership.
    pub(crate) fn refused(&mut self, leader: NodeId) {
        self.refused = Some((leader, self.ticks));
    }

    fn has_refused(&self, leader: NodeId, within_ticks: u64) -> bool {
        self.refused.is_some_and(|(by, at)| by == leader && self.ticks - at <= within_ticks)
    }

    /// Returns a member that may reach a leader that this replica does not reach.
    pub(crate) fn relay(&self, timing: &Timing) -> Option<NodeId> {
        // At most one relay per tick: two members without a leader would ask each other all the
        // time.
        if !self.needs_relay || self.failed_relay.is_some_and(|(_, at)| at == self.ticks) {
            return None;
        }
        let is_relay =
            |member: &NodeId| self.is_heard_lately(*member, timing) && !self.has_refused(*member, REFUSAL_TICKS);
        let relays = || self.heard.keys().copied().filter(is_relay);
        let next = self.failed_relay.and_then(|(failed, _)| relays().find(|relay| *relay > failed));
        next.or_else(|| relays().next())
    }

    /// Notes that a relay reaches no leader. The next tick chooses another one.
    pub(crate) fn relay_failed(&mut self, relay: NodeId) {
        self.failed_relay = Some((relay, self.ticks));
    }

    fn is_probe_due(&self, timing: &Timing) -> bool {
        let is_silent = !self.is_led && (self.ticks - self.led).is_multiple_of(timing.election_ticks as u64 / 2);
        is_silent || self.refused.is_some_and(|(_, at)| self.ticks == at + 1)
    }

    /// Returns whether this replica has been without a leader for so long that it has probed the
    /// others, and those in reach have answered.
    pub(crate) fn has_probed(&self, timing: &Timing) -> bool {
        self.ticks - self.led >= timing.election_ticks as u64
    }

    /// Returns whether a member was heard within an election timeout.
    pub(crate) fn is_heard_lately(&self, member: NodeId, timing: &Timing) -> bool {
        self.is_heard(member, timing.election_ticks as u64)
    }
}

/// The longest silence of a leader that is in reach, in ticks.
fn silent_ticks_max(timing: &Timing) -> u64 {
    HEARTBEATS_MISSED * timing.heartbeat_ticks as u64
}

impl Replica {
    /// Updates what this replica can reach. Called once per tick, even while Raft's time stands still.
    pub(crate) fn update_reachability(&mut self, timing: &Timing) {
        let raft = &self.raft;
        let view = RaftView {
            own: self.node,
            leader: raft.leader(),
            voters: &raft.voters(),
            is_quorum: &|members| raft.is_quorum(members),
        };
        self.reachability.tick(&view, timing);
        // A late tick and the next one can both pass before the replies to the first one's heartbeats arrive.
        if self.reachability.leads_alone() && self.reachability.is_lost() {
            // Raft would notice it up to an election timeout later. Callers would wait as long.
            self.raft.step_down();
        }
    }

    /// Notes a message from a peer. `is_linked` says whether this node can send to that peer.
    pub(crate) fn hear(&mut self, from: NodeId, is_linked: bool) {
        if is_linked || is_on(Mutation::HeardLeaderIsInReach) {
            self.reachability.heard(from);
        }
    }

    /// Returns the leader, unless this replica is cut off. Raft itself never lets a read replica forget its leader.
    pub(crate) fn known_leader(&self) -> Option<NodeId> {
        let is_in_reach = |leader| !self.reachability.is_cut_off || self.reachability.is_heard(leader, 0);
        self.raft.leader().filter(|leader| *leader == self.node || is_in_reach(*leader))
    }

    /// Asks the other voters for a sign of life while no leader is in reach: followers hear nothing
    /// from each other. A question about the clock serves as the probe, because every member of any
    /// version answers it, with or without a leader.
    pub(crate) fn probe(&self, turn: &mut Turn) {
        if self.raft.leader() == Some(self.node) || !self.reachability.is_probe_due(&turn.config.timing) {
            return;
        }
        let round = self.raft.term();
        for peer in self.raft.voters().into_iter().filter(|&peer| peer != self.node) {
            self.send(peer, Body::ClockRequest { round }, turn);
        }
    }

    /// Returns the peer that gets requests for the leader: the leader itself if it is in reach.
    /// Otherwise, if `may_relay`, another member that may reach it.
    pub(crate) fn route_to_leader(
        &self,
        linked: &BTreeSet<NodeId>,
        timing: &Timing,
        may_relay: bool,
    ) -> Option<NodeId> {
        let reachability = &self.reachability;
        let takes_requests = |leader: &NodeId| linked.contains(leader) && reachability.takes_requests(*leader, timing);
        let relay = || reachability.relay(timing).filter(|relay| may_relay && linked.contains(relay));
        self.raft.leader().filter(takes_requests).or_else(relay)
    }
}
