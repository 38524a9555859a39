//! Keeps a shard's log short: if there are too many segments, the oldest one is cleared and
//! released.
//!
//! First, the store syncs its data. Then, each group drops the entries in the oldest segment that
//! the store has. The other entries, and the state of each group, are written again at the end of
//! the log. [`log::retention`](crate::log::retention) has the rules.
//!
//! One persist usually covers several segments. These are cleared without another one, so that the
//! store writes fewer and larger files.
//!
//! The log keeps the entries that are not committed or not applied, however many they are. Within a
//! limit, it also keeps those that a member needs after the snapshot that it is receiving.
//! Beyond that limit, they go to the [spool](crate::copies). What is left of the limit keeps the entries
//! that a [continuous backup](crate::shipping) has not shipped yet.

use std::collections::BTreeMap;

use drey_types::budget::Budget;
use drey_types::mutation::{Mutation, is_on};
use drey_types::{GroupId, LogIndex, Tick};

use crate::config::LogLimits;
use crate::log::retention::{Plan, Span, plan};
use crate::log::{LogWriter, Record};
use crate::output::{Event, Output};
use crate::replica::{Replica, Turn};
use crate::shard::Shard;
use crate::shard::replicas::Replicas;
use crate::storage_jobs::job::StorageJob;

/// The time until the next try if most of the log is still needed. A try may persist the store.
const TRY_AGAIN_MS: u64 = 500;
/// The time between two checks of a persist that continues in the background.
const CHECK_AGAIN_MS: u64 = 20;

/// The progress in clearing the oldest segment.
pub(super) struct Retention {
    /// The memory for the entries that only others need.
    pub(super) budget: Budget,
    step: Step,
    /// The earliest time of the next try.
    next_try_ms: u64,
    /// The store has synced everything up to these entries.
    durable: BTreeMap<GroupId, LogIndex>,
    /// The backup has everything up to these entries.
    pub(super) shipped: BTreeMap<GroupId, LogIndex>,
}

#[derive(Clone, Copy, Default)]
enum Step {
    /// No segment is being cleared.
    #[default]
    Idle,
    /// The storage thread has a job to persist.
    Asking,
    /// The store persists in the background.
    Waiting,
    /// A persist has just ended.
    Persisted,
}

impl Shard {
    /// Returns the number of segments whose entries wait to be written again, ahead of new ones.
    pub fn segments_being_cleared(&self) -> usize {
        self.log.releasing_segments()
    }

    /// Continues to clear the oldest segment if the log has too many.
    pub(super) fn shorten_log(&mut self, now: Tick, out: &mut Vec<Output>) {
        let Shard { config, retention, log, replicas, .. } = self;
        if let Some(plans) = retention.take_step(now.mono_ms, &config.log, log, replicas, out) {
            let (replicas, mut turn) = self.replicas_and_turn(now, out);
            clear_oldest(plans, replicas, &mut turn);
        }
    }
}

impl Retention {
    pub(super) fn new(limits: &LogLimits) -> Retention {
        let budget = Budget::of_one(usize::try_from(limits.catch_up_bytes_max).unwrap_or(usize::MAX));
        Retention { budget, step: Step::Idle, next_try_ms: 0, durable: BTreeMap::new(), shipped: BTreeMap::new() }
    }

    /// Notes that the store has synced everything up to these entries.
    pub(super) fn persisted(&mut self, applied: BTreeMap<GroupId, LogIndex>) {
        (self.step, self.durable) = (Step::Persisted, applied);
    }

    /// Notes that the store needs more time.
    pub(super) fn still_persisting(&mut self, now_ms: u64) {
        (self.step, self.next_try_ms) = (Step::Waiting, now_ms + CHECK_AGAIN_MS);
    }

    /// Notes that a snapshot up to this index has replaced a group's state, durably. The former
    /// state may have had later entries.
    pub(super) fn state_replaced(&mut self, group: GroupId, index: LogIndex) {
        self.durable.insert(group, index);
    }

    /// Takes the next step, if it is possible. Returns the plans if that is to clear the segment.
    fn take_step(
        &mut self,
        now_ms: u64,
        limits: &LogLimits,
        log: &LogWriter,
        replicas: &BTreeMap<GroupId, Replica>,
        out: &mut Vec<Output>,
    ) -> Option<Vec<Plan>> {
        if log.live_segments() <= limits.segments_kept {
            self.budget.announce(0);
        }
        let is_due = match self.step {
            // The entries that were written again for the last segment must be on disk first.
            // Otherwise, new entries would wait behind the copies of several segments.
            Step::Idle => {
                log.live_segments() > limits.segments_kept
                    && (log.releasing_segments() == 0 || is_on(Mutation::CarriedFasterThanWritten))
                    && now_ms >= self.next_try_ms
            }
            Step::Asking => false,
            Step::Waiting => now_ms >= self.next_try_ms,
            Step::Persisted => true,
        };
        let oldest = (is_due && replicas.values().all(Replica::has_complete_log)).then(|| log.oldest()).flatten()?;
        let free = without_entries_for_others(&self.durable, &self.shipped, &self.budget, replicas);
        let plans = plan(&oldest, &spans(&free, replicas));
        // If the segment only stays for other members, a persist would not release it.
        let needs_persist = !is_covered(&plan(&oldest, &spans(&self.durable, replicas)))
            || needed_bytes(&self.durable, replicas) >= limits.segments_kept as u64 * limits.segment_bytes;
        // The needed entries may not fit into `segments_kept`. Without room for them, each new
        // segment would make the shard copy the oldest one again.
        let segments_max = limits.segments_kept + segments_for(needed_bytes(&free, replicas), limits);
        match std::mem::take(&mut self.step) {
            Step::Waiting => self.ask(out),
            _ if is_covered(&plans) => return Some(plans),
            Step::Idle if needs_persist => self.ask(out),
            _ if log.live_segments() > segments_max => return Some(plans),
            _ => self.next_try_ms = now_ms + TRY_AGAIN_MS,
        }
        None
    }

    fn ask(&mut self, out: &mut Vec<Output>) {
        out.push(Output::Storage(StorageJob::Persist));
        self.step = Step::Asking;
    }
}

/// Returns whether no entry of the segment has to be written again.
fn is_covered(plans: &[Plan]) -> bool {
    plans.iter().all(|plan| plan.carry.last().is_none())
}

/// Returns the index up to which each group's log may be dropped: the store has these entries, and
/// neither another member nor the backup needs them. The entries for these are limited by
/// the budget. Members come first, and then groups that need to keep the fewest bytes.
fn without_entries_for_others(
    durable: &BTreeMap<GroupId, LogIndex>,
    shipped: &BTreeMap<GroupId, LogIndex>,
    budget: &Budget,
    replicas: &BTreeMap<GroupId, Replica>,
) -> BTreeMap<GroupId, LogIndex> {
    let for_members = |_: &GroupId, replica: &Replica| replica.held_for_others();
    let for_backup = |group: &GroupId, replica: &Replica| match (*shipped.get(group)?, replica.raft.truncated().0) {
        (LogIndex(0), truncated) => Some(truncated),
        (shipped, truncated) => (shipped >= truncated).then_some(shipped),
    };
    let mut free = durable.clone();
    let bytes_max = budget.fair_bytes() as u64;
    let mut left_bytes = bytes_max;
    for needed_after in [&for_members as &dyn Fn(&GroupId, &Replica) -> Option<LogIndex>, &for_backup] {
        let held = |(group, &free): (&GroupId, &LogIndex)| {
            let replica = replicas.get(group)?;
            let from = needed_after(group, replica).filter(|from| *from < free)?;
            Some((replica.raft.bytes_between(from, free), *group, from))
        };
        let mut held: Vec<_> = free.iter().filter_map(held).collect();
        held.sort();
        for (bytes, group, from) in held {
            let Some(left) = left_bytes.checked_sub(bytes) else { break };
            left_bytes = left;
            free.insert(group, from);
        }
    }
    budget.announce((bytes_max - left_bytes) as usize);
    free
}

/// The size of the entries that only the log has on disk.
fn needed_bytes(durable: &BTreeMap<GroupId, LogIndex>, replicas: &BTreeMap<GroupId, Replica>) -> u64 {
    let durable = |group| durable.get(group).copied().unwrap_or_default();
    replicas.iter().map(|(group, replica)| replica.raft.bytes_behind(durable(group))).sum()
}

/// Returns how many more segments the log may have because of needed entries. It gets twice their
/// size: with less, they would be written again and again.
fn segments_for(needed_bytes: u64, limits: &LogLimits) -> usize {
    (2 * needed_bytes / limits.segment_bytes) as usize
}

/// Returns the range of each replica's entries.
fn spans(durable: &BTreeMap<GroupId, LogIndex>, replicas: &BTreeMap<GroupId, Replica>) -> BTreeMap<GroupId, Span> {
    let span = |(&group, replica): (&GroupId, &Replica)| {
        let durable = durable.get(&group).copied().unwrap_or_default();
        let (truncated, last) = (replica.raft.truncated().0, replica.raft.last_index());
        (group, Span { truncated, last, durable })
    };
    replicas.iter().map(span).collect()
}

/// Drops or rewrites the entries in the oldest segment, and releases the segment.
fn clear_oldest(plans: Vec<Plan>, replicas: &mut Replicas, turn: &mut Turn) {
    for plan in plans {
        let Some(replica) = replicas.get_mut(&plan.group) else { continue };
        if let Some(index) = plan.truncate {
            replica.truncate_log(index, turn);
            turn.out.push(Output::Report(Event::LogTruncated(plan.group, index)));
        }
        turn.log.push(Record::Checkpoint(plan.group, replica.checkpoint()));
        for (first, last) in plan.carry.iter() {
            turn.log.push(Record::Carried(plan.group, replica.raft.entries(first, last)));
        }
    }
    turn.log.release_oldest();
}
