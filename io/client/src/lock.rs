//! Locks that expire unless their holder renews them.
//!
//! A lock is a key with a time to live, and its waiters get it in the order in which they asked. The
//! crate `drey-locks` has the protocol, which an embedded node shares.
//!
//! A lock cannot stop a program that was suspended and continues without a look at the lock. Use
//! the fencing token, [`Lock::version`], against this. It grows with each holder, so that the
//! protected resource can refuse requests from earlier holders.

use crate::lock_store::LockStore;
use crate::proto::Entry;
use crate::{Bucket, Error};
use bytes::Bytes;
use drey_locks::{self as locks, Request};
use std::future::pending;
use std::time::Duration;

/// The options for taking a lock. Made by [`Bucket::lock`].
#[derive(Debug, Clone)]
#[must_use]
pub struct LockRequest(pub(crate) Request<LockStore>);

impl Bucket {
    /// Prepares a lock on this key. [`LockRequest::acquire`] takes it. All clients that use the
    /// same key of the same bucket exclude each other.
    ///
    /// ```no_run
    /// # async fn example(client: drey_client::Client) -> Result<(), drey_client::Error> {
    /// if let Some(lock) = client.bucket("default").lock("nightly").acquire().await? {
    ///     // No other client has the lock while `lock.is_held()`. See also `lock.lost()`.
    ///     lock.release().await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn lock(&self, key: impl Into<Bytes>) -> LockRequest {
        LockRequest(Request::new(LockStore(self.clone()), key.into()))
    }
}

impl LockRequest {
    /// Sets the value of the key, which tells other clients who holds the lock. The default is
    /// empty.
    pub fn holder(mut self, holder: impl Into<Bytes>) -> LockRequest {
        self.0.holder = holder.into();
        self
    }

    /// Sets how long the lock stays taken if its holder fails or loses its connection. The default
    /// is 30 seconds. Less than three seconds is too short for the election of a new leader.
    pub fn time_to_live(mut self, time_to_live: Duration) -> LockRequest {
        self.0.time_to_live = time_to_live;
        self
    }

    /// Sets how long to wait while another client holds the lock. Zero means a single attempt. By
    /// default, there is no limit.
    pub fn wait(mut self, wait: Duration) -> LockRequest {
        self.0.wait = Some(wait);
        self
    }

    /// Takes the lock. Returns `None` if it was not this client's turn within the waiting time.
    /// Waiting clients get the lock in the order in which they asked.
    ///
    /// If this call is dropped, the client leaves the queue in the background, or releases the lock
    /// that it has just taken. If the call fails with an unknown outcome, the lock may stay taken
    /// until its time to live is over.
    ///
    /// # Errors
    /// As [`Bucket::put_with_ttl`].
    pub async fn acquire(self) -> Result<Option<Lock>, Error> {
        self.acquire_until(pending()).await
    }

    /// Takes the lock like [`LockRequest::acquire`], and stops waiting when `stop` completes. The
    /// client has left the queue when this returns, so a program can then end without holding up the
    /// other waiters.
    ///
    /// # Errors
    /// As [`LockRequest::acquire`].
    pub async fn acquire_until(self, stop: impl Future<Output = ()>) -> Result<Option<Lock>, Error> {
        Ok(self.0.acquire(stop).await?.map(Lock))
    }

    /// Returns the entry that the current holder wrote, if there is one.
    ///
    /// # Errors
    /// As [`Bucket::get`].
    pub async fn holder_now(&self) -> Result<Option<Entry>, Error> {
        self.0.store.0.get(self.0.key.clone()).await
    }
}

/// A lock that this client holds. The client renews it in the background, and releases it when this
/// is dropped.
#[derive(Debug)]
pub struct Lock(pub(crate) locks::Lock<LockStore>);

impl Lock {
    /// Returns the fencing token: the version of the write that took the lock. Each holder has a
    /// higher one than all earlier holders. Send it with each request to the protected resource,
    /// and let the resource refuse requests whose token is lower than the highest one that it has
    /// seen.
    pub fn version(&self) -> u64 {
        self.0.version()
    }

    /// Returns whether the lock is held now, according to the holder's own clock.
    pub fn is_held(&self) -> bool {
        !self.left().is_zero()
    }

    /// Returns how long the lock stays held if no further renewal succeeds.
    pub fn left(&self) -> Duration {
        self.0.left()
    }

    /// Completes when the lock is lost, because it could not be renewed in time or another client
    /// changed the key. Stop the protected work at once, because another client may hold the lock.
    pub async fn lost(&self) {
        self.expires_within(Duration::ZERO).await;
    }

    /// Completes when the remaining time of the lock is at most `margin`. Choose less than half the
    /// time to live, so that regular renewals come earlier.
    pub async fn expires_within(&self, margin: Duration) {
        self.0.expires_within(margin).await;
    }

    /// Releases the lock, so that another client can take it at once. Returns false if it was
    /// already lost.
    ///
    /// # Errors
    /// As [`Bucket::delete_if`]. The lock then expires by itself.
    pub async fn release(self) -> Result<bool, Error> {
        self.0.release().await
    }
}
