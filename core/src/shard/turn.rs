//! One turn of a shard's loop: passes the new inputs to the shard, and has its outputs performed.

use std::collections::VecDeque;

use drey_machine::executor::{FinishedRound, Message, Task};
use drey_types::disk_space::IndexMemory;
use drey_types::error::Error;
use drey_types::limits::REQUESTS_PENDING_MAX;
use drey_types::mutation::{Mutation, is_on};
use drey_types::operation::Request;
use drey_types::{NodeId, RequestId, Tick};

use crate::copies::{CopyMessage, SpoolDone};
use crate::input::Input;
use crate::output::{Effects, Output};
use crate::shard::Shard;
use crate::shard::execution::TaskInput;
use crate::wire::Notice;

/// The inputs for the next turn. Only requests are limited. The number of completions is limited by
/// the shard, which starts the jobs, and the number of messages by the links.
#[derive(Debug, Default)]
pub struct Inbox {
    inputs: VecDeque<Input>,
    of_tasks: Vec<TaskInput>,
    of_spool: Vec<SpoolDone>,
    of_copies: Vec<(NodeId, CopyMessage)>,
    index_memory: Option<IndexMemory>,
    requests: usize,
}

impl Inbox {
    /// Adds an input that is no request.
    pub fn add(&mut self, input: Input) {
        self.inputs.push_back(input);
    }

    /// Adds a request, or refuses it if there are too many.
    pub fn add_request(&mut self, id: RequestId, request: Request) -> Result<(), Error> {
        self.count_request()?;
        self.inputs.push_back(Input::Request(id, request));
        Ok(())
    }

    /// Adds a [task](drey_machine::executor), which counts as a request.
    pub fn task(&mut self, id: RequestId, deadline_ms: u64, task: Task) -> Result<(), Error> {
        self.count_request()?;
        self.of_tasks.push(TaskInput::Task { id, deadline_ms, task });
        Ok(())
    }

    /// Adds a peer's message about a task.
    pub fn task_message(&mut self, from: NodeId, message: Message) {
        self.of_tasks.push(TaskInput::Message(from, message));
    }

    /// Adds a peer's notice. Returns it if it is for the program around the shard.
    pub fn notice(&mut self, from: NodeId, notice: Notice) -> Option<Notice> {
        match notice {
            Notice::Task(message) => self.task_message(from, message),
            Notice::Copy(message) => self.of_copies.push((from, message)),
            other => return Some(other),
        }
        None
    }

    /// Adds the result of [`Effects::run_round`].
    pub fn round_finished(&mut self, round: FinishedRound) {
        self.of_tasks.push(TaskInput::Finished(Box::new(round)));
    }

    /// Adds the result of [`Effects::spool`].
    pub fn spool_done(&mut self, done: SpoolDone) {
        self.of_spool.push(done);
    }

    /// Sets the memory of the store's indexes, which the next turn takes.
    pub fn set_index_memory(&mut self, memory: IndexMemory) {
        self.index_memory = Some(memory);
    }

    fn count_request(&mut self) -> Result<(), Error> {
        if self.requests >= REQUESTS_PENDING_MAX {
            return Err(Error::Overloaded(format!("{REQUESTS_PENDING_MAX} requests are waiting, the maximum")));
        }
        self.requests += 1;
        Ok(())
    }

    /// Returns the number of requests that count against the limit.
    pub fn requests(&self) -> usize {
        self.requests
    }

    /// Returns whether there are no inputs.
    pub fn is_empty(&self) -> bool {
        self.inputs.is_empty() && self.of_tasks.is_empty() && self.of_spool.is_empty() && self.of_copies.is_empty()
    }
}

/// Runs one turn. `out` is a reusable buffer. It is empty before and after.
pub fn turn(shard: &mut Shard, now: Tick, inbox: &mut Inbox, out: &mut Vec<Output>, effects: &mut impl Effects) {
    if let Some(memory) = inbox.index_memory.take() {
        shard.update_index_memory(memory);
    }
    for input in inbox.inputs.drain(..) {
        shard.receive(now, input, out);
    }
    for input in inbox.of_tasks.drain(..) {
        shard.step_task(now, input, out);
    }
    for done in inbox.of_spool.drain(..) {
        shard.spool_done(now, done, out);
    }
    for (from, message) in inbox.of_copies.drain(..) {
        shard.copy_message(now, from, message, out);
    }
    if !is_on(Mutation::InboxCountsOn) {
        inbox.requests = 0;
    }
    shard.end_turn(now, out);
    shard.read_rounds.drain(..).for_each(|round| effects.observe(round));
    shard.perform_copy_outputs(effects);
    for output in out.drain(..) {
        match output {
            Output::Send(peer, envelope) if shard.can_wait(peer, &envelope) => effects.send_lazily(peer, envelope),
            output => effects.perform(output),
        }
    }
    shard.execution.messages.drain(..).for_each(|(peer, message)| effects.send_notice(peer, Notice::Task(message)));
    shard.execution.rounds.drain(..).for_each(|round| effects.run_round(round));
    shard.appended.drain(..).for_each(|(group, commands)| effects.announce(group, commands));
}
