//! A lock that is held. Its holder writes the key again after each third of the time to live, and
//! deletes the key to release the lock. If the holder fails, the key expires.
//!
//! Invariants:
//! - A holder never assumes that it holds the lock for longer than the cluster does. It counts the
//!   time to live from before it sends the request, and the cluster counts from when it applies the
//!   write.
//! - A holder renews or deletes the key only if its own write was the last one. The condition of
//!   both requests is the version of that write.
//! - A lost lock stays lost.

use std::fmt;
use std::time::Duration;

use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::clock;
use crate::store::{Cause, RETRY_PAUSE, Store};
use crate::waiter::Request;

/// Two clocks drift apart by less than the measured time divided by this.
const CLOCK_DRIFT_DIVISOR: u32 = 100;

/// Takes the answer to a release: whether the lock was still held.
type Released<S> = oneshot::Sender<Result<bool, <S as Store>::Error>>;

/// A lock that this program holds. A task renews it, and releases it when this is dropped.
pub struct Lock<S: Store> {
    store: S,
    version: u64,
    /// The time until which the lock is held, on [`clock::now`]. `None` once the lock is lost.
    held_until: watch::Receiver<Option<Duration>>,
    release: oneshot::Sender<Released<S>>,
}

impl<S: Store> Lock<S> {
    /// Returns the version of the write that took the lock.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns how long the lock stays held if no further renewal succeeds.
    pub fn left(&self) -> Duration {
        self.held_until.borrow().unwrap_or_default().saturating_sub(clock::now())
    }

    /// Completes when the remaining time of the lock is at most `margin`.
    pub async fn expires_within(&self, margin: Duration) {
        let mut held_until = self.held_until.clone();
        loop {
            let Some(until) = *held_until.borrow_and_update() else { return };
            let left = until.saturating_sub(clock::now()).saturating_sub(margin);
            if left.is_zero() {
                return;
            }
            // The caller may be on any executor. A timer belongs to the runtime in which it is made.
            let changed = {
                let runtime = self.store.runtime();
                let _entered = runtime.enter();
                timeout(left, held_until.changed())
            };
            // `changed` completes when the lock is renewed or lost. It fails if the renewing task
            // ended together with its runtime.
            if matches!(changed.await, Ok(Err(_))) {
                return;
            }
        }
    }

    /// Releases the lock. Returns false if it was already lost.
    ///
    /// # Errors
    /// Those of the store. The lock then expires by itself.
    pub async fn release(self) -> Result<bool, S::Error> {
        let (reply, released) = oneshot::channel();
        match self.release.send(reply) {
            Ok(()) => released.await.unwrap_or(Ok(false)),
            Err(_) => Ok(false),
        }
    }
}

impl<S: Store> fmt::Debug for Lock<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Lock").field("version", &self.version).field("left", &self.left()).finish()
    }
}

/// Renews a lock until it is released or lost.
pub(crate) struct Holder<S> {
    request: Request<S>,
    /// The version of the holder's last write.
    version: u64,
    until: Duration,
    held: watch::Sender<Option<Duration>>,
}

/// Returns the time until which a holder relies on a write that it sent at `sent`.
fn held_until(sent: Duration, time_to_live: Duration) -> Duration {
    sent.saturating_add(time_to_live - time_to_live / CLOCK_DRIFT_DIVISOR)
}

impl<S: Store> Holder<S> {
    /// Starts to renew the lock that a write has taken. Returns `None` if the reply to that write
    /// came too late to rely on it.
    pub(crate) fn start(request: Request<S>, version: u64, sent: Duration) -> Option<Lock<S>> {
        let until = held_until(sent, request.time_to_live);
        if clock::now() >= until {
            return None;
        }
        let (held, held_until) = watch::channel(Some(until));
        let (release, released) = oneshot::channel();
        let store = request.store.clone();
        tokio::spawn(Holder { request, version, until, held }.run(released));
        Some(Lock { store, version, held_until, release })
    }

    async fn run(mut self, mut released: oneshot::Receiver<Released<S>>) {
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
        let deleted = self.request.store.delete(self.request.key.clone(), Some(self.version)).await;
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
            let store = self.request.store.with_timeout(left);
            let written = store.put(self.request.put(), Some(self.version)).await;
            match written.map_err(|error| S::cause(&error)) {
                // A reply that comes too late does not count, because the lock already counts as
                // lost.
                Ok(Some(version)) if clock::now() < self.until => {
                    self.version = version;
                    self.until = held_until(sent, self.request.time_to_live);
                    return true;
                }
                Ok(_) | Err(Cause::BucketNotFound) => return false,
                // The cluster may be unreachable, or have no leader.
                Err(_) => sleep(RETRY_PAUSE.min(self.request.time_to_live / 10)).await,
            }
        }
    }
}
