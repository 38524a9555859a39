//! The locks of an embedded node. They are the locks of `drey lock` and of the client library, so all
//! three exclude each other and wait in the same queue.

use std::future::pending;
use std::time::Duration;

use drey_core::operation::ReadMode;
use drey_core::{Error, Version};
use drey_locks::{self as locks, Request};

use super::lock_store::LockStore;
use super::{Bucket, IntoBytes};

/// The options for taking a lock. Made by [`Bucket::lock`].
#[derive(Clone, Debug)]
#[must_use]
pub struct LockRequest(pub(super) Request<LockStore>);

impl Bucket {
    /// Prepares a lock on this key. [`LockRequest::acquire`] takes it.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # drey_node::block_on(async {
    /// # let db = drey_node::Node::start(drey_node::Config::in_memory()).await?;
    /// if let Some(lock) = db.bucket("default").lock("nightly").acquire().await? {
    ///     // Nobody else has the lock while `lock.is_held()`. See also `lock.lost()`.
    ///     lock.release().await?;
    /// }
    /// # Ok(db.close().await?)
    /// # })
    /// # }
    /// ```
    pub fn lock(&self, key: impl IntoBytes) -> LockRequest {
        LockRequest(Request::new(LockStore::new(self.clone()), key.into_bytes()))
    }
}

impl LockRequest {
    /// Sets the value of the key, which tells others who holds the lock. The default is empty.
    pub fn holder(mut self, holder: impl IntoBytes) -> LockRequest {
        self.0.holder = holder.into_bytes();
        self
    }

    /// Sets how long the lock stays taken if its holder fails or loses its quorum. The default is 30
    /// seconds. Less than three seconds is too short for the election of a new leader.
    pub fn time_to_live(mut self, time_to_live: Duration) -> LockRequest {
        self.0.time_to_live = time_to_live;
        self
    }

    /// Sets how long to wait for the lock. Zero means a single attempt. By default, there is no limit.
    pub fn wait(mut self, wait: Duration) -> LockRequest {
        self.0.wait = Some(wait);
        self
    }

    /// Takes the lock. Returns `None` if it was not this caller's turn within the waiting time.
    /// Waiters get the lock in the order in which they asked.
    ///
    /// If this call is dropped, the node leaves the queue in the background, or releases the lock that
    /// it has just taken. If the call fails with an unknown outcome, the lock may stay taken until its
    /// time to live is over.
    ///
    /// # Errors
    /// As [`Bucket::put_with_ttl`].
    pub async fn acquire(self) -> Result<Option<Lock>, Error> {
        self.acquire_until(pending()).await
    }

    /// Takes the lock like [`LockRequest::acquire`], and stops waiting when `stop` completes. The
    /// caller has left the queue when this returns.
    ///
    /// # Errors
    /// As [`LockRequest::acquire`].
    pub async fn acquire_until(self, stop: impl Future<Output = ()>) -> Result<Option<Lock>, Error> {
        Ok(self.started()?.acquire(stop).await?.map(Lock))
    }

    /// Returns the entry that the current holder wrote, if there is one.
    ///
    /// # Errors
    /// As [`Bucket::get`].
    pub async fn holder_now(&self) -> Result<Option<crate::Entry>, Error> {
        self.0.store.bucket().get(&self.0.key, ReadMode::Linearizable).await
    }

    pub(super) fn started(mut self) -> Result<Request<LockStore>, Error> {
        self.0.store.start()?;
        Ok(self.0)
    }
}

/// A lock that this program holds. A thread of the node renews it, and releases it when this is
/// dropped. Call [`Lock::release`] before you close the node, or the lock stays taken until it expires.
#[derive(Debug)]
pub struct Lock(pub(super) locks::Lock<LockStore>);

impl Lock {
    /// Returns the fencing token: the version of the write that took the lock. Each holder has a
    /// higher one than all earlier holders. A protected resource that refuses lower tokens than it has
    /// seen is safe from a holder that was suspended.
    pub fn version(&self) -> Version {
        Version(self.0.version())
    }

    /// Returns whether the lock is held now, according to the holder's own clock.
    pub fn is_held(&self) -> bool {
        !self.left().is_zero()
    }

    /// Returns how long the lock stays held if no further renewal succeeds.
    pub fn left(&self) -> Duration {
        self.0.left()
    }

    /// Completes when the lock is lost, because it could not be renewed in time or its key was
    /// changed. Stop the protected work at once, because somebody else may hold the lock.
    pub async fn lost(&self) {
        self.expires_within(Duration::ZERO).await;
    }

    /// Completes when the remaining time of the lock is at most `margin`. Choose less than half the
    /// time to live, so that regular renewals come earlier.
    pub async fn expires_within(&self, margin: Duration) {
        self.0.expires_within(margin).await;
    }

    /// Releases the lock, so that the next waiter gets it at once. Returns false if it was already
    /// lost.
    ///
    /// # Errors
    /// As [`Bucket::delete_if`]. The lock then expires by itself.
    pub async fn release(self) -> Result<bool, Error> {
        self.0.release().await
    }
}
