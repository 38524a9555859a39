//! A cluster in a single thread. The test controls every step: which message arrives, which sync
//! completes, and for which node time passes.

pub(crate) mod disk;
pub(crate) mod histories;
pub(crate) mod network;
pub(crate) mod node;
pub(crate) mod programs;
pub(crate) mod reports;
pub(crate) mod rounds;
pub(crate) mod script;
pub(crate) mod store;
pub(crate) mod trace;
pub(crate) mod words;
pub(crate) mod writes;

use std::collections::BTreeMap;

use drey_core::config::{LogLimits, ScrubLimits, Timing, TransferLimits};
use drey_core::executor::Task;
use drey_core::format::FORMAT;
use drey_core::limits::VOTERS_MAX;
use drey_core::operation::{Command, Operation, ReadMode, ReadOp, Request};
use drey_core::placement::group_of;
use drey_core::system::{Founder, Members};
use drey_core::wire::Body;
use drey_core::{GroupId, Input, NodeId, Output, RequestId};

use disk::Torn;
use network::{Network, Pair};
use node::{Node, Seen, Settings};
use trace::Trace;

/// After this many rounds, a cluster in which no time passes must be idle.
const ROUNDS_MAX: usize = 2000;

/// The nodes, and the messages between them.
pub(crate) struct Cluster {
    pub settings: Settings,
    pub nodes: BTreeMap<u64, Node>,
    pub network: Network,
    pub trace: Trace,
    requests: u64,
    /// Nodes that requested (pre-)votes in a visible group since this was cleared.
    campaigned: Vec<u64>,
}

impl Cluster {
    pub(crate) fn new() -> Cluster {
        Cluster {
            settings: Settings {
                groups: 1,
                epoch: 0,
                format: FORMAT,
                founders: Vec::new(),
                // Terms count elections, which makes traces easier to read.
                timing: Timing { clock_based_terms: false, ..Timing::default() },
                log: LogLimits { segment_bytes: 1 << 20, segments_kept: 3, catch_up_bytes_max: 0 },
                // No time passes while frames are delivered, so there is no limit.
                transfer: TransferLimits { bytes_per_second: 0, ..TransferLimits::default() },
                scrub: ScrubLimits { interval_ms: 0, part_bytes: 64 },
                voters_max: VOTERS_MAX,
                has_spool: false,
                backlog_bytes_max: usize::MAX,
            },
            nodes: BTreeMap::new(),
            network: Network::default(),
            trace: Trace::default(),
            requests: 0,
            campaigned: Vec::new(),
        }
    }

    /// Creates nodes 1..=count and starts them, all connected.
    pub(crate) fn add_nodes(&mut self, count: u64, shards: u32) {
        assert!(self.nodes.is_empty(), "nodes are added once");
        self.settings.founders = (1..=count).map(Founder::numbered).collect();
        for id in 1..=count {
            self.nodes.insert(id, Node::new(id, shards, self.settings.clone()));
        }
        for id in 1..=count {
            self.start(id);
        }
    }

    /// Creates a node with an id that the members gave it, and starts it.
    pub(crate) fn add_joined(&mut self, id: u64, shards: u32) {
        self.nodes.insert(id, Node::joined(id, shards, self.settings.clone()));
        self.start(id);
    }

    /// A node has learned who the members are. Its links to removed members are closed.
    fn link(&mut self, id: u64, members: &Members) {
        if self.trace.system_group {
            self.trace.line(format!("{id} knows the members {members}"));
        }
        let is_gone = |other: &u64| *other != id && members.is_gone(NodeId(*other));
        let gone: Vec<u64> = self.nodes.keys().copied().filter(is_gone).collect();
        for other in gone {
            if self.network.connected((id, other)) {
                self.disconnect(id, other);
            }
        }
    }

    pub(crate) fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).expect("there is such a node")
    }

    /// Starts a node on its disk and store, with another number of shards if one is given.
    pub(crate) fn restart(&mut self, id: u64, shards: Option<u32>) {
        let node = self.node(id);
        assert!(!node.is_running(), "only a stopped node can be started");
        node.shards = shards.unwrap_or(node.shards);
        self.start(id);
    }

    /// Makes a stopped node the only member. Nodes that are created later join it.
    pub(crate) fn continue_alone(&mut self, id: u64) {
        match self.node(id).continue_alone() {
            Ok(epoch) => {
                self.settings.epoch = epoch;
                self.trace.line(format!("{id} is the only member in epoch {epoch}"));
            }
            Err(why) => self.trace.line(format!("{id} cannot continue alone: {why}")),
        }
    }

    fn start(&mut self, id: u64) {
        if let Err(why) = self.node(id).start() {
            return self.trace.line(format!("{id} does not start: {why}"));
        }
        let others: Vec<u64> = self.nodes.values().filter(|other| other.is_running()).map(|other| other.id).collect();
        for other in others.into_iter().filter(|&other| other != id) {
            self.connect(id, other);
        }
        self.turn(id, true);
    }

    /// Stops a node without warning.
    pub(crate) fn crash(&mut self, id: u64, torn: Torn, keep: Option<usize>) {
        self.node(id).crash(torn, keep);
        let others: Vec<u64> = self.nodes.keys().copied().filter(|&other| other != id).collect();
        for other in others {
            self.disconnect(id, other);
        }
    }

    /// Connects two nodes, and tells both.
    pub(crate) fn connect(&mut self, a: u64, b: u64) {
        if self.node(a).epoch() != self.node(b).epoch() {
            return self.trace.line(format!("{a} and {b} are of different epochs"));
        }
        let format = self.node(a).format.min(self.node(b).format);
        for (from, to) in [(a, b), (b, a)] {
            if self.node(from).cluster_format() > format {
                return self.trace.line(format!("{from} refuses {to}, whose program speaks format {format}"));
            }
        }
        for (from, to) in [(a, b), (b, a)] {
            self.network.connect((from, to));
            self.node(from).tell(&Input::PeerUp(NodeId(to), format));
        }
    }

    /// Breaks the link between two nodes, and tells both.
    pub(crate) fn disconnect(&mut self, a: u64, b: u64) {
        for (from, to) in [(a, b), (b, a)] {
            if self.network.connected((from, to)) {
                self.node(from).tell(&Input::PeerDown(NodeId(to)));
            }
            self.network.disconnect((from, to));
        }
        self.turn(a, false);
        self.turn(b, false);
    }

    /// Tells a node that it is about to stop.
    pub(crate) fn hand_over(&mut self, id: u64) {
        self.node(id).tell(&Input::HandOver);
        self.turn(id, false);
    }

    /// Tells a node that the process of a peer has ended.
    pub(crate) fn gone(&mut self, id: u64, peer: u64) {
        self.node(id).tell(&Input::PeerGone(NodeId(peer)));
        self.turn(id, false);
    }

    /// Advances the time of one node by a tick, and runs its turn.
    pub(crate) fn tick(&mut self, id: u64) {
        let ms = self.settings.timing.tick_ms;
        self.pass_time(id, ms);
    }

    /// Advances the time of one node, and runs only one turn after that.
    pub(crate) fn pass_time(&mut self, id: u64, ms: u64) {
        let now = &mut self.node(id).now;
        (now.mono_ms, now.wall_ms) = (now.mono_ms + ms, now.wall_ms + ms);
        self.node(id).tell(&Input::Tick);
        self.turn(id, true);
    }

    /// Advances the time of this node alone, until it requests votes.
    pub(crate) fn campaign(&mut self, id: u64) {
        self.campaigned.clear();
        for _ in 0..2 * self.settings.timing.election_ticks {
            self.tick(id);
            self.work(id);
            if self.campaigned.contains(&id) {
                return;
            }
        }
        self.trace.line(format!("{id} does not campaign"));
    }

    /// Sends a request to a node, and runs its turn unless the caller collects several requests.
    pub(crate) fn request(
        &mut self,
        id: u64,
        bucket_group: GroupId,
        deadline_ms: u64,
        operation: Operation,
        turn: bool,
    ) -> u64 {
        self.requests += 1;
        let request = self.requests;
        let node = self.node(id);
        let deadline_ms = node.now.mono_ms + deadline_ms;
        let shard = node.shard_of(bucket_group);
        let taken = node.inbox(shard).add_request(RequestId(request), Request { deadline_ms, operation });
        if let Err(error) = taken {
            self.trace.answer(id, RequestId(request), &Err(error));
        }
        if turn {
            self.turn(id, false);
        }
        request
    }

    pub(crate) fn write(&mut self, id: u64, deadline_ms: u64, command: Command) {
        let group = command.group(self.settings.groups);
        self.request(id, group, deadline_ms, Operation::Write(command), true);
    }

    pub(crate) fn read(&mut self, id: u64, deadline_ms: u64, group: GroupId, mode: ReadMode, op: ReadOp) {
        self.request(id, group, deadline_ms, Operation::Read(group, mode, op), true);
    }

    /// Sends a task to a node, and runs its turn.
    pub(crate) fn task(&mut self, id: u64, deadline_ms: u64, task: Task) {
        self.requests += 1;
        let request = RequestId(self.requests);
        let group = group_of(&task.bucket, self.settings.groups);
        let node = self.node(id);
        let deadline_ms = node.now.mono_ms + deadline_ms;
        let shard = node.shard_of(group);
        node.inbox(shard).task(request, deadline_ms, task).expect("there is room");
        self.turn(id, false);
    }

    /// Delivers all frames in transit, or those of one direction, and runs a turn of each receiver.
    /// Returns the number of frames.
    pub(crate) fn deliver(&mut self, only: Option<Pair>) -> usize {
        let frames = self.network.take(only);
        let count = frames.len();
        let mut receivers = Vec::new();
        for ((from, to), frame) in frames {
            let node = self.node(to);
            if node.is_running() && !node.receive(from, frame) {
                self.trace.line(format!("{to} ignores a frame from {from} that came before"));
            }
            receivers.push(to);
        }
        receivers.dedup();
        receivers.into_iter().for_each(|id| self.turn(id, false));
        count
    }

    /// Completes the jobs of a node's disk and store, and runs its turn.
    pub(crate) fn work(&mut self, id: u64) {
        self.node(id).work();
        self.turn(id, false);
    }

    /// Delivers messages and completes jobs until nothing more happens without time passing.
    pub(crate) fn stabilize(&mut self) {
        for _ in 0..ROUNDS_MAX {
            let mut delivered = self.deliver(None);
            for id in self.nodes.keys().copied().collect::<Vec<_>>() {
                if self.nodes[&id].is_busy() {
                    self.work(id);
                    delivered += 1;
                }
            }
            if delivered == 0 {
                return;
            }
        }
        panic!("the cluster does not come to rest:\n{}", self.trace.take());
    }

    /// Repeats this many times: all nodes tick, then everything is delivered and completed.
    pub(crate) fn run(&mut self, ticks: usize) {
        for _ in 0..ticks {
            for id in self.nodes.keys().copied().collect::<Vec<_>>() {
                self.tick(id);
            }
            self.stabilize();
        }
    }

    /// Runs a turn of a node, and handles its outputs.
    pub(crate) fn turn(&mut self, id: u64, all: bool) {
        for seen in self.node(id).turn(all) {
            match seen {
                Seen::Sent { shard, to, envelopes } => {
                    for envelope in &envelopes {
                        self.trace.message(id, to, envelope);
                        let asks = matches!(&envelope.body, Body::Raft(message)
                            if format!("{message:?}").starts_with("MsgRequest"));
                        if asks && self.trace.shows(envelope.group) {
                            self.campaigned.push(id);
                        }
                    }
                    // There is no link to a member that was not started.
                    if self.nodes.contains_key(&to) {
                        self.network.send((id, to), shard, &envelopes);
                    }
                }
                Seen::SentNotice { shard, to, message } => self.network.send_notice((id, to), shard, message),
                Seen::Round(line) => self.trace.line(format!("{id} {line}")),
                Seen::Output(output) => match *output {
                    Output::Reply(request, answer) => self.trace.answer(id, request, &answer),
                    Output::Report(event) => self.trace.event(id, &event),
                    Output::Link(members) => self.link(id, &members),
                    output => panic!("performed by the node: {output:?}"),
                },
                Seen::Warning(warning) if self.trace.shows(warning.group) => {
                    self.trace.line(format!("{id} warns about {}: {}", warning.peer, warning.problem));
                }
                Seen::Warning(_) => {}
                Seen::Applies(group, first, last) => {
                    if self.trace.store && self.trace.shows(group) {
                        self.trace.line(format!("{id} gives its store the entries {first}..={last}"));
                    }
                }
                Seen::Note(note) => self.trace.note(id, note),
            }
        }
    }
}
