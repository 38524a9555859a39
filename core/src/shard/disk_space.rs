//! Transfers leadership and informs leaders when the disk space of this node is low.

use drey_types::Tick;
use drey_types::disk_space::{DiskSpace, DiskSpaceLevel, IndexMemory};
use drey_types::mutation::{Mutation, is_on};

use crate::output::{Event, Output};
use crate::shard::Shard;
use crate::wire::envelope::{Body, Envelope};

/// How many ticks a new leader waits before it transfers its leadership. By then, the other members
/// have reported their disk space.
const REPORTED_WITHIN_TICKS: u64 = 3;

impl Shard {
    /// Takes the current disk space of this node.
    pub(super) fn update_disk_space(&mut self, space: DiskSpace, out: &mut Vec<Output>) {
        if let Some(level) = self.disk_spaces.update(space) {
            self.low_space_transfer_ms = 0;
            out.push(Output::Report(Event::DiskSpaceChanged(space, level)));
        }
    }

    /// Takes the current memory of the store's indexes.
    pub(super) fn update_index_memory(&mut self, memory: IndexMemory) {
        self.disk_spaces.update_indexes(memory);
    }

    /// Reports low disk space to its leaders and followers, and transfers leadership to members with
    /// more disk space.
    pub(super) fn manage_disk_space(&mut self, now: Tick, out: &mut Vec<Output>) {
        if let Some(level) = self.disk_spaces.tick(now.mono_ms) {
            for (&group, replica) in self.replicas.iter() {
                let peers = if replica.raft.is_leader() {
                    replica.raft.voters()
                } else {
                    Vec::from_iter(replica.raft.leader())
                };
                for peer in peers.into_iter().filter(|peer| *peer != self.config.node) {
                    out.push(Output::Send(peer, Envelope { group, body: Body::DiskSpace(level) }));
                }
            }
        }
        let timing = &self.config.timing;
        let is_short = self.disk_spaces.is_short() && !is_on(Mutation::FullDiskLeads);
        if !is_short || now.mono_ms < self.low_space_transfer_ms + timing.election_ms() {
            return;
        }
        self.low_space_transfer_ms = now.mono_ms;
        let led_before_ms = now.mono_ms.saturating_sub(REPORTED_WITHIN_TICKS * timing.tick_ms);
        let Shard { replicas, disk_spaces, peers_up, members, .. } = self;
        let stays = |id| members.as_ref().is_none_or(|members| members.stays(id));
        let may_lead = |id| members.as_ref().is_none_or(|members| members.may_lead(id));
        let has_space = |id| disk_spaces.of_peer(id) == DiskSpaceLevel::Enough;
        let takes_entries = |id| peers_up.contains(&id) && disk_spaces.of_peer(id) != DiskSpaceLevel::Exhausted;
        for replica in replicas.values_mut() {
            if replica.raft.is_handing_over() || replica.led_since_ms().is_none_or(|at_ms| at_ms > led_before_ms) {
                continue;
            }
            // An exhausted follower takes no entries, so the others must be a quorum by themselves.
            let voters = replica.raft.voters();
            let takers = voters.iter().filter(|voter| takes_entries(**voter)).count();
            if disk_spaces.is_exhausted() && 2 * takers <= voters.len() {
                continue;
            }
            replica.transfer_leadership(peers_up, |id| stays(id) && has_space(id));
            // An exhausted leader blocks the writes of clients, so any voter that takes entries is a better one.
            if disk_spaces.is_exhausted() && !replica.raft.is_handing_over() {
                let has_staying_taker = voters.iter().any(|&id| takes_entries(id) && may_lead(id));
                replica.transfer_leadership(peers_up, |id| takes_entries(id) && (may_lead(id) || !has_staying_taker));
            }
        }
    }
}
