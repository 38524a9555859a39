//! Reads that wait for a change. The store answers them when it applies one.
//!
//! Without a change, such a read ends at its deadline, with the version from which to continue. So
//! a watcher of a key that seldom changes can continue elsewhere, without the changes since the
//! last one.

use crate::error::Error;
use crate::operation::{Changes, ReadOp, Reply};
use crate::replica::proposals::Waiter;
use crate::shard::Shard;
use crate::shard::requests::Stage;
use crate::types::{GroupId, RequestId, Version};

impl Shard {
    /// The store has no change for a read. It waits now.
    pub(super) fn change_awaited(&mut self, id: RequestId, from: Version) {
        if let Some(Stage::Watching { next, .. }) = self.requests.get_mut(id).map(|pending| &mut pending.stage) {
            *next = Some(from);
        }
    }

    /// Answers a read that has waited until its deadline.
    pub(super) fn end_watch(&mut self, id: RequestId) {
        let Some(&Stage::Watching { group, next }) = self.requests.get(id).map(|pending| &pending.stage) else {
            return;
        };
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let answer = match next {
            Some(next) => {
                // A change up to this version would have ended the wait.
                let after = replica.version().0 + 1;
                Ok(Reply::Changes(Changes { changes: Vec::new(), next: next.max(Version(after)) }))
            }
            None => Err(Error::DeadlineExceeded),
        };
        replica.read_stale(id, ReadOp::ChangesEnd);
        self.answers.push((Waiter::Local(id), answer));
    }

    /// Answers all reads that wait for changes of a group, because a snapshot replaces its state.
    /// Must be called before the replica knows the new version.
    pub(super) fn end_watches_of(&mut self, group: GroupId) {
        let is_waiting = |stage: &Stage| matches!(stage, Stage::Watching { group: of, next: Some(_) } if *of == group);
        let waiting = self.requests.iter().filter(|(_, pending)| is_waiting(&pending.stage));
        let waiting: Vec<RequestId> = waiting.map(|(id, _)| id).collect();
        waiting.into_iter().for_each(|id| self.end_watch(id));
    }
}
