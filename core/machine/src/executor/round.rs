//! Runs the tasks of a round, as many as fit into one entry. A larger task gets a round of its own.

use std::sync::Arc;

use bytes::Bytes;

use super::overlay::Writes;
use super::predecessor::Predecessor;
pub use super::source::Moment;
use drey_types::collection::Edits;
use drey_types::collection::write::{Expected, Step};
use drey_types::error::Error;
use drey_types::format::FORMAT_WITH_BOUNDS;
use drey_types::knobs::Knob;
use drey_types::limits::{FORMER_VALUE_BYTES_MAX, KEPT_REPLY_BYTES_MAX, TASK_REPLY_BYTES_MAX};
use drey_types::name::BucketName;
use drey_types::operation::replication::{ReplicationStep, Token};
use drey_types::operation::ttl_flags::CARRIED_TTL;
use drey_types::operation::{BatchOp, Condition, Owner, Write, WriteId};
use drey_types::small_limits::{self, BATCH_BYTES_MAX, BATCH_OPS_MAX};
use drey_types::store::StoreError;
use drey_types::{GroupId, NodeId, Term};

use super::source::Source;
use super::waiters::{Waiter, Waiters};
use super::{Interpreter, Outcome, Overlay, Task, Turns};
use crate::deletions::RoundDeletions;
use crate::executor::TaskView;
use crate::rounds::receipts::{RECEIPT_HEADER_BYTES, Receipt, Receipts};
use crate::view::StateView;

/// The maximum number of tasks in a round.
const TASKS_MAX: usize = 1_024;
/// A round takes no further task once it has read so much.
const READ_BYTES_ENOUGH: usize = 16 << 20;
/// A smaller round does not repay its sync.
const BALANCED_TASKS_MIN: usize = 16;
/// The most bytes that a step or a comparison has in the log, in addition to its size.
const STEP_HEADER_BYTES: usize = 16;

/// The most tasks that the next round may have. A fence does not stop the clock, and one key that
/// expires before the commit fails the whole round. So where many keys expire, only small rounds win.
#[derive(Clone, Copy, Debug)]
pub struct RoundSize(usize);

impl Default for RoundSize {
    fn default() -> RoundSize {
        RoundSize(Knob::RoundTasks.or(TASKS_MAX))
    }
}

impl RoundSize {
    pub fn won(&mut self) {
        self.0 = (self.0 + self.0.div_ceil(4)).min(Knob::RoundTasks.or(TASKS_MAX));
    }

    /// Returns the size that makes the next round as large as the one after it.
    ///
    /// Clients that wait for their replies form two groups: one has its round while the other is on the
    /// network. With unequal groups, little of this work overlaps, and nothing else evens them out.
    pub fn balanced(self, answered: usize, waiting: usize) -> RoundSize {
        let mean = (answered + waiting).div_ceil(2).max(Knob::BalancedTasks.or(BALANCED_TASKS_MIN));
        if waiting > mean + mean / 8 { RoundSize(self.0.min(mean)) } else { self }
    }

    pub fn lost(&mut self, tasks: usize) {
        self.0 = (tasks / 2).max(1);
    }
}

/// Names an executor of a shard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExecutorName {
    pub bucket: BucketName,
    /// The term in which this node leads. Without one, the executor stands in for that of a leader
    /// that has none, and only runs the tasks of this node.
    pub term: Option<Term>,
}

/// A task at an executor.
#[derive(Debug)]
pub struct Queued {
    pub task: Task,
    pub id: Option<WriteId>,
    pub deadline_ms: u64,
    pub origin: NodeId,
    pub attempt: u64,
    /// The node that gets the outcome: the origin, or a relay.
    pub sender: NodeId,
    /// How many of its rounds were refused.
    pub refusals: u8,
}

impl Queued {
    /// Returns until when its origin waits for this executor. Without an id, it cannot settle the task itself.
    pub fn awaited_until_ms(&self) -> u64 {
        if self.id.is_some() { self.deadline_ms } else { self.deadline_ms.saturating_add(self.task.settle_ms) }
    }

    /// After a refusal, each task gets a round of its own, so that only those fail that cause it.
    fn is_alone(&self) -> bool {
        self.refusals > 0
    }
}

/// Tasks of one bucket that are ready to run.
#[derive(Debug)]
pub struct Round {
    pub executor: ExecutorName,
    pub group: GroupId,
    pub moment: Moment,
    /// How far the Unix time is ahead of the group's clock.
    pub unix_offset_ms: i64,
    pub tasks: Turns<Queued>,
    pub size: RoundSize,
    /// The format of the cluster.
    pub format: u16,
    pub waiters: Waiters,
    /// The round on whose effects it runs.
    pub predecessor: Option<Predecessor>,
}

/// The result of a [`Round`].
#[derive(Debug)]
pub struct FinishedRound {
    pub executor: ExecutorName,
    pub ran: Vec<(Queued, Outcome)>,
    /// The tasks that are left for the next round.
    pub rest: Turns<Queued>,
    pub write: RoundWrite,
    pub failure: Option<StoreError>,
    pub waiters: Waiters,
    pub woken: Vec<Waiter>,
    /// The number of the round on whose effects it has run.
    pub predecessor: Option<u64>,
    /// Its own effects, if the next round may run on them.
    pub effects: Option<Predecessor>,
    /// Whether the first task of `rest` has met something that has expired.
    pub awaits_expiry: bool,
}

/// The write of a round, or one task's part of it.
#[derive(Debug, Default)]
pub struct RoundWrite {
    /// Each task has its own steps, so that watchers see each change.
    pub edits: Edits,
    uses_collections: bool,
    /// The token and the progress, if the round is a step of an import.
    advance: Option<(Token, Bytes)>,
    pub receipts: Receipts,
    pub deletions: RoundDeletions,
    /// No comparison covers a range, so the write needs a fence.
    pub has_scanned: bool,
    /// Whether its view shows a bucket that is below its maximum size, and may have reached it since.
    pub is_below_bound: bool,
    /// When the first of the compared keys expires.
    pub first_expiry_ms: Option<u64>,
    /// The time with which its entry must be stamped, if the round has run ahead.
    pub stamp_ms: Option<u64>,
    /// The time on the group's clock from which its tasks have counted times to live.
    began_ms: u64,
    bytes: usize,
}

impl RoundWrite {
    pub fn is_empty(&self) -> bool {
        self.edits.steps.is_empty() && self.advance.is_none()
    }

    /// Sets the time of a write that has waited behind a fence. One without effects only moves the clock.
    pub fn schedule(&mut self, stamp_ms: u64) {
        self.stamp_ms = Some(stamp_ms);
        if self.is_empty() {
            self.edits.compare.clear();
        }
    }

    /// Lets the times to live count from the stamp of its entry, so that they end when its tasks meant them to.
    pub fn count_ttls_from(&mut self, stamp_ms: u64) {
        let passed_ms = stamp_ms.saturating_sub(self.began_ms);
        for step in &mut self.edits.steps {
            if let Step::Op(BatchOp::Put { ttl_ms: Some(ttl_ms), .. } | BatchOp::Expire { ttl_ms: Some(ttl_ms), .. }) =
                step
            {
                let flag = *ttl_ms & CARRIED_TTL;
                *ttl_ms = (*ttl_ms & !CARRIED_TTL).saturating_sub(passed_ms).max(1) | flag;
            }
        }
    }

    /// Returns the write, without its receipts. Without collections, it is one that older members read.
    pub fn take_write(&mut self) -> Result<Write, Error> {
        let edits = std::mem::take(&mut self.edits);
        if let Some((token, progress)) = self.advance.take() {
            return Write::Replicate {
                token,
                step: ReplicationStep::Edit { copy: None, edits, progress: Some(progress) },
            }
            .checked();
        }
        if self.uses_collections {
            return Write::Edits(edits).checked();
        }
        let compare = edits.compare.into_iter().map(|Expected { key, version }| (key, Condition::VersionIs(version)));
        let success = edits.steps.into_iter().filter_map(|step| if let Step::Op(op) = step { Some(op) } else { None });
        Ok(Write::Txn { compare: compare.collect(), success: success.collect(), failure: Vec::new() })
    }
}

impl Round {
    /// Returns the owner of the first task.
    pub fn owner(&self) -> Owner {
        self.tasks.next_owner().unwrap_or(Owner::ANONYMOUS)
    }

    /// Returns the bucket, and the term in which this node leads it. Each such pair has its own waiters.
    pub fn executor(&self) -> (&BucketName, Option<Term>) {
        (&self.executor.bucket, self.executor.term)
    }

    /// Runs tasks on a view that was current when the shard started the round, or on a later one.
    pub fn run(self, view: Arc<StateView>, interpreter: &mut dyn Interpreter) -> FinishedRound {
        let Round { executor, group, moment, unix_offset_ms, tasks, size, format, waiters, predecessor: former } = self;
        let (predecessor, memory_bytes) = (former.as_ref().map(|it| it.number), interpreter.task_memory_bytes());
        let mut source = Source::new(
            view,
            group,
            executor.bucket.clone(),
            executor.term,
            moment,
            memory_bytes,
            former.unwrap_or_default(),
        );
        source.unix_offset_ms = unix_offset_ms;
        let write = RoundWrite {
            is_below_bound: source.is_below_bound(),
            began_ms: source.clock().now_ms,
            ..RoundWrite::default()
        };
        let mut overlay = Overlay::on(source, waiters, format);
        let (ran, failure, waiters, woken, effects) = Default::default();
        let mut round = FinishedRound {
            executor,
            ran,
            rest: tasks,
            write,
            failure,
            waiters,
            woken,
            predecessor,
            effects,
            awaits_expiry: false,
        };
        let bytes = round.run_tasks(size, &mut overlay, interpreter).map_err(|error| round.failure = Some(error));
        round.woken = overlay.take_woken();
        round.write.receipts.default_ttl_ms = overlay.assumed_default_ttl_ms().filter(|_| format >= FORMAT_WITH_BOUNDS);
        if let (Ok(Some(bytes)), Moment::Present(_) | Moment::BeforeWrite(_), FORMAT_WITH_BOUNDS..) =
            (bytes, moment, format)
        {
            round.effects = overlay.take_effects(bytes);
        }
        round.waiters = overlay.waiters;
        round
    }
}

impl FinishedRound {
    /// Returns the blocked clients that should send their tasks again. They can learn it before the commit.
    pub fn woken(&self) -> &[Waiter] {
        &self.woken
    }

    /// Returns the size of what they have read and written, unless the overlay has writes that do not count.
    fn run_tasks(
        &mut self,
        size: RoundSize,
        overlay: &mut Overlay,
        interpreter: &mut dyn Interpreter,
    ) -> Result<Option<usize>, StoreError> {
        let (mut read_bytes, has_pieces) = (0, overlay.format >= FORMAT_WITH_BOUNDS);
        let reply_bytes_max = if has_pieces { TASK_REPLY_BYTES_MAX } else { small_limits::TASK_REPLY_BYTES_MAX };
        while let Some(queued) = self.rest.pop() {
            let is_first = self.ran.is_empty();
            if queued.is_alone() && !is_first {
                self.rest.put_back(queued.task.owner, queued);
                break;
            }
            overlay.begin_task(&queued.task);
            let outcome = interpreter.run(&queued.task, overlay);
            let reads = overlay.take_reads();
            if reads.awaits_expiry {
                self.rest.put_back(queued.task.owner, queued);
                self.awaits_expiry = true;
                overlay.set_pending(Writes::default());
                return Ok(None);
            }
            let advance = overlay.advance.take();
            let outcome =
                reads.failure.transpose()?.map_or_else(|| within_limit(outcome, reply_bytes_max), Outcome::Failed);
            let Outcome::Replied(reply) = &outcome else {
                let is_untouched = outcome == Outcome::Unsupported && overlay.is_untouched_by_task();
                self.ran.push((queued, outcome));
                // Otherwise the view has reads and writes that must not count, not even for waking clients.
                if is_untouched {
                    continue;
                }
                overlay.set_pending(Writes::default());
                break;
            };
            // A write has one version, so a history would lack the earlier value.
            if overlay.has_history() && overlay.rewrites_earlier_task() {
                self.rest.put_back(queued.task.owner, queued);
                return Ok(None);
            }
            let Edits { adds_data, compare, steps } = overlay.end_task();
            let compared_bytes: usize = compare.iter().map(|Expected { key, .. }| key.as_bytes().len()).sum();
            let bytes =
                compared_bytes + steps.iter().map(Step::size).sum::<usize>() + RECEIPT_HEADER_BYTES + reply.len();
            let write = &mut self.write;
            let count = write.edits.compare.len() + write.edits.steps.len() + compare.len() + steps.len();
            let fits = count <= Knob::RoundOperations.or(BATCH_OPS_MAX) && write.bytes + bytes <= BATCH_BYTES_MAX;
            // The step of an import has a round of its own. So it neither carries nor fails the tasks of others.
            if (!fits || advance.is_some()) && !is_first {
                self.rest.put_back(queued.task.owner, queued);
                return Ok(None);
            }
            // A task without effects can run again.
            if let Some(id) = queued.id.filter(|_| !steps.is_empty()) {
                let has_room = fits || bytes + STEP_HEADER_BYTES * count <= BATCH_BYTES_MAX;
                let is_kept = match has_pieces {
                    true => reply.len() <= KEPT_REPLY_BYTES_MAX,
                    false => has_room && reply.len() <= FORMER_VALUE_BYTES_MAX,
                };
                write.receipts.list.push(Receipt { id, reply: is_kept.then(|| reply.clone()) });
            }
            write.edits.compare.extend(compare);
            write.edits.steps.extend(steps);
            overlay.note_deletions(&mut write.deletions, !write.edits.steps.is_empty());
            write.edits.adds_data |= adds_data;
            write.uses_collections |= overlay.uses_collections;
            write.has_scanned |= reads.has_scanned;
            write.first_expiry_ms = write.first_expiry_ms.into_iter().chain(reads.first_expiry_ms).min();
            write.bytes += bytes;
            read_bytes += reads.bytes;
            let is_last = !fits || queued.is_alone() || read_bytes > READ_BYTES_ENOUGH;
            self.ran.push((queued, outcome));
            if advance.is_some() {
                self.write.advance = advance;
                return Ok(None);
            }
            if is_last || self.ran.len() >= size.0 || !interpreter.has_time() {
                break;
            }
        }
        Ok(Some(read_bytes + self.write.bytes))
    }
}

fn within_limit(outcome: Outcome, bytes_max: usize) -> Outcome {
    match outcome {
        Outcome::Replied(reply) | Outcome::Stopped(reply) if reply.len() > bytes_max => {
            let why = format!("the reply has {} bytes; the maximum is {bytes_max}", reply.len());
            Outcome::Failed(Error::invalid(why))
        }
        outcome => outcome,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clearly_unequal_groups_are_balanced() {
        let size = |answered, waiting| RoundSize::default().balanced(answered, waiting).0.min(waiting);
        assert_eq!([size(10, 40), size(23, 27), size(40, 10), size(1, 15)], [25, 27, 10, 15]);
        assert_eq!(RoundSize(4).balanced(10, 40).0, 4);
    }
}
