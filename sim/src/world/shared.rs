//! State that all hosts of a world share: time, network, trace, and the first broken invariant. It
//! also checks the invariants about what several nodes report.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drey_core::placement::SYSTEM_GROUP;
use drey_core::{DiskSpace, GroupId, NodeId};

use crate::checkers::clock_offsets::ClockOffsets;
use crate::checkers::corruptions::Corruptions;
use crate::checkers::divergence::Divergence;
use crate::checkers::judges::Judges;
use crate::checkers::membership::Proposals;
use crate::checkers::{ClusterChecker, Violation};
use crate::clients::Exchange;
use crate::driver::{Datagram, Net};
use crate::faults::disk_space::{AMPLE, STALE_REPORT_MS};
use crate::faults::network::Network;
use crate::faults::{Fault, Faults};
use crate::timeline::{Event, Topic};
use crate::trace::Trace;
use crate::trace::coverage::Coverage;

/// After this time, a leader knows the version of a member that was restarted.
const VERSION_KNOWN_MS: u64 = 2_000;

/// The shared state of a world.
pub struct Shared {
    /// Simulated time.
    pub now_ms: u64,
    /// The record of all events.
    pub trace: Trace,
    /// How often each fault occurred.
    pub faults: Faults,
    /// Checks what nodes report while they run.
    pub cluster_checker: ClusterChecker,
    /// The network between the hosts.
    pub network: Network,
    /// Requests and replies in transit between clients and nodes.
    pub exchange: Exchange,
    /// How often each kind of message, request, error and event occurred.
    pub coverage: Coverage,
    /// Hosts whose disks are short of space, and until when a disk that has space again may still
    /// be considered short.
    short_of_space: (BTreeSet<usize>, u64),
    /// Replicas in whose store a value was corrupted.
    pub corrupted: Corruptions,
    /// Replicas that have learned that their state is wrong.
    pub healing: BTreeSet<(GroupId, NodeId)>,
    /// Replicas for which a leader has opened a snapshot.
    pub offered: BTreeSet<(GroupId, NodeId)>,
    /// Joined members that were once in the configuration of the system group.
    arrived: BTreeSet<NodeId>,
    /// All voters that each group ever had, and those that were promoted in this tick.
    voters: BTreeSet<(GroupId, NodeId)>,
    /// See `voters`.
    pub promoted: Vec<(GroupId, NodeId)>,
    /// Whether a group was left with a single voter in this step.
    pub is_voter_alone: bool,
    /// Members that a leader decided to remove because they never arrived, although they had.
    pub timed_out_wrongly: BTreeSet<NodeId>,
    /// By host: the newest format that its current process supports, and the time of its start.
    pub formats: BTreeMap<usize, (u16, u64)>,
    /// A leader has begun to raise the cluster's format. Nodes with an older version are restarted
    /// with the current one, and older versions are not started any more.
    pub format_is_raised: bool,
    /// Replicas whose history may differ because a disk was rolled back.
    pub divergence: Divergence,
    /// A leader's host that has run a round in this tick.
    pub(crate) host_of_round: Option<usize>,
    pub(crate) clock_offsets: ClockOffsets,
    pub(crate) judges: Judges,
    pub(crate) proposals: Proposals,
    violation: Option<Violation>,
}

impl Shared {
    /// Creates the shared state of a new world.
    pub fn new(trace: Trace, network: Network) -> Shared {
        Shared {
            now_ms: 0,
            trace,
            faults: Faults::default(),
            cluster_checker: ClusterChecker::default(),
            network,
            exchange: Exchange::default(),
            coverage: Coverage::default(),
            short_of_space: (BTreeSet::new(), 0),
            corrupted: Corruptions::default(),
            healing: BTreeSet::new(),
            offered: BTreeSet::new(),
            arrived: BTreeSet::new(),
            voters: BTreeSet::new(),
            promoted: Vec::new(),
            is_voter_alone: false,
            timed_out_wrongly: BTreeSet::new(),
            formats: BTreeMap::new(),
            format_is_raised: false,
            divergence: Divergence::default(),
            host_of_round: None,
            clock_offsets: ClockOffsets::default(),
            judges: Judges::default(),
            proposals: Proposals::default(),
            violation: None,
        }
    }

    /// A node reports the configuration of a group.
    pub fn configuration_changed(&mut self, group: GroupId, voters: &[NodeId], learners: &[NodeId]) {
        if group == SYSTEM_GROUP {
            self.arrived.extend(voters.iter().chain(learners));
        }
        self.is_voter_alone |= voters.len() == 1;
        for &voter in voters {
            if self.voters.insert((group, voter)) {
                self.promoted.push((group, voter));
            }
        }
    }

    /// A leader of the system group decides to remove a member because it never arrived. If the
    /// member did arrive, that is a bug only if the removal takes effect: another node may lead by
    /// now. See `World::operate`.
    pub fn member_timed_out(&mut self, member: NodeId) {
        if self.arrived.contains(&member) {
            self.timed_out_wrongly.insert(member);
        }
    }

    /// The leader on this host raises the cluster's format. Every member must support the new
    /// format. The leader cannot know this of members that have just restarted.
    pub fn format_raised(&mut self, host: usize, format: u16) {
        self.format_is_raised = true;
        let Some(members) = self.exchange.members.get(&host) else { return };
        let is_member = |other: &usize| self.exchange.nodes.get(other).is_some_and(|&id| members.get(id).is_some());
        let is_older = |other: &usize| {
            let (supported, since_ms) = self.formats.get(other).copied().unwrap_or_default();
            supported < format && self.now_ms > since_ms + VERSION_KNOWN_MS
        };
        let older = self.exchange.running.iter().find(|other| is_member(other) && is_older(other));
        if let Some(other) = older {
            let seen = format!("host {host} raises it to {format}, which host {other} does not speak");
            self.record_violation(Violation::new("the cluster's format is one that all members speak", seen));
        }
    }

    /// The free space of a host's disk changes.
    pub fn disk_space_changed(&mut self, host: usize, space: DiskSpace) {
        if space != AMPLE {
            self.short_of_space.0.insert(host);
        } else if self.short_of_space.0.remove(&host) {
            self.short_of_space.1 = self.now_ms + STALE_REPORT_MS;
        }
    }

    /// A node refused a write for lack of disk space. That is a violation if no disk is short of
    /// space.
    pub fn check_space_refusal(&mut self, why: &str) {
        if self.short_of_space.0.is_empty() && self.now_ms > self.short_of_space.1 {
            self.record_violation(Violation::new("what is refused for want of room has none", why.to_owned()));
        }
    }

    /// Replicas were told that their state at an index differs from that of a majority, or from
    /// each other. That is a violation unless the stores of all of them, or of one, were corrupted.
    pub fn replicas_differ(&mut self, group: GroupId, index: u64, nodes: &[NodeId], from_majority: bool) {
        let wrong = self.corrupted.wrong_at(group, index);
        let is_wrong = |node| wrong.contains(node);
        if !(if from_majority { nodes.iter().all(is_wrong) } else { nodes.iter().any(is_wrong) }) {
            let seen = format!("group {group}: {nodes:?} differ, of which changed: {wrong:?}");
            self.record_violation(Violation::new("replicas that hold the same are not told apart", seen));
        }
    }

    /// A leader told a replica that it has lost entries.
    pub fn found_rolled_back(&mut self, group: GroupId, node: NodeId) {
        self.divergence.mark_notified(group, node);
        if !self.divergence.disk_was_rolled_back && !self.divergence.has_false_messages {
            let seen = format!("group {group}: node {node} has lost entries, its leader says");
            self.record_violation(Violation::new("what was confirmed stays on disk", seen));
        }
    }

    /// A replica found that its committed entries are not those of its leader.
    pub fn found_diverged(&mut self, group: GroupId, node: NodeId) {
        if !self.divergence.disk_was_rolled_back {
            let seen = format!("group {group}: committed entries of node {node} are not its leader's");
            self.record_violation(Violation::new("there is one history", seen));
        }
    }

    /// Records a fault on a host, or on all of them (`None`).
    pub fn record_fault(&mut self, host: impl Into<Option<usize>>, fault: Fault, what: std::fmt::Arguments<'_>) {
        self.faults.record(fault);
        self.trace.event(format_args!("fault: {} {what}", fault.name()));
        self.trace.timeline_event(|| Some(Event::new(host, Topic::Fault, format!("{}: {what}", fault.name()))));
    }

    /// Records a broken invariant. Only the first one counts, because later ones may follow from
    /// it.
    pub fn record_violation(&mut self, violation: Violation) {
        self.trace.event(format_args!("BROKEN {violation}"));
        self.trace.timeline_event(|| Some(Event::new(None, Topic::Broken, violation.to_string())));
        self.violation.get_or_insert(violation);
    }

    /// Records a violation, if `result` is one.
    pub fn record_result(&mut self, result: Result<(), Violation>) {
        if let Err(violation) = result {
            self.record_violation(violation);
        }
    }

    /// Returns the first broken invariant.
    pub fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// Sends a datagram from one host to another.
    pub fn send(&mut self, net: &mut dyn Net, (from, to): (usize, usize), body: Bytes) {
        if let Err(error) = self.network.send(net, (from, to), self.now_ms, body, &mut self.faults) {
            self.record_violation(Violation::new("the network works", error));
        }
    }

    /// Returns the datagrams that arrive at a host now.
    pub fn receive(&mut self, net: &mut dyn Net, to: usize) -> Vec<Datagram> {
        self.network.receive(net, to, self.now_ms, &mut self.faults)
    }
}
