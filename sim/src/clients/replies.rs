//! Replies to clients, and requests without a reply.

use std::sync::Arc;

use drey_core::name::BucketName;
use drey_core::operation::Reply;
use drey_core::placement::group_of;
use drey_core::system::{Members, SystemWrite};
use drey_core::{Error, RequestId};

use super::refusals::wrong_refusal;
use super::{Clients, PendingRequest, State, Task};
use crate::checkers::Violation;
use crate::checkers::history::Outcome;
use crate::clients::sessions::{RetryableWrite, Settled};
use crate::workloads::ttl_keys::TimedId;
use crate::world::shared::Shared;

/// How long to wait before a failed task is repeated.
const TASK_RETRY_MS: u64 = 100;
/// How much later an answered write is repeated, at most.
const STRAY_AFTER_MS_MAX: u64 = 4_000;

impl Clients {
    pub(super) fn handle_reply(&mut self, id: RequestId, mut answer: Result<Reply, Error>, shared: &mut Shared) {
        let Some(client) = self.waiting_for(id) else { return };
        let rng = if self.workload_client(client).is_some() { &mut self.workloads_rng } else { &mut self.rng };
        let idle = State::Idle(shared.now_ms + rng.between(0, self.plan.clients.think_ms_max));
        let State::Waiting { recorded, task, repeatable, .. } = std::mem::replace(&mut self.states[client], idle)
        else {
            return;
        };
        let asked = shared.exchange.requests.remove(&id);
        if let (Some(forger), Some(PendingRequest { operation, .. })) = (&mut self.forger, &asked) {
            forger.forge(operation, &mut answer, self.is_final);
        }
        let has_large_writes = self.plan.workloads.large_writes > 0;
        if let Some(PendingRequest { operation, .. }) = &asked
            && let Some(invariant) = wrong_refusal(operation, &answer, has_large_writes)
        {
            return shared
                .record_violation(Violation::new(invariant, format!("client {client}: {operation:?}: {answer:?}")));
        }
        if answer == Err(Error::SessionExpired) && repeatable.is_some() && !self.is_flooded() {
            let seen = format!("client {client}, though there were never too many: {asked:?}");
            return shared.record_violation(Violation::new("a session that is used stays", seen));
        }
        if answer == Err(Error::SessionExpired)
            && let (Some(PendingRequest { operation, .. }), true) = (asked, repeatable.is_some())
            && let Some(group) = operation.group(self.plan.groups)
        {
            self.sessions[client].forget(group);
        }
        if let Some(mut repeatable) = repeatable {
            match repeatable.settle(Some(&answer)) {
                // A refused write that is repeated would be a new one.
                Settled::Known if answer.is_ok() => self.draw_late_repeat(repeatable, shared.now_ms),
                Settled::Known => {}
                Settled::Again => return self.schedule_repeat(client, recorded, task, repeatable, shared.now_ms),
                Settled::Unknown => return self.handle_unknown(recorded, task, shared),
            }
        }
        let Some(recorded) = recorded else { return self.handle_unrecorded_reply(task, &answer, shared) };
        let (object, call) = {
            let operation = &self.history.operations[recorded];
            (operation.object, operation.call.clone())
        };
        match self.keyspace.outcome(object, &call, answer) {
            Ok(outcome) => self.record(recorded, outcome, task, shared),
            Err(seen) => shared.record_violation(Violation::new("answers fit their questions", seen)),
        }
    }

    pub(super) fn give_up(&mut self, client: usize, shared: &mut Shared) {
        let idle = State::Idle(shared.now_ms);
        let State::Waiting { id, recorded, task, repeatable, .. } = std::mem::replace(&mut self.states[client], idle)
        else {
            return;
        };
        shared.exchange.requests.remove(&id);
        shared.exchange.replies.remove(&id);
        if let Some(mut repeatable) = repeatable
            && repeatable.settle(None) == Settled::Again
        {
            return self.schedule_repeat(client, recorded, task, repeatable, shared.now_ms);
        }
        self.handle_unknown(recorded, task, shared);
    }

    /// Handles a request whose outcome is unknown.
    pub(super) fn handle_unknown(&mut self, recorded: Option<usize>, task: Option<Task>, shared: &mut Shared) {
        match (recorded, task) {
            (Some(recorded), task) => self.record(recorded, Outcome::Unknown, task, shared),
            (None, Some(Task::Timed(id))) => self.ttl_answered(id, None, shared),
            (None, Some(Task::Script(workload_client, place, process))) => {
                self.workload_answered((workload_client, place, process), None, shared);
            }
            (None, task) => self.retry(task, shared.now_ms),
        }
    }

    pub(super) fn schedule_repeat(
        &mut self,
        client: usize,
        recorded: Option<usize>,
        task: Option<Task>,
        repeatable: RetryableWrite,
        now_ms: u64,
    ) {
        let rng = if recorded.is_none() { &mut self.workloads_rng } else { &mut self.rng };
        let at_ms = now_ms + rng.between(0, TASK_RETRY_MS);
        self.states[client] = State::Repeating { at_ms, recorded, task, repeatable };
    }

    /// Sometimes schedules a late repetition of an answered write, through any node.
    pub(super) fn draw_late_repeat(&mut self, repeatable: RetryableWrite, now_ms: u64) {
        if self.is_drawing && self.rng.chance(self.plan.clients.strays) {
            let RetryableWrite { operation, deadline_in_ms, .. } = repeatable;
            let at_ms = now_ms + self.rng.between(0, STRAY_AFTER_MS_MAX);
            self.tasks.push_back((at_ms, Task::Stray(operation, deadline_in_ms)));
        }
    }

    /// Handles a reply that the checkers of the history do not need.
    pub(super) fn handle_unrecorded_reply(
        &mut self,
        task: Option<Task>,
        answer: &Result<Reply, Error>,
        shared: &mut Shared,
    ) {
        match (task, answer) {
            (Some(Task::Timed(id)), answer) => self.ttl_answered(id, Some(answer), shared),
            (Some(Task::Script(workload_client, place, process)), answer) => {
                self.workload_answered((workload_client, place, process), Some(answer), shared);
            }
            (Some(Task::Look(workload, number)), Ok(reply)) => {
                let result = self.workloads[workload].final_read_answered(number, reply);
                shared.record_result(result);
            }
            (Some(Task::OpenSession(client, bucket)), Ok(Reply::SessionOpened { session })) => {
                let group = group_of(&bucket, self.plan.groups);
                self.sessions[client].opened(group, *session);
            }
            (_, Ok(Reply::Created { .. })) | (Some(Task::Stray(..) | Task::Tell(..)), _) => {}
            (_, Ok(Reply::Members { members, .. })) => {
                let result = self.check_incarnations(members);
                shared.record_result(result);
                if self.members.as_ref().is_none_or(|known| known.changes() < members.changes()) {
                    self.members = Some(Arc::clone(members));
                }
            }
            (Some(Task::System(write)), Err(Error::Refused(_) | Error::InvalidArgument(_))) => {
                self.removal_refused |= matches!(write, SystemWrite::Leave { .. });
                if let SystemWrite::Join { incarnation: Some(incarnation), .. } = write {
                    self.refused_incarnations.push(incarnation);
                }
            }
            (task, _) => self.retry(task, shared.now_ms),
        }
    }

    /// Checks that a member's id always belongs to the same disk, because other nodes rely on what
    /// that disk remembers.
    fn check_incarnations(&mut self, members: &Members) -> Result<(), Violation> {
        for member in members.iter() {
            let Some(incarnation) = member.incarnation else { continue };
            let first = *self.incarnations.entry(member.id).or_insert(incarnation);
            if first != incarnation {
                let seen = format!("{member:?} had {first:?}");
                return Err(Violation::new("an id belongs to one disk", seen));
            }
        }
        Ok(())
    }

    pub(super) fn ttl_answered(&mut self, id: TimedId, answer: Option<&Result<Reply, Error>>, shared: &mut Shared) {
        match self.ttl_keys.answered(id, answer, shared.now_ms) {
            Ok(next) => self.tasks.extend(next.into_iter().map(|(at_ms, id)| (at_ms, Task::Timed(id)))),
            Err(seen) => shared.record_violation(Violation::new("answers fit their questions", seen)),
        }
    }

    /// Puts keys with a TTL after the faults have ended, to check that they expire.
    pub fn add_ttl_probes(&mut self) {
        let probes = self.ttl_keys.probes(&mut self.ttl_rng);
        self.tasks.extend(probes.into_iter().map(|id| (0, Task::Timed(id))));
    }

    /// Puts a key with this TTL.
    pub fn add_ttl_put(&mut self, bucket: BucketName, ttl_ms: u64) {
        let put = self.ttl_keys.put_for(bucket, ttl_ms);
        self.add_task(Task::Timed(put));
    }

    /// Reads the newest key with a TTL at these times.
    pub fn add_ttl_reads(&mut self, times_ms: impl Iterator<Item = u64>) {
        for at_ms in times_ms {
            let read = self.ttl_keys.read_newest();
            self.tasks.extend(read.map(|id| (at_ms, Task::Timed(id))));
        }
    }

    /// Reads all keys with a TTL for the last time.
    pub fn add_final_ttl_reads(&mut self) {
        let reads = self.ttl_keys.final_reads();
        self.tasks.extend(reads.into_iter().map(|id| (0, Task::Timed(id))));
    }

    pub(super) fn record(&mut self, recorded: usize, outcome: Outcome, task: Option<Task>, shared: &mut Shared) {
        let (returned, now_ms) = (self.next_event(), shared.now_ms);
        let operation = &mut self.history.operations[recorded];
        (operation.outcome, operation.returned, operation.returned_ms) = (outcome, returned, now_ms);
        let process = shared.exchange.process(operation.node as usize);
        operation.process = operation.process.filter(|before| *before == process);
        if operation.is_completed() {
            self.completed += 1;
            self.draw_reread(recorded, shared);
        } else if let Some(Task::Reach(_)) = task {
            let seen = format!("{:?}, long after the last fault", operation.outcome);
            shared.record_violation(Violation::new("a client finds its way", seen));
        } else {
            self.retry(task, now_ms);
        }
    }

    pub(super) fn retry(&mut self, task: Option<Task>, now_ms: u64) {
        let task = task.filter(|task| !matches!(task, Task::OpenSession(..) | Task::Stray(..) | Task::Tell(..)));
        self.tasks.extend(task.map(|task| (now_ms + TASK_RETRY_MS, task)));
    }
}
