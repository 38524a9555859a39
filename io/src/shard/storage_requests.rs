//! The requests that wait for a storage thread, and their order.
//!
//! They run as they have arrived, with two exceptions: some may overtake a long job, and after a slow job, the
//! groups that have lately taken the least time go first. The jobs of one group always keep their order.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use drey_core::GroupId;

use super::storage_jobs::ToThread;

/// A job that takes so long counts against its group. Sorting after each job would cost more than it saves.
const SLOW_JOB_MIN: Duration = Duration::from_millis(10);
/// After further slow jobs of this length, earlier ones count half. No job counts as longer, so its group
/// soon has a turn again.
const HALF_LIFE: Duration = Duration::from_secs(1);

pub(super) struct Requests {
    channel: Receiver<ToThread>,
    /// Those that came during a long or slow job.
    postponed: VecDeque<ToThread>,
    /// The time that the slow jobs of each group have taken lately.
    taken: BTreeMap<GroupId, Duration>,
}

/// The requests during a long job.
pub(super) struct Overtaking<'a> {
    requests: &'a mut Requests,
    /// The group of the long job.
    group: Option<GroupId>,
    /// The number of postponed requests that were examined.
    examined: usize,
    /// The groups whose jobs must wait, because an earlier one does.
    waiting: BTreeSet<GroupId>,
}

impl Requests {
    pub(super) fn new(channel: Receiver<ToThread>) -> Requests {
        Requests { channel, postponed: VecDeque::new(), taken: BTreeMap::new() }
    }

    pub(super) fn wait(&mut self, time: Duration) -> Result<ToThread, RecvTimeoutError> {
        self.postponed.pop_front().map_or_else(|| self.channel.recv_timeout(time), Ok)
    }

    /// Begins a long job of a group.
    pub(super) fn overtaking(&mut self, group: Option<GroupId>) -> Overtaking<'_> {
        Overtaking { requests: self, group, examined: 0, waiting: group.into_iter().collect() }
    }

    /// Notes how long a job of a group took. If it was slow, sorts the requests, and returns true.
    pub(super) fn note_job(&mut self, group: Option<GroupId>, took: Duration) -> bool {
        if took < SLOW_JOB_MIN {
            return false;
        }
        let kept = 0.5_f64.powf(took.div_duration_f64(HALF_LIFE));
        self.taken.values_mut().for_each(|taken| *taken = taken.mul_f64(kept));
        if let Some(group) = group {
            *self.taken.entry(group).or_default() += took.min(HALF_LIFE);
        }
        self.postponed.extend(self.channel.try_iter());
        for movable in self.postponed.make_contiguous().split_mut(keeps_its_place) {
            movable.sort_by_cached_key(|request| group_of(request).and_then(|group| self.taken.get(&group)));
        }
        true
    }
}

fn group_of(request: &ToThread) -> Option<GroupId> {
    if let ToThread::Job(job) = request { job.group() } else { None }
}

/// Returns whether a request depends on the jobs of a group that it does not name.
fn keeps_its_place(request: &ToThread) -> bool {
    match request {
        ToThread::Job(job) => job.group().is_none() && !job.may_overtake(),
        ToThread::Publish => false,
        ToThread::Prepare(_) | ToThread::Rewind(..) => true,
    }
}

/// The requests that have arrived.
impl Iterator for Requests {
    type Item = ToThread;

    fn next(&mut self) -> Option<ToThread> {
        self.postponed.pop_front().or_else(|| self.channel.try_recv().ok())
    }
}

impl Overtaking<'_> {
    /// See [`Requests::note_job`].
    pub(super) fn note_job(&mut self, group: Option<GroupId>, took: Duration) {
        if self.requests.note_job(group, took) {
            (self.examined, self.waiting) = (0, self.group.into_iter().collect());
        }
    }

    /// Returns the next job or request for a view that need not wait for the long job. Returns None after
    /// `time`, or when another request has come.
    pub(super) fn take(&mut self, time: Duration) -> Option<ToThread> {
        let Requests { channel, postponed, .. } = &mut *self.requests;
        if self.examined == postponed.len() {
            match channel.recv_timeout(time) {
                Ok(request) => postponed.push_back(request),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => std::thread::sleep(time),
            }
        }
        while let Some(request) = postponed.get(self.examined) {
            let group = group_of(request);
            let overtakes = match request {
                ToThread::Job(job) => job.may_overtake() && group.is_none_or(|it| !self.waiting.contains(&it)),
                ToThread::Publish => true,
                ToThread::Prepare(_) | ToThread::Rewind(..) => false,
            };
            if overtakes {
                return postponed.remove(self.examined);
            }
            self.waiting.extend(group);
            self.examined += 1;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use drey_core::Ticket;
    use drey_core::internal::StorageJob;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn apply(group: u32) -> ToThread {
        ToThread::Job(StorageJob::Apply { group: GroupId(group), entries: Vec::new() })
    }

    fn forget() -> ToThread {
        ToThread::Job(StorageJob::SnapshotForget { group: GroupId(2) })
    }

    fn waiting(requests: impl IntoIterator<Item = ToThread>) -> Requests {
        let (sender, channel) = mpsc::channel();
        requests.into_iter().for_each(|request| sender.send(request).unwrap());
        Requests::new(channel)
    }

    #[test]
    fn after_a_slow_job_the_groups_that_have_taken_least_go_first() {
        let mut requests = waiting([apply(2), apply(1), forget(), apply(3), ToThread::Publish, apply(2), apply(4)]);
        assert!(!requests.note_job(Some(GroupId(4)), SLOW_JOB_MIN / 2));
        assert!(requests.note_job(Some(GroupId(2)), SECOND));
        assert!(requests.note_job(Some(GroupId(1)), SLOW_JOB_MIN));
        let sorted = [apply(3), ToThread::Publish, apply(4), apply(1), apply(2), forget(), apply(2)];
        assert_eq!(requests.collect::<Vec<_>>(), sorted);
    }

    #[test]
    fn a_group_waits_only_briefly_after_its_slow_job() {
        let mut requests = waiting(std::iter::once(apply(1)).chain((0..100).map(|_| apply(2))));
        requests.note_job(Some(GroupId(1)), 60 * SECOND);
        let mut waited = Duration::ZERO;
        while requests.next() == Some(apply(2)) {
            requests.note_job(Some(GroupId(2)), SECOND / 10);
            waited += SECOND / 10;
        }
        assert_eq!(waited, Duration::from_millis(800));
    }

    #[test]
    fn a_snapshot_is_not_closed_before_it_is_opened() {
        let open = || ToThread::Job(StorageJob::SnapshotOpen { group: GroupId(1), ticket: Ticket(7) });
        let close = || ToThread::Job(StorageJob::SnapshotClose { ticket: Ticket(7) });
        let mut requests = waiting([open(), apply(2), close(), apply(1), apply(2)]);
        requests.note_job(Some(GroupId(1)), SECOND);
        assert_eq!(requests.collect::<Vec<_>>(), [apply(2), open(), close(), apply(2), apply(1)]);
    }

    #[test]
    fn groups_also_take_turns_during_a_long_job() {
        let mut requests = waiting([apply(1), apply(2), apply(2), apply(3), apply(1)]);
        requests.note_job(Some(GroupId(4)), SECOND);
        let mut overtaking = requests.overtaking(Some(GroupId(1)));
        assert_eq!(overtaking.take(Duration::ZERO), Some(apply(2)));
        overtaking.note_job(Some(GroupId(2)), SECOND);
        let overtaken: Vec<_> = (0..4).filter_map(|_| overtaking.take(Duration::ZERO)).collect();
        assert_eq!(overtaken, [apply(3), apply(2)]);
        assert_eq!(requests.collect::<Vec<_>>(), [apply(1), apply(1)]);
    }

    #[test]
    fn the_jobs_of_a_group_keep_their_order() {
        let persist = || ToThread::Job(StorageJob::Persist);
        let mut requests = waiting([apply(1), apply(2), forget(), apply(2), apply(3), persist(), ToThread::Publish]);
        let mut overtaking = requests.overtaking(Some(GroupId(1)));
        let overtaken: Vec<_> = (0..7).filter_map(|_| overtaking.take(Duration::ZERO)).collect();
        assert_eq!(overtaken, [apply(2), apply(3), persist(), ToThread::Publish]);
        assert_eq!(requests.collect::<Vec<_>>(), [apply(1), forget(), apply(2)]);
    }
}
