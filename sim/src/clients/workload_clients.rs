//! The clients of the workloads. This file connects them to [`crate::workloads`].

use drey_core::format::FORMAT;
use drey_core::operation::{Command, Operation, ReadOp, Reply, WriteId};
use drey_core::placement::SYSTEM_GROUP;
use drey_core::{Error, NodeId, RequestId};

use super::{Clients, State, Task};
use crate::workloads::{Answer, Context, ReplyOrigin};
use crate::world::shared::Shared;

/// The calls that their node repeats, and that get a deadline beyond all faults, per mille. Their
/// clients give up earlier, since a request can be lost. The node must still bring them to an end.
const PATIENT_CALLS: u32 = 300;
const PATIENT_DEADLINE_MS: u64 = 600_000;
const PATIENCE_MS_MAX: u64 = 4_000;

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
                let workload = &mut self.workloads[workload_client.workload_index];
                workload.next_with_judges(workload_client.number, &context, &shared.judges)?
            }
        };
        if let Operation::Write(command) = &request.operation
            && command.group(self.plan.groups) != SYSTEM_GROUP
            && self.lacks_session(client, command.group(self.plan.groups))
        {
            let bucket = command.bucket.clone();
            self.deferred.insert(client, request);
            return Some(self.start_task(client, Task::OpenSession(client, bucket), shared));
        }
        // A client whose node has left, or stays down, turns to another one. Only its scan cannot.
        let (hosts, is_scan) =
            (self.serving_nodes(shared), matches!(request.operation, Operation::Read(_, _, ReadOp::ScanNext { .. })));
        let host = request.host.filter(|host| self.is_drawing || is_scan || hosts.contains(host));
        let host = host.unwrap_or_else(|| *self.workloads_rng.pick(&hosts));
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
        let is_task = matches!(operation, Operation::Write(Command { id: Some(WriteId::AUTOMATIC), .. }));
        // In an older format, a node cannot repeat a lost write. It waits for the deadline.
        let is_repeated =
            is_task && shared.exchange.members.get(&host).is_some_and(|members| members.format() == FORMAT);
        let is_patient = is_repeated && (self.is_winding_down || self.workloads_rng.chance(PATIENT_CALLS));
        let waits_ms = if is_patient { self.workloads_rng.between(longest, PATIENCE_MS_MAX) } else { deadline_in_ms };
        let disturbed = shared.exchange.disturbed(host);
        let place = ReplyOrigin { host, node: NodeId(0), same_process: true, disturbed, disturbed_before: disturbed };
        let task = Task::Script(workload_client, place, shared.exchange.process(host));
        let id = self.send(client, operation, waits_ms, None, Some(task), shared);
        if let Some(asked) = shared.exchange.requests.get_mut(&id).filter(|_| is_patient) {
            asked.deadline_in_ms = PATIENT_DEADLINE_MS;
        }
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
        workload.see_clocks(&|group| shared.clock_offsets.fall_ms(group));
        let result = workload.answered(workload_client.number, Answer::of(answer), place, &context);
        if matches!(answer, Some(Ok(_))) && workload.is_hurried(workload_client.number) {
            let place = self.workload_clients.iter().position(|other| *other == workload_client);
            let first = self.plan.clients.clients + self.plan.clients.ttl_clients;
            place.into_iter().for_each(|place| self.states[first + place] = State::Idle(shared.now_ms));
        }
        self.workload_calls += 1;
        self.completed += usize::from(matches!(answer, Some(Ok(_))));
        shared.record_result(result);
    }

    /// Lets the workloads go on until all their clients are served, or ends that.
    pub(crate) fn wind_down(&mut self, is_on: bool) {
        self.is_winding_down = is_on;
        self.workloads.iter_mut().filter(|_| is_on).for_each(|workload| workload.wind_down());
    }

    /// Describes a client of a workload that is not served yet.
    pub(crate) fn unserved(&self) -> Option<String> {
        self.workloads.iter().find_map(|workload| workload.unserved())
    }

    /// Adds the last reads of all workloads.
    pub fn add_final_workload_reads(&mut self) {
        self.is_final = true;
        for (workload, reads) in self.workloads.iter().map(|workload| workload.final_reads()).enumerate() {
            self.tasks.extend((0..reads).map(|number| (0, Task::Look(workload, number))));
        }
    }
}
