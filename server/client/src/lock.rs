//! Locks that expire unless their holder renews them.
//!
//! A lock is a key with a time to live. The client that creates the key holds the lock. It writes
//! the key again after each third of the time to live, and deletes the key to release the lock. If
//! the client fails, the key expires, and another client can take the lock.
//!
//! Invariants:
//! - A holder never assumes that it holds the lock for longer than the cluster does. It counts the
//!   time to live from before it sends the request, and the cluster counts from when it applies the
//!   write.
//! - A holder renews or deletes the key only if its own write was the last one. The condition of
//!   both requests is the version of that write.
//! - A lost lock stays lost.
//!
//! A lock cannot stop a program that was suspended and continues without a look at the lock. Use
//! the fencing token, [`Lock::version`], against this. It grows with each holder, so that the
//! protected resource can refuse requests from earlier holders.

use crate::bucket::whole_ms;
use crate::proto::{Condition, Entry, PutRequest, PutResponse};
use crate::{Bucket, Code, Error, clock};
use bytes::Bytes;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

/// The default time to live of a lock.
const TIME_TO_LIVE_DEFAULT: Duration = Duration::from_secs(30);

/// The shortest and the longest pause between two reads of a lock that another client holds. Each
/// pause is twice as long as the one before.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Two clocks drift apart by less than the measured time divided by this.
const CLOCK_DRIFT_DIVISOR: u32 = 100;

/// The options for taking a lock. Made by [`Bucket::lock`].
#[derive(Debug, Clone)]
#[must_use]
pub struct LockRequest {
    bucket: Bucket,
    key: Bytes,
    holder: Bytes,
    time_to_live: Duration,
    wait: Option<Duration>,
}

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
        LockRequest {
            bucket: self.clone(),
            key: key.into(),
            holder: Bytes::new(),
            time_to_live: TIME_TO_LIVE_DEFAULT,
            wait: None,
        }
    }
}

impl LockRequest {
    /// Sets the value of the key, which tells other clients who holds the lock. The default is
    /// empty.
    pub fn holder(mut self, holder: impl Into<Bytes>) -> LockRequest {
        self.holder = holder.into();
        self
    }

    /// Sets how long the lock stays taken if its holder fails or loses its connection. The default
    /// is 30 seconds. Less than three seconds is too short for the election of a new leader.
    pub fn time_to_live(mut self, time_to_live: Duration) -> LockRequest {
        self.time_to_live = time_to_live;
        self
    }

    /// Sets how long to wait while another client holds the lock. Zero means a single attempt. By
    /// default, there is no limit.
    pub fn wait(mut self, wait: Duration) -> LockRequest {
        self.wait = Some(wait);
        self
    }

    /// Takes the lock. Returns `None` if another client held it for the whole waiting time. Waiting
    /// clients get the lock in no particular order.
    ///
    /// If this call is dropped just as it takes the lock, the lock is released in the background. If
    /// it fails with an unknown outcome, the lock may stay taken until its time to live is over.
    ///
    /// # Errors
    /// As [`Bucket::put_with_ttl`].
    pub async fn acquire(self) -> Result<Option<Lock>, Error> {
        let started = clock::now();
        loop {
            // The task outlives a caller that gives up. It then drops the lock, which releases it.
            let attempt = tokio::spawn(self.clone().attempt()).await;
            if let Some(lock) = attempt.map_err(|error| Error::new(Code::OutcomeUnknown, error.to_string()))?? {
                return Ok(Some(lock));
            }
            if !self.wait_until_free(started).await? {
                return Ok(None);
            }
        }
    }

    /// Takes the lock if it is free.
    async fn attempt(self) -> Result<Option<Lock>, Error> {
        let sent = clock::now();
        let answer = self.write(&self.bucket, Condition::absent()).await?;
        let held_until = self.held_until(sent);
        let is_held = answer.applied && clock::now() < held_until;
        Ok(is_held.then(|| Lock::hold(self, answer.version, held_until)))
    }

    /// Writes the key, which restarts its time to live.
    async fn write(&self, bucket: &Bucket, condition: Condition) -> Result<PutResponse, Error> {
        let request = PutRequest {
            key: self.key.clone(),
            value: self.holder.clone(),
            ttl_ms: Some(whole_ms(self.time_to_live)),
            condition: Some(condition),
            ..PutRequest::default()
        };
        bucket.put_with(request).await
    }

    /// Returns the time until which a holder relies on a write that it sent at `sent`.
    fn held_until(&self, sent: Duration) -> Duration {
        sent.saturating_add(self.time_to_live - self.time_to_live / CLOCK_DRIFT_DIVISOR)
    }

    /// Reads the key until it does not exist, because a read costs less than a failed write.
    /// Returns false if the waiting time is over.
    async fn wait_until_free(&self, started: Duration) -> Result<bool, Error> {
        let mut pause = PAUSE_MIN;
        loop {
            let left =
                self.wait.map_or(Duration::MAX, |wait| started.saturating_add(wait).saturating_sub(clock::now()));
            if left.is_zero() {
                return Ok(false);
            }
            sleep(pause.min(left)).await;
            pause = (pause * 2).min(PAUSE_MAX);
            if self.holder_now().await?.is_none() {
                return Ok(true);
            }
        }
    }

    /// Returns the entry that the current holder wrote, if there is one.
    ///
    /// # Errors
    /// As [`Bucket::get`].
    pub async fn holder_now(&self) -> Result<Option<Entry>, Error> {
        self.bucket.get(self.key.clone()).await
    }
}

/// A lock that this client holds. The client renews it in the background, and releases it when this
/// is dropped.
#[derive(Debug)]
pub struct Lock {
    version: u64,
    /// The time until which the lock is held, on [`clock::now`]. `None` once the lock is lost.
    held_until: watch::Receiver<Option<Duration>>,
    release: oneshot::Sender<oneshot::Sender<Result<bool, Error>>>,
}

impl Lock {
    fn hold(request: LockRequest, version: u64, until: Duration) -> Lock {
        let (held, held_until) = watch::channel(Some(until));
        let (release, released) = oneshot::channel();
        tokio::spawn(Renewer { request, version, until, held }.run(released));
        Lock { version, held_until, release }
    }

    /// Returns the fencing token: the version of the write that took the lock. Each holder has a
    /// higher one than all earlier holders. Send it with each request to the protected resource,
    /// and let the resource refuse requests whose token is lower than the highest one that it has
    /// seen.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns whether the lock is held now, according to the holder's own clock.
    pub fn is_held(&self) -> bool {
        !self.left().is_zero()
    }

    /// Returns how long the lock stays held if no further renewal succeeds.
    pub fn left(&self) -> Duration {
        self.held_until.borrow().unwrap_or_default().saturating_sub(clock::now())
    }

    /// Completes when the lock is lost, because it could not be renewed in time or another client
    /// changed the key. Stop the protected work at once, because another client may hold the lock.
    pub async fn lost(&self) {
        self.expires_within(Duration::ZERO).await;
    }

    /// Completes when the remaining time of the lock is at most `margin`. Choose less than half the
    /// time to live, so that regular renewals come earlier.
    pub async fn expires_within(&self, margin: Duration) {
        let mut held_until = self.held_until.clone();
        loop {
            let Some(until) = *held_until.borrow_and_update() else { return };
            let left = until.saturating_sub(clock::now()).saturating_sub(margin);
            // `changed` completes when the lock is renewed or lost. It fails if the renewer ended
            // together with its runtime.
            if left.is_zero() || matches!(timeout(left, held_until.changed()).await, Ok(Err(_))) {
                return;
            }
        }
    }

    /// Releases the lock, so that another client can take it at once. Returns false if it was
    /// already lost.
    ///
    /// # Errors
    /// As [`Bucket::delete_if`]. The lock then expires by itself.
    pub async fn release(self) -> Result<bool, Error> {
        let (reply, released) = oneshot::channel();
        match self.release.send(reply) {
            Ok(()) => released.await.unwrap_or(Ok(false)),
            Err(_) => Ok(false),
        }
    }
}

/// Renews a lock until it is released or lost.
struct Renewer {
    request: LockRequest,
    /// The version of the holder's last write.
    version: u64,
    until: Duration,
    held: watch::Sender<Option<Duration>>,
}

impl Renewer {
    async fn run(mut self, mut released: oneshot::Receiver<oneshot::Sender<Result<bool, Error>>>) {
        let reply = loop {
            // This leaves two thirds of the time to live for retries.
            if let Ok(reply) = timeout(self.request.time_to_live / 3, &mut released).await {
                // `None` if the lock was dropped instead of released.
                break reply.ok();
            }
            if !self.renew().await {
                self.held.send_replace(None);
                return;
            }
            self.held.send_replace(Some(self.until));
        };
        let LockRequest { bucket, key, .. } = self.request;
        let deleted = bucket.delete_if(key, Condition::version_is(self.version)).await.map(|answer| answer.applied);
        if let Some(reply) = reply {
            drop(reply.send(deleted));
        }
    }

    /// Restarts the time to live. Returns false if the lock is lost.
    async fn renew(&mut self) -> bool {
        loop {
            let sent = clock::now();
            let left = self.until.saturating_sub(sent);
            if left.is_zero() {
                return false;
            }
            // Make a single call with all the remaining time. Its attempts share an id, so that a
            // repeated attempt gets the reply of the first one.
            let bucket = &self.request.bucket;
            let bucket = bucket.client().with_timeout(left).bucket(bucket.name());
            match self.request.write(&bucket, Condition::version_is(self.version)).await {
                // A reply that comes too late does not count, because the lock already counts as
                // lost.
                Ok(answer) if answer.applied && clock::now() < self.until => {
                    self.version = answer.version;
                    self.until = self.request.held_until(sent);
                    return true;
                }
                Ok(_) | Err(Error { code: Code::BucketNotFound, .. }) => return false,
                // The cluster may be unreachable, or have no leader.
                Err(_) => sleep(PAUSE_MAX.min(self.request.time_to_live / 10)).await,
            }
        }
    }
}
