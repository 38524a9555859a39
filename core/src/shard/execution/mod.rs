//! The decisions about [tasks](drey_machine::executor), and about writes with [`WriteId::AUTOMATIC`].
//!
//! - [`calls`] is the side of the node that receives them. It brings each one to the leader with an
//!   id from [`sessions`], and finds out what became of it if the leader is lost.
//! - [`executors`] is the side of the node that runs tasks. It forms rounds, and [`commits`] them.
//!   With [`look_ahead`], they also win where keys keep expiring. [`logged_rounds`] need not run here at all.

mod calls;
mod commits;
mod executors;
mod logged_rounds;
mod look_ahead;
mod sessions;
mod unix_offsets;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use drey_machine::executor::message::Content;
use drey_machine::executor::round::{ExecutorName, Queued};
use drey_machine::executor::{FinishedRound, Message, Outcome, Round, Task};
use drey_types::error::Error;
#[cfg(doc)]
use drey_types::operation::WriteId;
use drey_types::operation::{Command, Reply};
use drey_types::placement::group_of;
use drey_types::{GroupId, NodeId, RequestId, Term, Tick};

use crate::output::{Event, Output};
use crate::shard::Shard;
use crate::shard::requests::Stage;
pub(super) use calls::Work;

/// The inputs about tasks.
#[derive(Debug)]
pub(super) enum TaskInput {
    Task { id: RequestId, deadline_ms: u64, task: Task },
    Message(NodeId, Message),
    Finished(Box<FinishedRound>),
}

/// The reason for a request that a shard makes to itself.
enum Purpose {
    Attempt(u64),
    OpenSession(sessions::Scope),
    Confirmation(ExecutorName),
    /// With the number of the round.
    Commit(ExecutorName, u64),
    LoggedRound(ExecutorName, u64),
}

#[derive(Default)]
pub(super) struct Execution {
    calls: calls::Calls,
    sessions: sessions::Sessions,
    executors: BTreeMap<ExecutorName, executors::Executor>,
    fenced_groups: BTreeSet<GroupId>,
    proposed_rounds: u64,
    unix_offsets: unix_offsets::UnixOffsets,
    /// The shard's own requests, and their answers.
    purposes: BTreeMap<RequestId, Purpose>,
    pub answers: Vec<(RequestId, Result<Reply, Error>)>,
    finished: Vec<FinishedRound>,
    /// The outputs of this turn.
    pub messages: Vec<(NodeId, Message)>,
    pub rounds: Vec<Round>,
}

impl Execution {
    /// Returns whether an executor has made this request.
    pub(super) fn has_asked(&self, id: RequestId) -> bool {
        self.purposes.contains_key(&id)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.calls.len() == 0 && self.executors.values().all(executors::Executor::is_idle)
    }

    /// Returns its parts, and whether each holds nothing for any task.
    pub(super) fn idle_parts(&self) -> [(&'static str, bool); 5] {
        let Execution {
            calls,
            sessions,
            executors,
            fenced_groups,
            unix_offsets: _,
            purposes,
            answers,
            finished,
            messages,
            rounds,
            proposed_rounds: _,
        } = self;
        [
            ("calls", calls.is_idle()),
            ("ids of calls", sessions.are_idle()),
            ("executors", executors.is_empty() && fenced_groups.is_empty()),
            ("requests of executors", purposes.is_empty() && answers.is_empty()),
            ("rounds", finished.is_empty() && messages.is_empty() && rounds.is_empty()),
        ]
    }

    /// Ends all work. Returns the requests that have no answer.
    pub(super) fn abandon(&mut self) -> Vec<RequestId> {
        mem::take(self).calls.into_requests()
    }
}

impl Shard {
    pub(super) fn step_task(&mut self, now: Tick, input: TaskInput, out: &mut Vec<Output>) {
        match (input, &self.failed) {
            (TaskInput::Task { id, .. }, Some(why)) => out.push(Output::Reply(id, Err(Error::NotReady(why.clone())))),
            (_, Some(_)) => {}
            (TaskInput::Task { id, deadline_ms, task }, None) => {
                if let Err(error) = self.accept_call(id, deadline_ms, Work::Task(task)) {
                    out.push(Output::Reply(id, Err(error)));
                }
            }
            (TaskInput::Message(from, message), None) => self.task_message(now, from, message, out),
            (TaskInput::Finished(mut round), None) => match round.failure.take() {
                Some(error) => self.storage_done(now, crate::storage_jobs::job::StorageDone::Failed(error), out),
                None => self.execution.finished.push(*round),
            },
        }
    }

    /// Takes the results that have arrived, and sends the calls that wait. Fences end only here,
    /// right before the writes that they held go on.
    pub(super) fn advance_execution(&mut self, now: Tick, has_ticked: bool, out: &mut Vec<Output>) {
        for (id, answer) in mem::take(&mut self.execution.answers) {
            match self.execution.purposes.remove(&id) {
                Some(Purpose::Attempt(attempt)) => self.attempt_answered(now, attempt, answer, out),
                Some(Purpose::OpenSession(scope)) => self.execution.sessions.opened(&scope, answer),
                Some(Purpose::Confirmation(name)) => self.round_confirmed(now, &name, answer, out),
                Some(Purpose::Commit(name, number)) => self.round_committed(now, (&name, number), answer, out),
                Some(Purpose::LoggedRound(name, number)) => {
                    self.logged_round_answered(now, (&name, number), answer, out)
                }
                None => {}
            }
        }
        for round in mem::take(&mut self.execution.finished) {
            self.round_finished(now, round, out);
        }
        self.commit_due_rounds(now, out);
        if has_ticked {
            self.tick_calls(now, out);
            self.tick_executors(now);
        }
        self.send_calls(now, out);
    }

    fn task_message(&mut self, now: Tick, from: NodeId, message: Message, out: &mut Vec<Output>) {
        let Message { group, origin, attempt, .. } = message;
        let Some(replica) = self.replicas.get_mut(&group) else {
            return out.push(Output::Report(Event::MessageRejected(from, group, "no such group on this shard")));
        };
        replica.hear(from, self.peers_up.contains(&from));
        // The origin may not reach the leader itself.
        let leader = replica.route_to_leader(&self.peers_up, &self.config.timing, false);
        match (message.content, leader.filter(|leader| from == origin && *leader != origin)) {
            (Content::Outcome(outcome), _) if origin == self.config.node => {
                if outcome == Outcome::Failed(Error::NoLeader) && replica.raft.leader() != Some(from) {
                    replica.reachability.relay_failed(from);
                }
                self.attempt_ended(now, attempt, outcome, out);
            }
            (content @ Content::Outcome(_), _) => {
                self.execution.messages.push((origin, Message { content, ..message }))
            }
            (Content::Task { task, .. }, _) if group_of(&task.bucket, self.config.groups) != group => {
                out.push(Output::Report(Event::MessageRejected(from, group, "a task of another group")));
            }
            (content, Some(leader)) => self.execution.messages.push((leader, Message { content, ..message })),
            (Content::Withdrawal(bucket), None) => self.execution.withdraw(&bucket, origin, attempt),
            (Content::Task { task, id, deadline_in_ms }, None) => {
                let deadline_ms = now.mono_ms.saturating_add(deadline_in_ms);
                let queued = Queued { task, id: Some(id), deadline_ms, origin, attempt, sender: from, refusals: 0 };
                match self.led_term(group).filter(|_| self.has_executors()) {
                    Some(term) => self.queue_task(now, Some(term), queued, out),
                    None => self.end_task(now, &queued, Outcome::Failed(Error::NoLeader), out),
                }
            }
        }
    }

    /// Returns the outcome of a task to its origin.
    fn end_task(&mut self, now: Tick, queued: &Queued, outcome: Outcome, out: &mut Vec<Output>) {
        let Queued { origin, attempt, sender, .. } = *queued;
        if sender == self.config.node {
            return self.attempt_ended(now, attempt, outcome, out);
        }
        let group = group_of(&queued.task.bucket, self.config.groups);
        self.execution.messages.push((sender, Message { group, origin, attempt, content: Content::Outcome(outcome) }));
    }

    /// Returns whether the cluster's format has the messages and the receipts of tasks.
    fn has_executors(&self) -> bool {
        self.cluster_format() >= drey_types::format::FORMAT_WITH_TASKS
    }

    /// Returns the term in which this node leads a group, if it accepts writes.
    fn led_term(&self, group: GroupId) -> Option<Term> {
        let replica = self.replicas.get(&group)?;
        replica.leads_since().filter(|_| replica.takes_writes()).map(|_| replica.raft.term())
    }

    fn request_for(&mut self, purpose: Purpose, deadline_ms: u64, stage: Stage) -> RequestId {
        let id = self.requests.insert_own(deadline_ms, stage);
        self.execution.purposes.insert(id, purpose);
        id
    }

    /// Makes a write that takes the same way as that of a client.
    fn write_for(&mut self, now: Tick, purpose: Purpose, deadline_ms: u64, command: Command) {
        let (group, until_ms) = (command.group(self.config.groups), now.mono_ms + self.config.timing.leader_wait_ms);
        self.request_for(purpose, deadline_ms, Stage::Leader { group, command, until_ms });
    }
}
