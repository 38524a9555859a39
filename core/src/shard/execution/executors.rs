//! The executor of a bucket: it forms one round after the other, and commits each.
//!
//! A round is optimistic. If another write wins against it, it runs again behind a *fence*: the
//! leader holds the bucket's new writes until the round is proposed. They go first before the next
//! round, so neither side starves.

use std::collections::BTreeSet;
use std::mem;

use super::Purpose;
use super::calls::{Requester, Work};
use super::look_ahead::LookAhead;
use crate::error::Error;
use crate::executor::round::{ExecutorName, Moment, Queued, RoundSize, RoundWrite};
use crate::executor::waiters::{Waiter as BlockedClient, Waiters};
use crate::executor::{FinishedRound, Outcome, Round, Turns};
use crate::knobs::Knob;
use crate::limits::REQUESTS_PENDING_MAX;
use crate::mutation::{Mutation, is_on};
use crate::name::BucketName;
use crate::operation::typed::{Command, ReadOp, Reply, Write};
use crate::operation::{OpResult, WriteId};
use crate::output::Output;
use crate::placement::group_of;
use crate::replica::proposals::Waiter;
use crate::replica::read_index::WaitingRead;
use crate::shard::Shard;
use crate::shard::requests::Stage;
use crate::types::{GroupId, LogIndex, Term, Tick};
use crate::wire::format::{FORMAT_WITH_BOUNDS, FORMAT_WITH_COLLECTIONS, FORMAT_WITH_KEYSPACES, FORMAT_WITH_TASKS};

/// The longest time for which a fence holds writes. A script of Redis may take 5 s.
const FENCE_MS_MAX: u64 = 6_000;
/// How far ahead a round may run. Its fence lasts a little longer.
const LEAD_MS_MAX: u64 = FENCE_MS_MAX - PRECAUTION_MS_MAX;
/// The number of rounds that have a fence after one has needed it. All but the first have a short one.
const FENCED_ROUNDS: usize = 16;
const PRECAUTION_MS_MAX: u64 = 50;
/// After so many rounds with effects, the next one runs without a read index: its commit proves that
/// its view was current. If it has no effects, it runs again.
const WRITING_ROUNDS_MIN: usize = 4;
/// A stand-in has no fence. It rests after so many rounds with effects, so that other nodes win, too.
const ROUNDS_BEFORE_REST: usize = 64;
const REST_MS: u64 = 20;
/// The longest time for which a round waits for woken clients. Most return during the commit.
const WOKEN_MS_MAX: u64 = 10;
/// Rounds are balanced only if their commits take at most this long, because some tasks wait for one more.
const BALANCED_COMMIT_MS_MAX: u64 = 4;

const NO_FENCE: &str = "a script that lists keys and writes needs a leader that runs scripts, and data format 12";
const VALUE_TOO_LARGE: &str = "a value can have at most 1 MiB until all members are upgraded";
pub(super) const WRITE_TOO_LARGE: &str =
    "a write can have at most 4,096 keys and 2 MiB, and a value 1.5 MiB, until all members are upgraded";

type Ran = Vec<(Queued, Outcome)>;

#[derive(Default)]
pub(super) struct Executor {
    waiting: Turns<Queued>,
    step: Step,
    size: RoundSize,
    look_ahead: LookAhead,
    /// When the last write was proposed, and the number of its tasks.
    proposed: Option<(u64, usize)>,
    /// Whether a read index was reached after all tasks of the round had arrived.
    is_confirmed: bool,
    /// The end of the round's fence, if it has one.
    fence_until_ms: Option<u64>,
    /// The number of further rounds that get a fence.
    fenced_rounds: usize,
    /// The number of rounds in a row that had effects.
    writing_rounds: usize,
    rests_until_ms: u64,
    has_run_since_tick: bool,
    /// The running round has them.
    waiters: Waiters,
    /// The clients that the last round has woken, and until when the next one waits for them.
    woken: BTreeSet<BlockedClient>,
    awaits_until_ms: Option<u64>,
}

#[derive(Default)]
enum Step {
    #[default]
    Idle,
    /// The tasks wait for a read index.
    Confirming(Turns<Queued>),
    /// The tasks wait for the writes in front of the fence, which end at this index.
    Ready(Turns<Queued>, Option<LogIndex>),
    /// With the time of its write, if the round runs ahead.
    Running(Option<u64>),
    /// The write of a round that has run ahead waits for its time.
    Due(Ran, RoundWrite, u64),
    /// The write is under way, with receipts for these ids.
    Committing(Ran, Vec<WriteId>),
}

impl Executor {
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.step, Step::Idle) && self.waiting.is_empty()
    }

    /// Puts the tasks of woken clients first, in their order, as if the push itself had served them.
    /// Returns until when to wait, if some are missing.
    fn await_woken(&mut self, now_ms: u64) -> Option<u64> {
        self.woken.first()?;
        let place = |queued: &Queued| queued.task.waiter.filter(|waiter| self.woken.contains(waiter));
        let until_ms = *self.awaits_until_ms.get_or_insert(now_ms + WOKEN_MS_MAX);
        if now_ms < until_ms && self.waiting.iter().filter_map(place).count() < self.woken.len() {
            return Some(until_ms);
        }
        self.waiting.sort_by_key(|queued| place(queued).ok_or(()));
        (self.woken, self.awaits_until_ms) = Default::default();
        None
    }

    fn run_again_behind_fence(&mut self, ran: Ran) {
        self.fence_until_ms = None;
        self.fenced_rounds = Knob::FencedRounds.or(FENCED_ROUNDS);
        self.run_again(ran, false);
    }

    fn run_again(&mut self, ran: Ran, alone: bool) {
        // The elements for which they were woken are not there yet.
        self.woken.clear();
        for (queued, _) in ran.into_iter().rev() {
            self.waiting.put_back(queued.task.owner, Queued { is_alone: queued.is_alone || alone, ..queued });
        }
    }
}

impl Shard {
    pub(super) fn queue_task(&mut self, now: Tick, term: Option<Term>, queued: Queued, out: &mut Vec<Output>) {
        let name = ExecutorName { bucket: queued.task.bucket.clone(), term };
        let waiting = &mut self.execution.executors.entry(name).or_default().waiting;
        // The calls of this node are limited already.
        if queued.sender == self.config.node || waiting.count(queued.task.owner) < REQUESTS_PENDING_MAX {
            return waiting.push(queued.task.owner, queued);
        }
        let error = Error::Overloaded(format!("{REQUESTS_PENDING_MAX} commands are waiting, the maximum"));
        self.end_task(now, &queued, Outcome::Failed(error), out);
    }

    /// Returns whether a write must wait for a round.
    pub(in crate::shard) fn is_fenced(&self, group: GroupId, command: &Command) -> bool {
        if self.execution.executors.is_empty() || is_on(Mutation::FenceIgnored) {
            return false;
        }
        let Some(replica) = self.replicas.get(&group) else { return false };
        let has_fence = |bucket: &BucketName| {
            let name = ExecutorName { bucket: bucket.clone(), term: Some(replica.raft.term()) };
            self.execution.executors.get(&name).is_some_and(|executor| executor.fence_until_ms.is_some())
        };
        match &command.write {
            Write::System(_) | Write::OpenSession | Write::SkipVersions { .. } => false,
            Write::RenameBucket { to, .. } => has_fence(to) || has_fence(&command.bucket),
            _ => has_fence(&command.bucket),
        }
    }

    /// Tells the replicas which groups have a fence, so that their entries sweep no hash.
    pub(in crate::shard) fn show_fences(&mut self) {
        let fenced = self.execution.executors.iter().filter(|(_, executor)| executor.fence_until_ms.is_some());
        let groups: BTreeSet<GroupId> = fenced.map(|(name, _)| group_of(&name.bucket, self.config.groups)).collect();
        let former = mem::replace(&mut self.execution.fenced_groups, groups);
        for group in former.symmetric_difference(&self.execution.fenced_groups) {
            self.replicas.get_mut(group).into_iter().for_each(|replica| replica.is_fenced = !former.contains(group));
        }
    }

    /// Lets each idle executor take the tasks that wait.
    pub(in crate::shard) fn form_rounds(&mut self, now: Tick, out: &mut Vec<Output>) {
        let can_begin = |executor: &Executor| matches!(executor.step, Step::Idle) && !executor.waiting.is_empty();
        let beginning = self.execution.executors.iter().filter(|(_, executor)| can_begin(executor));
        for name in beginning.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.form_round(now, name, out);
        }
    }

    fn form_round(&mut self, now: Tick, name: ExecutorName, out: &mut Vec<Output>) {
        let (group, is_deposed) = (group_of(&name.bucket, self.config.groups), self.is_deposed(&name));
        let Some(executor) = self.execution.executors.get_mut(&name) else { return };
        let rests_until_ms = Some(executor.rests_until_ms).filter(|until_ms| now.mono_ms < *until_ms);
        if let Some(at_ms) = rests_until_ms.or_else(|| executor.await_woken(now.mono_ms)) {
            return self.with_replica(now, group, out, |_, turn| turn.wake_at(at_ms));
        }
        let mut tasks = mem::take(&mut executor.waiting);
        tasks.retain(|queued| now.mono_ms < queued.deadline_ms);
        if is_deposed || tasks.is_empty() {
            return self.refuse_tasks(now, tasks, out);
        }
        (executor.is_confirmed, executor.has_run_since_tick) = (false, true);
        if name.term.is_some() && executor.fenced_rounds > 0 {
            let is_needed = executor.fenced_rounds == Knob::FencedRounds.or(FENCED_ROUNDS);
            executor.fenced_rounds -= 1;
            executor.fence_until_ms = Some(now.mono_ms + if is_needed { FENCE_MS_MAX } else { PRECAUTION_MS_MAX });
        }
        let keeps_writing = executor.writing_rounds >= Knob::WritingRounds.or(WRITING_ROUNDS_MIN);
        if name.term.is_some() && keeps_writing && !executor.look_ahead.is_planned() {
            return executor.step = Step::Ready(tasks, None);
        }
        executor.step = Step::Confirming(tasks);
        let op = ReadOp::GetMany { bucket: name.bucket.clone(), keys: Vec::new() };
        let deadline_ms = now.mono_ms + self.config.timing.leader_wait_ms;
        let id = self.request_for(Purpose::Executor(name), deadline_ms, Stage::Reading);
        self.with_replica(now, group, out, |replica, _| replica.read_linearizable(WaitingRead { id, op, stays: true }));
    }

    /// Starts the rounds that wait for nothing. The writes of this turn are proposed by now.
    pub(in crate::shard) fn start_rounds(&mut self, now: Tick) {
        let format = self.cluster_format();
        for (name, executor) in &mut self.execution.executors {
            let Step::Ready(tasks, index) = &mut executor.step else { continue };
            let group = group_of(&name.bucket, self.config.groups);
            let Some(replica) = self.replicas.get(&group) else { continue };
            *index = index.or_else(|| replica.index_of_accepted_writes(&name.bucket));
            let has_fence = executor.fence_until_ms.is_some() && name.term == Some(replica.raft.term());
            if has_fence && index.is_none_or(|index| replica.applied_index() < index) {
                continue;
            }
            let (tasks, clock_ms) = (mem::take(tasks), replica.clock_estimate_ms(now));
            executor.waiters.advance(now.mono_ms);
            let recent = executor.proposed.take().filter(|(at_ms, _)| now.mono_ms <= at_ms + BALANCED_COMMIT_MS_MAX);
            let size = recent.map_or(executor.size, |(_, count)| executor.size.balanced(count, tasks.iter().count()));
            let waiters = mem::take(&mut executor.waiters);
            let write_ms = executor.look_ahead.begin(clock_ms);
            let write_ms = if has_fence && executor.is_confirmed { write_ms } else { None };
            if let Some(write_ms) = write_ms {
                let until_ms = now.mono_ms + (write_ms - clock_ms) + PRECAUTION_MS_MAX;
                executor.fence_until_ms = executor.fence_until_ms.max(Some(until_ms));
            }
            let moment = write_ms.map_or(Moment::Present(clock_ms), Moment::Future);
            let round = Round { executor: name.clone(), group, moment, tasks, size, format, waiters };
            self.execution.rounds.push(round);
            executor.step = Step::Running(write_ms);
        }
    }

    pub(super) fn round_finished(&mut self, now: Tick, round: FinishedRound, out: &mut Vec<Output>) {
        let FinishedRound { executor: name, mut ran, rest, write, waiters, woken, .. } = round;
        let last_owner = ran.last().map(|(queued, _)| queued.task.owner);
        let is_final = |outcome: &Outcome| matches!(outcome, Outcome::Stopped(_) | Outcome::Unsupported);
        let ended = ran.extract_if(.., |(_, outcome)| is_final(outcome)).collect();
        self.end_tasks(now, ended, out);
        let (is_deposed, clock_ms) = (self.is_deposed(&name), self.clock_ms(&name, now));
        let Some(executor) = self.execution.executors.get_mut(&name) else { return };
        executor.waiting.resume(rest, last_owner);
        executor.waiters = waiters;
        executor.woken.extend(woken);
        if let Step::Running(Some(write_ms)) = mem::take(&mut executor.step)
            && !ran.is_empty()
        {
            // Even without effects, it has seen a state that is not true yet.
            if clock_ms <= write_ms {
                return executor.step = Step::Due(ran, write, write_ms);
            }
            executor.look_ahead.missed(clock_ms, LEAD_MS_MAX);
            return executor.run_again_behind_fence(ran);
        }
        let had_fence = executor.fence_until_ms.take().is_some();
        // No comparison covers the reads of a task that has failed.
        let has_failed = ran.iter().any(|(_, outcome)| matches!(outcome, Outcome::Failed(_)));
        if !executor.is_confirmed && (write.is_empty() || has_failed) {
            executor.writing_rounds = 0;
            executor.run_again(ran, false);
        } else if write.is_empty() {
            executor.writing_rounds = 0;
            self.end_tasks(now, ran, out);
        } else if is_deposed || (write.has_scanned && !had_fence && name.term.is_some()) {
            executor.run_again_behind_fence(ran);
        } else {
            executor.look_ahead.proposed(clock_ms, write.first_expiry_ms);
            self.begin_commit(now, &name, ran, write, out);
        }
    }

    /// Commits the rounds that have run ahead, once their time has come. No entry with a later stamp
    /// was proposed before, because a turn proposes its entries after this.
    pub(super) fn commit_due_rounds(&mut self, now: Tick, out: &mut Vec<Output>) {
        let write_ms =
            |executor: &Executor| if let Step::Due(.., write_ms) = executor.step { Some(write_ms) } else { None };
        let waiting = self.execution.executors.iter().filter_map(|(name, it)| Some((write_ms(it)?, name.clone())));
        for (write_ms, name) in waiting.collect::<Vec<_>>() {
            let (is_deposed, clock_ms) = (self.is_deposed(&name), self.clock_ms(&name, now));
            if clock_ms < write_ms && !is_deposed {
                let (group, at_ms) = (group_of(&name.bucket, self.config.groups), now.mono_ms + (write_ms - clock_ms));
                self.with_replica(now, group, out, |_, turn| turn.wake_at(at_ms));
                continue;
            }
            let Some(executor) = self.execution.executors.get_mut(&name) else { continue };
            let Step::Due(ran, mut write, _) = mem::take(&mut executor.step) else { continue };
            if executor.fence_until_ms.take().is_none() || is_deposed {
                executor.run_again_behind_fence(ran);
                continue;
            }
            write.schedule(write_ms);
            self.begin_commit(now, &name, ran, write, out);
        }
    }

    fn begin_commit(&mut self, now: Tick, name: &ExecutorName, ran: Ran, write: RoundWrite, out: &mut Vec<Output>) {
        let Some(executor) = self.execution.executors.get_mut(name) else { return };
        let deadline_ms = ran.iter().map(|(queued, _)| queued.deadline_ms).max().unwrap_or_default();
        executor.proposed = Some((now.mono_ms, ran.len()));
        executor.step = Step::Committing(ran, write.receipts.iter().map(|receipt| receipt.id).collect());
        if let Err(error) = self.commit(now, name, deadline_ms, write, out) {
            self.executor_answered(now, name, Err(error), out);
        }
    }

    /// Returns the error of a write that needs a format. Clients repeat it if the format may come.
    pub(super) fn lack_of(&self, format: u16, why: &str) -> Error {
        let may_come = self.cluster_format() < format && !self.is_format_held_back(format);
        if may_come { Error::NotReady(why.to_owned()) } else { Error::invalid(why) }
    }

    fn commit(
        &mut self,
        now: Tick,
        name: &ExecutorName,
        deadline_ms: u64,
        mut round: RoundWrite,
        out: &mut Vec<Output>,
    ) -> Result<(), Error> {
        let (write, RoundWrite { receipts, has_scanned, stamp_ms, .. }) = (round.take_write()?, round);
        let command = Command { bucket: name.bucket.clone(), id: None, write };
        let group = command.group(self.config.groups);
        command.validate()?;
        // This error makes the tasks run again one by one, so that only the one with that size fails.
        if !self.is_readable_by_all(&command) {
            match command.format() {
                FORMAT_WITH_KEYSPACES => return Err(self.lack_of(FORMAT_WITH_KEYSPACES, VALUE_TOO_LARGE)),
                FORMAT_WITH_BOUNDS => return Err(self.lack_of(FORMAT_WITH_BOUNDS, WRITE_TOO_LARGE)),
                _ => {}
            }
        }
        if name.term.is_none() {
            if has_scanned {
                return Err(self.lack_of(FORMAT_WITH_TASKS, NO_FENCE));
            }
            self.execution.calls.push(Requester::Executor(name.clone()), group, deadline_ms, Work::Write(command));
            return Ok(());
        }
        if command.format() == FORMAT_WITH_COLLECTIONS && !self.is_readable_by_all(&command) {
            return Err(
                self.lack_of(FORMAT_WITH_COLLECTIONS, "there are no collections until all members are upgraded")
            );
        }
        self.preflight(now, &command)?;
        let (replicas, mut turn) = self.replicas_and_turn(now, out);
        replicas.get_mut(&group).ok_or(Error::NoLeader)?.admit(&command, &receipts, &mut turn)?;
        let id = self.request_for(Purpose::Executor(name.clone()), deadline_ms, Stage::Here);
        let write = (command, &receipts[..], Waiter::Local(id));
        self.with_replica(now, group, out, |replica, turn| replica.write_admitted(write, stamp_ms, turn));
        Ok(())
    }

    /// Takes the answer to an executor's read or write.
    pub(super) fn executor_answered(
        &mut self,
        now: Tick,
        name: &ExecutorName,
        answer: Result<Reply, Error>,
        out: &mut Vec<Output>,
    ) {
        use Error::{BucketNotFound, InvalidArgument, QuotaExceeded};
        let Some(executor) = self.execution.executors.get_mut(name) else { return };
        match (mem::take(&mut executor.step), answer) {
            (Step::Confirming(tasks), Ok(_) | Err(BucketNotFound(_))) => {
                (executor.step, executor.is_confirmed) = (Step::Ready(tasks, None), true);
            }
            (Step::Confirming(tasks), _) => {
                executor.fence_until_ms = None;
                self.refuse_tasks(now, tasks, out);
            }
            (Step::Committing(ran, _), Ok(Reply::Txn { succeeded: true, .. })) => {
                executor.size.won();
                executor.look_ahead.won();
                executor.writing_rounds = executor.writing_rounds.wrapping_add(1);
                if name.term.is_none()
                    && executor.writing_rounds.is_multiple_of(Knob::RoundsBeforeRest.or(ROUNDS_BEFORE_REST))
                {
                    executor.rests_until_ms = now.mono_ms + REST_MS;
                }
                self.end_tasks(now, ran, out);
            }
            (Step::Committing(mut ran, ids), Ok(Reply::Txn { results, .. })) => {
                // A stand-in loses against other nodes, whatever its size.
                if name.term.is_some() {
                    executor.size.lost(ran.len());
                    executor.look_ahead.lost(ran.len(), LEAD_MS_MAX);
                }
                let id_of = |result: &OpResult| ids.get(result.affected as usize).copied();
                let used: Vec<WriteId> = results.iter().filter_map(id_of).collect();
                let refused =
                    ran.extract_if(.., |(queued, _)| queued.id.is_some_and(|id| used.contains(&id))).collect();
                executor.run_again_behind_fence(ran);
                self.fail_tasks(now, refused, &Error::SessionExpired, out);
            }
            (Step::Committing(ran, _), Err(BucketNotFound(_) | InvalidArgument(_) | Error::NotReady(_)))
                if ran.len() > 1 =>
            {
                executor.run_again(ran, true);
            }
            // The bucket may have filled up since the round's view, in which a task could not ask for its reserve.
            (Step::Committing(ran, _), Err(QuotaExceeded(_))) if ran.iter().any(|(queued, _)| !queued.is_alone) => {
                executor.run_again(ran, true);
            }
            (Step::Committing(ran, _), answer) => {
                self.fail_tasks(now, ran, &answer.err().unwrap_or(Error::OutcomeUnknown), out);
            }
            (Step::Idle | Step::Ready(..) | Step::Running(_) | Step::Due(..), _) => {
                unreachable!("the executor has asked for nothing")
            }
        }
    }

    /// Drops the tasks for which nobody waits any more, and the executors without work.
    pub(super) fn tick_executors(&mut self, now: Tick) {
        self.execution.executors.retain(|_, executor| {
            executor.waiting.retain(|queued| now.mono_ms < queued.deadline_ms);
            executor.fence_until_ms.take_if(|until_ms| now.mono_ms >= *until_ms);
            executor.waiters.advance(now.mono_ms);
            mem::take(&mut executor.has_run_since_tick) || !executor.is_idle() || !executor.waiters.is_empty()
        });
    }

    /// Returns the time on the clock of an executor's group.
    fn clock_ms(&self, name: &ExecutorName, now: Tick) -> u64 {
        let replica = self.replicas.get(&group_of(&name.bucket, self.config.groups));
        replica.map_or(0, |replica| replica.clock_estimate_ms(now))
    }

    fn is_deposed(&self, name: &ExecutorName) -> bool {
        name.term.is_some() && name.term != self.led_term(group_of(&name.bucket, self.config.groups))
    }

    fn end_tasks(&mut self, now: Tick, ran: Ran, out: &mut Vec<Output>) {
        ran.into_iter().for_each(|(queued, outcome)| self.end_task(now, &queued, outcome, out));
    }

    fn fail_tasks(&mut self, now: Tick, ran: Ran, error: &Error, out: &mut Vec<Output>) {
        ran.into_iter().for_each(|(queued, _)| self.end_task(now, &queued, Outcome::Failed(error.clone()), out));
    }

    fn refuse_tasks(&mut self, now: Tick, mut tasks: Turns<Queued>, out: &mut Vec<Output>) {
        while let Some(queued) = tasks.pop() {
            self.end_task(now, &queued, Outcome::Failed(Error::NoLeader), out);
        }
    }
}
