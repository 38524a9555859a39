//! Queries about the state of a process, which the rest of the simulator uses.

use std::ops::ControlFlow;

use bytes::Bytes;
use drey_core::machine::keys::KIND_HEAP;
use drey_core::name::KeyRange;
use drey_core::raft::Configuration;
use drey_core::storage_jobs::inspection::AtRest;
use drey_core::store::Read;
use drey_core::{GroupId, NodeId};

use super::Process;
use crate::checkers::Violation;
use crate::faults::targeted::ReplicaView;
use crate::world::shared::Shared;

impl Process {
    pub(super) fn applied(&self, group: GroupId) -> u64 {
        self.shards[self.shard_of(group)].worker().group(group).map_or(0, |machine| machine.applied().0)
    }

    /// Returns the applied index of a group and a hash of its state.
    pub fn state(&self, group: GroupId) -> (u64, u64) {
        let worker = &self.shards[self.shard_of(group)].worker();
        // Scenarios that wait for equal states ask in every tick, and a hash reads all data.
        let (batches, mut hashes) = (worker.store().batches(), self.hashes.borrow_mut());
        let known = hashes.get(&group).filter(|(known_at, _)| *known_at == batches);
        let hash = known.map_or_else(|| worker.state_hash(group).unwrap_or_default(), |(_, hash)| *hash);
        hashes.insert(group, (batches, hash));
        (worker.group(group).map_or(0, |machine| machine.applied().0), hash)
    }

    /// Returns whether it has lost the state of a group with its store.
    fn has_lost(&self, group: GroupId) -> bool {
        self.shards[self.shard_of(group)].worker().group(group).is_some_and(|machine| machine.is_lost())
    }

    /// Checks that the state of a replica in memory is equal to the one in its store.
    pub fn check_memory(&self, group: GroupId) -> Result<(), Violation> {
        let worker = &self.shards[self.shard_of(group)].worker();
        let seen = match worker.differs_from_store(group) {
            Ok(None) => return Ok(()),
            Ok(Some(seen)) => seen,
            Err(error) => error.to_string(),
        };
        let seen = format!("node {} group {group}: {seen}", self.node);
        Err(Violation { group: Some(group), ..Violation::new("a replica remembers what its store holds", seen) })
    }

    /// Returns whether a replica should have the state of all others at its index.
    pub(super) fn is_intact(&self, group: GroupId, shared: &Shared) -> bool {
        let is_corrupted =
            shared.corrupted.is_wrong(group, self.node) || shared.divergence.has_diverged(group, self.node);
        !is_corrupted && !self.has_lost(group)
    }

    /// Checks that a replica has the contents of the reference model.
    pub(crate) fn check_contents(&self, group: GroupId, shared: &Shared) -> Result<(), Violation> {
        let is_intact = self.is_intact(group, shared);
        let worker = &self.shards[self.shard_of(group)].worker();
        let machine = worker.group(group).filter(|_| is_intact);
        machine.map_or(Ok(()), |machine| shared.judges.contents(self.node, machine, worker.store()))
    }

    /// Checks that every key in the store belongs to something once nothing is left to purge.
    pub fn check_stray_keys(&self, group: GroupId) -> Result<(), Violation> {
        let worker = &self.shards[self.shard_of(group)].worker();
        let stray = worker.stray_key(group);
        let is_page = matches!(&stray, Ok(Some(key)) if kind_of(key) == Some(KIND_HEAP));
        let invariant = if is_page { "each page belongs to a collection" } else { "a purge leaves nothing behind" };
        let seen = match stray {
            Ok(None) => return Ok(()),
            Ok(Some(key)) => format!("key {:?}", key.escape_ascii().to_string()),
            Err(error) => error.to_string(),
        };
        let seen = format!("node {} group {group}: {seen}", self.node);
        Err(Violation { group: Some(group), ..Violation::new(invariant, seen) })
    }

    /// Checks that something refers to each record of a group at rest.
    pub(crate) fn audit(&self, group: GroupId) -> Result<(), Violation> {
        let finding =
            self.shards[self.shard_of(group)].worker().audit(group).unwrap_or_else(|error| Some(error.to_string()));
        let Some(finding) = finding else { return Ok(()) };
        let seen = format!("node {} group {group}: {finding}", self.node);
        Err(Violation {
            group: Some(group),
            ..Violation::new("a store has the records that it refers to, and no others", seen)
        })
    }

    /// Describes the unfinished work of its shards, for people.
    pub fn unfinished(&self) -> Option<String> {
        if !self.batches.is_idle() {
            return Some("a batch of reads".to_owned());
        }
        self.shards.iter().find_map(|running| {
            let counted = || (running.inbox.requests() > 0).then(|| "requests in the inbox".to_owned());
            let of_worker = || running.worker().unfinished().map(str::to_owned);
            let reading = || (!running.reads.is_idle()).then(|| "reads in the pool".to_owned());
            let spooled = || (!running.spool.is_empty()).then(|| "blocks in the spool".to_owned());
            running.shard.unfinished().or_else(counted).or_else(of_worker).or_else(reading).or_else(spooled)
        })
    }

    /// Returns whether a group has something left to purge here.
    pub fn is_purging(&self, group: GroupId) -> bool {
        self.shards[self.shard_of(group)].worker().group(group).is_some_and(|machine| machine.needs_purge())
    }

    /// Returns the values of a group without a TTL, with their keys in the store.
    pub fn values_without_ttl(&self, group: GroupId) -> Vec<(Bytes, Bytes)> {
        let worker = &self.shards[self.shard_of(group)].worker();
        let mut values = Vec::new();
        let Some(machine) = worker.group(group) else { return values };
        for bucket in machine.buckets().values() {
            let (start, end) = machine.generation().data(bucket.data_version()).range(&KeyRange::default());
            let found = worker.store().scan(&start, &end, false, &mut |key, value| {
                values.push((key, value));
                ControlFlow::Continue(())
            });
            found.unwrap_or_default();
        }
        // Values with a TTL have a flag.
        values.retain(|(_, value)| value.first() == Some(&0));
        values
    }

    /// Returns the applied index of a group and its configuration at that index.
    pub fn configuration(&self, group: GroupId) -> (u64, Configuration) {
        let worker = self.shards[self.shard_of(group)].worker();
        let machine = worker.group(group);
        let configuration = machine.and_then(|machine| Configuration::decode(machine.configuration()).ok());
        (machine.map_or(0, |machine| machine.applied().0), configuration.unwrap_or_default())
    }

    /// Returns whether it leads a group because a client has asked for that.
    pub(crate) fn is_chosen_leader(&self, group: GroupId) -> bool {
        self.shards[self.shard_of(group)].shard.reports().iter().any(|it| it.group == group && it.is_chosen_leader)
    }

    /// Returns whether a group that this node leads waits for a member before it removes a voter.
    pub(crate) fn removal_waits_for(&self, member: NodeId) -> bool {
        self.shards.iter().flat_map(|it| it.shard.reports()).any(|it| it.removal_waits_for.contains(&member))
    }

    /// Returns the current term of a group.
    pub fn term(&self, group: GroupId) -> Option<u64> {
        Some(self.shards[self.shard_of(group)].shard.group_status(group)?.term.0)
    }

    /// Returns the leader of a group (0 if there is none), its term and its commit index.
    pub fn follows(&self, group: GroupId) -> Option<(NodeId, u64, u64)> {
        let status = self.shards[self.shard_of(group)].shard.group_status(group)?;
        Some((status.leader.unwrap_or_default(), status.term.0, status.committed.0))
    }

    /// Returns the state of a group for targeted faults.
    pub fn replica_view(&self, group: GroupId) -> Option<ReplicaView> {
        let shard = &self.shards[self.shard_of(group)].shard;
        let status = shard.group_status(group)?;
        Some(ReplicaView {
            host: self.host,
            node: self.node,
            term: status.term.0,
            leads: status.leader == Some(self.node),
            campaigns: shard.is_candidate(group),
            unsettled: shard.is_unsettled(group),
            committed: status.committed.0,
            configuration: shard.configuration(group)?,
        })
    }

    /// Returns a learner that has the whole log of a group, if this node is the leader.
    pub fn caught_up_learner(&self, group: GroupId) -> Option<NodeId> {
        let status = self.shards[self.shard_of(group)].shard.group_status(group)?;
        let has_all = |learner: &&NodeId| {
            status.matched.iter().any(|(node, matched)| node == *learner && *matched == status.committed)
        };
        status.learners.iter().find(has_all).copied()
    }

    /// Returns the voters of a group, if this node is the leader.
    pub fn voters_if_leader(&self, group: GroupId) -> Option<Vec<NodeId>> {
        let status = self.shards[self.shard_of(group)].shard.group_status(group)?;
        (status.leader == Some(self.node)).then_some(status.voters)
    }
}

/// Returns the byte behind the group and the generation in a key of a state.
fn kind_of(key: &[u8]) -> Option<u8> {
    let after_number = |at: usize| Some(at + 1 + usize::from(*key.get(at)?));
    key.get(after_number(after_number(1)?)?).copied()
}
