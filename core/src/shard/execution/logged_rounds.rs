//! Decides when tasks with [operations](drey_types::collection::operation) go into the log without running here first.
//!
//! Such a *logged* round compares nothing, so it cannot lose, and several can commit at once. It never overlaps a round
//! that runs at the leader, and the bucket has no blocked client meanwhile. So no push can miss a waiter.

use drey_machine::executor::round::{ExecutorName, Queued};
use drey_machine::executor::{Outcome, Turns};
use drey_machine::rounds::receipts::Receipts;
use drey_types::Tick;
use drey_types::codec::Codec;
use drey_types::collection::logged_round::{LoggedReplies, LoggedRound};
use drey_types::error::Error;
use drey_types::knobs::Knob;
use drey_types::operation::{Command, Reply, Write};

use super::Purpose;
use super::executors::Executor;
use crate::output::Output;
use crate::shard::Shard;

/// The most logged rounds of a bucket in flight.
const IN_FLIGHT_MAX: usize = 32;
/// A round is logged only if so many waiting tasks, or all of them, have operations.
const EXAMINED_TASKS_MAX: usize = 1_024;
/// After a refusal, so many rounds run at the leader. Its cause, such as large elements or a full bucket, tends to
/// last.
const ROUNDS_AFTER_REFUSAL: usize = 64;

/// The logged rounds of an executor.
#[derive(Default)]
pub(super) struct LoggedRounds {
    /// The tasks of each round in flight, with its number.
    in_flight: Vec<(u64, Vec<Queued>)>,
    /// The number of further rounds that must run at the leader.
    pub paused_rounds: usize,
}

impl LoggedRounds {
    pub(super) fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    pub(super) fn has_room(&self) -> bool {
        self.in_flight.len() < IN_FLIGHT_MAX
    }
}

impl Executor {
    /// Returns whether the next round of these tasks is logged. Polls of an empty list must not cost a write each, so
    /// the latest rounds must have had effects.
    pub(super) fn wants_to_log(&self, tasks: &Turns<Queued>) -> bool {
        self.keeps_writing()
            && self.logged.paused_rounds == 0
            && self.waiters.is_empty()
            && tasks.iter().take(EXAMINED_TASKS_MAX).all(can_be_logged)
    }
}

fn can_be_logged(queued: &Queued) -> bool {
    queued.task.has_operations && queued.refusals == 0
}

impl Shard {
    /// Proposes the first of these tasks. The others wait again.
    pub(super) fn log_round(
        &mut self,
        now: Tick,
        name: &ExecutorName,
        mut tasks: Turns<Queued>,
        out: &mut Vec<Output>,
    ) {
        let Some(executor) = self.execution.executors.get_mut(name) else { return };
        let mut round = LoggedRound::default();
        let mut taken = Vec::new();
        while round.has_room()
            && tasks.iter().next().is_some_and(can_be_logged)
            && let Some(queued) = tasks.pop()
        {
            round.push(queued.id, queued.task.program.clone());
            taken.push(queued);
        }
        executor.waiting = tasks;
        let deadline_ms = taken.iter().map(Queued::awaited_until_ms).max().unwrap_or_default();
        let number = executor.logged.in_flight.last().map_or(0, |(last, _)| last + 1);
        executor.logged.in_flight.push((number, taken));
        let command = Command { bucket: name.bucket.clone(), id: None, write: Write::LoggedRound(round) };
        let request = (Purpose::LoggedRound(name.clone(), number), deadline_ms);
        let proposed = command
            .validate()
            .and_then(|()| self.propose_round(now, request, (command, Receipts::default()), None, out));
        if let Err(error) = proposed {
            self.logged_round_answered(now, (name, number), Err(error), out);
            out.push(Output::Wake(0));
        }
    }

    pub(super) fn logged_round_answered(
        &mut self,
        now: Tick,
        (name, number): (&ExecutorName, u64),
        answer: Result<Reply, Error>,
        out: &mut Vec<Output>,
    ) {
        use Error::{BucketNotFound, InvalidArgument, NotReady, QuotaExceeded, Refused};
        let Some(executor) = self.execution.executors.get_mut(name) else { return };
        let round = executor.logged.in_flight.extract_if(.., |(other, _)| *other == number).next();
        let (_, tasks) = round.expect("each write has one answer");
        match answer {
            Ok(Reply::Task(replies)) => {
                let applied = LoggedReplies::from_bytes(replies).expect("this node has encoded them");
                if !applied.has_effects {
                    executor.writing_rounds = 0;
                }
                for (queued, reply) in tasks.iter().zip(applied.replies) {
                    self.end_task(now, queued, Outcome::Replied(reply), out);
                }
            }
            Err(
                BucketNotFound(_)
                | InvalidArgument(_)
                | NotReady(_)
                | QuotaExceeded(_)
                | Refused(_)
                | Error::Importing(_),
            ) => {
                executor.logged.paused_rounds = Knob::RoundsBeforeRest.or(ROUNDS_AFTER_REFUSAL);
                tasks.into_iter().rev().for_each(|queued| executor.waiting.put_back(queued.task.owner, queued));
            }
            answer => {
                let error = answer.err().unwrap_or(Error::OutcomeUnknown);
                tasks.iter().for_each(|queued| self.end_task(now, queued, Outcome::Failed(error.clone()), out));
            }
        }
    }
}
