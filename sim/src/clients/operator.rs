//! The operator of the cluster. It starts nodes that join, removes members, and sometimes loses a
//! disk. It makes one change at a time, and sends its requests through ordinary clients.

use std::collections::BTreeSet;
use std::sync::Arc;

use drey_core::system::{Member, Members};
use drey_core::{Incarnation, NodeId};

use crate::plan::Plan;
use crate::rng::Rng;

/// The operator adds no members beyond this number.
const MEMBERS_WANTED_MAX: usize = 5;
/// The operator removes no members below this number.
pub const MEMBERS_WANTED_MIN: usize = 3;

/// The shortest pause between two changes, unless the plan has changes more often.
const PAUSE_MS_MIN: u64 = 200;
/// How long after a node has left its join request may arrive again.
const LATE_JOIN_MS_MAX: u64 = 1000;

/// How long the loss of a disk waits for a third member to get its vote.
const PROMOTION_MS_MAX: u64 = 4_000;

/// The membership of the node on a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// Its id.
    pub id: NodeId,
    /// The incarnation of its disk.
    pub incarnation: Incarnation,
    /// Whether it joined. Otherwise it is a founder.
    pub joined: bool,
    /// The epoch of the cluster that it belongs to.
    pub epoch: u64,
    /// It has lost its disk, and was started as if it had never had one. The others must reject it.
    pub impostor: bool,
    /// The members and their hosts at its first start.
    pub peers: Vec<(NodeId, usize)>,
}

/// The operator's current change. Reports of failures contain the `Debug` output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorState {
    /// None, until this time.
    Nothing(u64),
    /// The node on this host asks for a place with this incarnation.
    Joining(usize, Incarnation),
    /// The node on this host is to be removed.
    Leaving(usize, NodeId),
    /// This member got a place but is never started. The others must remove it by themselves.
    Forsaking(NodeId),
    /// The node on this host starts from a log in which a bit has changed.
    Checking(usize, NodeId),
}

/// A change that begins. The trace hashes the `Debug` output, so the variants must keep their
/// names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// A new node joins on this host.
    Join(usize),
    /// The member on this host is removed.
    Leave(usize),
    /// The member on this host loses its disk, and is removed.
    LoseDisk(usize),
    /// The member on this host loses power and one synced bit.
    LoseBit(usize),
}

/// What else happens when a disk is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskLossOutcome {
    /// Nothing: the member is removed.
    Removed,
    /// Its node restarts with an empty disk under its old id.
    ComesBack,
    /// The operator first tries to remove another member by mistake.
    WrongOneFirst,
}

/// A member leaves as soon as a new one has joined. The new one is suspended for a while, and the leaving one may be
/// killed meanwhile.
pub(crate) struct Replacement {
    /// The host of the leaving member.
    pub leaving: usize,
    pub suspended_after_ms: u64,
    pub suspended_for_ms: u64,
    pub killed_after_ms: Option<u64>,
}

/// The operator.
pub struct Operator {
    rng: Rng,
    /// The current change.
    pub doing: OperatorState,
    /// A member that has lost its disk and is to be removed next.
    pub lost: Option<(usize, NodeId)>,
    /// All members whose removal was ever requested.
    pub asked_to_leave: BTreeSet<NodeId>,
    /// The host of a disk that is lost as soon as a third member votes, and until when that waits.
    pub early_loss: Option<(usize, u64)>,
    early_losses_rng: Rng,
    /// Decides which new nodes are never started.
    arrivals_rng: Rng,
    /// Decides on additional requests for places and removals.
    mistakes_rng: Rng,
    replacements_rng: Rng,
    /// Draws the new members that never vote, if there are any.
    replicas_rng: Option<Rng>,
    every_ms: u64,
    disks_are_lost: bool,
    bits_are_lost: bool,
    leaving_members_isolated: u32,
}

impl Operator {
    /// Creates the operator of a plan.
    pub fn new(plan: &Plan) -> Operator {
        let mut rng = Rng::stream(plan.seed, "operator", 0);
        let Plan { change_every_ms, disks_are_lost, bits_are_lost, targeted_faults, .. } = *plan;
        let doing = OperatorState::Nothing(plan.changes_begin_ms + rng.between(0, 2 * change_every_ms));
        Operator {
            rng,
            doing,
            lost: None,
            asked_to_leave: BTreeSet::new(),
            early_loss: None,
            early_losses_rng: Rng::stream(plan.seed, "early losses", 0),
            arrivals_rng: Rng::stream(plan.seed, "places", 0),
            mistakes_rng: Rng::stream(plan.seed, "places", 2),
            replacements_rng: Rng::stream(plan.seed, "replacements", 0),
            replicas_rng: plan.read_replicas.then(|| Rng::stream(plan.seed, "replicas", 1)),
            every_ms: change_every_ms,
            disks_are_lost,
            bits_are_lost,
            leaving_members_isolated: targeted_faults.leavers,
        }
    }

    /// Returns the next change, if it is time for one. `settled`: all groups have all members as
    /// voters, so that one of three may be lost.
    pub fn begin(&mut self, now_ms: u64, spares: &[usize], members: &[usize], settled: bool) -> Option<Change> {
        let due = matches!(self.doing, OperatorState::Nothing(until_ms) if now_ms >= until_ms);
        if !due {
            return None;
        }
        self.rest(now_ms);
        let mut changes = Vec::new();
        if members.len() < MEMBERS_WANTED_MAX {
            changes.extend(spares.iter().map(|&host| Change::Join(host)));
        }
        if members.len() > MEMBERS_WANTED_MIN {
            changes.extend(members.iter().map(|&host| Change::Leave(host)));
        }
        if members.len() >= MEMBERS_WANTED_MIN && settled {
            let (disks, bits) = (self.disks_are_lost, self.bits_are_lost);
            changes.extend(members.iter().filter(|_| disks).map(|&host| Change::LoseDisk(host)));
            changes.extend(members.iter().filter(|_| bits).map(|&host| Change::LoseBit(host)));
        }
        if changes.is_empty() { None } else { Some(*self.rng.pick(&changes)) }
    }

    /// Draws what else happens after a disk was lost, and which of the other members it may hit.
    pub fn aftermath(&mut self, others: &[usize]) -> (DiskLossOutcome, usize) {
        let aftermaths = [DiskLossOutcome::Removed, DiskLossOutcome::ComesBack, DiskLossOutcome::WrongOneFirst];
        (*self.rng.pick(&aftermaths), *self.rng.pick(others))
    }

    /// Draws how long a member that is to leave is isolated, if it is.
    pub fn leaver_isolation_ms(&mut self, election_ms: u64) -> Option<u64> {
        let cut_off = self.rng.chance(self.leaving_members_isolated);
        cut_off.then(|| self.rng.between(election_ms / 8, 2 * election_ms))
    }

    /// Draws how long after a node has left its join request arrives again, if it does.
    pub fn late_join_ms(&mut self) -> Option<u64> {
        let is_heard = self.rng.chance(300);
        is_heard.then(|| self.rng.between(0, LATE_JOIN_MS_MAX))
    }

    /// Draws whether a new member replaces one of these at once, and what hinders that.
    pub(crate) fn draw_replacement(&mut self, others: &[usize]) -> Option<Replacement> {
        let rng = &mut self.replacements_rng;
        (others.len() >= MEMBERS_WANTED_MIN && rng.chance(400)).then(|| Replacement {
            leaving: *rng.pick(others),
            suspended_after_ms: rng.below(300),
            suspended_for_ms: rng.below(6_000),
            killed_after_ms: rng.chance(600).then(|| rng.below(3_000)),
        })
    }

    /// Draws whether a new member is never started.
    pub fn is_abandoned(&mut self) -> bool {
        self.arrivals_rng.chance(150)
    }

    /// Draws whether a place is reserved for a node before it asks for one.
    pub fn is_reserved(&mut self) -> bool {
        self.mistakes_rng.chance(400)
    }

    /// Draws whether a new member never gets a vote.
    pub fn never_votes(&mut self) -> bool {
        self.replicas_rng.as_mut().is_some_and(|rng| rng.chance(500))
    }

    /// Draws whether a member that lost its disk asks for its place with the new one.
    pub fn asks_again(&mut self) -> bool {
        self.mistakes_rng.chance(500)
    }

    /// Draws another member that is removed by mistake, if there is one.
    pub fn draw_second_removal(&mut self, others: &[usize]) -> Option<usize> {
        self.mistakes_rng
            .chance(500)
            .then(|| others.get(self.mistakes_rng.below(others.len().max(1) as u64) as usize).copied())?
    }

    /// A node joins these members. If it is the third, draws whether one of them loses its disk at
    /// the first moment at which the cluster claims to survive that.
    pub fn draw_early_loss(&mut self, now_ms: u64, members: &[usize]) {
        let rng = &mut self.early_losses_rng;
        let is_lost = members.len() + 1 == MEMBERS_WANTED_MIN && self.disks_are_lost && rng.chance(400);
        self.early_loss = is_lost.then(|| (*rng.pick(members), now_ms + PROMOTION_MS_MAX));
    }

    /// Draws whether a disk is lost in a power outage of all nodes.
    pub fn is_outage(&mut self) -> bool {
        self.rng.chance(300)
    }

    /// Draws which bit of a log changes.
    pub fn draw_number(&mut self) -> u64 {
        self.rng.next_u64()
    }

    /// Pauses until the next change.
    pub fn rest(&mut self, now_ms: u64) {
        self.doing =
            OperatorState::Nothing(now_ms + self.rng.between(self.every_ms.min(PAUSE_MS_MIN), 2 * self.every_ms));
    }
}

/// Returns the host of a member, which its address names.
pub fn host_of(member: &Member) -> usize {
    host_of_address(&member.address)
}

/// Returns the host with this address.
pub fn host_of_address(address: &str) -> usize {
    let number = address.strip_prefix("host").and_then(|rest| rest.split(':').next());
    number.and_then(|number| number.parse().ok()).expect("an address of this world")
}

/// Returns the first address of a host.
pub fn address_of(host: usize) -> String {
    address_after(host, 0)
}

/// Returns the address of a host after its node has moved `moves` times.
pub fn address_after(host: usize, moves: u64) -> String {
    format!("host{host}:{}", 9_000 + moves)
}

/// Returns all members with their hosts.
pub fn hosts_of(members: &Arc<Members>) -> Vec<(NodeId, usize)> {
    members.iter().map(|member| (member.id, host_of(member))).collect()
}
