//! Faults that wait for a certain moment. Random faults cut links and end processes at any time,
//! and seldom within the few milliseconds that decide an election or a membership change. Targeted
//! faults watch one group, know the state of all its replicas, and strike at the right moment. They
//! do nothing that an unlucky network could not do.

use std::collections::VecDeque;

use drey_core::placement::all_groups;
use drey_core::raft::Configuration;
use drey_core::{GroupId, NodeId};

use crate::faults::Fault;
use crate::faults::schedule::Action;
use crate::node::CrashKind;
use crate::plan::{Plan, TargetedFaultPlan};
use crate::rng::Rng;

/// After this time there are no more targeted faults. A run that is longer has completed too few
/// operations because of them.
const UNTIL_MS: u64 = 40_000;
/// How often all nodes lose power after the replies to a leader were delayed, in per mille.
const OUTAGES: u32 = 250;
/// How long after its election a leader is isolated, at most: at once, before others have received
/// its entries, or later.
const LEADS_MS_MAX: [u64; 3] = [0, 60, 1_500];

/// The state of the watched group on one running member.
pub struct ReplicaView {
    /// Its host.
    pub host: usize,
    /// Its node.
    pub node: NodeId,
    /// Its term.
    pub term: u64,
    /// Whether it is the leader.
    pub leads: bool,
    /// Whether it is a candidate, after the pre-vote.
    pub campaigns: bool,
    /// Whether it leads and its log may contain a configuration change that is not applied: it was
    /// just elected, or is changing the configuration.
    pub unsettled: bool,
    /// Its commit index.
    pub committed: u64,
    /// The configuration at its commit index.
    pub configuration: Configuration,
}

/// The target of a fault. The trace hashes the `Debug` output, so the variants must keep their
/// names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The leader on this host.
    Leader(usize),
    /// The leader on this host, and the other candidate's host.
    Rivals(usize, usize),
    /// The leader on this host, which was just elected or is changing the configuration.
    Unsettled(usize),
    /// The members that know the same configuration as the node on this host.
    Configurations(usize),
    /// The learner on this host.
    Learner(usize),
    /// All nodes.
    Everybody,
    /// No one: a fault ends.
    Nobody,
}

impl Target {
    /// Returns the kind of the fault and the host that it hits.
    pub fn fault(self) -> Option<(Fault, usize)> {
        match self {
            Target::Leader(host) => Some((Fault::LeaderCutOff, host)),
            Target::Rivals(leader, _) => Some((Fault::VotedTwice, leader)),
            Target::Unsettled(host) => Some((Fault::LeaderHeldUp, host)),
            Target::Configurations(host) => Some((Fault::Parted, host)),
            Target::Learner(_) | Target::Everybody | Target::Nobody => None,
        }
    }
}

/// Paths that are cut for some time.
struct TimedCut {
    until_ms: u64,
    paths: Vec<(usize, usize)>,
    /// Whether it isolates a whole node.
    isolates_node: bool,
}

/// The targeted faults of a run.
pub struct TargetedFaults {
    rng: Rng,
    plan: TargetedFaultPlan,
    hosts: usize,
    tick_ms: u64,
    election_ms: u64,
    /// The watched group, if there is one.
    pub group: Option<GroupId>,
    /// The latest term in which a leader was seen.
    term: u64,
    /// A leader that will be isolated, and when.
    next_isolation: Option<(u64, usize)>,
    cuts: VecDeque<TimedCut>,
    is_scenario: bool,
    /// Until when the group is separated into two sides.
    partitioned_until_ms: u64,
    /// The group is not separated again before this time, unless both sides would have a quorum.
    next_partition_ms: u64,
    /// The latest term in which a leader had applied all configuration changes.
    settled: u64,
    /// The unsettled leader that was seen last, and its term.
    unsettled: Option<(usize, u64)>,
    /// Replies to a leader are not delayed again before this time.
    next_delay_ms: u64,
    /// When all nodes lose power.
    outage_ms: Option<u64>,
    /// When the learner on this host is killed.
    lost_learner: Option<(u64, usize)>,
}

impl TargetedFaults {
    /// Creates the targeted faults of a plan.
    pub fn new(plan: &Plan) -> TargetedFaults {
        let mut rng = Rng::stream(plan.seed, "hunts", 1);
        let groups: Vec<GroupId> = all_groups(plan.groups).collect();
        let group = *rng.pick(&groups);
        TargetedFaults {
            rng,
            plan: plan.targeted_faults,
            hosts: plan.hosts(),
            tick_ms: plan.timing.tick_ms,
            election_ms: plan.timing.election_ms(),
            group: plan.targeted_faults.watches().then_some(group),
            term: 0,
            next_isolation: None,
            cuts: VecDeque::new(),
            is_scenario: false,
            partitioned_until_ms: 0,
            next_partition_ms: 0,
            settled: 0,
            unsettled: None,
            next_delay_ms: 0,
            outage_ms: None,
            lost_learner: None,
        }
    }

    /// Creates the targeted faults of a scenario: they only separate the group, once both sides
    /// have a quorum.
    pub fn for_scenario(plan: &Plan, group: GroupId) -> TargetedFaults {
        let targeted_faults = TargetedFaultPlan { configurations: 1, ..TargetedFaultPlan::default() };
        let plan = Plan { targeted_faults, ..plan.clone() };
        TargetedFaults {
            group: Some(group),
            is_scenario: true,
            next_partition_ms: u64::MAX,
            ..TargetedFaults::new(&plan)
        }
    }

    /// Returns whether they belong to a scenario.
    pub fn is_scenario(&self) -> bool {
        self.is_scenario
    }

    /// Returns whether the group was ever separated.
    pub fn is_partitioned(&self) -> bool {
        self.partitioned_until_ms > 0
    }

    /// Ends all faults.
    pub fn stop(&mut self) -> Vec<(Target, Vec<Action>)> {
        self.group = None;
        std::iter::from_fn(|| self.end_cut(0)).collect()
    }

    /// Looks at the group, and returns what happens now.
    pub fn due(&mut self, now_ms: u64, views: &[ReplicaView]) -> Vec<(Target, Vec<Action>)> {
        let mut faults = Vec::new();
        while let Some(place) = self.cuts.iter().position(|cut| cut.until_ms <= now_ms) {
            faults.extend(self.end_cut(place));
        }
        if now_ms >= UNTIL_MS && !self.is_scenario {
            return faults;
        }
        if !self.is_scenario {
            self.check_leaders(now_ms, views, &mut faults);
            self.check_unsettled(now_ms, views, &mut faults);
        }
        self.check_configurations(now_ms, views, &mut faults);
        if let Some((at_ms, host)) = self.lost_learner
            && now_ms >= at_ms
        {
            self.lost_learner = None;
            faults.push((Target::Learner(host), vec![Action::Die(host, CrashKind::Kill)]));
        }
        if self.outage_ms.is_some_and(|outage_ms| now_ms >= outage_ms) {
            self.outage_ms = None;
            faults.push((Target::Everybody, vec![Action::DieAll]));
        }
        faults
    }

    fn check_leaders(&mut self, now_ms: u64, views: &[ReplicaView], faults: &mut Vec<(Target, Vec<Action>)>) {
        let newest = views.iter().filter(|view| view.leads).max_by_key(|view| view.term);
        if let Some(leader) = newest.filter(|leader| leader.term > self.term) {
            self.term = leader.term;
            let rival = views.iter().find(|other| other.campaigns && other.term == leader.term);
            match rival {
                Some(rival) if self.rng.chance(self.plan.rivals) => {
                    self.next_isolation = None;
                    faults.push(self.delay_vote_request(now_ms, leader.host, rival.host));
                }
                _ if self.rng.chance(self.plan.leaders) => {
                    let within_ms = *self.rng.pick(&LEADS_MS_MAX);
                    self.next_isolation = Some((now_ms + self.rng.between(0, within_ms), leader.host));
                }
                _ => {}
            }
        }
        if let Some((at_ms, host)) = self.next_isolation
            && now_ms >= at_ms
        {
            self.next_isolation = None;
            faults.extend(self.isolate(now_ms, host));
        }
    }

    /// Cuts all paths from a node, and in most cases also those to it. If too many nodes would be
    /// isolated, the first one is connected again.
    fn isolate(&mut self, now_ms: u64, host: usize) -> Vec<(Target, Vec<Action>)> {
        let mut faults = Vec::new();
        let held = self.cuts.iter().filter(|cut| cut.isolates_node).count();
        if 2 * (held + 1) >= self.hosts
            && let Some(first) = self.cuts.iter().position(|cut| cut.isolates_node)
        {
            faults.extend(self.end_cut(first));
        }
        let until_ms = now_ms + self.rng.between(self.election_ms / 2, 4 * self.election_ms);
        let others = self.hosts_except(&[host]);
        let paths = match self.rng.chance(600) {
            true => paths_between(&[host], &others),
            false => others.iter().map(|&other| (host, other)).collect(),
        };
        self.cuts.push_back(TimedCut { until_ms, paths: paths.clone(), isolates_node: true });
        faults.push((Target::Leader(host), vec![Action::Cut(paths)]));
        faults
    }

    /// Cuts the paths to the leader until it gives up its leadership. Then it receives the vote
    /// request of the other candidate, which is as old as its own term. The other members still
    /// receive its heartbeats, so none of them campaigns.
    fn delay_vote_request(&mut self, now_ms: u64, leader: usize, rival: usize) -> (Target, Vec<Action>) {
        let until_ms = now_ms + self.election_ms + self.rng.between(1, 4) * self.tick_ms / 2;
        let others = self.hosts_except(&[leader, rival]);
        let mut paths: Vec<_> = others.iter().map(|&other| (other, leader)).collect();
        paths.push((leader, rival));
        self.cuts.push_back(TimedCut { until_ms, paths: paths.clone(), isolates_node: false });
        (Target::Rivals(leader, rival), vec![Action::Cut(paths), Action::Clog(vec![(rival, leader)], until_ms)])
    }

    /// Delays the replies to a leader that is new or changes the configuration, so that more
    /// happens before it receives them.
    fn check_unsettled(&mut self, now_ms: u64, views: &[ReplicaView], faults: &mut Vec<(Target, Vec<Action>)>) {
        let leader = views.iter().filter(|view| view.unsettled).max_by_key(|view| view.term);
        if let Some(settled) = views.iter().find(|view| view.leads && !view.unsettled) {
            self.settled = settled.term;
        }
        let was_unsettled = std::mem::replace(&mut self.unsettled, leader.map(|leader| (leader.host, leader.term)));
        let Some(leader) = leader.filter(|leader| was_unsettled != Some((leader.host, leader.term))) else { return };
        if now_ms < self.next_delay_ms || !self.rng.chance(self.plan.unsettled) {
            return;
        }
        let until_ms = now_ms + self.rng.between(self.election_ms / 5, self.election_ms * 9 / 10);
        self.next_delay_ms = until_ms;
        if self.rng.chance(OUTAGES) {
            self.outage_ms = Some(until_ms + self.rng.between(self.election_ms / 2, 4 * self.election_ms));
        }
        let learners = leader.configuration.learners();
        let (learning, others): (Vec<_>, Vec<_>) = self
            .hosts_except(&[leader.host])
            .into_iter()
            .partition(|&host| views.iter().any(|view| view.host == host && learners.contains(&view.node)));
        let (new, changing) = ([0, 1, 2, 3], [0, 0, 2, 3]);
        let is_new = self.settled != leader.term;
        match *self.rng.pick(if is_new { &new } else { &changing }) {
            // Isolates the leader. Others have received entries from it that they must not commit
            // as they are.
            0 => faults.extend(self.isolate(now_ms, leader.host)),
            // Lets the leader receive the replies to its first requests much later.
            1 => {
                let mut actions = vec![Action::Clog(paths_to(leader.host, &[learning, others].concat()), until_ms)];
                let paths: Vec<_> =
                    self.hosts_except(&[leader.host]).iter().map(|&other| (leader.host, other)).collect();
                self.cuts.push_back(TimedCut { until_ms, paths: paths.clone(), isolates_node: false });
                actions.push(Action::Cut(paths));
                faults.push((Target::Unsettled(leader.host), actions));
            }
            // Lets the leader receive the learner's replies, and then kills the learner before the
            // others reply.
            2 if !learning.is_empty() => {
                let actions = vec![Action::Clog(paths_to(leader.host, &others), until_ms)];
                self.lost_learner = Some((now_ms + self.rng.between(0, until_ms - now_ms), *self.rng.pick(&learning)));
                faults.push((Target::Unsettled(leader.host), actions));
            }
            _ => {
                let paths = paths_to(leader.host, &[learning, others].concat());
                faults.push((Target::Unsettled(leader.host), vec![Action::Clog(paths, until_ms)]));
            }
        }
    }

    /// Separates the members that know the latest configuration from the others. Their side has
    /// just enough voters for a quorum, first those that vote only in this configuration.
    fn check_configurations(&mut self, now_ms: u64, views: &[ReplicaView], faults: &mut Vec<(Target, Vec<Action>)>) {
        if self.plan.configurations == 0 {
            return;
        }
        let Some(latest) = views.iter().max_by_key(|view| view.committed) else { return };
        let knows_older = |other: &&ReplicaView| other.committed > 0 && other.configuration != latest.configuration;
        let Some(older) = views.iter().filter(knows_older).max_by_key(|other| other.committed) else { return };
        let voters = latest.configuration.voters();
        if !voters.contains(&latest.node) {
            return;
        }
        let former = older.configuration.voters();
        let mut able = vec![latest.node];
        able.extend(voters.iter().filter(|voter| **voter != latest.node && !former.contains(voter)));
        able.extend(voters.iter().filter(|voter| **voter != latest.node && former.contains(voter)));
        let side = (1..=able.len()).map(|count| &able[..count]).find(|side| latest.configuration.is_quorum(side));
        let Some(side) = side else { return };
        let knows_no_better = |voter: &NodeId| {
            let knows = |other: &ReplicaView| other.node == *voter && other.configuration == older.configuration;
            !side.contains(voter) && views.iter().any(knows)
        };
        let others: Vec<NodeId> = former.into_iter().filter(knows_no_better).collect();
        let both_may_lead = older.configuration.is_quorum(&others);
        if latest.configuration.is_joint() && !both_may_lead {
            return;
        }
        // Two disjoint quorums must never be possible. If they are, this is not left to chance.
        let again_ms = if both_may_lead { self.partitioned_until_ms } else { self.next_partition_ms };
        if now_ms < again_ms {
            return;
        }
        if !both_may_lead && !self.rng.chance(self.plan.configurations) {
            self.next_partition_ms = now_ms + self.election_ms;
            return;
        }
        // The other side may need the nodes that are isolated.
        while let Some(held) = self.cuts.iter().position(|cut| cut.isolates_node) {
            faults.extend(self.end_cut(held));
        }
        let host_of = |node: &NodeId| views.iter().find(|view| view.node == *node).map(|found| found.host);
        let side: Vec<usize> = side.iter().filter_map(host_of).collect();
        let until_ms = now_ms + self.rng.between(2 * self.election_ms, 8 * self.election_ms);
        self.partitioned_until_ms = until_ms;
        self.next_partition_ms = until_ms + self.rng.between(0, 4 * self.election_ms);
        let paths = paths_between(&side, &self.hosts_except(&side));
        self.cuts.push_back(TimedCut { until_ms, paths: paths.clone(), isolates_node: false });
        faults.push((Target::Configurations(latest.host), vec![Action::Cut(paths)]));
    }

    fn end_cut(&mut self, place: usize) -> Option<(Target, Vec<Action>)> {
        let cut = self.cuts.remove(place)?;
        Some((Target::Nobody, vec![Action::Heal(cut.paths)]))
    }

    fn hosts_except(&self, hosts: &[usize]) -> Vec<usize> {
        (1..=self.hosts).filter(|host| !hosts.contains(host)).collect()
    }
}

/// Returns all paths to a host.
fn paths_to(host: usize, others: &[usize]) -> Vec<(usize, usize)> {
    others.iter().map(|&other| (other, host)).collect()
}

/// Returns all paths between two sides.
pub(crate) fn paths_between(one: &[usize], other: &[usize]) -> Vec<(usize, usize)> {
    one.iter().flat_map(|&a| other.iter().flat_map(move |&b| [(a, b), (b, a)])).collect()
}
