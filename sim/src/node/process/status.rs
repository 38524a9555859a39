//! Requests that concern the whole node. Each shard answers for its groups, as in the real server.

use drey_core::operation::{Operation, Reply, Request, ShardStatus};
use drey_core::readiness::NodeReadiness;
use drey_core::replica::readiness::ReplicaReadiness;
use drey_core::{Error, RequestId};

use super::{Process, SUBMIT_TIMEOUT_MS, SUBMITTED};
use crate::world::shared::Shared;

const SHARE_EVERY_MS: u64 = 300;

/// A request that all shards answer together.
pub(super) struct StatusRequest {
    id: RequestId,
    /// The ids of the requests to the shards that have not answered yet.
    parts: Vec<RequestId>,
    status: ShardStatus,
}

impl Process {
    /// Tells all shards whether one of them waits for a vote, and of the load on the links, as the real server does.
    pub(super) fn share_joining(&mut self, now_ms: u64) {
        if now_ms < self.joining_shared_ms + SHARE_EVERY_MS {
            return;
        }
        self.joining_shared_ms = now_ms;
        let is_joining = self.judge_replicas(now_ms).iter().any(|replica| replica.report.awaits_vote);
        self.shards.iter_mut().for_each(|running| running.shard.set_joining(is_joining));
        let signs_of_load = self.links.signs_of_load();
        self.shards.iter_mut().for_each(|running| running.shard.set_signs_of_load(signs_of_load));
    }

    fn judge_replicas(&mut self, now_ms: u64) -> Vec<ReplicaReadiness> {
        let mono_ms = self.clock.read(now_ms).mono_ms;
        self.shards.iter_mut().flat_map(|running| running.shard.judge_replicas(mono_ms)).collect()
    }

    /// Returns why the node would fail `/readyz`, if it would.
    pub(crate) fn why_not_ready(&mut self, now_ms: u64) -> Option<String> {
        let replicas = self.judge_replicas(now_ms);
        let node = NodeReadiness::of(&replicas, self.config.groups);
        let hindered = replicas.iter().find(|replica| !replica.is_served || replica.obstacle.is_some());
        (!node.is_ready()).then(|| format!("{node:?}, with {hindered:?}"))
    }

    /// Returns the time of the world before which a standby member claims to have all acknowledged writes.
    pub(crate) fn complete_until_ms(&mut self, now_ms: u64) -> Option<u64> {
        let mono_ms = self.judge_replicas(now_ms).iter().map(|replica| replica.report.complete_until_ms).min()??;
        Some(mono_ms - self.clock.mono_base_ms)
    }

    /// Sets the priority of the node as a leader, and whether its disk is slow.
    pub(crate) fn set_leader_preference(&mut self, priority: u8, is_disk_slow: bool) {
        self.shards.iter_mut().for_each(|running| running.shard.set_leader_preference(priority, is_disk_slow));
    }

    /// Sends a request to all shards.
    pub(super) fn ask_all(&mut self, id: RequestId, operation: &Operation, shared: &mut Shared) {
        let deadline_ms = self.clock.read(shared.now_ms).mono_ms + SUBMIT_TIMEOUT_MS;
        let mut asked = StatusRequest { id, parts: Vec::new(), status: ShardStatus::default() };
        for number in 0..self.shards.len() {
            self.submitted += 1;
            let part = RequestId(SUBMITTED + self.submitted);
            let request = Request { deadline_ms, operation: operation.clone() };
            shared.trace.hash_only(&(self.node, number, part, &request));
            shared.coverage.request(&request);
            if let Err(error) = self.shards[number].inbox.add_request(part, request) {
                return self.answer(id, Err(error), shared);
            }
            asked.parts.push(part);
        }
        self.statuses.push(asked);
    }

    /// Takes a shard's reply, if it belongs to such a request. After the last one, the client gets
    /// its reply.
    pub(super) fn collect(&mut self, part: RequestId, answer: &Result<Reply, Error>, shared: &mut Shared) {
        let Some(at) = self.statuses.iter().position(|asked| asked.parts.contains(&part)) else { return };
        let asked = &mut self.statuses[at];
        asked.parts.retain(|waiting| *waiting != part);
        match answer {
            Ok(Reply::Status(status)) => asked.status.groups.extend(status.groups.iter().cloned()),
            Ok(_) => return,
            Err(error) => {
                let StatusRequest { id, .. } = self.statuses.remove(at);
                return self.answer(id, Err(error.clone()), shared);
            }
        }
        if asked.parts.is_empty() {
            let StatusRequest { id, mut status, .. } = self.statuses.remove(at);
            status.groups.sort_by_key(|group| group.group);
            self.answer(id, Ok(Reply::Status(status)), shared);
        }
    }
}
