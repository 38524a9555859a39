//! The requests that wait for a storage thread, and which of them may overtake a long job.

use std::collections::{BTreeSet, VecDeque};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use drey_core::GroupId;

use super::storage_jobs::ToThread;

/// The most requests that one pause takes, so that the long job advances under any load.
const REQUESTS_PER_PAUSE_MAX: usize = 16;

pub(super) struct Requests {
    channel: Receiver<ToThread>,
    /// Those that came during a long job, and had to wait for its end.
    postponed: VecDeque<ToThread>,
}

/// The requests during a long job.
pub(super) struct Overtaking<'a> {
    requests: &'a mut Requests,
    /// The number of postponed requests that were examined.
    examined: usize,
    /// The groups whose jobs must wait, because an earlier one does.
    waiting: BTreeSet<GroupId>,
}

impl Requests {
    pub(super) fn new(channel: Receiver<ToThread>) -> Requests {
        Requests { channel, postponed: VecDeque::new() }
    }

    pub(super) fn wait(&mut self, time: Duration) -> Result<ToThread, RecvTimeoutError> {
        self.postponed.pop_front().map_or_else(|| self.channel.recv_timeout(time), Ok)
    }

    /// Begins a long job of a group.
    pub(super) fn overtaking(&mut self, group: Option<GroupId>) -> Overtaking<'_> {
        Overtaking { requests: self, examined: 0, waiting: group.into_iter().collect() }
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
    /// Returns the jobs and requests for views that can be answered in a pause. Waits for one at most
    /// for `time`.
    pub(super) fn take(&mut self, time: Duration) -> Vec<ToThread> {
        let Requests { channel, postponed } = &mut *self.requests;
        postponed.extend((!time.is_zero()).then(|| channel.recv_timeout(time).ok()).flatten());
        postponed.extend(channel.try_iter());
        let mut taken = Vec::new();
        while let Some(request) = postponed.get(self.examined).filter(|_| taken.len() < REQUESTS_PER_PAUSE_MAX) {
            let group = if let ToThread::Job(job) = request { job.group() } else { None };
            let overtakes = match request {
                ToThread::Job(job) => job.fits_into_pause() && group.is_some_and(|it| !self.waiting.contains(&it)),
                ToThread::Publish => true,
                ToThread::Prepare(_) | ToThread::Rewind(..) => false,
            };
            if overtakes {
                taken.extend(postponed.remove(self.examined));
            } else {
                self.waiting.extend(group);
                self.examined += 1;
            }
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use drey_core::internal::StorageJob;

    use super::*;

    #[test]
    fn the_jobs_of_a_group_keep_their_order() {
        let apply = |group| ToThread::Job(StorageJob::Apply { group: GroupId(group), entries: Vec::new() });
        let forget = || ToThread::Job(StorageJob::SnapshotForget { group: GroupId(2) });
        let (sender, channel) = mpsc::channel();
        for request in [apply(1), apply(2), forget(), apply(2), apply(3), ToThread::Publish] {
            sender.send(request).unwrap();
        }
        let mut requests = Requests::new(channel);
        let overtaken = requests.overtaking(Some(GroupId(1))).take(Duration::ZERO);
        assert_eq!(overtaken, [apply(2), apply(3), ToThread::Publish]);
        assert_eq!(requests.collect::<Vec<_>>(), [apply(1), forget(), apply(2)]);
    }
}
