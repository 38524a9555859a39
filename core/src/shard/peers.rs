//! Messages from peers, and changes of the links to them.

use std::sync::Arc;

use drey_types::error::Error;
use drey_types::placement::SYSTEM_GROUP;
use drey_types::{NodeId, Tick};

use crate::output::{Event, Output};
use crate::replica::proposals::Waiter;
use crate::replica::scrub::Part;
use crate::shard::Shard;
use crate::shard::requests::{Forwarder, Stage};
use crate::wire::envelope::{Body, Envelope};

impl Shard {
    /// Passes a message on to the replica or the part of the shard that it is for.
    pub(super) fn message(&mut self, now: Tick, from: NodeId, envelope: Envelope, out: &mut Vec<Output>) {
        let group = envelope.group;
        let (replicas, mut turn) = self.replicas_and_turn(now, out);
        let turn = &mut turn;
        let Some(replica) = replicas.get_mut(&group) else {
            return turn.out.push(Output::Report(Event::MessageRejected(from, group, "no such group on this shard")));
        };
        replica.hear(from, turn.peers_up.contains(&from));
        match envelope.body {
            // For the replica.
            Body::Raft(message) => replica.receive_raft_message(from, message, turn),
            Body::Transfer { to } => replica.choose_leader(to, now.mono_ms),
            Body::SnapshotChunk { transfer, meta, chunk, last, data } => {
                replica.receive_chunk(from, (transfer, chunk, last), &meta, data, turn);
            }
            Body::SnapshotAck { transfer, chunk, accepted } => {
                replica.snapshot_ack(from, transfer, chunk, accepted, turn);
            }
            Body::Scrub { index, term, position, bytes_max } => {
                replica.asked_to_scrub(Part { index, term, leader: from, position, bytes_max });
            }
            Body::Scrubbed { index, term, hash } => replica.receive_state_report(from, index, term, hash, turn),
            Body::Differs { term } => replica.told_that_state_differs(from, term, turn),
            Body::ClockRequest { round } => replica.answer_clock_request(from, round, turn),
            Body::ClockReport { round, told } => replica.receive_clock_report(from, round, told, now),
            // For the shard.
            Body::Forward { id, deadline_in_ms, command } => {
                let command = std::sync::Arc::unwrap_or_clone(command);
                self.write_for_peer(now, Forwarder { peer: from, group, forward: id }, deadline_in_ms, command, out);
            }
            Body::Read { id, deadline_in_ms, op } => {
                self.read_for_peer(now, Forwarder { peer: from, group, forward: id }, deadline_in_ms, op);
            }
            Body::ForwardReply { id, reply } => self.forward_reply(now, from, group, id, reply, out),
            Body::Members(members) => self.members_from_peer(members, now),
            Body::DiskSpace(level) => self.disk_spaces.reported(from, level, now.mono_ms),
        }
    }

    /// Returns whether a message that this shard sends may wait a moment for others to the same peer.
    pub(super) fn can_wait(&self, peer: NodeId, envelope: &Envelope) -> bool {
        let Body::Raft(message) = &envelope.body else { return false };
        // No write waits for a standby, so the voters get their messages first.
        self.members.as_ref().is_some_and(|members| members.is_standby(peer))
            || self.replicas.get(&envelope.group).is_some_and(|replica| replica.raft.can_wait(message))
    }

    /// There is a new link to a peer.
    pub(super) fn peer_up(&mut self, now: Tick, peer: NodeId, format: u16, out: &mut Vec<Output>) {
        self.formats.insert(peer, format);
        self.peers_up.insert(peer);
        self.system_leader.absent_founders.get_mut(&peer).into_iter().for_each(|last| *last = Some(format));
        // The members may have changed while there was no link. Only those from this node's own
        // state are passed on.
        if let Some(members) = self.members.as_ref().filter(|members| !members.has_unconfirmed())
            && self.replicas.contains_key(&SYSTEM_GROUP)
        {
            let body = Body::Members(Arc::clone(members));
            out.push(Output::Send(peer, Envelope { group: SYSTEM_GROUP, body }));
        }
        self.for_each_replica(now, out, |replica, turn| replica.transfer_linked(peer, turn));
    }

    /// The link to a peer broke: its answers may be lost.
    pub(super) fn peer_down(&mut self, now: Tick, peer: NodeId, out: &mut Vec<Output>) {
        self.peers_up.remove(&peer);
        self.formats.remove(&peer);
        self.for_each_replica(now, out, |replica, turn| {
            replica.raft.unreachable(peer);
            replica.transfer_unlinked(peer, turn);
        });
        self.doubt_calls_at(peer);
        for id in self.requests.with_peer(peer) {
            match self.requests.get_mut(id).map(|pending| &pending.stage) {
                Some(Stage::ReadingAt { .. }) => self.read_again(id, false),
                _ => self.answers.push((Waiter::Local(id), Err(Error::OutcomeUnknown))),
            }
        }
    }
}
