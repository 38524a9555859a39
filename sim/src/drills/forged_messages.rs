//! Messages that a drill sends in the name of a member, and a drill with outdated ones.

use bytes::Bytes;
use drey_core::storage_jobs::SnapshotMeta;
use drey_core::wire::{Body, Envelope};
use drey_core::{LogIndex, NodeId, Term};
use raft::eraftpb::{Message, MessageType};

use super::client::{DrillClient, Stop, ensure, put};
use crate::scenarios::raft_envelope;

/// How long a message may take to have an effect.
const EFFECT_MS: u64 = 500;

impl DrillClient<'_> {
    /// Delivers a message of the bucket's group to a host, in the name of a node.
    pub(super) fn forge_message(&mut self, from: NodeId, host: usize, body: Body) {
        let envelope = Envelope { group: self.group(), body };
        self.world.send_false_message_of(from, host, envelope);
    }

    /// Like [`DrillClient::forge_message`], for Raft. Without a term, the message gets that of the
    /// receiver.
    pub(super) fn forge_raft_message(&mut self, from: NodeId, host: usize, kind: MessageType, mut message: Message) {
        (message.from, message.to) = (from.0, self.world.id_of(host).0);
        if message.term == 0 {
            message.term = self.world.term(host, self.group()).unwrap_or_default();
        }
        let envelope = raft_envelope(self.group(), kind, message);
        self.world.send_false_message_of(from, host, envelope);
    }
}

/// Messages arrive that were right long ago. No replica may give up its state because of them.
pub(super) fn late_messages(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.create(None, None)?;
    client.apply([put("k", "v")])?;
    let (leader, follower) = client.leader_and_follower()?;
    let (leader_id, follower_id) = (client.world.id_of(leader), client.world.id_of(follower));
    client.world.shared.borrow_mut().healing.clear();

    let meta = SnapshotMeta::default();
    let chunk = Body::SnapshotChunk { transfer: 1, meta, chunk: 0, last: true, data: Bytes::new() };
    client.forge_message(follower_id, leader, chunk);
    client.forge_message(follower_id, leader, Body::Transfer { to: leader_id });

    // A new process has not reported on its state yet.
    client.world.kill(follower);
    client.world.start(&[follower]);
    client.wait_until("a node starts", |world| world.are_all_up())?;
    let term = Term(client.world.term(follower, client.group()).unwrap_or_default());
    client.forge_message(leader_id, follower, Body::Differs { term });
    client.forge_message(leader_id, follower, Body::Differs { term: Term(term.0 - 1) });
    let position = Bytes::new();
    client.forge_message(leader_id, follower, Body::Scrub { index: LogIndex(1), term, position, bytes_max: 1 });
    client.forge_raft_message(leader_id, follower, MessageType::MsgAppend, Message::default());
    client.world.run_for(EFFECT_MS)?;

    let healing = client.world.shared.borrow().healing.clone();
    ensure("no replica gives up its state", healing.is_empty(), healing)?;
    client.host = follower;
    let value = client.get("k")?;
    ensure("the follower serves as before", value == Some("v".into()), value)
}
