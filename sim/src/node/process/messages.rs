//! The messages that a process receives and sends.

use drey_core::operation::{Command, Operation, Reply, Request};
use drey_core::system::SystemWrite;
use drey_core::wire::Envelope;
use drey_core::wire::frame::HEADER_BYTES;
use drey_core::wire::known_peers::KnownPeers;
use drey_core::{Error, Input, NodeId, RequestId};

use super::{Process, SUBMIT_TIMEOUT_MS, SUBMITTED};
use crate::checkers::Violation;
use crate::clients::request_ids;
use crate::driver::{Datagram, Net};
use crate::faults::Fault;
use crate::faults::network::CLIENTS;
use crate::node::links::id_by_content;
use crate::timeline::{Event, EventKind, MessageId, Topic, describe};
use crate::trace::fingerprint::InputFingerprint;
use crate::world::shared::Shared;

impl Process {
    /// Closes the links to processes that have ended, and dials their nodes again.
    pub(super) fn dial(&mut self, shared: &mut Shared) {
        let (own, now_ms, network, exchange) = (self.host, shared.now_ms, &shared.network, &shared.exchange);
        let refuses = |host| exchange.refuses(host).filter(|_| !network.is_cut(own, host));
        // Most of the time no process has ended, and this runs in every tick.
        let closed = if exchange.refusing.is_empty() { Vec::new() } else { self.links.close_refused(now_ms, refuses) };
        let gone = self.links.dial(now_ms, refuses);
        closed.into_iter().for_each(|peer| self.send_to_all_shards(&Input::PeerDown(peer), shared));
        gone.into_iter().for_each(|peer| self.report_peer_gone(peer, shared));
        for (member, address) in self.links.moved_peers(now_ms) {
            shared.record_fault(self.host, Fault::Moved, format_args!("node {member} is at {address}"));
            let mono_ms = self.clock.read(now_ms).mono_ms;
            self.submit(Command::system(SystemWrite::Move { member, address }), mono_ms, shared);
        }
    }

    /// Informs all shards that a peer's process has ended. That can be wrong: another process may
    /// have its address now.
    pub(super) fn report_peer_gone(&mut self, peer: NodeId, shared: &mut Shared) {
        shared.faults.record(Fault::SaidGone);
        self.send_to_all_shards(&Input::PeerGone(peer), shared);
    }

    /// Takes requests of clients.
    pub(super) fn receive_requests(&mut self, datagram: &Datagram, shared: &mut Shared) {
        for id in request_ids(&datagram.body) {
            // A client that has given up withdraws its request.
            let Some(asked) = shared.exchange.requests.get(&id) else { continue };
            if matches!(asked.operation, Operation::Status | Operation::PauseWrites(_)) {
                self.unanswered.insert(id, shared.now_ms + asked.deadline_in_ms);
                self.ask_all(id, &asked.operation.clone(), shared);
                continue;
            }
            let group = asked.operation.group(self.config.groups);
            let shard = group.map_or(0, |group| self.shard_of(group));
            let now_ms = self.clock.read(shared.now_ms).mono_ms;
            let deadline_ms = now_ms + asked.deadline_in_ms;
            let request = Request { deadline_ms, operation: asked.operation.clone() };
            let text = format_args!("n{}.{shard} <- {id} {request:?}", self.node);
            shared.trace.event_hashed_as(&(self.node, shard, id, &request), text);
            shared.coverage.request(&request);
            let own = self.host;
            shared.trace.timeline_event(|| {
                let event =
                    Event::new(own, Topic::Client, format!("{id}: {}", describe::operation(&request.operation)));
                Some(event.in_group(group).with_kind(EventKind::Received(CLIENTS, MessageId::Request(id.0))))
            });
            self.unanswered.insert(id, shared.now_ms + asked.deadline_in_ms);
            if let Err(error) = self.accept(shard, id, request, now_ms) {
                self.answer(id, Err(error), shared);
            }
        }
    }

    /// Makes a write of the node itself. Nothing waits for the reply.
    pub(super) fn submit(&mut self, command: Command, now_ms: u64, shared: &mut Shared) {
        self.submitted += 1;
        let id = RequestId(SUBMITTED + self.submitted);
        let shard = self.shard_of(command.clone().group(self.config.groups));
        let request = Request { deadline_ms: now_ms + SUBMIT_TIMEOUT_MS, operation: Operation::Write(command) };
        shared.trace.hash_only(&(self.node, shard, id, &request));
        // If it is refused, the shard makes it again.
        let _ = self.shards[shard].inbox.add_request(id, request);
    }

    /// Receives a datagram of an impostor that claims to be a peer. Returns whether the node
    /// accepted it.
    pub fn accepts_impostor(
        &mut self,
        now_ms: u64,
        peer: NodeId,
        of_another_cluster: bool,
        known: &mut KnownPeers,
    ) -> bool {
        let Some(datagram) = self.links.forged_datagram(peer, of_another_cluster, known) else { return false };
        let received = self.links.receive(now_ms, (CLIENTS, &datagram), known);
        received.is_ok_and(|(_, received)| received.up || received.down || !received.frames.is_empty())
            || self.links.accepts_outsider_as(peer, known)
    }

    /// Checks that wrong handshakes of a peer are refused.
    pub fn check_refusals(&self, peer: NodeId, known: &KnownPeers) -> Result<(), String> {
        self.links.check_refusals(peer, known)
    }

    /// Receives a false message of a peer. It takes the same way as any other.
    pub fn receive_false_message(&mut self, from: NodeId, envelope: Envelope, shared: &mut Shared) {
        let shard = self.shard_of(envelope.group);
        shared.trace.event(format_args!("n{} <- lie of n{from}: {envelope:?}", self.node));
        self.shards[shard].inbox.add(Input::Message(from, envelope));
    }

    /// Takes a datagram of a peer.
    pub(super) fn receive_from_peer(&mut self, datagram: &Datagram, known: &mut KnownPeers, shared: &mut Shared) {
        let (peer, received) = match self.links.receive(shared.now_ms, (datagram.from, &datagram.body), known) {
            Ok(received) => received,
            Err(why) => {
                let seen = format!("node {} from host {}: {why}", self.node, datagram.from);
                return shared.record_violation(Violation::new("peers understand each other", seen));
            }
        };
        if !datagram.is_copy {
            shared.faults.record_times(Fault::Reordered, received.late);
        }
        if received.down {
            self.send_to_all_shards(&Input::PeerDown(peer), shared);
        }
        if received.up {
            if received.is_of_older {
                shared.record_fault(
                    self.host,
                    Fault::OlderProgram,
                    format_args!("on one end of the link to node {peer}"),
                );
            }
            self.send_to_all_shards(&Input::PeerUp(peer, received.format), shared);
        }
        for notice in self.links.take_notices(peer) {
            let shard = self.shard_of(notice.group());
            self.shards[shard].inbox.notice(peer, notice);
        }
        for frame in received.frames {
            // The header contains a checksum of the whole frame.
            let header = frame.bytes.first_chunk::<HEADER_BYTES>();
            let text = format_args!("n{} <- n{peer} {:?}", self.node, frame.envelopes);
            shared.trace.event_hashed_as(&(self.node, peer, header), text);
            for (place, envelope) in frame.envelopes.iter().enumerate() {
                let (own, from) = (self.host, datagram.from);
                let by_content = (!shared.trace.waited.is_empty()).then(|| id_by_content((from, own), envelope));
                let waited = by_content.filter(|message_id| shared.trace.waited.contains(message_id));
                shared.trace.timeline_event(|| {
                    let (topic, text) = describe::envelope(envelope);
                    let got = EventKind::Received(from, waited.or_else(|| frame.message_id((from, own), place))?);
                    Some(Event::new(own, topic, text).in_group(envelope.group).with_kind(got))
                });
            }
            for envelope in frame.envelopes {
                let shard = self.shard_of(envelope.group);
                shared.coverage.message(&envelope);
                let input = Input::Message(peer, envelope);
                shared.trace.hash_only(&(self.node, shard, InputFingerprint(&input)));
                self.shards[shard].inbox.add(input);
            }
        }
    }

    /// Answers a request. Each must be answered exactly once.
    pub(super) fn answer(&mut self, id: RequestId, answer: Result<Reply, Error>, shared: &mut Shared) {
        shared.trace.event_hashed_as(&(self.node, id, &answer), format_args!("n{} -> {id} {answer:?}", self.node));
        if self.batches.has(id) {
            return self.batches.take_answer(id, answer, shared.now_ms);
        }
        if id.0 >= SUBMITTED {
            return self.collect(id, &answer, shared);
        }
        self.check_outcome(id, &answer, shared);
        shared.coverage.answer(&answer);
        if self.unanswered.remove(&id).is_none() {
            let seen = format!("node {} answered {id}, which nobody asked or which it had answered", self.node);
            return shared.record_violation(Violation::new("each request is answered once", seen));
        }
        let own = self.host;
        shared.trace.timeline_event(|| {
            let event = Event::new(own, Topic::Client, format!("{id}: {}", describe::answer(&answer)));
            Some(event.with_kind(EventKind::Sent(CLIENTS, MessageId::Answer(id.0))))
        });
        shared.exchange.replies.insert(id, answer);
        self.replies.extend_from_slice(&id.0.to_le_bytes());
    }

    /// Sends everything that the shards have sent in this tick.
    pub(super) fn flush(&mut self, shared: &mut Shared, net: &mut dyn Net) {
        let (own, node) = (self.host, self.node);
        if !self.replies.is_empty() {
            shared.send(net, (own, CLIENTS), std::mem::take(&mut self.replies).into());
        }
        shared.faults.record_times(Fault::LinkFull, std::mem::take(&mut self.links.dropped_full));
        self.links.flush(shared.now_ms, |to, host, datagram| {
            // The trace already contains its envelopes.
            let text = format_args!("n{node} -> n{to} {} bytes", datagram.len());
            shared.trace.event_hashed_as(&(node, to, datagram.len()), text);
            shared.send(net, (own, host), datagram);
        });
    }
}
