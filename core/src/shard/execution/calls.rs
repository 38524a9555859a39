//! Brings the tasks and writes of this node to their leader, so that each is applied once and gets
//! its reply, also if that leader is lost.
//!
//! Each attempt has an id of its own, and is sent once. If its outcome is in doubt, the node
//! *settles* it with a write that has the same id and no effect. Either the group returns the reply
//! to the attempt, or the id is now used up: the attempt can never be applied, and a new one follows.
//! A task with [`Task::settle_ms`] is also settled after its deadline.

use std::collections::BTreeMap;
use std::mem;

use bytes::Bytes;
use drey_machine::executor::message::Content;
use drey_machine::executor::round::{ExecutorName, Queued};
use drey_machine::executor::{Message, Outcome, Task};
use drey_types::error::Error;
use drey_types::format::{
    FORMAT_WITH_BOUNDS, FORMAT_WITH_COLLECTIONS, FORMAT_WITH_FORKS, FORMAT_WITH_RENAMES, FORMAT_WITH_WITHDRAWALS,
};
use drey_types::limits::{REQUESTS_PENDING_MAX, TASK_BYTES_MAX, TASKS_PENDING_BYTES_MAX};
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::BucketName;
use drey_types::operation::{Command, Reply, Write, WriteId};
use drey_types::placement::group_of;
use drey_types::small_limits;
use drey_types::{GroupId, NodeId, RequestId, Term, Tick};

use super::Purpose;
use super::commits::WRITE_TOO_LARGE;
use super::sessions::{NoId, Scope};
use crate::output::Output;
use crate::shard::Shard;

/// An attempt without an answer is in doubt after this time, because a message may be lost.
const DOUBT_AFTER_MS: u64 = 5_000;
/// A large attempt gets the time that it takes at this rate in addition.
const SLOW_BYTES_PER_MS: usize = 4 << 10;

pub(in crate::shard) enum Work {
    Task(Task),
    /// A task that the leader cannot run.
    OwnTask(Task),
    Write(Command),
}

pub(super) enum Requester {
    Client(RequestId),
    /// With the number of its round.
    Executor(ExecutorName, u64),
}

struct Call {
    requester: Requester,
    group: GroupId,
    work: Work,
    bytes: usize,
    deadline_ms: u64,
    /// The id of the attempt that may be applied. If the call is not under way, it must be settled.
    id: Option<WriteId>,
    /// See [`Scope::Overflow`].
    overflows: bool,
}

/// What an attempt waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Awaits {
    /// A write or an executor of this shard, which always answer.
    Shard,
    Settlement,
    Peer {
        peer: NodeId,
        term: Term,
        until_ms: u64,
    },
}

#[derive(Default)]
pub(super) struct Calls {
    unsent: Vec<Call>,
    /// These were refused, and wait for the next tick.
    paused: Vec<Call>,
    /// By the numbers of their attempts.
    sent: BTreeMap<u64, (Box<Call>, Awaits)>,
    bytes: usize,
}

impl Work {
    fn bucket(&self) -> &BucketName {
        match self {
            Work::Task(task) | Work::OwnTask(task) => &task.bucket,
            Work::Write(command) => &command.bucket,
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Work::Task(task) | Work::OwnTask(task) => task.program.len(),
            Work::Write(command) => command.encoded_len(),
        }
    }
}

impl Call {
    /// Returns when the call ends even if its outcome is unknown.
    fn end_ms(&self) -> u64 {
        match &self.work {
            Work::Task(task) | Work::OwnTask(task) => self.deadline_ms.saturating_add(task.settle_ms),
            Work::Write(_) => self.deadline_ms,
        }
    }

    fn scope(&self) -> Scope {
        match &self.work {
            Work::Write(command) if self.overflows => Scope::Overflow(command.bucket.clone()),
            Work::Write(_) => Scope::Writes(self.group),
            task => Scope::Tasks(task.bucket().clone()),
        }
    }
}

impl Calls {
    /// Returns whether a task for this bucket is under way that its leader cannot run.
    pub(super) fn has_own_task(&self, bucket: &BucketName) -> bool {
        self.sent.values().any(|(call, _)| matches!(&call.work, Work::OwnTask(task) if task.bucket == *bucket))
    }

    pub(super) fn len(&self) -> usize {
        self.unsent.len() + self.paused.len() + self.sent.len()
    }

    pub(super) fn is_idle(&self) -> bool {
        let Calls { unsent, paused, sent, bytes } = self;
        unsent.is_empty() && paused.is_empty() && sent.is_empty() && *bytes == 0
    }

    pub(super) fn push(&mut self, requester: Requester, group: GroupId, deadline_ms: u64, work: Work) {
        let bytes = work.bytes();
        self.bytes += bytes;
        self.unsent.push(Call { requester, group, work, bytes, deadline_ms, id: None, overflows: false });
    }

    pub(super) fn into_requests(self) -> Vec<RequestId> {
        let all = self.unsent.into_iter().chain(self.paused).chain(self.sent.into_values().map(|(call, _)| *call));
        all.filter_map(|call| if let Requester::Client(id) = call.requester { Some(id) } else { None }).collect()
    }

    /// Takes back an attempt that an executor of this shard will not run.
    pub(super) fn withdraw(&mut self, attempt: u64) {
        self.paused.extend(self.sent.remove(&attempt).map(|(call, _)| *call));
    }

    /// Takes back the attempts whose answers may never come.
    fn doubt(&mut self, is_in_doubt: impl Fn(&Call, Awaits) -> bool) {
        let doubted = self.sent.extract_if(.., |_, (call, awaits)| is_in_doubt(call, *awaits)).collect::<Vec<_>>();
        self.unsent.extend(doubted.into_iter().map(|(_, (call, _))| *call));
    }
}

impl Shard {
    /// Returns whether tasks and writes with [`WriteId::AUTOMATIC`] get ids. The only voter of a
    /// group needs none, because no other member can replace it.
    pub fn repeats_calls(&self, group: GroupId) -> bool {
        let raft = self.replicas.get(&group).map(|replica| &replica.raft);
        self.cluster_format() >= FORMAT_WITH_RENAMES && raft.is_some_and(|raft| raft.voters() != [self.config.node])
    }

    /// Asks the executors to refuse the tasks of a [client](Task::client) that has left, so that they do not delay others.
    /// A task that has begun is not affected, and each task still gets its answer.
    pub fn withdraw_tasks(&mut self, client: u64) {
        let mut withdrawals = Vec::new();
        for (&attempt, (call, awaits)) in self.execution.calls.sent.iter() {
            if matches!(&call.work, Work::Task(task) | Work::OwnTask(task) if task.client == client) {
                withdrawals.push((attempt, call.group, call.work.bucket().clone(), *awaits));
            }
        }
        let origin = self.config.node;
        for (attempt, group, bucket, awaits) in withdrawals {
            match awaits {
                Awaits::Shard => self.execution.withdraw(&bucket, origin, attempt),
                Awaits::Peer { peer, .. } if self.cluster_format() >= FORMAT_WITH_WITHDRAWALS => {
                    let content = Content::Withdrawal(bucket);
                    self.execution.messages.push((peer, Message { group, origin, attempt, content }));
                }
                Awaits::Peer { .. } | Awaits::Settlement => {}
            }
        }
    }

    pub(in crate::shard) fn accept_call(&mut self, id: RequestId, deadline_ms: u64, work: Work) -> Result<(), Error> {
        let (group, bytes) = (group_of(work.bucket(), self.config.groups), work.bytes());
        if !self.replicas.contains_key(&group) {
            return Err(Error::NotReady(format!("group {group} is not on shard {}", self.config.shard)));
        }
        if bytes > TASK_BYTES_MAX {
            return Err(Error::invalid(format!("the commands have {bytes} bytes; the maximum is {TASK_BYTES_MAX}")));
        }
        if bytes > small_limits::TASK_BYTES_MAX && self.cluster_format() < FORMAT_WITH_BOUNDS {
            return Err(self.lack_of(FORMAT_WITH_BOUNDS, WRITE_TOO_LARGE));
        }
        let calls = &mut self.execution.calls;
        if calls.len() >= REQUESTS_PENDING_MAX || calls.bytes + bytes > TASKS_PENDING_BYTES_MAX {
            self.requests_refused += 1;
            return Err(Error::Overloaded(format!("{} commands with {} bytes are waiting", calls.len(), calls.bytes)));
        }
        calls.push(Requester::Client(id), group, deadline_ms, work);
        Ok(())
    }

    pub(super) fn send_calls(&mut self, now: Tick, out: &mut Vec<Output>) {
        for mut call in mem::take(&mut self.execution.calls.unsent) {
            if matches!(&call.work, Work::Task(task) if task.has_operations)
                && call.id.is_none()
                && self.cluster_format() < FORMAT_WITH_FORKS
            {
                // No operation has run, so the caller sends commands instead.
                self.end_call(now, call, Ok(Reply::Task(Bytes::new())), out);
                continue;
            }
            let attempt = self.requests.unanswered_forward();
            match self.begin_attempt(now, attempt, &mut call, out) {
                Ok(Some(awaits)) => _ = self.execution.calls.sent.insert(attempt, (Box::new(call), awaits)),
                Ok(None) => self.execution.calls.unsent.push(call),
                Err(error) => self.end_call(now, call, Err(error), out),
            }
        }
    }

    /// Sends a call, unless it must wait.
    fn begin_attempt(
        &mut self,
        now: Tick,
        attempt: u64,
        call: &mut Call,
        out: &mut Vec<Output>,
    ) -> Result<Option<Awaits>, Error> {
        let group = call.group;
        let deadline_ms = if call.id.is_some() { call.end_ms() } else { call.deadline_ms };
        let until_ms = deadline_ms.min(now.mono_ms + DOUBT_AFTER_MS + (call.bytes / SLOW_BYTES_PER_MS) as u64);
        if now.mono_ms >= deadline_ms {
            return Err(if call.id.is_some() { Error::DeadlineExceeded } else { Error::NoLeader });
        }
        if call.id.is_some() {
            let settle = Command { bucket: call.work.bucket().clone(), id: call.id, write: Write::SETTLEMENT };
            self.write_for(now, Purpose::Attempt(attempt), until_ms, settle);
            return Ok(Some(Awaits::Settlement));
        }
        let replica = self.replicas.get(&group).ok_or(Error::NoLeader)?;
        let (term, peer) = (replica.raft.term(), replica.route_to_leader(&self.peers_up, &self.config.timing, true));
        if peer.is_none() && self.led_term(group).is_none() {
            return if replica.reachability.is_lost() { Err(Error::NoLeader) } else { Ok(None) };
        }
        if self.is_format_unknown() {
            return Ok(None);
        }
        let is_for_leader = matches!(call.work, Work::Task(_)) && self.has_executors();
        let needs_id = is_for_leader || matches!(call.work, Work::Write(_));
        if needs_id && (self.repeats_calls(group) || (is_for_leader && peer.is_some())) {
            let Some(id) = self.take_id(now, call)? else { return Ok(None) };
            call.id = Some(id);
        }
        let (origin, id) = (self.config.node, call.id);
        match (&call.work, peer.zip(id)) {
            (Work::Write(command), _) => {
                let deadline_ms = if id.is_some() { until_ms } else { deadline_ms };
                self.write_for(now, Purpose::Attempt(attempt), deadline_ms, Command { id, ..command.clone() });
            }
            (Work::Task(task), Some((peer, id))) => {
                let waiter = task.waiter.filter(|_| self.cluster_format() >= FORMAT_WITH_COLLECTIONS);
                let until_ms = deadline_ms.min(until_ms.saturating_add(task.extra_ms));
                let content =
                    Content::Task { task: Task { waiter, ..task.clone() }, id, deadline_in_ms: until_ms - now.mono_ms };
                self.execution.messages.push((peer, Message { group, origin, attempt, content }));
                return Ok(Some(Awaits::Peer { peer, term, until_ms }));
            }
            (Work::Task(task) | Work::OwnTask(task), _) => {
                let task = task.clone();
                let queued = Queued { task, id, deadline_ms, origin, attempt, sender: origin, refusals: 0 };
                self.queue_task(now, is_for_leader.then_some(term), queued, out);
            }
        }
        Ok(Some(Awaits::Shard))
    }

    fn take_id(&mut self, now: Tick, call: &mut Call) -> Result<Option<WriteId>, Error> {
        match self.execution.sessions.take_id(&call.scope()) {
            Ok(id) => return Ok(Some(id)),
            Err(NoId::Refused(error)) => match &call.work {
                // It may only read, which also works on full disks.
                Work::Task(task) => call.work = Work::OwnTask(task.clone()),
                _ => return Err(error),
            },
            Err(NoId::Full) if matches!(call.scope(), Scope::Writes(_)) => {
                call.overflows = true;
                return self.take_id(now, call);
            }
            Err(NoId::Wait | NoId::Full) => {}
            Err(NoId::Closed) => {
                let open = Command { bucket: call.work.bucket().clone(), id: None, write: Write::OpenSession };
                self.write_for(now, Purpose::OpenSession(call.scope()), now.mono_ms + DOUBT_AFTER_MS, open);
            }
        }
        Ok(None)
    }

    /// Takes the outcome of a task from its executor.
    pub(super) fn attempt_ended(&mut self, now: Tick, attempt: u64, outcome: Outcome, out: &mut Vec<Output>) {
        let answer = match outcome {
            Outcome::Replied(reply) | Outcome::Stopped(reply) => Ok(Reply::Task(reply)),
            Outcome::Failed(error) => Err(error),
            Outcome::Unsupported => {
                let Some((mut call, _)) = self.execution.calls.sent.remove(&attempt) else { return };
                let Work::Task(task) = &call.work else {
                    return self.end_call(now, *call, Err(Error::Refused("this node cannot run the task".into())), out);
                };
                call.work = Work::OwnTask(task.clone());
                self.execution.sessions.release(&call.scope(), call.id.take());
                return self.execution.calls.unsent.push(*call);
            }
        };
        self.attempt_answered(now, attempt, answer, out);
    }

    pub(super) fn attempt_answered(
        &mut self,
        now: Tick,
        attempt: u64,
        answer: Result<Reply, Error>,
        out: &mut Vec<Output>,
    ) {
        use Error::{DeadlineExceeded, NoLeader, NotReady, OutcomeUnknown, Overloaded, QuotaExceeded, Refused};
        let (calls, sessions) = (&mut self.execution.calls, &mut self.execution.sessions);
        let Some((mut call, awaits)) = calls.sent.remove(&attempt) else { return };
        let is_settling = awaits == Awaits::Settlement;
        match (answer, call.id) {
            (Err(OutcomeUnknown | DeadlineExceeded), Some(_)) if !is_on(Mutation::DoubtNotSettled) => {
                calls.unsent.push(*call);
            }
            (Err(NoLeader | NotReady(_) | Overloaded(_) | QuotaExceeded(_) | Refused(_) | Error::Importing(_)), _)
                if is_settling =>
            {
                calls.paused.push(*call);
            }
            (Err(Error::SessionExpired), Some(id)) => {
                sessions.forget(&call.scope(), id);
                match is_settling {
                    true => self.end_call(now, *call, Err(OutcomeUnknown), out),
                    false => calls.unsent.push(Call { id: None, ..*call }),
                }
            }
            (Ok(Reply::KeptError(error)), _) => self.end_call(now, *call, Err(error), out),
            (Ok(Reply::Done), _) if is_settling => {
                sessions.release(&call.scope(), call.id.take());
                calls.unsent.push(*call);
            }
            (Err(NoLeader), _) => {
                sessions.release(&call.scope(), call.id.take());
                calls.paused.push(*call);
            }
            (answer, _) => self.end_call(now, *call, answer, out),
        }
    }

    fn end_call(&mut self, now: Tick, call: Call, answer: Result<Reply, Error>, out: &mut Vec<Output>) {
        self.execution.calls.bytes -= call.bytes;
        let (sessions, scope) = (&mut self.execution.sessions, call.scope());
        sessions.release(&scope, call.id);
        if let Ok(reply) = &answer {
            sessions.see_reply(&scope, reply);
        }
        match call.requester {
            Requester::Client(id) => out.push(Output::Reply(id, answer)),
            Requester::Executor(name, number) => self.round_committed(now, (&name, number), answer, out),
        }
    }

    /// The link to a peer broke: its answers may be lost.
    pub(in crate::shard) fn doubt_calls_at(&mut self, lost: NodeId) {
        self.execution.calls.doubt(|_, awaits| matches!(awaits, Awaits::Peer { peer, .. } if peer == lost));
    }

    pub(super) fn tick_calls(&mut self, now: Tick, out: &mut Vec<Output>) {
        self.execution.sessions.tick();
        let calls = &mut self.execution.calls;
        calls.unsent.append(&mut calls.paused);
        calls.doubt(|call, awaits| {
            let Awaits::Peer { peer, term, until_ms } = awaits else {
                let is_late = (call.deadline_ms..call.end_ms()).contains(&now.mono_ms);
                return is_late && awaits == Awaits::Shard && call.id.is_some();
            };
            let replica = self.replicas.get(&call.group).filter(|replica| replica.raft.term() == term);
            now.mono_ms >= until_ms
                || replica.is_none_or(|replica| !replica.reachability.is_heard_lately(peer, &self.config.timing))
        });
        let late = calls.sent.extract_if(.., |_, (call, _)| now.mono_ms >= call.end_ms()).collect::<Vec<_>>();
        for (_, (call, _)) in late {
            self.end_call(now, *call, Err(Error::DeadlineExceeded), out);
        }
    }
}
