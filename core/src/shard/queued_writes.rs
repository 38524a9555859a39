//! Puts expensive and bulky writes into the [queue](crate::scheduler::queue) of their group, and takes them out in their turn.

use drey_types::error::Error;
use drey_types::operation::Command;
use drey_types::operation::cost::Cost;
use drey_types::{GroupId, RequestId, Tick};

use crate::output::Output;
use crate::replica::proposals::Waiter;
use crate::scheduler::queue::Queued;
use crate::shard::Shard;
use crate::shard::requests::Stage;

impl Shard {
    /// Returns whether this node leads the group, and a new write must wait for the expensive ones before it.
    pub(super) fn must_queue(&self, now: Tick, group: GroupId, command: &Command, cost: Cost) -> bool {
        let queue = self.queues.get(&group);
        self.replicas.get(&group).is_some_and(|replica| {
            let must_wait =
                replica.holds_back(cost, now.mono_ms) || queue.is_some_and(|it| it.comes_before(command, cost));
            must_wait && replica.takes_writes()
        })
    }

    /// Lets a write that has reached its leader wait for its turn.
    pub(super) fn queue_write(&mut self, group: GroupId, request: RequestId, command: Command, cost: Cost) {
        let class = usize::from(cost.is_large());
        let all_bytes = self.queues.values().map(|queue| queue.bytes[class]).sum();
        let queue = self.queues.entry(group).or_default();
        if self.backlog.refuses_queueing(all_bytes, queue.bytes[class]) {
            let why = format!("too many large writes and deletions of ranges are waiting in group {group}");
            return self.answers.push((Waiter::Local(request), Err(Error::Overloaded(why))));
        }
        queue.push(request, command, cost);
    }

    /// Sends on the writes whose turn has come, and those of groups that this node no longer leads.
    pub(super) fn release_queued_writes(&mut self, now: Tick, out: &mut Vec<Output>) {
        for group in self.queues.keys().copied().collect::<Vec<_>>() {
            // Without its queue, the group takes these writes like new ones.
            let Some(mut queue) = self.queues.remove(&group) else { continue };
            while let Some(replica) = self.replicas.get(&group) {
                let leads = replica.takes_writes();
                // The writes that have just left the queue must not cause the refusal of all that still wait.
                if leads && replica.is_store_behind() {
                    break;
                }
                // A bucket keeps its turn during a fence. Otherwise, its scripts could starve it.
                let may_go = |bucket: &_, write: &Queued| {
                    !leads || (!replica.holds_back(write.cost, now.mono_ms) && !self.has_fence(replica, bucket))
                };
                let Some(write) = queue.pop_if(|id| self.requests.is_wanted(id, now.mono_ms), may_go) else { break };
                if self.requests.is_wanted(write.request, now.mono_ms) {
                    self.release_write(now, group, leads, write, out);
                }
            }
            if !queue.is_empty() {
                self.queues.insert(group, queue);
                self.with_replica(now, group, out, |replica, turn| {
                    replica.window.note_waiting(now.mono_ms).into_iter().for_each(|at_ms| turn.wake_at(at_ms))
                });
            }
        }
    }

    fn release_write(&mut self, now: Tick, group: GroupId, leads: bool, write: Queued, out: &mut Vec<Output>) {
        let id = write.request;
        let pending = self.requests.get_mut(id).expect("the write is wanted");
        pending.is_looked_up &= !write.follows_attempt;
        // A peer finds the next leader itself, because this node may be about to stop.
        let command = if !leads && pending.forwarder.is_some() { Err(Error::NoLeader) } else { write.into_command() };
        let command = match command {
            Ok(command) => command,
            Err(error) => return self.answers.push((Waiter::Local(id), Err(error))),
        };
        pending.stage = Stage::Leader { group, command, until_ms: now.mono_ms + self.config.timing.leader_wait_ms };
        if !self.send_to_leader(now, id, out) {
            self.requests.keep_leaderless(vec![id]);
        }
    }
}
