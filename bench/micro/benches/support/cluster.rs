//! An in-process cluster on one thread, for measuring computation alone. Each node has one shard.
//! Disks sync at once, and frames arrive at once, with their real bytes.

use std::mem;

use drey_core::format::FORMAT;
use drey_core::log::RecoveredLog;
use drey_core::operation::{Operation, Request};
use drey_core::storage_jobs::{StorageJob, StorageWorker};
use drey_core::store::MemoryStore;
use drey_core::wire::Envelope;
use drey_core::wire::frame::{self, FrameReader};
use drey_core::{Effects, Event, Inbox, Input, NodeId, Output, RequestId, Shard, Tick, start_shard, turn};

use super::{GROUP, config, put};

const LINK: u64 = 1;

/// A cluster with an elected leader.
pub(crate) struct Cluster {
    nodes: Vec<Node>,
    leader: usize,
    now: Tick,
    puts: u64,
}

struct Node {
    shard: Shard,
    worker: StorageWorker<MemoryStore>,
    inbox: Inbox,
    out: Vec<Output>,
    effects: TurnEffects,
    /// Number of the last frame sent to each peer.
    sent: Vec<u64>,
    readers: Vec<FrameReader>,
}

/// Effects that a node's turns requested, and what they reported.
#[derive(Default)]
struct TurnEffects {
    completed: Vec<Input>,
    jobs: Vec<StorageJob>,
    envelopes: Vec<Vec<Envelope>>,
    log: Vec<u8>,
    answered: u64,
    leads: bool,
}

impl Effects for TurnEffects {
    fn perform(&mut self, output: Output) {
        match output {
            Output::WriteLog(ticket, write) => {
                self.log.resize(write.len(), 0);
                write.encode_into(&mut self.log);
                self.completed.push(Input::LogSynced(ticket));
            }
            Output::PrepareSegment(segment) => self.completed.push(Input::SegmentReady(segment)),
            Output::Storage(job) => self.jobs.push(job),
            Output::Send(to, envelope) => self.envelopes[to.0 as usize - 1].push(envelope),
            Output::Reply(_, reply) => {
                reply.expect("nothing fails here");
                self.answered += 1;
            }
            Output::Report(Event::BecameLeader(group, _)) if group == GROUP => self.leads = true,
            _ => {}
        }
    }
}

impl Cluster {
    /// Starts a cluster and runs it until the group has a leader.
    pub(crate) fn new(size: u64) -> Cluster {
        let now = Tick { mono_ms: 1_000, wall_ms: 0 };
        let mut nodes: Vec<Node> = (1..=size).map(|number| Node::new(number, size, now)).collect();
        for (own, node) in nodes.iter_mut().enumerate() {
            let peers = (0..size as usize).filter(|peer| *peer != own);
            peers.for_each(|peer| node.inbox.add(Input::PeerUp(NodeId(peer as u64 + 1), FORMAT)));
        }
        let mut cluster = Cluster { nodes, leader: 0, now, puts: 0 };
        loop {
            cluster.now.mono_ms += 100;
            cluster.nodes.iter_mut().for_each(|node| node.inbox.add(Input::Tick));
            while cluster.pass() {}
            if let Some(leader) = cluster.nodes.iter().position(|node| node.effects.leads) {
                cluster.leader = leader;
                return cluster;
            }
        }
    }

    /// Puts `count` keys through the leader in one turn. Returns when all are answered and applied
    /// on every node.
    pub(crate) fn put(&mut self, count: u64) {
        let leader = &mut self.nodes[self.leader];
        let answered = leader.effects.answered + count;
        for _ in 0..count {
            self.puts += 1;
            let request = Request { deadline_ms: u64::MAX, operation: Operation::Write(put(self.puts)) };
            leader.inbox.add_request(RequestId(self.puts), request).expect("there is room");
        }
        while self.pass() {}
        assert_eq!(self.nodes[self.leader].effects.answered, answered, "every put was answered");
    }

    /// Runs one turn on each node that has pending input. Returns false if no node has any.
    fn pass(&mut self) -> bool {
        let mut worked = false;
        for own in 0..self.nodes.len() {
            if self.nodes[own].inbox.is_empty() {
                continue;
            }
            worked = true;
            self.nodes[own].turn(self.now);
            for peer in 0..self.nodes.len() {
                if let Some(bytes) = self.nodes[own].frame_to(peer) {
                    self.nodes[peer].receive(own, bytes);
                }
            }
        }
        worked
    }
}

impl Node {
    fn new(number: u64, size: u64, now: Tick) -> Node {
        let log = RecoveredLog {
            next_epoch: 1,
            groups: Default::default(),
            segments: Vec::new(),
            seals: Vec::new(),
            tails: Vec::new(),
        };
        let (shard, worker) =
            start_shard(config(number, size), number, now, &log, MemoryStore::new()).expect("an empty start");
        let peers = size as usize;
        Node {
            shard,
            worker,
            inbox: Inbox::default(),
            out: Vec::new(),
            effects: TurnEffects { envelopes: vec![Vec::new(); peers], ..Default::default() },
            sent: vec![0; peers],
            readers: (0..peers).map(|_| FrameReader::default()).collect(),
        }
    }

    fn turn(&mut self, now: Tick) {
        turn(&mut self.shard, now, &mut self.inbox, &mut self.out, &mut self.effects);
        self.effects.completed.drain(..).for_each(|completed| self.inbox.add(completed));
        for job in self.effects.jobs.drain(..) {
            self.inbox.add(Input::Storage(self.worker.perform(job)));
        }
    }

    fn frame_to(&mut self, peer: usize) -> Option<Vec<u8>> {
        let envelopes = mem::take(&mut self.effects.envelopes[peer]);
        if envelopes.is_empty() {
            return None;
        }
        self.sent[peer] += 1;
        let mut bytes = Vec::new();
        frame::encode(LINK, self.sent[peer], &envelopes, &mut bytes);
        Some(bytes)
    }

    fn receive(&mut self, from: usize, bytes: Vec<u8>) {
        let envelopes =
            self.readers[from].receive(bytes.into(), &mut Vec::new()).expect("a whole frame").expect("a new one");
        envelopes.into_iter().for_each(|envelope| self.inbox.add(Input::Message(NodeId(from as u64 + 1), envelope)));
    }
}
