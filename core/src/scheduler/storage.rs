//! The order of the requests that wait for a shard's store, and where each one runs.
//!
//! They run as they have arrived, with two exceptions: some may overtake a long job, and after a slow job, the
//! groups that have lately taken the least time go first. The jobs of one group always keep their order.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use drey_machine::entry::{is_long, is_piece};
use drey_types::mutation::{Mutation, is_on};
use drey_types::{GroupId, Ticket};

use crate::copies::ChunkStart;
use crate::storage_jobs::Preparation;
use crate::storage_jobs::job::StorageJob;

/// The estimated time of all jobs in a turn up to which the shard does them. A handover wakes two threads.
const INLINE_US_MAX: usize = 300;
/// A job that takes so long counts against its group, and so do several of its jobs in a row. Sorting after each job
/// would cost more than it saves.
const SLOW_JOB_MS_MIN: u64 = 10;
/// A group's slow jobs are forgotten when it has had none for so long. So others go first for no longer.
const REMEMBERED_FOR_MS: u64 = 1_000;

/// A request to the storage thread.
#[derive(Debug, PartialEq)]
pub enum StorageRequest {
    /// A job, whose result the shard waits for.
    Job(StorageJob),
    /// A job that the schedule hands to `perform_long`. Until it ends, a second thread takes the next requests.
    LongJob(StorageJob),
    /// Asks for a view.
    Publish,
    /// Prepares an entry. It gets no answer.
    Prepare(Preparation),
    /// Lets an open snapshot continue at this chunk. It gets no answer.
    Seek(Ticket, ChunkStart),
}

/// The state machine that orders them.
#[derive(Default)]
pub struct StorageSchedule {
    waiting: VecDeque<StorageRequest>,
    /// The group of the long job in progress.
    long: Option<GroupId>,
    /// So many requests at the front cannot overtake that job, and nor can later ones of their groups.
    blocked: usize,
    blocked_groups: BTreeSet<GroupId>,
    /// The time that the slow jobs of each group have taken lately, and the end of the last one.
    taken_ms: BTreeMap<GroupId, (u64, u64)>,
    /// The group of the last job, and the time of its jobs in a row that has not counted against it yet.
    in_a_row_ms: (Option<GroupId>, u64),
}

impl StorageSchedule {
    /// Returns whether a shard whose storage thread is idle should try to do the jobs of a turn itself.
    pub fn fit_inline(jobs: &[StorageJob]) -> bool {
        jobs.iter().map(StorageJob::cost_us).sum::<Option<usize>>().is_some_and(|cost_us| cost_us <= INLINE_US_MAX)
    }

    /// Adds requests.
    pub fn extend(&mut self, requests: impl IntoIterator<Item = StorageRequest>) {
        self.waiting.extend(requests);
    }

    /// Returns the requests that have not begun.
    pub fn waiting(&self) -> &VecDeque<StorageRequest> {
        &self.waiting
    }

    /// Takes the next request that may run now.
    pub fn begin_next(&mut self) -> Option<StorageRequest> {
        let Some(long) = self.long else {
            let next = self.waiting.pop_front()?;
            // Pieces take little work, but may have to wait for the store.
            self.long = if next.has_entry(is_long) || next.has_entry(is_piece) { next.group() } else { None };
            return Some(match next {
                StorageRequest::Job(job) if self.long.is_some() => StorageRequest::LongJob(job),
                next => next,
            });
        };
        while let Some(next) = self.waiting.get(self.blocked) {
            if next.may_overtake() && next.group().is_none_or(|it| it != long && !self.blocked_groups.contains(&it)) {
                return self.waiting.remove(self.blocked);
            }
            self.blocked_groups.extend(next.group());
            self.blocked += 1;
        }
        None
    }

    /// Notes when a request of a group ran. Returns whether it was slow, alone or with the group's jobs just before it.
    pub fn end(&mut self, group: Option<GroupId>, ran_ms: Range<u64>) -> bool {
        let earlier_ms = if self.in_a_row_ms.0 == group { self.in_a_row_ms.1 } else { 0 };
        let took_ms = earlier_ms + (ran_ms.end - ran_ms.start);
        let is_slow = took_ms >= SLOW_JOB_MS_MIN;
        self.in_a_row_ms = (group, if is_slow { 0 } else { took_ms });
        if self.long.take_if(|long| Some(*long) == group).is_some() || is_slow {
            self.blocked = 0;
            self.blocked_groups.clear();
        }
        if is_slow {
            self.taken_ms.retain(|_, (_, ended_ms)| ran_ms.end < *ended_ms + REMEMBERED_FOR_MS);
            if let Some(taken) = group.map(|group| self.taken_ms.entry(group).or_default()) {
                *taken = (taken.0 + took_ms, ran_ms.end);
            }
            self.sort_by_time_taken();
        }
        is_slow
    }

    /// Lets the groups that have taken the least time go first.
    ///
    /// A request such as the read of a snapshot depends on the jobs of a group that it does not name. So it is a
    /// barrier: it stays behind all earlier requests, and only requests that may overtake a long job can pass it.
    fn sort_by_time_taken(&mut self) {
        if is_on(Mutation::JobsOfGroupReordered) {
            self.waiting.make_contiguous().split_mut(StorageRequest::is_barrier).for_each(<[_]>::reverse);
        }
        // A request's rank is a group's time. The ranks of one group's jobs never fall, and the sort is stable.
        let mut ranks = self.taken_ms.clone();
        let mut highest = (0, 0);
        let mut of_barrier = (0, 0);
        let mut ranked = Vec::with_capacity(self.waiting.len());
        for request in self.waiting.drain(..) {
            if request.is_barrier() {
                of_barrier = highest;
            }
            let mut rank = if request.may_overtake() { (0, 0) } else { of_barrier };
            if let Some(group) = request.group() {
                let of_group = ranks.entry(group).or_default();
                rank = rank.max(*of_group);
                *of_group = rank;
            }
            highest = highest.max(rank);
            ranked.push((rank, request));
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        self.waiting.extend(ranked.into_iter().map(|(_, request)| request));
    }
}

impl StorageRequest {
    /// Returns its group, if it must keep its order with that group's jobs.
    pub fn group(&self) -> Option<GroupId> {
        if let StorageRequest::Job(job) = self { job.group() } else { None }
    }

    fn is_barrier(&self) -> bool {
        self.group().is_none() && !self.may_overtake()
    }

    fn may_overtake(&self) -> bool {
        match self {
            // If a persist had to wait, the log would keep all entries of the groups that continue, without a limit.
            StorageRequest::Job(StorageJob::Persist) => !is_on(Mutation::PersistWaitsForLongJob),
            StorageRequest::Job(job) => job.can_run_in_pause() && !self.has_entry(is_long),
            StorageRequest::Publish => true,
            StorageRequest::LongJob(_) | StorageRequest::Prepare(_) | StorageRequest::Seek(..) => false,
        }
    }

    fn has_entry(&self, is_wanted: fn(&[u8]) -> bool) -> bool {
        let StorageRequest::Job(StorageJob::Apply { entries, .. }) = self else { return false };
        entries.iter().any(|entry| is_wanted(&entry.commands))
    }
}

#[cfg(test)]
mod tests {
    use super::StorageRequest::{Job, Publish};
    use super::*;

    fn apply(group: u32) -> StorageRequest {
        Job(StorageJob::Apply { group: GroupId(group), entries: Vec::new() })
    }

    fn forget() -> StorageRequest {
        Job(StorageJob::SnapshotForget { group: GroupId(2) })
    }

    fn waiting(requests: impl IntoIterator<Item = StorageRequest>) -> StorageSchedule {
        StorageSchedule { waiting: requests.into_iter().collect(), ..StorageSchedule::default() }
    }

    fn rest(schedule: &mut StorageSchedule) -> Vec<StorageRequest> {
        std::iter::from_fn(|| schedule.begin_next()).collect()
    }

    #[test]
    fn after_a_slow_job_the_groups_that_have_taken_least_go_first() {
        let schedule = &mut waiting([apply(2), apply(1), forget(), apply(3), Publish, apply(2), apply(4)]);
        assert!(!schedule.end(Some(GroupId(4)), 0..5));
        assert!(schedule.end(Some(GroupId(2)), 5..1_005));
        assert!(schedule.end(Some(GroupId(1)), 1_005..1_015));
        assert_eq!(rest(schedule), [apply(3), Publish, apply(4), apply(1), apply(2), forget(), apply(2)]);
    }

    #[test]
    fn others_go_first_for_only_a_second_however_many_they_are() {
        let schedule = &mut waiting(std::iter::once(apply(1)).chain((0..1_000).map(|job| apply(2 + job % 40))));
        let mut now_ms = 60_000;
        schedule.end(Some(GroupId(1)), 0..now_ms);
        while let Some(other) = schedule.begin_next().filter(|next| *next != apply(1)) {
            schedule.end(other.group(), now_ms..now_ms + SLOW_JOB_MS_MIN);
            now_ms += SLOW_JOB_MS_MIN;
        }
        assert_eq!(now_ms, 60_000 + REMEMBERED_FOR_MS);
    }

    #[test]
    fn a_slow_job_before_a_pause_costs_no_place() {
        let schedule = &mut waiting([]);
        schedule.end(Some(GroupId(1)), 0..60_000);
        schedule.extend([apply(2), apply(1), apply(3)]);
        schedule.end(Some(GroupId(2)), 61_000..61_010);
        assert_eq!(rest(schedule), [apply(1), apply(3), apply(2)]);
    }

    #[test]
    fn a_snapshot_is_not_closed_before_it_is_opened() {
        let open = || Job(StorageJob::SnapshotOpen { group: GroupId(1), ticket: Ticket(7) });
        let close = || Job(StorageJob::SnapshotClose { ticket: Ticket(7) });
        let schedule = &mut waiting([open(), apply(2), close(), apply(1), apply(2)]);
        schedule.end(Some(GroupId(1)), 0..1_000);
        assert_eq!(rest(schedule), [apply(2), apply(2), open(), close(), apply(1)]);
    }

    #[test]
    fn a_barrier_behind_a_backlog_holds_up_only_the_jobs_that_cannot_overtake_it() {
        let close = || Job(StorageJob::SnapshotClose { ticket: Ticket(7) });
        let schedule = &mut waiting([apply(1), apply(1), close(), apply(2), forget(), apply(2), apply(3)]);
        schedule.end(Some(GroupId(1)), 0..1_000);
        assert_eq!(rest(schedule), [apply(2), apply(3), apply(1), apply(1), close(), forget(), apply(2)]);
    }

    #[test]
    fn many_quick_jobs_of_one_group_in_a_row_count_as_a_slow_one() {
        let schedule = &mut waiting(std::iter::repeat_with(|| apply(1)).take(100).chain([apply(2)]));
        let mut now_ms = 0;
        while schedule.begin_next() == Some(apply(1)) {
            schedule.end(Some(GroupId(1)), now_ms..now_ms + 1);
            now_ms += 1;
        }
        assert_eq!(now_ms, SLOW_JOB_MS_MIN);
    }

    #[test]
    fn groups_also_take_turns_during_a_long_job() {
        let schedule = &mut waiting([apply(1), apply(2), apply(2), apply(3), apply(1)]);
        schedule.long = Some(GroupId(1));
        assert_eq!(schedule.begin_next(), Some(apply(2)));
        schedule.end(Some(GroupId(2)), 0..1_000);
        assert_eq!(rest(schedule), [apply(3), apply(2)]);
        schedule.end(Some(GroupId(1)), 0..1_000);
        assert_eq!(rest(schedule), [apply(1), apply(1)]);
    }

    #[test]
    fn the_jobs_of_a_group_keep_their_order() {
        let persist = || Job(StorageJob::Persist);
        let schedule = &mut waiting([apply(1), apply(2), forget(), apply(2), apply(3), persist(), Publish]);
        schedule.long = Some(GroupId(1));
        assert_eq!(rest(schedule), [apply(2), apply(3), persist(), Publish]);
        schedule.end(Some(GroupId(1)), 0..1);
        assert_eq!(rest(schedule), [apply(1), forget(), apply(2)]);
    }
}
