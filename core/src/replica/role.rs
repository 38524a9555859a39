//! A replica's role, leader or follower, and what a change of it starts and ends.

use drey_types::{NodeId, Term};

use crate::output::{Event, Output};
use crate::replica::{Replica, Turn};

/// The role as of the last turn. Raft may have changed it since.
#[derive(Default)]
pub(super) struct Role {
    leadership: Option<Leadership>,
    /// As a follower: the term and its leader, if that is known.
    followed: Option<(Term, Option<NodeId>)>,
    last_leader: Option<NodeId>,
    leader_changes: u64,
    /// As a leader: the last term in which it told a transferee to campaign.
    handed_over: Option<Term>,
}

#[derive(Clone, Copy)]
struct Leadership {
    term: Term,
    since_ms: u64,
}

impl Role {
    /// Notes that this leader has told a transferee to campaign.
    pub(super) fn hand_over(&mut self, term: Term) {
        self.handed_over = Some(term);
    }

    /// Counts a change of the group's leader.
    fn see_leader(&mut self, leader: NodeId) {
        if self.last_leader != Some(leader) {
            self.leader_changes += u64::from(self.last_leader.is_some());
            self.last_leader = Some(leader);
        }
    }
}

impl Replica {
    /// Compares Raft's role with that of the last turn, and reports a change.
    pub(super) fn notice_role(&mut self, turn: &mut Turn) {
        self.notice_leadership(turn);
        if let Some(leader) = self.raft.leader() {
            self.role.see_leader(leader);
        }
        self.notice_followed_leader(turn);
    }

    /// Returns whether this replica leads, and has its vote on disk. A voter that needs no other vote wins before that.
    /// After a crash, it could win the same term again.
    pub(super) fn leads_durably(&self) -> bool {
        self.raft.is_leader() && self.log.durable_term() == self.raft.term()
    }

    fn notice_leadership(&mut self, turn: &mut Turn) {
        let led_term = self.leads_durably().then(|| self.raft.term());
        let last_led_term = self.role.leadership.map(|leadership| leadership.term);
        // A leader's new entries can take the places of those that wait.
        self.proposals.end_hand_over(if self.raft.is_leader() { u64::MAX } else { turn.now.mono_ms }, turn.answers);
        if last_led_term == led_term {
            return;
        }
        self.window = Default::default();
        self.succession.ranks.clear();
        if last_led_term.is_some() {
            // With a stalled log, it would not learn the outcome in time.
            let is_succeeded =
                self.role.handed_over == last_led_term && !self.raft.is_leader() && !turn.is_log_stalled();
            // The successor needs two syncs, which can take more than an election timeout on busy disks.
            let wait_ms = turn.config.timing.leader_wait_ms.max(turn.config.timing.election_ms());
            let until_ms = is_succeeded.then(|| turn.now.mono_ms + wait_ms);
            self.proposals.lose_leadership(until_ms, turn.answers);
            self.clock.stand_down();
            self.scrub.stand_down();
            self.suspend_copies(turn);
        }
        if let Some(term) = led_term {
            turn.out.push(Output::Report(Event::BecameLeader(self.group, term)));
            self.lead_clock(term, turn.now);
            self.settle_clock(turn);
        }
        self.role.leadership = led_term.map(|term| Leadership { term, since_ms: turn.now.mono_ms });
    }

    fn notice_followed_leader(&mut self, turn: &mut Turn) {
        let followed = (!self.raft.is_leader()).then(|| (self.raft.term(), self.raft.leader()));
        if self.role.followed == followed {
            return;
        }
        if let Some((term, leader)) = followed {
            turn.out.push(Output::Report(Event::BecameFollower(self.group, term, leader)));
        }
        let term = |followed: Option<(Term, _)>| followed.map(|(term, _)| term);
        if term(self.role.followed) != term(followed) {
            // Within a term, a follower can lose contact with its leader and hear from it again.
            // It still owes that leader the hash that it was asked for.
            self.scrub.stand_down();
        }
        self.role.followed = followed;
    }

    /// The time since which this replica leads, as of its last turn.
    pub(crate) fn led_since_ms(&self) -> Option<u64> {
        self.role.leadership.map(|leadership| leadership.since_ms)
    }

    /// The time since which this replica leads. `None` if it leads only until another member can,
    /// because its state is wrong.
    pub(crate) fn leads_since(&self) -> Option<u64> {
        let leadership = self.role.leadership.filter(|leadership| leadership.term == self.raft.term())?;
        (self.raft.is_leader() && !self.health.is_wrong()).then_some(leadership.since_ms)
    }

    /// Returns whether this replica leads other members.
    pub(crate) fn leads_others(&self) -> bool {
        self.raft.is_leader() && self.raft.voters().len() > 1
    }

    /// Returns whether the other members need this replica: it leads them, owes them replies, or
    /// has no successor yet, so that they may still send it writes.
    pub(crate) fn is_needed(&self) -> bool {
        let awaits_successor = self.role.handed_over.is_some_and(|term| self.raft.last_term() <= term);
        self.leads_others() || !self.proposals.is_idle() || awaits_successor
    }

    /// How often the group's leader has changed since the start.
    pub(crate) fn leader_changes(&self) -> u64 {
        self.role.leader_changes
    }
}
