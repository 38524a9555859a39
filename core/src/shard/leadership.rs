//! When a shard transfers leadership to other members: to balance the load, at an operator's
//! request, before this node stops, and while its disk is stalled.
//!
//! [`disk_space`](crate::shard::disk_space) does the same while disk space is low.

use std::collections::BTreeSet;

use drey_types::disk_space::DiskSpaceLevel;
use drey_types::error::Error;
use drey_types::operation::{GroupStatus, Reply};
use drey_types::{GroupId, NodeId, Tick};

use crate::leader_balance::{self, BALANCE_EVERY_MS, LeadershipOffer, LedGroup, SlowDisk};
use crate::output::Output;
use crate::raft::LeaderRank;
use crate::replica::Replica;
use crate::shard::Shard;
use crate::wire::envelope::{Body, Envelope};

/// The memory of a shard for balancing leaders.
pub(super) struct LeaderBalance {
    checked_ms: u64,
    last_offer: Option<LeadershipOffer>,
    slow_disk: SlowDisk,
    /// How suitable this node is as a leader.
    pub(super) rank: LeaderRank,
    /// The count of the signs of load on this node's links, and until when the last one holds.
    signs_of_load: u64,
    pub(super) links_loaded_until_ms: u64,
}

impl LeaderBalance {
    pub(super) fn new(now_ms: u64) -> LeaderBalance {
        LeaderBalance {
            checked_ms: now_ms,
            last_offer: None,
            slow_disk: SlowDisk::default(),
            rank: LeaderRank::default(),
            signs_of_load: 0,
            links_loaded_until_ms: 0,
        }
    }
}

impl Shard {
    /// Sets this node's priority as a leader, and whether its disk is slow at the moment. The caller
    /// repeats this at least once a second.
    pub fn set_leader_preference(&mut self, priority: u8, is_disk_slow: bool) {
        let is_demoted = self.balance.slow_disk.is_demoted(is_disk_slow, self.last_tick_ms);
        self.balance.rank = LeaderRank { is_healthy: !is_demoted, priority, ..self.balance.rank };
    }

    /// Takes the number of times that any link of this node, in either direction, has shown a sign of heavy load.
    pub fn set_signs_of_load(&mut self, count: u64) {
        /// Such a sign excuses late heartbeats for this time.
        const HOLDS_MS: u64 = 5_000;
        if std::mem::replace(&mut self.balance.signs_of_load, count) != count {
            self.balance.links_loaded_until_ms = self.last_tick_ms + HOLDS_MS;
        }
    }

    /// Sets whether this node still waits for its vote in a group of any shard.
    pub fn set_joining(&mut self, is_joining: bool) {
        self.balance.rank.has_joined = !is_joining;
    }

    /// Transfers the leadership of one group to a member that has a higher rank, or leads fewer groups.
    pub(super) fn balance_leaders(&mut self, now: Tick) {
        if now.mono_ms < self.balance.checked_ms + BALANCE_EVERY_MS {
            return;
        }
        self.balance.checked_ms = now.mono_ms;
        let Some(members) = &self.members else { return };
        if !self.replicas.values().any(Replica::leads_others) {
            return;
        }
        let groups: Vec<_> = self.replicas.values().map(|replica| replica.status(now.mono_ms)).collect();
        let own = self.config.node;
        let last_offer = self.balance.last_offer;
        let has_declined = |id| last_offer.is_some_and(|offer| offer.was_declined_by(id, &groups, own, now.mono_ms));
        let has_space = |id| self.disk_spaces.of_peer(id) == DiskSpaceLevel::Enough;
        let may_lead = |id| members.may_lead(id) && self.peers_up.contains(&id) && !has_declined(id) && has_space(id);
        let describe = |status: &GroupStatus| {
            let replica = self.replicas.get(&status.group)?;
            let led_ms = now.mono_ms.saturating_sub(replica.led_since_ms()?);
            let able = status.voters.iter().filter(|&&id| may_lead(id) && replica.can_rely_on(id, &self.disk_spaces));
            Some(LedGroup {
                group: status.group,
                rank: replica.own_rank(self.balance.rank),
                led_ms,
                is_chosen: replica.is_chosen_leader(),
                sends_copies: replica.sends_copies(),
                candidates: able.filter_map(|&id| Some((id, replica.rank_of(id)?))).collect(),
            })
        };
        let led: Vec<LedGroup> = groups.iter().filter_map(describe).collect();
        if let Some((group, transferee)) = leader_balance::next(&groups, own, &led)
            && let Some(replica) = self.replicas.get_mut(&group)
        {
            replica.transfer_leadership_to(transferee);
            self.balance.last_offer = Some(LeadershipOffer { group, to: transferee, at_ms: now.mono_ms });
        }
    }

    /// Transfers the leadership of all groups, because this node is about to stop.
    pub(super) fn transfer_all_leadership(&mut self) {
        let Shard { replicas, peers_up, members, .. } = self;
        let may_lead = |id| members.as_ref().is_none_or(|members| members.may_lead(id));
        replicas.values_mut().for_each(|replica| replica.transfer_leadership(peers_up, may_lead));
    }

    /// Gives up the leadership of all groups while the log's disk is stalled.
    pub(super) fn yield_stalled_leadership(&mut self, now: Tick, out: &mut Vec<Output>) {
        if !self.log_disk.is_stalled(now, &self.config.timing) {
            return;
        }
        let members = self.members.clone();
        let may_lead = |id| members.as_ref().is_none_or(|members| members.may_lead(id));
        self.for_each_replica(now, out, |replica, turn| replica.yield_leadership(may_lead, turn));
    }

    /// Has the leader of a group transfer its leadership to this member.
    pub(super) fn transfer(
        &mut self,
        now: Tick,
        group: GroupId,
        to: NodeId,
        out: &mut Vec<Output>,
    ) -> Result<Reply, Error> {
        let shard = self.config.shard;
        let replica = self
            .replicas
            .get_mut(&group)
            .ok_or_else(|| Error::NotReady(format!("group {group} is not on shard {shard}")))?;
        let leader = replica.raft.leader().ok_or(Error::NoLeader)?;
        for member in BTreeSet::from([leader, to]) {
            if member == self.config.node {
                replica.choose_leader(to, now.mono_ms);
            } else if replica.raft.has_peer(member) || member == leader {
                out.push(Output::Send(member, Envelope { group, body: Body::Transfer { to } }));
            }
        }
        Ok(Reply::Done)
    }
}
