//! The next request of each client.

use drey_core::operation::{Command, Operation, ReadMode, ReadOp, Write};
use drey_core::placement::SYSTEM_GROUP;
use drey_core::{GroupId, RequestId};

use super::{Clients, PendingRequest, State, Task};
use crate::checkers::history::{Call, ObjectId, Operation as Recorded, Outcome};
use crate::faults::Fault;
use crate::faults::network::CLIENTS;
use crate::rng::Rng;
use crate::world::shared::Shared;

/// How long after its deadline a request is given up, because its reply was lost.
const LOST_AFTER_MS: u64 = 400;
/// The deadline of a task.
const TASK_DEADLINE_MS: u64 = 1_500;
/// Nearly as many sessions as a group keeps.
const FLOOD: usize = drey_core::limits::SESSIONS_PER_GROUP_MAX - 20;
/// The number of sessions that are opened later, each time. The group then drops some of the
/// oldest.
const TRICKLE: (u64, u64) = (5, 60);
/// The deadline of requests through the client library that must succeed.
const REACH_DEADLINE_MS: u64 = 4_000;
/// The deadline of requests that open many sessions.
const FLOOD_DEADLINE_MS: u64 = 1_000;

impl Clients {
    pub(super) fn next_request(&mut self, client: usize, shared: &mut Shared) -> Option<(usize, RequestId)> {
        let now_ms = shared.now_ms;
        if let Some(asked) = self.reread(client, shared) {
            return Some(asked);
        }
        let due = self.tasks.iter().position(|(at_ms, task)| now_ms >= *at_ms && self.can_take(client, task));
        if let Some((_, task)) = due.and_then(|at| self.tasks.remove(at)) {
            return Some(self.start_task(client, task, shared));
        }
        if let Some(workload_client) = self.workload_client(client).filter(|_| self.is_winding_down) {
            self.workloads[workload_client.workload_index].unserved()?;
            return self.next_workload_request(client, workload_client, shared);
        }
        if !self.is_drawing || now_ms < self.plan.clients.begin_ms || self.drawn >= self.plan.clients.operations_max {
            return None;
        }
        if let Some(workload_client) = self.workload_client(client) {
            let asked = self.next_workload_request(client, workload_client, shared);
            self.drawn += usize::from(asked.is_some());
            return asked;
        }
        self.drawn += 1;
        if client >= self.plan.clients.clients {
            let id = self.ttl_keys.draw(now_ms, &mut self.ttl_rng);
            return Some(self.start_task(client, Task::Timed(id), shared));
        }
        let (object, call) = self.keyspace.draw(now_ms, &mut self.rng);
        let node = self.any_node();
        if self.needs_session(client, object, &call) {
            let bucket = self.keyspace.objects[object.0].bucket.clone();
            return Some(self.start_task(client, Task::OpenSession(client, bucket), shared));
        }
        let (shortest, longest) = self.plan.clients.deadline_ms;
        let deadline_in_ms = self.rng.between(shortest, longest);
        Some(self.send_recorded(client, node, object, call, deadline_in_ms, None, shared))
    }

    /// Opens many sessions at once, without waiting for the replies. Together they are more than
    /// their group keeps, so that it must drop the oldest.
    pub(super) fn flood(&mut self, shared: &mut Shared) -> (usize, Vec<RequestId>) {
        let bucket = Rng::stream(self.plan.seed, "floods", 2).pick(&self.keyspace.buckets).clone();
        let is_first = self.floods_ms.len() + 1 == self.plan.clients.floods;
        let sessions = if is_first { FLOOD } else { self.rng.between(TRICKLE.0, TRICKLE.1) as usize };
        shared.record_fault(CLIENTS, Fault::SessionsFlooded, format_args!("{bucket}"));
        let operation = Operation::Write(Command { bucket, id: None, write: Write::OpenSession });
        let ids = (0..sessions).map(|_| {
            self.requests += 1;
            let id = RequestId(self.requests);
            let asked = PendingRequest { operation: operation.clone(), deadline_in_ms: FLOOD_DEADLINE_MS };
            shared.exchange.requests.insert(id, asked);
            id
        });
        let ids = ids.collect();
        (self.any_node(), ids)
    }

    pub(super) fn any_node(&mut self) -> usize {
        *self.rng.pick(&self.hosts)
    }

    /// Returns the nodes for a request that a check waits for. After the faults, these are the
    /// running ones, if there are any, because a client tries the other ones at once.
    pub(super) fn serving_nodes(&self, shared: &Shared) -> Vec<usize> {
        let is_running = |host: &usize| self.is_drawing || shared.exchange.running.contains(host);
        let running: Vec<usize> = self.hosts.iter().copied().filter(is_running).collect();
        if running.is_empty() { self.hosts.clone() } else { running }
    }

    pub(super) fn start_task(&mut self, client: usize, task: Task, shared: &mut Shared) -> (usize, RequestId) {
        match &task {
            Task::Create(bucket) => {
                let write =
                    Write::CreateBucket { default_ttl_ms: None, max_bytes: None, if_not_exists: true, created_ms: 1 };
                let operation = Operation::Write(Command { bucket: bucket.clone(), id: None, write });
                let node = self.any_node();
                (node, self.send(client, operation, TASK_DEADLINE_MS, None, Some(task), shared))
            }
            Task::OpenSession(_, bucket) => {
                let command = Command { bucket: bucket.clone(), id: None, write: Write::OpenSession };
                let node = self.any_node();
                (node, self.send(client, Operation::Write(command), TASK_DEADLINE_MS, None, Some(task), shared))
            }
            Task::System(write) => {
                let operation = Operation::Write(Command::system(write.clone()));
                let node = self.any_node();
                (node, self.send(client, operation, TASK_DEADLINE_MS, None, Some(task), shared))
            }
            Task::Members => {
                let operation = Operation::Read(SYSTEM_GROUP, ReadMode::Linearizable, ReadOp::Members);
                let nodes = self.serving_nodes(shared);
                let node = *self.rng.pick(&nodes);
                (node, self.send(client, operation, TASK_DEADLINE_MS, None, Some(task), shared))
            }
            Task::Stray(operation, deadline_in_ms) => {
                let (operation, deadline_in_ms) = (operation.clone(), *deadline_in_ms);
                let node = self.any_node();
                shared.record_fault(CLIENTS, Fault::Stray, format_args!("client {client}"));
                (node, self.send(client, operation, deadline_in_ms, None, Some(task), shared))
            }
            Task::Tell(host, operation, deadline_in_ms) => {
                let (host, operation, deadline_in_ms) = (*host, operation.clone(), *deadline_in_ms);
                (host, self.send(client, operation, deadline_in_ms, None, Some(task), shared))
            }
            Task::Timed(id) => {
                let operation = self.ttl_keys.operation(*id, shared.now_ms);
                let (shortest, longest) = self.plan.clients.deadline_ms;
                let deadline_in_ms = self.ttl_rng.between(shortest, longest);
                let nodes = self.serving_nodes(shared);
                let node = *self.ttl_rng.pick(&nodes);
                (node, self.send(client, operation, deadline_in_ms, None, Some(task), shared))
            }
            Task::Script(..) => unreachable!("not put off"),
            Task::Look(workload, number) => {
                let operation = self.workloads[*workload].final_read(*number);
                let node = *self.workloads_rng.pick(&self.hosts);
                (node, self.send(client, operation, TASK_DEADLINE_MS, None, Some(task), shared))
            }
            Task::Put(object, node) => {
                let call = Call::Put { slot: 0, value: self.keyspace.new_value(), guard: None };
                self.send_recorded(client, *node, *object, call, TASK_DEADLINE_MS, Some(task), shared)
            }
            Task::Reach(object) => {
                let call = Call::Read((0..self.keyspace.objects[object.0].keys.len()).collect());
                let node = self.any_node();
                self.send_recorded(client, node, *object, call, REACH_DEADLINE_MS, Some(task), shared)
            }
            Task::Read(object, node) => {
                // The node may have left meanwhile.
                let node = node.filter(|node| self.hosts.contains(node)).unwrap_or_else(|| self.any_node());
                let call = Call::Read((0..self.keyspace.objects[object.0].keys.len()).collect());
                self.send_recorded(client, node, *object, call, TASK_DEADLINE_MS, Some(task), shared)
            }
        }
    }

    #[allow(clippy::too_many_arguments)]
    pub(super) fn send_recorded(
        &mut self,
        client: usize,
        node: usize,
        object: ObjectId,
        call: Call,
        deadline_in_ms: u64,
        task: Option<Task>,
        shared: &mut Shared,
    ) -> (usize, RequestId) {
        let mut operation = self.keyspace.operation(object, &call);
        let group = self.keyspace.group(object);
        let repeatable = self.sessions[client].identify(group, &mut operation, deadline_in_ms);
        let called = self.next_event();
        self.history.operations.push(Recorded {
            object,
            client,
            node: node as u64,
            process: Some(shared.exchange.process(node)),
            call,
            called,
            returned: u64::MAX,
            outcome: Outcome::Unknown,
            called_ms: shared.now_ms,
            returned_ms: u64::MAX,
        });
        let recorded = Some(self.history.operations.len() - 1);
        let id = self.send(client, operation, deadline_in_ms, recorded, task, shared);
        if let State::Waiting { repeatable: waiting, .. } = &mut self.states[client] {
            *waiting = repeatable;
        }
        (node, id)
    }

    /// Returns whether a write of this client needs a session that does not exist yet.
    pub(super) fn needs_session(&self, client: usize, object: ObjectId, call: &Call) -> bool {
        call.writes() && self.lacks_session(client, self.keyspace.group(object))
    }

    pub(super) fn lacks_session(&self, client: usize, group: GroupId) -> bool {
        let every = self.plan.workloads.ids_every;
        every > 0 && client.is_multiple_of(every) && self.sessions[client].are_missing(group)
    }

    /// Repeats a write through any node.
    pub(super) fn repeat(&mut self, client: usize, shared: &mut Shared) -> Option<(usize, RequestId)> {
        let node = self.any_node();
        let state = std::mem::replace(&mut self.states[client], State::Idle(0));
        let State::Repeating { recorded, task, repeatable, .. } = state else { return None };
        let (operation, deadline_in_ms) = (repeatable.operation.clone(), repeatable.deadline_in_ms);
        let id = self.send(client, operation, deadline_in_ms, recorded, task, shared);
        if let State::Waiting { repeatable: waiting, .. } = &mut self.states[client] {
            *waiting = Some(repeatable);
        }
        Some((node, id))
    }

    pub(super) fn send(
        &mut self,
        client: usize,
        operation: Operation,
        deadline_in_ms: u64,
        recorded: Option<usize>,
        task: Option<Task>,
        shared: &mut Shared,
    ) -> RequestId {
        self.requests += 1;
        let id = RequestId(self.requests);
        let give_up_ms = shared.now_ms + deadline_in_ms + LOST_AFTER_MS;
        shared.exchange.requests.insert(id, PendingRequest { operation, deadline_in_ms });
        self.states[client] = State::Waiting { id, give_up_ms, recorded, task, repeatable: None };
        id
    }

    pub(super) fn next_event(&mut self) -> u64 {
        self.events += 1;
        self.events
    }
}
