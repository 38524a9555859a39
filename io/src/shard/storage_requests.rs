//! The requests that wait for a storage thread, and which of them may overtake a long job.

use std::collections::{BTreeSet, VecDeque};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use drey_core::GroupId;

use super::storage_jobs::ToThread;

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
    /// Returns the next job or request for a view that need not wait for the long job. Returns None after
    /// `time`, or when another request has come.
    pub(super) fn take(&mut self, time: Duration) -> Option<ToThread> {
        let Requests { channel, postponed } = &mut *self.requests;
        if self.examined == postponed.len() {
            match channel.recv_timeout(time) {
                Ok(request) => postponed.push_back(request),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => std::thread::sleep(time),
            }
        }
        while let Some(request) = postponed.get(self.examined) {
            let group = if let ToThread::Job(job) = request { job.group() } else { None };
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

    use drey_core::internal::StorageJob;

    use super::*;

    #[test]
    fn the_jobs_of_a_group_keep_their_order() {
        let apply = |group| ToThread::Job(StorageJob::Apply { group: GroupId(group), entries: Vec::new() });
        let forget = || ToThread::Job(StorageJob::SnapshotForget { group: GroupId(2) });
        let (sender, channel) = mpsc::channel();
        let persist = || ToThread::Job(StorageJob::Persist);
        for request in [apply(1), apply(2), forget(), apply(2), apply(3), persist(), ToThread::Publish] {
            sender.send(request).unwrap();
        }
        let mut requests = Requests::new(channel);
        let mut overtaking = requests.overtaking(Some(GroupId(1)));
        let overtaken: Vec<_> = (0..7).filter_map(|_| overtaking.take(Duration::ZERO)).collect();
        assert_eq!(overtaken, [apply(2), apply(3), persist(), ToThread::Publish]);
        assert_eq!(requests.collect::<Vec<_>>(), [apply(1), forget(), apply(2)]);
    }
}
