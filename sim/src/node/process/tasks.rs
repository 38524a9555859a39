//! Runs the tasks of a process, as the Redis interface of a real node does. A task adds a number to
//! a counter, and replies with the sum, unless it is one of [`programs`].

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use bytes::{Buf, Bytes};
use drey_core::executor::overlay::Unread;
use drey_core::executor::{FinishedRound, Interpreter, Outcome, Overlay, Round, Task};
use drey_core::limits::REPLY_BYTES_MAX;
use drey_core::name::{Key, KeyRange};
use drey_core::operation::ReadOp;
use drey_core::operation::{BatchOp, Command, Operation, Owner, ReadMode, Reply, Request, Write, WriteId};
use drey_core::{Error, GroupId, RequestId, Term};

use super::Process;
use super::read_batches::Call;
use crate::checkers::waiters::Blocked;
use crate::checkers::{Violation, counters};
use crate::plan::Plan;
use crate::rng::Rng;
use crate::workloads::collections::{fields, returned_pops};
use crate::workloads::programs::{self, Program, Verb};
use crate::workloads::{collections, queues, witnesses};
use crate::world::shared::Shared;

/// How often a task may lose against other writes at a leader. Each change of the leader, and each
/// fence that a stalled disk outlasts, adds a time.
const LOSSES_MAX: usize = 8;
/// How many rounds may commit while a plain write waits at their leader.
const ROUNDS_AHEAD_MAX: usize = 4;

/// The size of the list of a counter's latest tasks. In a sum, an unknown outcome can hide a second run.
const LATEST_BYTES_MAX: usize = 32 * 8;
/// The reply to a task that is in this list.
const FOUND_ITSELF: Bytes = Bytes::from_static(b"applied before");

pub(super) struct Tasks {
    rng: Rng,
    /// Whether the node cannot run tasks as a leader, like an embedded one.
    is_embedded: bool,
    sessions_expire: bool,
    /// Whether the node withdraws a third of its tasks when the next one arrives, as if their clients had left.
    withdraws: bool,
    /// The results of rounds, with their times and their shards.
    finished: Vec<(u64, usize, FinishedRound)>,
    /// The requests that must not end with an unknown outcome.
    repeated: BTreeMap<RequestId, GroupId>,
    /// The different sums that each task has found at this leader.
    found: BTreeMap<u64, Vec<u64>>,
    /// That of the running round, if it is at a leader.
    term: Option<Term>,
    starved: Option<u64>,
    /// The lists of latest tasks with which the running round began, by counter.
    committed_lists: BTreeMap<Key, Bytes>,
    waiting_writes: BTreeMap<RequestId, WaitingWrite>,
    /// By the terms of their executors.
    blocked: BTreeMap<Option<Term>, Blocked>,
    collections: collections::tasks::Interpreter,
    witnesses: witnesses::Interpreter,
    pub(super) returned_pops: returned_pops::Interpreter,
    /// The requests for tasks and repeated writes that have no answer yet.
    calls: BTreeSet<RequestId>,
}

/// A plain increment that has arrived at its leader.
struct WaitingWrite {
    key: Key,
    group: GroupId,
    term: Term,
    /// The lists of latest tasks that its counter has had since then.
    lists: BTreeSet<Bytes>,
}

impl Tasks {
    pub(super) fn new(plan: &Plan, host: usize) -> Tasks {
        let mut rng = Rng::stream(plan.seed, "tasks", host as u64);
        let (is_embedded, sessions_expire) = (rng.chance(150), plan.clients.floods > 0 || plan.disks_lie);
        let (finished, repeated, found, term, starved, committed_lists, waiting_writes) = Default::default();
        Tasks {
            rng,
            is_embedded,
            sessions_expire,
            withdraws: Rng::stream(plan.seed, "withdrawals", 0).chance(150),
            finished,
            repeated,
            found,
            term,
            starved,
            committed_lists,
            waiting_writes,
            blocked: BTreeMap::new(),
            collections: collections::tasks::Interpreter::new(plan.seed),
            witnesses: witnesses::Interpreter::new(plan.seed),
            returned_pops: returned_pops::Interpreter::default(),
            calls: BTreeSet::new(),
        }
    }

    /// The only voter of a group sends its calls without ids, also those that it has accepted before.
    pub(super) fn stop_repeating(&mut self, group: GroupId) {
        self.repeated.retain(|_, of_call| *of_call != group);
    }

    /// Runs a task that only reads. That is no round, so the checks of rounds must not see it.
    pub(super) fn query(
        &mut self,
        run: impl FnOnce(&mut Tasks) -> Option<Result<Bytes, Error>>,
    ) -> Option<Result<Reply, Error>> {
        self.term = None;
        let reply = run(self);
        self.committed_lists.clear();
        Some(reply?.map(Reply::Task))
    }

    fn add(&mut self, mut program: Bytes, view: &mut Overlay) -> Result<Bytes, Unread> {
        let (request, by) = (program.get_u64(), program.get_u64());
        let key = Key::new(program.clone()).expect("it was a key");
        let list = Key::new([b"tasks-of-", &program[..]].concat()).expect("it is short");
        let latest = view.entry(&list)?.map(|entry| entry.value.clone()).unwrap_or_default();
        self.committed_lists.entry(key.clone()).or_insert_with(|| latest.clone());
        if latest.as_chunks().0.contains(&request.to_be_bytes()) {
            return Ok(FOUND_ITSELF);
        }
        // Only a fence protects what a scan has read.
        let entry = match self.term.is_some() && request.is_multiple_of(3) {
            true => view.entries(&KeyRange::prefix(program).expect("it is a key"), 1, false)?.pop(),
            false => view.entry(&key)?.cloned(),
        };
        let found = entry.and_then(|entry| str::from_utf8(&entry.value).ok()?.parse().ok()).unwrap_or(0);
        let sums = self.found.entry(request).or_default();
        if self.term.is_some() && !sums.contains(&found) {
            sums.push(found);
            self.starved = self.starved.or((sums.len() > LOSSES_MAX).then_some(request));
        }
        let sum = Bytes::from((found + by).to_string());
        if by > 0 {
            view.put(&key, sum.clone(), None);
            view.put(&list, request.to_be_bytes().into_iter().chain(latest).take(LATEST_BYTES_MAX).collect(), None);
        }
        Ok(sum)
    }
}

impl Interpreter for Tasks {
    fn run(&mut self, task: &Task, view: &mut Overlay) -> Outcome {
        if task.has_operations {
            return collections::operations::run(task, view, self.blocked.entry(self.term).or_default());
        }
        if self.is_embedded && self.term.is_some() {
            return Outcome::Unsupported;
        }
        if let Some(program) = Program::decode(&task.program) {
            let result = match program.verb {
                Verb::Change | Verb::Refuse => self.collections.run(program, view),
                Verb::Push | Verb::Pop => queues::run(program, task, view, self.blocked.entry(self.term).or_default()),
                Verb::Witness => self.witnesses.run(program, view),
                Verb::ExpireField => fields::run(program, view),
                Verb::PopUndelivered => self.returned_pops.pop(program.number, view),
                Verb::PutBack => self.returned_pops.put_back(&task.program, view),
                Verb::Replicate => collections::imports::increment(program.number, view),
                Verb::PushOperation | Verb::PopOperation | Verb::Operations => {
                    unreachable!("their tasks have operations")
                }
            };
            return programs::outcome(result, view);
        }
        // The round knows why a read has failed.
        Outcome::Replied(self.add(task.program.clone(), view).unwrap_or_default())
    }

    fn has_time(&mut self) -> bool {
        self.rng.chance(900)
    }
}

impl Process {
    /// Passes a client's request to its shard. A transaction with [`WriteId::AUTOMATIC`] and one
    /// increment stands for a task.
    pub(super) fn accept(&mut self, number: usize, id: RequestId, request: Request, now_ms: u64) -> Result<(), Error> {
        let running = &mut self.shards[number];
        if let Operation::Write(command @ Command { id: Some(WriteId::AUTOMATIC), .. }) = &request.operation {
            let group = command.group(self.config.groups);
            self.tasks.repeated.extend(running.shard.repeats_calls(group).then_some((id, group)));
            self.tasks.calls.insert(id);
            if let Some((_, task)) = programs::task_of(&request.operation) {
                return running.inbox.task(id, request.deadline_ms, task);
            }
            if let Write::Txn { success, .. } = &command.write
                && let [BatchOp::Increment { key, by }] = &success[..]
            {
                let program = [&id.0.to_be_bytes()[..], &by.to_be_bytes(), key.as_bytes()].concat();
                let mut task = Task::new(command.bucket.clone(), Owner::ANONYMOUS, program.into());
                if *by == 0 && id.0.is_multiple_of(2) {
                    return self.accept_in_batch(id, request.deadline_ms, Call::Query(task), now_ms);
                }
                if self.tasks.withdraws {
                    task.client = 1 + id.0 % 3;
                    running.shard.withdraw_tasks(task.client);
                }
                // Some tasks use the end of their time only to learn their outcome, as pops do.
                task.settle_ms = if id.0.is_multiple_of(4) { 400 } else { 0 };
                return running.inbox.task(id, request.deadline_ms.saturating_sub(task.settle_ms), task);
            }
        }
        let mut waiting = None;
        if let Operation::Write(command @ Command { write: Write::Batch { ops }, .. }) = &request.operation
            && let [BatchOp::Increment { key, .. }] = &ops[..]
            && let group = command.group(self.config.groups)
            && command.id != Some(WriteId::AUTOMATIC)
            && running.shard.led_groups().any(|led| led == group)
            && let Some(status) = running.shard.group_status(group)
        {
            waiting = Some((id, WaitingWrite { key: key.clone(), group, term: status.term, lists: BTreeSet::new() }));
        }
        let mut request = request;
        // The watchers of a real node use a bounded read. No reply is too large for these.
        if let Operation::Read(_, _, op) = &mut request.operation
            && let ReadOp::Changes { read, is_bounded, .. } = op
            && read.bytes_max == REPLY_BYTES_MAX
        {
            *is_bounded = true;
        }
        if let Operation::Read(group, ReadMode::Linearizable, read) = request.operation {
            return self.accept_in_batch(id, request.deadline_ms, Call::Read(group, read), now_ms);
        }
        running.inbox.add_request(id, request).inspect(|()| self.tasks.waiting_writes.extend(waiting))
    }

    /// Runs a round. Its shard gets the result later, so other writes can come between.
    pub(super) fn run_round(&mut self, number: usize, round: Round, shared: &mut Shared) {
        let Some(view) = self.shards[number].published_view() else { return };
        let (bucket, term) = round.executor();
        let has_queues = *bucket == queues::bucket();
        self.tasks.term = term;
        self.tasks.blocked.entry(term).or_default().begin_round(shared.now_ms);
        shared.host_of_round = term.map(|_| self.host).or(shared.host_of_round);
        let finished = round.run(view, &mut self.tasks);
        if has_queues {
            shared.record_result(self.tasks.blocked.entry(term).or_default().end_round(finished.woken()));
        }
        let took_ms_max = *self.tasks.rng.pick(&[0, 0, 10, 10, 200]);
        self.tasks.finished.push((shared.now_ms + self.tasks.rng.between(0, took_ms_max), number, finished));
        if let Some(request) = self.tasks.starved.take() {
            let seen = format!("node {}: request {request} found {:?}", self.node, self.tasks.found[&request]);
            shared.record_violation(Violation::new("other writes starve no task", seen));
        }
        self.check_waiting_writes(number, shared);
    }

    fn check_waiting_writes(&mut self, number: usize, shared: &mut Shared) {
        let (lists, shard) = (mem::take(&mut self.tasks.committed_lists), &self.shards[number].shard);
        for (id, write) in &mut self.tasks.waiting_writes {
            write.lists.extend(lists.get(&write.key).cloned());
            let rounds = write.lists.len().saturating_sub(1);
            if self.tasks.term.is_some()
                && rounds > ROUNDS_AHEAD_MAX
                && shard.group_status(write.group).is_some_and(|status| status.term == write.term)
            {
                let seen = format!("node {}: {rounds} rounds were committed while {id} waited", self.node);
                shared.record_violation(Violation::new("tasks starve no other write", seen));
            }
        }
    }

    pub(super) fn finish_rounds(&mut self, shared: &mut Shared) {
        for (_, number, round) in self.tasks.finished.extract_if(.., |(due_ms, ..)| *due_ms <= shared.now_ms) {
            shared.trace.event_hashed_as(&(self.node, number), format_args!("n{}.{number} <- {round:?}", self.node));
            self.shards[number].inbox.round_finished(round);
        }
    }

    /// Describes a task or a repeated write that has no answer yet.
    pub(crate) fn unanswered_call(&self) -> Option<String> {
        self.tasks.calls.first().map(|id| format!("{id} at node {}", self.node))
    }

    pub(super) fn check_outcome(&mut self, id: RequestId, answer: &Result<Reply, Error>, shared: &mut Shared) {
        self.tasks.waiting_writes.remove(&id);
        self.tasks.calls.remove(&id);
        let Some(group) = self.tasks.repeated.remove(&id) else { return };
        if *answer == Ok(Reply::Task(FOUND_ITSELF)) {
            shared.record_violation(Violation::new(counters::TWICE, format!("node {} has repeated {id}", self.node)));
        }
        let is_excused = self.disk_failed || self.tasks.sessions_expire;
        if *answer == Err(Error::OutcomeUnknown)
            && !is_excused
            && self.shards[self.shard_of(group)].shard.repeats_calls(group)
        {
            let seen = format!("node {} does not know the outcome of {id}", self.node);
            shared.record_violation(Violation::new("a node finds out what became of its calls", seen));
        }
    }
}
