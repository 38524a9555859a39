//! How a replica whose state is wrong or lost copies its leader's state. It keeps its log and its
//! votes.
//!
//! A member that receives a snapshot accepts no entries. So if several members of a group have lost
//! their state, they first ask the leader for permission. The leader lets them start one after the
//! other, so that the rest still is a majority.

use std::collections::BTreeMap;

use drey_types::error::Error;
use drey_types::format::FORMAT_WITH_LOST_STATES;
use drey_types::mutation::{Mutation, is_on};
use drey_types::{LogIndex, NodeId, Term};

use crate::output::{Event, Output};
use crate::replica::{Replica, Turn};
use crate::wire::envelope::Body;

/// How long a member waits for permission, at most. Other snapshots may be on their way.
const WAITS_MS_MAX: u64 = 10 * 60_000;

/// How long a member without a state leads before it lets the next one try. Terms are seconds, and
/// must not run ahead of the time if no member has a state.
const LEADS_MS_MIN: u64 = 1_000;

/// The index in a report about a state that is lost. No scrub has it.
const NO_STATE: LogIndex = LogIndex(0);

/// Whether a replica's state is right, and its progress in replacing a wrong one.
#[derive(Default)]
pub(in crate::replica) struct StateHealth {
    /// The state differs from that of a majority, or is lost. It must not be read before it is
    /// replaced.
    is_wrong: bool,
    /// A replica without a state has been waiting since then for permission to copy one.
    waits_since_ms: Option<u64>,
    /// The last term in which this replica reported on its state. Only that term's leader may call
    /// the state wrong. Its verdict holds for the whole term, even after a moment without a leader.
    reported_term: Option<Term>,
    /// As a leader: the members that have lost their state.
    stateless: BTreeMap<NodeId, StatelessMember>,
}

/// A leader's record of a member that has lost its state.
struct StatelessMember {
    may_copy: bool,
    /// When it last asked for permission, or needed a snapshot.
    seen_ms: u64,
}

impl StateHealth {
    /// The health of a replica that has lost its state.
    pub(crate) fn lost(now_ms: u64) -> StateHealth {
        StateHealth { is_wrong: true, waits_since_ms: Some(now_ms), ..StateHealth::default() }
    }

    pub(crate) fn is_wrong(&self) -> bool {
        self.is_wrong
    }

    /// Notes a report to the leader of this term.
    pub(crate) fn reported(&mut self, term: Term) {
        self.reported_term = Some(term);
    }

    /// As a leader: returns whether a member has reported that it has no state.
    pub(crate) fn is_stateless(&self, member: NodeId) -> bool {
        self.stateless.contains_key(&member)
    }

    /// Notes that a snapshot has replaced the state.
    pub(crate) fn state_replaced(&mut self) {
        (self.reported_term, self.is_wrong, self.waits_since_ms) = (None, false, None);
    }
}

impl Replica {
    /// Requests the leader's state if this replica's own is wrong or lost. Called once per tick.
    pub(crate) fn heal(&mut self, turn: &mut Turn) {
        self.forget_healed_members(turn);
        if !self.health.is_wrong || self.is_installing() {
            return;
        }
        if self.raft.is_leader() {
            let led_ms = self.led_since_ms().map_or(0, |since_ms| turn.now.mono_ms - since_ms);
            if led_ms >= LEADS_MS_MIN && !self.raft.is_handing_over() && !is_on(Mutation::LostStateLeads) {
                // Raft abandons a transfer after an election timeout.
                let attempt = (led_ms - LEADS_MS_MIN) / turn.config.timing.election_ms();
                self.transfer_leadership_in_turn(|peer| turn.peers_up.contains(&peer), attempt);
            }
        } else if self.may_request_state(turn) {
            // Raft ignores this until it has an entry of its leader, and while it waits for a
            // snapshot.
            self.raft.request_snapshot();
        }
    }

    /// Returns whether this replica may request the state now. If it has lost its own, it first
    /// asks the leader for permission.
    fn may_request_state(&mut self, turn: &mut Turn) -> bool {
        let Some(waits_since_ms) = self.health.waits_since_ms else { return true };
        let Some(leader) = self.raft.leader() else { return false };
        let understands = turn.formats.get(&leader).is_none_or(|format| *format >= FORMAT_WITH_LOST_STATES);
        if !understands || turn.now.mono_ms >= waits_since_ms + WAITS_MS_MAX {
            self.health.waits_since_ms = None;
            return true;
        }
        let term = self.raft.term();
        self.health.reported(term);
        self.send(leader, Body::Scrubbed { index: NO_STATE, term, hash: 0 }, turn);
        false
    }

    /// As a leader: takes another replica's report about its state: the hash of a part, or that the
    /// state is lost.
    pub(crate) fn receive_state_report(
        &mut self,
        from: NodeId,
        index: LogIndex,
        term: Term,
        hash: u64,
        turn: &mut Turn,
    ) {
        if term != self.raft.term() || !self.raft.is_leader() {
            return;
        }
        if index != NO_STATE {
            return self.scrub.answered(from, index, hash);
        }
        let may_copy = !self.health.is_wrong && self.can_do_without(from);
        self.health.stateless.insert(from, StatelessMember { may_copy, seen_ms: turn.now.mono_ms });
        if may_copy {
            self.send(from, Body::Differs { term }, turn);
        }
    }

    /// Forgets the members that have neither asked for permission nor needed a snapshot for an
    /// election timeout. Both have short pauses, for example when a transfer begins again.
    fn forget_healed_members(&mut self, turn: &Turn) {
        self.health.stateless.retain(|&member, known| {
            if self.snapshots.sending.is_needed_by(member) {
                known.seen_ms = turn.now.mono_ms;
            }
            turn.now.mono_ms < known.seen_ms + turn.config.timing.election_ms()
        });
    }

    /// Returns whether this member may receive a snapshot now: no other voter does, or the rest
    /// still is a majority.
    fn can_do_without(&self, member: NodeId) -> bool {
        let is_away = |voter: &NodeId| {
            let may_copy = self.health.stateless.get(voter).is_some_and(|known| known.may_copy);
            may_copy || self.snapshots.sending.is_needed_by(*voter)
        };
        let others = self.raft.voters().into_iter().filter(|voter| *voter != member);
        let (away, rest): (Vec<NodeId>, Vec<NodeId>) = others.partition(is_away);
        away.is_empty() || self.raft.is_quorum(&rest)
    }

    /// The leader answers a report: a majority has another state, or this replica may replace its
    /// lost state.
    pub(crate) fn told_that_state_differs(&mut self, from: NodeId, term: Term, turn: &mut Turn) {
        if self.may_be_led_by(from, term) && self.health.reported_term == Some(term) {
            self.mark_state_wrong(turn);
        }
    }

    /// Notes that this replica's state is wrong, or that it may replace its lost state.
    pub(in crate::replica) fn mark_state_wrong(&mut self, turn: &mut Turn) {
        self.health.waits_since_ms = None;
        if !std::mem::replace(&mut self.health.is_wrong, true) {
            turn.out.push(Output::Report(Event::FullResync(self.group)));
        }
    }

    /// The error for reads if this replica's state must not be read.
    pub(in crate::replica) fn refuses_reads(&self) -> Option<Error> {
        let why = || {
            format!("group {}: node {} is copying its data from the leader: ask another node", self.group, self.node)
        };
        (self.health.is_wrong || self.raft.is_diverged()).then(|| Error::NotReady(why()))
    }
}
