//! The clients of the workloads. This file connects them to [`crate::workloads`].

use drey_core::operation::{Operation, Reply};
use drey_core::{Error, NodeId, RequestId};

use super::{Clients, State, Task};
use crate::workloads::{Answer, Context, ReplyOrigin};
use crate::world::shared::Shared;

/// A client of a workload. Reports of failures contain the `Debug` output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkloadClient {
    /// The position of its workload.
    pub(super) workload_index: usize,
    /// Its number among the clients of the workload.
    pub(super) number: usize,
}

impl Clients {
    pub(super) fn workload_client(&self, client: usize) -> Option<WorkloadClient> {
        self.workload_clients
            .get(client.checked_sub(self.plan.clients.clients + self.plan.clients.ttl_clients)?)
            .copied()
    }

    /// Sends the next request of a workload.
    pub(super) fn next_workload_request(
        &mut self,
        client: usize,
        workload_client: WorkloadClient,
        shared: &mut Shared,
    ) -> Option<(usize, RequestId)> {
        let request = match self.deferred.remove(&client) {
            Some(request) => request,
            None => {
                let event = self.next_event();
                let context = Context { ms: shared.now_ms, event, keyspace: &self.keyspace };
                self.workloads[workload_client.workload_index].next(workload_client.number, &context)?
            }
        };
        if let Operation::Write(command) = &request.operation
            && self.lacks_session(client, command.group(self.plan.groups))
        {
            let bucket = command.bucket.clone();
            self.deferred.insert(client, request);
            return Some(self.start_task(client, Task::OpenSession(client, bucket), shared));
        }
        let host = request.host.unwrap_or_else(|| *self.workloads_rng.pick(&self.hosts));
        let (shortest, longest) = self.plan.clients.deadline_ms;
        let deadline_in_ms = self.workloads_rng.between(shortest, longest);
        let mut operation = request.operation;
        let repeatable = match &operation {
            // A write that already has an id must keep it.
            Operation::Write(command) if command.id.is_none() => {
                let group = command.group(self.plan.groups);
                self.sessions[client].identify(group, &mut operation, deadline_in_ms)
            }
            _ => None,
        };
        let disturbed = shared.exchange.disturbed(host);
        let place = ReplyOrigin { host, node: NodeId(0), same_process: true, disturbed, disturbed_before: disturbed };
        let task = Task::Script(workload_client, place, shared.exchange.process(host));
        let id = self.send(client, operation, deadline_in_ms, None, Some(task), shared);
        if let State::Waiting { repeatable: waiting, .. } = &mut self.states[client] {
            *waiting = repeatable;
        }
        Some((host, id))
    }

    pub(super) fn workload_answered(
        &mut self,
        (workload_client, mut place, process): (WorkloadClient, ReplyOrigin, u64),
        answer: Option<&Result<Reply, Error>>,
        shared: &mut Shared,
    ) {
        place.same_process = shared.exchange.process(place.host) == process;
        place.node = shared.exchange.nodes.get(&place.host).copied().unwrap_or_default();
        place.disturbed = shared.exchange.disturbed(place.host);
        let event = self.next_event();
        let context = Context { ms: shared.now_ms, event, keyspace: &self.keyspace };
        let workload = &mut self.workloads[workload_client.workload_index];
        let result = workload.answered(workload_client.number, Answer::of(answer), place, &context);
        self.workload_calls += 1;
        self.completed += usize::from(matches!(answer, Some(Ok(_))));
        shared.record_result(result);
    }

    /// Adds the last reads of all workloads.
    pub fn add_final_workload_reads(&mut self) {
        self.is_final = true;
        for (workload, reads) in self.workloads.iter().map(|workload| workload.final_reads()).enumerate() {
            self.tasks.extend((0..reads).map(|number| (0, Task::Look(workload, number))));
        }
    }
}
