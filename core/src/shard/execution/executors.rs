//! The executor of a bucket: it forms one round after the other. [`super::commits`] commits them.
//!
//! A round is optimistic. If another write wins against it, it runs again behind a *fence*: the
//! leader holds the bucket's new writes until the round is proposed. They go first before the next
//! round, so neither side starves.
//!
//! Where rounds keep winning and commits are slow, the next one runs while one is committing, on its effects.

use std::collections::BTreeSet;
use std::mem;

use drey_machine::executor::predecessor::Predecessor;
use drey_machine::executor::round::{ExecutorName, Moment, Queued, RoundSize, RoundWrite};
use drey_machine::executor::waiters::{Waiter as BlockedClient, Waiters};
use drey_machine::executor::{FinishedRound, Outcome, Round, Turns};
use drey_machine::rounds::links::ROUNDS_KEPT;
use drey_types::error::Error;
use drey_types::knobs::Knob;
use drey_types::limits::REQUESTS_PENDING_MAX;
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::BucketName;
use drey_types::operation::{Command, ReadOp, Reply, Write};
use drey_types::placement::group_of;
use drey_types::{GroupId, LogIndex, NodeId, Term, Tick};

use super::commits::{Commit, Proposal};
use super::logged_rounds::LoggedRounds;
use super::look_ahead::LookAhead;
use super::{Execution, Purpose};
use crate::output::Output;
use crate::replica::Replica;
use crate::replica::read_index::WaitingRead;
use crate::shard::Shard;
use crate::shard::requests::Stage;

/// The longest time for which a fence holds writes. A script of Redis may take 5 s.
const FENCE_MS_MAX: u64 = 6_000;
/// How far ahead a round may run. Its fence lasts a little longer.
pub(super) const LEAD_MS_MAX: u64 = FENCE_MS_MAX - PRECAUTION_MS_MAX;
/// The number of rounds that have a fence after one has needed it. All but the first have a short one.
const FENCED_ROUNDS: usize = 16;
const PRECAUTION_MS_MAX: u64 = 50;
/// After so many rounds with effects, the next one runs without a read index: its commit proves that
/// its view was current. If it has no effects, it runs again.
const WRITING_ROUNDS_MIN: usize = 4;
/// Rounds overlap only after a commit that took so long. Overlapping rounds are smaller, and with quicker
/// commits that costs more CPU time than it saves waiting.
const SLOW_COMMIT_MS_MIN: usize = 4;
/// Fewer tasks do not repay a round of their own while another one is committing.
const OVERLAPPING_TASKS_MIN: usize = 8;
/// No round runs on the effects of a slower one, whose times to live are out of date.
const PREDECESSOR_MS_MAX: u64 = 20;
/// The longest time for which a round waits for woken clients. Most return during the commit.
const WOKEN_MS_MAX: u64 = 10;
/// Rounds are balanced only if their commits take at most this long, because some tasks wait for one more.
const BALANCED_COMMIT_MS_MAX: u64 = 4;

pub(super) type Ran = Vec<(Queued, Outcome)>;

#[derive(Default)]
pub(super) struct Executor {
    pub(super) waiting: Turns<Queued>,
    /// The origins and attempts of the tasks that the next round refuses. The running round may have them now.
    withdrawn: BTreeSet<(NodeId, u64)>,
    step: Step,
    /// The rounds whose writes are under way: at most two.
    pub(super) commits: Vec<Commit>,
    /// The effects of the last of them, until the next round takes them.
    pub(super) predecessor: Option<Predecessor>,
    pub(super) size: RoundSize,
    pub(super) look_ahead: LookAhead,
    pub(super) logged: LoggedRounds,
    /// When the last write was proposed, and the number of its tasks.
    pub(super) proposed: Option<(u64, usize)>,
    /// Whether a read index was reached after all tasks of the round had arrived.
    is_confirmed: bool,
    /// Whether the next or the present round first waits for the removal of what has expired.
    awaits_expiries: bool,
    /// The end of the round's fence, if it has one.
    fence_until_ms: Option<u64>,
    /// The number of further rounds that get a fence.
    fenced_rounds: usize,
    /// The number of rounds in a row that had effects.
    pub(super) writing_rounds: usize,
    /// How long the last commit took.
    pub(super) commit_ms: u64,
    pub(super) rests_until_ms: u64,
    has_run_since_tick: bool,
    /// The running round has them.
    pub(super) waiters: Waiters,
    /// The clients that the last round has woken, and until when the next one waits for them.
    woken: BTreeSet<BlockedClient>,
    awaits_until_ms: Option<u64>,
}

#[derive(Default)]
#[expect(clippy::large_enum_variant, reason = "an executor has one")]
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
}

impl Executor {
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.step, Step::Idle) && self.waiting.is_empty() && self.commits.is_empty() && self.logged.is_empty()
    }

    /// Returns whether its rounds need no read index.
    pub(super) fn keeps_writing(&self) -> bool {
        self.writing_rounds >= Knob::WritingRounds.or(WRITING_ROUNDS_MIN) && !self.look_ahead.is_planned()
    }

    fn wants_overlaps(&self) -> bool {
        let is_slow = self.commit_ms >= Knob::SlowCommitMs.or(SLOW_COMMIT_MS_MIN) as u64;
        is_slow && self.keeps_writing() && self.fenced_rounds == 0
    }

    /// Returns whether a round can begin. The shard has proposed so many rounds.
    fn can_begin(&self, rounds: u64) -> bool {
        let has_enough = || self.waiting.iter().nth(Knob::OverlappingTasks.or(OVERLAPPING_TASKS_MIN) - 1).is_some();
        let can_overlap = |predecessor: &Predecessor| {
            self.wants_overlaps()
                && !self.awaits_expiries
                && rounds - predecessor.number < ROUNDS_KEPT / 2
                && has_enough()
                && !self.wants_to_log(&self.waiting)
        };
        matches!(self.step, Step::Idle)
            && match self.commits.len() {
                0 if self.logged.is_empty() => !self.waiting.is_empty(),
                0 => self.logged.has_room() && has_enough() && self.wants_to_log(&self.waiting),
                1 => self.predecessor.as_ref().is_some_and(can_overlap),
                _ => false,
            }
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

    pub(super) fn run_again_behind_fence(&mut self, ran: Ran) {
        self.fence_until_ms = None;
        self.fenced_rounds = Knob::FencedRounds.or(FENCED_ROUNDS);
        self.run_again(ran, false);
    }

    pub(super) fn run_again(&mut self, ran: Ran, was_refused: bool) {
        // The elements for which they were woken are not there yet.
        self.woken.clear();
        for (queued, _) in ran.into_iter().rev() {
            let refusals = queued.refusals.saturating_add(was_refused.into());
            self.waiting.put_back(queued.task.owner, Queued { refusals, ..queued });
        }
    }
}

impl Execution {
    /// Lets the executors of a bucket refuse a task, unless they have run it.
    pub(super) fn withdraw(&mut self, bucket: &BucketName, origin: NodeId, attempt: u64) {
        for (_, executor) in self.executors.iter_mut().filter(|(name, _)| name.bucket == *bucket) {
            if executor.withdrawn.len() < REQUESTS_PENDING_MAX {
                executor.withdrawn.insert((origin, attempt));
            }
        }
    }
}

impl Shard {
    /// Refuses the withdrawn tasks that wait for an executor between two rounds.
    fn refuse_withdrawn(&mut self, now: Tick, name: &ExecutorName, out: &mut Vec<Output>) {
        let Some(executor) = self.execution.executors.get_mut(name) else { return };
        let withdrawn = mem::take(&mut executor.withdrawn);
        if withdrawn.is_empty() {
            return;
        }
        for queued in executor.waiting.extract_if(|queued| withdrawn.contains(&(queued.origin, queued.attempt))) {
            let why = "the commands have waited long, and their client has closed the connection";
            self.end_task(now, &queued, Outcome::Failed(Error::Refused(why.to_owned())), out);
        }
    }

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
        let has_fence = |bucket| self.has_fence(replica, bucket);
        match &command.write {
            Write::System(_)
            | Write::SetBackup { .. }
            | Write::ChangeBackup(_)
            | Write::ChangeRegions(_)
            | Write::ChangeAccess(_)
            | Write::OpenSession
            | Write::SkipVersions { .. } => false,
            Write::RenameBucket { to, .. } => has_fence(to) || has_fence(&command.bucket),
            _ => has_fence(&command.bucket),
        }
    }

    pub(in crate::shard) fn has_fence(&self, replica: &Replica, bucket: &BucketName) -> bool {
        let name = ExecutorName { bucket: bucket.clone(), term: Some(replica.raft.term()) };
        self.execution.executors.get(&name).is_some_and(|executor| executor.fence_until_ms.is_some())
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
        if self.is_format_unknown() {
            return;
        }
        let Execution { executors, proposed_rounds, .. } = &self.execution;
        let beginning = executors.iter().filter(|(_, executor)| executor.can_begin(*proposed_rounds));
        for name in beginning.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.refuse_withdrawn(now, &name, out);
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
        tasks.retain(|queued| {
            if (queued.deadline_ms..queued.awaited_until_ms()).contains(&now.mono_ms) {
                self.execution.calls.withdraw(queued.attempt);
            }
            now.mono_ms < queued.deadline_ms
        });
        if is_deposed || tasks.is_empty() {
            return self.refuse_tasks(now, tasks, out);
        }
        (executor.is_confirmed, executor.has_run_since_tick) = (false, true);
        if name.term.is_some() && executor.commits.is_empty() && executor.wants_to_log(&tasks) {
            return self.log_round(now, &name, tasks, out);
        }
        if !executor.logged.is_empty() {
            // Tasks that have timed out hid one that must run here.
            executor.waiting = tasks;
            return;
        }
        executor.logged.paused_rounds = executor.logged.paused_rounds.saturating_sub(1);
        if name.term.is_some() && executor.fenced_rounds > 0 {
            let is_needed = executor.fenced_rounds == Knob::FencedRounds.or(FENCED_ROUNDS);
            executor.fenced_rounds -= 1;
            executor.fence_until_ms = Some(now.mono_ms + if is_needed { FENCE_MS_MAX } else { PRECAUTION_MS_MAX });
        }
        if name.term.is_some() && executor.keeps_writing() && !executor.awaits_expiries {
            return executor.step = Step::Ready(tasks, None);
        }
        executor.step = Step::Confirming(tasks);
        let op = match executor.awaits_expiries {
            true => ReadOp::after_expiries(name.bucket.clone()),
            false => ReadOp::get_many(name.bucket.clone(), Vec::new()),
        };
        let deadline_ms = now.mono_ms + self.config.timing.leader_wait_ms;
        let id = self.request_for(Purpose::Confirmation(name), deadline_ms, Stage::Reading);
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
            let present = match (executor.is_confirmed, mem::take(&mut executor.awaits_expiries)) {
                (true, true) => Moment::AfterExpiries(clock_ms),
                (true, false) => Moment::Present(clock_ms),
                (false, _) => Moment::BeforeWrite(clock_ms),
            };
            let moment = write_ms.map_or(present, Moment::Future);
            let predecessor = executor.predecessor.take();
            let unix_offset_ms = self.execution.unix_offsets.of(group, replica.raft.term(), now, clock_ms);
            let round = Round {
                executor: name.clone(),
                group,
                moment,
                unix_offset_ms,
                tasks,
                size,
                format,
                waiters,
                predecessor,
            };
            self.execution.rounds.push(round);
            executor.step = Step::Running(write_ms);
        }
    }

    pub(super) fn round_finished(&mut self, now: Tick, round: FinishedRound, out: &mut Vec<Output>) {
        let FinishedRound {
            executor: name,
            mut ran,
            rest,
            mut write,
            waiters,
            woken,
            predecessor,
            effects,
            awaits_expiry,
            ..
        } = round;
        let last_owner = ran.last().map(|(queued, _)| queued.task.owner);
        let is_final = |outcome: &Outcome| matches!(outcome, Outcome::Stopped(_) | Outcome::Unsupported);
        let ended = ran.extract_if(.., |(_, outcome)| is_final(outcome)).collect();
        self.end_tasks(now, ended, out);
        let (is_deposed, clock_ms) = (self.is_deposed(&name), self.clock_ms(&name, now));
        let Some(executor) = self.execution.executors.get_mut(&name) else { return };
        executor.waiting.resume(rest, last_owner);
        executor.waiters = waiters;
        executor.awaits_expiries = awaits_expiry;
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
            write.deletions.keep();
            self.end_tasks(now, ran, out);
        } else if is_deposed || (write.has_scanned && !had_fence && name.term.is_some()) {
            executor.run_again_behind_fence(ran);
        } else {
            executor.look_ahead.proposed(clock_ms, write.first_expiry_ms);
            let may_overlap = name.term.is_some() && executor.wants_overlaps();
            let effects = effects.filter(|effects| may_overlap && clock_ms <= effects.began_ms + PREDECESSOR_MS_MAX);
            write.count_ttls_from(clock_ms);
            self.begin_commit(now, &name, Proposal { ran, write, predecessor, effects }, out);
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
            self.begin_commit(now, &name, Proposal { ran, write, predecessor: None, effects: None }, out);
        }
    }

    /// Takes the answer to an executor's read.
    pub(super) fn round_confirmed(
        &mut self,
        now: Tick,
        name: &ExecutorName,
        answer: Result<Reply, Error>,
        out: &mut Vec<Output>,
    ) {
        let Some(executor) = self.execution.executors.get_mut(name) else { return };
        let Step::Confirming(tasks) = mem::take(&mut executor.step) else { unreachable!("it has asked for nothing") };
        if let Ok(_) | Err(Error::BucketNotFound(_)) = answer {
            (executor.step, executor.is_confirmed) = (Step::Ready(tasks, None), true);
        } else {
            executor.fence_until_ms = None;
            self.refuse_tasks(now, tasks, out);
        }
    }

    /// Drops the tasks for which nobody waits any more, and the executors without work.
    pub(super) fn tick_executors(&mut self, now: Tick) {
        self.execution.executors.retain(|_, executor| {
            executor.waiting.retain(|queued| now.mono_ms < queued.awaited_until_ms());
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

    pub(super) fn end_tasks(&mut self, now: Tick, ran: Ran, out: &mut Vec<Output>) {
        ran.into_iter().for_each(|(queued, outcome)| self.end_task(now, &queued, outcome, out));
    }

    pub(super) fn fail_tasks(&mut self, now: Tick, ran: Ran, error: &Error, out: &mut Vec<Output>) {
        ran.into_iter().for_each(|(queued, _)| self.end_task(now, &queued, Outcome::Failed(error.clone()), out));
    }

    fn refuse_tasks(&mut self, now: Tick, mut tasks: Turns<Queued>, out: &mut Vec<Output>) {
        while let Some(queued) = tasks.pop() {
            self.end_task(now, &queued, Outcome::Failed(Error::NoLeader), out);
        }
    }
}
