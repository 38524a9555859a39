//! Leader election among the programs that embed the nodes of a cluster, and their clients. An election
//! is a lock whose value names its holder.

use std::time::Duration;

use bytes::Bytes;
use drey_core::Error;
use drey_locks::Observer;

use super::lock_store::LockStore;
use super::{Bucket, IntoBytes, Lock, LockRequest};

/// An election. All its candidates use the same key. `io/examples/elected_worker.rs` is a complete
/// program.
#[derive(Clone, Debug)]
pub struct Election(LockRequest);

impl Bucket {
    /// Returns the election on this key.
    pub fn election(&self, key: impl IntoBytes) -> Election {
        Election(self.lock(key))
    }
}

impl Election {
    /// Sets how long the other candidates wait after the leader has failed. The default is 30
    /// seconds.
    #[must_use]
    pub fn time_to_live(self, time_to_live: Duration) -> Election {
        Election(self.0.time_to_live(time_to_live))
    }

    /// Waits until this candidate leads. It leads until the returned lock is lost or released.
    /// `candidate` is the value that others read, such as an address.
    ///
    /// # Errors
    /// As [`LockRequest::acquire`].
    pub async fn campaign(&self, candidate: impl IntoBytes) -> Result<Lock, Error> {
        self.0.clone().holder(candidate).started()?.acquire_without_limit().await.map(Lock)
    }

    /// Returns the candidate that leads now, if there is one.
    ///
    /// # Errors
    /// As [`Bucket::get`].
    pub async fn leader(&self) -> Result<Option<Bytes>, Error> {
        Ok(self.0.holder_now().await?.map(|entry| entry.value))
    }

    /// Follows the leaders without taking part.
    pub fn observe(&self) -> Leaders {
        let LockRequest(request) = &self.0;
        Leaders(Observer::new(request.store.clone(), request.key.clone()))
    }
}

/// The leaders of an election, one after the other. Made by [`Election::observe`].
#[derive(Debug)]
pub struct Leaders(Observer<LockStore>);

impl Leaders {
    /// Returns the current leader at the first call, and then waits for each change. `None` means that
    /// no candidate leads. An observer that has fallen too far behind continues with the current
    /// leader. A call that is cancelled loses no change.
    ///
    /// # Errors
    /// As [`Bucket::get`]. The next call continues with the current leader.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        self.0.next().await
    }
}
