//! Reads that wait for a change. The store answers them when it applies one.
//!
//! Without a change, such a read ends at its deadline, with the version from which to continue. So
//! a watcher of a key that seldom changes can continue elsewhere, without the changes since the
//! last one.

use drey_types::error::Error;
use drey_types::operation::{ChangesRead, ReadOp, Reply};
use drey_types::{GroupId, RequestId, Version};

use crate::replica::proposals::Waiter;
use crate::shard::Shard;
use crate::shard::requests::{Pending, Progress, Stage};

impl Shard {
    /// The store has no change for a read. It waits now.
    pub(super) fn change_awaited(&mut self, id: RequestId, from: Version) {
        if let Some(Stage::Watching { next, .. }) = self.requests.get_mut(id).map(|pending| &mut pending.stage) {
            *next = Some(from);
        }
    }

    /// A read is of a bucket with history, whose version only the store knows. So it ends a tick earlier.
    pub(super) fn watch_history(&mut self, id: RequestId) {
        if let Some(Pending { deadline_ms, stage: Stage::Watching { progress, .. }, .. }) = self.requests.get_mut(id)
            && *progress == Progress::OfGroup
        {
            *progress = Progress::OfBucket;
            *deadline_ms = deadline_ms.saturating_sub(self.config.timing.tick_ms);
        }
    }

    /// The changes that a read wants are not in memory.
    pub(super) fn read_stored_changes(&mut self, id: RequestId, read: Box<ChangesRead>) {
        let Some(Pending { deadline_ms, stage: Stage::Watching { group, next, .. }, .. }) = self.requests.get_mut(id)
        else {
            return;
        };
        // A read that does not wait returns no changes only if there are none.
        *next = read.from.filter(|_| read.waits);
        if !read.waits {
            *deadline_ms = deadline_ms.saturating_add(self.config.timing.tick_ms);
        }
        if let Some(replica) = self.replicas.get_mut(group) {
            replica.read_stale(id, ReadOp::StoredChanges(read));
        }
    }

    /// Ends a read that has waited until its deadline.
    pub(super) fn expire_watch(&mut self, id: RequestId, now_ms: u64) {
        // After a stall, there is no time left to ask the store.
        let has_time = |deadline_ms: u64| now_ms.saturating_sub(deadline_ms) < 2 * self.config.timing.tick_ms;
        match self.requests.get_mut(id).map(|pending| (has_time(pending.deadline_ms), &mut pending.stage)) {
            Some((true, Stage::Watching { group, progress: progress @ Progress::OfBucket, .. })) => {
                *progress = Progress::Requested;
                if let Some(replica) = self.replicas.get_mut(group) {
                    replica.read_stale(id, ReadOp::ChangesEnd);
                }
            }
            _ => self.end_watch(id),
        }
    }

    /// Answers a waiting read with the version from which to continue.
    fn end_watch(&mut self, id: RequestId) {
        let Some(&Stage::Watching { group, next, progress }) = self.requests.get(id).map(|pending| &pending.stage)
        else {
            return;
        };
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let answer = match next {
            Some(next) => {
                // A change up to this version would have ended the wait.
                let after = if progress == Progress::OfGroup { replica.version().next() } else { next };
                Ok(Reply::no_changes(next.max(after)))
            }
            None => Err(Error::DeadlineExceeded),
        };
        replica.read_stale(id, ReadOp::ChangesEnd);
        self.answers.push((Waiter::Local(id), answer));
    }

    /// Answers all reads that wait for changes of a group, because a snapshot replaces its state.
    /// Must be called before the replica knows the new version.
    pub(super) fn end_watches_of(&mut self, group: GroupId) {
        let is_waiting =
            |stage: &Stage| matches!(stage, Stage::Watching { group: of, next: Some(_), .. } if *of == group);
        let waiting = self.requests.watches().filter(|(_, pending)| is_waiting(&pending.stage));
        let waiting: Vec<RequestId> = waiting.map(|(id, _)| id).collect();
        waiting.into_iter().for_each(|id| self.end_watch(id));
    }
}
