//! The sessions that give the writes of a client their ids. There is one for each bucket that the
//! client writes to.

use crate::proto::{CreateBucketRequest, DropBucketRequest, RequestId};
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The maximum number of sessions that a client keeps. Beyond it, the client forgets all of them,
/// and opens new ones when it needs them.
const SESSIONS_MAX: usize = 1024;

/// A request that can have an id.
pub(crate) trait HasRequestId {
    /// Returns the id of the request.
    fn id(&mut self) -> &mut Option<RequestId>;
}

macro_rules! has_request_id {
    ($($request:ty),*) => {
        $(impl $crate::sessions::HasRequestId for $request {
            fn id(&mut self) -> &mut Option<$crate::proto::RequestId> {
                &mut self.id
            }
        })*
    };
}

pub(crate) use has_request_id;

has_request_id!(CreateBucketRequest, DropBucketRequest);

/// The open sessions, by bucket.
#[derive(Debug, Default)]
pub(crate) struct Sessions(Mutex<HashMap<String, Arc<Session>>>);

impl Sessions {
    /// Returns the session of a bucket, if one is open.
    pub(crate) fn get(&self, bucket: &str) -> Option<Arc<Session>> {
        lock(&self.0).get(bucket).cloned()
    }

    /// Stores a newly opened session. If there already is one for the bucket, returns that one
    /// instead.
    pub(crate) fn get_or_insert(&self, bucket: &str, id: u64) -> Arc<Session> {
        let mut sessions = lock(&self.0);
        if sessions.len() >= SESSIONS_MAX && !sessions.contains_key(bucket) {
            sessions.clear();
        }
        let new = || Arc::new(Session { id, progress: Mutex::new(Progress { next: 1, pending: BTreeSet::new() }) });
        Arc::clone(sessions.entry(bucket.to_owned()).or_insert_with(new))
    }

    /// Removes a session that has expired.
    pub(crate) fn forget(&self, bucket: &str, session: &Arc<Session>) {
        let mut sessions = lock(&self.0);
        if sessions.get(bucket).is_some_and(|kept| Arc::ptr_eq(kept, session)) {
            sessions.remove(bucket);
        }
    }
}

/// An open session.
#[derive(Debug)]
pub(crate) struct Session {
    id: u64,
    progress: Mutex<Progress>,
}

#[derive(Debug)]
struct Progress {
    next: u64,
    pending: BTreeSet<u64>,
}

impl Session {
    /// Starts the next write of the session.
    pub(crate) fn begin_write(self: &Arc<Session>) -> PendingWrite {
        let mut progress = lock(&self.progress);
        let sequence = progress.next;
        progress.next += 1;
        progress.pending.insert(sequence);
        PendingWrite { session: Arc::clone(self), sequence }
    }
}

/// A write in progress. Until this is dropped, the cluster keeps the reply to the write.
#[derive(Debug)]
pub(crate) struct PendingWrite {
    session: Arc<Session>,
    sequence: u64,
}

impl PendingWrite {
    /// Returns the id of the write.
    pub(crate) fn id(&self) -> RequestId {
        let first_unacked = lock(&self.session.progress).pending.first().copied().unwrap_or(self.sequence);
        RequestId { session: self.session.id, sequence: self.sequence, first_unacked }
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        lock(&self.session.progress).pending.remove(&self.sequence);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code panics while it holds the lock.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pending_writes_are_not_acknowledged() {
        let sessions = Sessions::default();
        assert!(sessions.get("b").is_none());
        let session = sessions.get_or_insert("b", 7);
        assert!(Arc::ptr_eq(&session, &sessions.get_or_insert("b", 8)), "the first one stays");
        let (one, two) = (session.begin_write(), session.begin_write());
        let three = session.begin_write();
        let id = |write: &PendingWrite| (write.id().session, write.id().sequence, write.id().first_unacked);
        assert_eq!([id(&one), id(&two), id(&three)], [(7, 1, 1), (7, 2, 1), (7, 3, 1)]);
        drop(two);
        assert_eq!(id(&three), (7, 3, 1));
        drop(one);
        assert_eq!(id(&three), (7, 3, 3));
        drop(three);
        assert_eq!(id(&session.begin_write()), (7, 4, 4));
        sessions.forget("b", &session);
        assert!(sessions.get("b").is_none());
    }
}
