//! The requests that wait for a storage thread, and their order.
//!
//! They run as they have arrived, with two exceptions: some may overtake a long job, and after a slow job, the
//! groups that have lately taken the least time go first. The jobs of one group always keep their order.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use drey_core::GroupId;

use super::storage_jobs::ToThread;

/// A job that takes so long counts against its group. Sorting after each job would cost more than it saves.
const SLOW_JOB_MIN: Duration = Duration::from_millis(10);
/// A group's slow jobs are forgotten when it has had none for so long. So others go first for no longer.
const REMEMBERED_FOR: Duration = Duration::from_secs(1);

pub(super) struct Requests {
    channel: Receiver<ToThread>,
    /// Those that came during a long or slow job.
    postponed: VecDeque<ToThread>,
    /// The time that the slow jobs of each group have taken lately, and the end of the last one.
    taken: BTreeMap<GroupId, (Duration, Instant)>,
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

    /// Notes when a job of a group ran. If it was slow, sorts the requests, and returns true.
    pub(super) fn note_job(&mut self, group: Option<GroupId>, ran: Range<Instant>) -> bool {
        let took = ran.end - ran.start;
        if took < SLOW_JOB_MIN {
            return false;
        }
        self.taken.retain(|_, (_, ended)| ran.end - *ended < REMEMBERED_FOR);
        if let Some(group) = group {
            let earlier = self.taken.get(&group).map_or(Duration::ZERO, |(earlier, _)| *earlier);
            self.taken.insert(group, (earlier + took, ran.end));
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
    pub(super) fn note_job(&mut self, group: Option<GroupId>, ran: Range<Instant>) {
        if self.requests.note_job(group, ran) {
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

    /// Returns a function that gives the times of jobs, of which each begins at the end of the last.
    fn clock() -> impl FnMut(Duration) -> Range<Instant> {
        let mut now = Instant::now();
        move |took| {
            now += took;
            now - took..now
        }
    }

    #[test]
    fn after_a_slow_job_the_groups_that_have_taken_least_go_first() {
        let mut requests = waiting([apply(2), apply(1), forget(), apply(3), ToThread::Publish, apply(2), apply(4)]);
        let mut run = clock();
        assert!(!requests.note_job(Some(GroupId(4)), run(SLOW_JOB_MIN / 2)));
        assert!(requests.note_job(Some(GroupId(2)), run(SECOND)));
        assert!(requests.note_job(Some(GroupId(1)), run(SLOW_JOB_MIN)));
        let sorted = [apply(3), ToThread::Publish, apply(4), apply(1), apply(2), forget(), apply(2)];
        assert_eq!(requests.collect::<Vec<_>>(), sorted);
    }

    #[test]
    fn others_go_first_for_only_a_second_however_many_they_are() {
        let mut requests = waiting(std::iter::once(apply(1)).chain((0..1_000).map(|job| apply(2 + job % 40))));
        let (mut run, mut waited) = (clock(), Duration::ZERO);
        requests.note_job(Some(GroupId(1)), run(60 * SECOND));
        while let Some(other) = requests.next().filter(|next| *next != apply(1)) {
            requests.note_job(group_of(&other), run(SLOW_JOB_MIN));
            waited += SLOW_JOB_MIN;
        }
        assert_eq!(waited, REMEMBERED_FOR);
    }

    #[test]
    fn a_slow_job_before_a_pause_costs_no_place() {
        let (mut requests, mut run) = (waiting([]), clock());
        requests.note_job(Some(GroupId(1)), run(60 * SECOND));
        run(REMEMBERED_FOR);
        requests.postponed.extend([apply(2), apply(1), apply(3)]);
        requests.note_job(Some(GroupId(2)), run(SLOW_JOB_MIN));
        assert_eq!(requests.collect::<Vec<_>>(), [apply(1), apply(3), apply(2)]);
    }

    #[test]
    fn a_snapshot_is_not_closed_before_it_is_opened() {
        let open = || ToThread::Job(StorageJob::SnapshotOpen { group: GroupId(1), ticket: Ticket(7) });
        let close = || ToThread::Job(StorageJob::SnapshotClose { ticket: Ticket(7) });
        let mut requests = waiting([open(), apply(2), close(), apply(1), apply(2)]);
        requests.note_job(Some(GroupId(1)), clock()(SECOND));
        assert_eq!(requests.collect::<Vec<_>>(), [apply(2), open(), close(), apply(2), apply(1)]);
    }

    #[test]
    fn groups_also_take_turns_during_a_long_job() {
        let mut requests = waiting([apply(1), apply(2), apply(2), apply(3), apply(1)]);
        let mut overtaking = requests.overtaking(Some(GroupId(1)));
        assert_eq!([(); 2].map(|()| overtaking.take(Duration::ZERO)), [None, Some(apply(2))]);
        overtaking.note_job(Some(GroupId(2)), clock()(SECOND));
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
