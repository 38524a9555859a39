//! Leader election: at most one of several candidates leads.
//!
//! An election is a lock whose value names its holder. Candidates campaign for the lock, and every
//! client can read who leads. The limits of [`crate::lock`] apply here, too.

use crate::lock_store::LockStore;
use crate::{Bucket, Error, Lock, LockRequest};
use bytes::Bytes;
use drey_locks::Observer;
use std::time::Duration;

/// An election. All its candidates use the same key.
#[derive(Debug, Clone)]
pub struct Election(LockRequest);

impl Bucket {
    /// Returns the election on this key.
    ///
    /// ```no_run
    /// # async fn example(client: drey_client::Client) -> Result<(), drey_client::Error> {
    /// let election = client.bucket("default").election("scheduler");
    /// let leadership = election.campaign("10.0.0.7:8080").await?;
    /// leadership.lost().await;
    /// # Ok(())
    /// # }
    /// ```
    pub fn election(&self, key: impl Into<Bytes>) -> Election {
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
    pub async fn campaign(&self, candidate: impl Into<Bytes>) -> Result<Lock, Error> {
        let LockRequest(request) = self.0.clone().holder(candidate);
        request.acquire_without_limit().await.map(Lock)
    }

    /// Returns the candidate that leads now, if there is one.
    ///
    /// # Errors
    /// As [`Bucket::get`].
    pub async fn leader(&self) -> Result<Option<Bytes>, Error> {
        Ok(self.0.holder_now().await?.map(|entry| entry.value))
    }

    /// Follows the leaders without taking part. The permission to read the key is enough.
    ///
    /// ```no_run
    /// # async fn example(client: drey_client::Client) -> Result<(), drey_client::Error> {
    /// let mut leaders = client.bucket("default").election("scheduler").observe();
    /// loop {
    ///     println!("the leader is {:?}", leaders.next().await?);
    /// }
    /// # }
    /// ```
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
