//! Takes a lock, after all clients that asked for it earlier.
//!
//! A waiter watches the place before its own, so a release wakes only one waiter. The first in line
//! watches the lock. Each waiter also reads the queue again whenever it renews its place, so a watch
//! on a node that has become silent delays it by a few seconds at most.

use std::future::pending;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::holder::{Holder, Lock};
use crate::store::{Cause, Last, Put, RETRY_PAUSE, Store, only};
use crate::{clock, queue};

/// The default time to live of a lock.
const TIME_TO_LIVE_DEFAULT: Duration = Duration::from_secs(30);

/// The pause after an attempt on a lock that seemed to be free.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(25);

/// The time for leaving the queue. The cluster may be unavailable, and the caller is waiting.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The options for taking a lock.
#[derive(Clone, Debug)]
pub struct Request<S> {
    /// The bucket of the lock.
    pub store: S,
    /// The key of the lock.
    pub key: Bytes,
    /// The value of the key.
    pub holder: Bytes,
    /// How long the lock stays taken without a renewal.
    pub time_to_live: Duration,
    /// How long to wait for the lock. `None` means no limit.
    pub wait: Option<Duration>,
}

impl<S: Store> Request<S> {
    /// Returns the default options for a lock.
    pub fn new(store: S, key: Bytes) -> Request<S> {
        Request { store, key, holder: Bytes::new(), time_to_live: TIME_TO_LIVE_DEFAULT, wait: None }
    }

    /// Takes the lock. Returns `None` if the waiting time ends or `stop` completes first.
    ///
    /// A task does the work, and outlives a caller that drops this future. It then leaves the queue,
    /// or releases the lock that it has just taken.
    ///
    /// # Errors
    /// Those of the store.
    pub async fn acquire(self, stop: impl Future<Output = ()>) -> Result<Option<Lock<S>>, S::Error> {
        let (caller, caller_left) = oneshot::channel();
        let mut task = self.store.runtime().spawn(self.acquire_for(caller_left));
        let result = tokio::select! {
            result = &mut task => result,
            () = stop => {
                drop(caller);
                task.await
            }
        };
        result.unwrap_or_else(|_| Err(S::outcome_unknown()))
    }

    /// Takes the lock, however long that takes.
    ///
    /// # Errors
    /// Those of the store.
    pub async fn acquire_without_limit(self) -> Result<Lock<S>, S::Error> {
        // Only a waiting time or a stop lead to `None`.
        Request { wait: None, ..self }.acquire(pending()).await?.ok_or_else(S::outcome_unknown)
    }

    async fn acquire_for(self, caller_left: oneshot::Receiver<()>) -> Result<Option<Lock<S>>, S::Error> {
        let deadline = clock::now().saturating_add(self.wait.unwrap_or(Duration::MAX));
        let queue = self.last_place(queue::places(&self.key)).await?;
        if queue.as_ref().is_none_or(|queue| queue.entry.is_none())
            && let Some(lock) = self.attempt(None).await?
        {
            return Ok(Some(lock));
        }
        if clock::now() >= deadline {
            return Ok(None);
        }
        let place = queue.map(|queue| queue::new_place(&self.key, queue.version));
        let mut waiter =
            Waiter { request: self, place, is_written: false, renewal: Duration::ZERO, deadline, caller_left };
        let result = waiter.wait_for_turn().await;
        if !matches!(result, Ok(Some(_))) {
            waiter.leave().await;
        }
        result
    }

    /// Reads the last place of a range that a waiter may still have. Returns `None` if the client may not
    /// use the queue.
    async fn last_place(&self, mut places: Range<Bytes>) -> Result<Option<Last>, S::Error> {
        loop {
            let last = unless_forbidden::<S, _>(self.store.last(places.clone()).await)?;
            match last.as_ref().and_then(|last| last.entry.as_ref()) {
                Some(entry) if !queue::may_be_renewed(entry.ttl_ms) => {
                    unless_forbidden::<S, _>(self.store.delete(entry.key.clone(), None).await)?;
                    places.end = entry.key.clone();
                }
                _ => return Ok(last),
            }
        }
    }

    /// Takes the lock if it is free, and then gives up the place.
    async fn attempt(&self, place: Option<Bytes>) -> Result<Option<Lock<S>>, S::Error> {
        let sent = clock::now();
        let version = match place {
            Some(place) => self.store.create_and_delete(self.put(), place).await?,
            None => self.store.put(self.put(), Some(0)).await?,
        };
        Ok(version.and_then(|version| Holder::start(self.clone(), version, sent)))
    }

    /// Returns the write that takes or renews the lock.
    pub(crate) fn put(&self) -> Put {
        Put { key: self.key.clone(), value: self.holder.clone(), time_to_live: self.time_to_live }
    }
}

/// Turns a refusal into `None`. A client that may not use the queue must still get the lock, if
/// out of order. That concerns the longest keys, full buckets, and grants for a single key on nodes
/// of earlier releases.
fn unless_forbidden<S: Store, T>(result: Result<T, S::Error>) -> Result<Option<T>, S::Error> {
    match result {
        Err(error) if S::cause(&error) == Cause::Forbidden => Ok(None),
        result => result.map(Some),
    }
}

/// A client in the queue of a lock.
struct Waiter<S> {
    request: Request<S>,
    /// The name of its place, unless it may not use the queue.
    place: Option<Bytes>,
    /// Whether the place may exist in the bucket.
    is_written: bool,
    /// When it renews its place next, on [`clock::now`].
    renewal: Duration,
    /// When its waiting time ends.
    deadline: Duration,
    /// Closes when the caller no longer wants the lock.
    caller_left: oneshot::Receiver<()>,
}

/// What keeps a waiter from the lock. Each version is that of the read that found it.
enum Obstacle {
    /// Another waiter has an earlier place.
    Place { key: Bytes, version: u64 },
    /// The waiter is the first in line, and the lock is held.
    Holder { queue_version: u64, version: u64 },
}

/// What a waiter does after it has waited.
enum Next {
    TakeLock,
    ReadAgain,
    GiveUp,
}

impl<S: Store> Waiter<S> {
    async fn wait_for_turn(&mut self) -> Result<Option<Lock<S>>, S::Error> {
        loop {
            if clock::now() >= self.renewal {
                self.renew_place().await;
            }
            let next = match self.find_obstacle().await? {
                Some(obstacle) => self.wait_for(obstacle).await,
                None => Next::TakeLock,
            };
            match next {
                Next::TakeLock => {
                    if let Some(lock) = self.request.attempt(self.written_place()).await? {
                        return Ok(Some(lock));
                    }
                    // A write whose reply came too late has removed the place.
                    self.renewal = Duration::ZERO;
                    if self.is_over() {
                        return Ok(None);
                    }
                    sleep(ATTEMPT_PAUSE).await;
                }
                Next::ReadAgain => {}
                Next::GiveUp => return Ok(None),
            }
        }
    }

    fn is_over(&mut self) -> bool {
        clock::now() >= self.deadline || self.caller_left.try_recv() == Err(oneshot::error::TryRecvError::Closed)
    }

    fn written_place(&self) -> Option<Bytes> {
        if self.is_written { self.place.clone() } else { None }
    }

    /// A waiter whose write fails still lets the earlier ones go first. If the failure lasts, its next read
    /// reports it.
    async fn renew_place(&mut self) {
        let time_to_live = queue::place_time_to_live(self.request.time_to_live);
        // This leaves two thirds of the time to live for retries.
        self.renewal = clock::now() + time_to_live / 3;
        if let Some(key) = self.place.clone() {
            let written = self.request.store.put(Put { key, value: Bytes::new(), time_to_live }, None).await;
            self.is_written |= !written.is_err_and(|error| S::cause(&error) == Cause::Forbidden);
        }
    }

    /// Returns the range of the places before its own.
    fn earlier_places(&self) -> Option<Range<Bytes>> {
        Some(queue::places(&self.request.key).start..self.place.clone()?)
    }

    async fn find_obstacle(&mut self) -> Result<Option<Obstacle>, S::Error> {
        let mut queue_version = 0;
        if let Some(earlier) = self.earlier_places() {
            match self.request.last_place(earlier).await? {
                Some(last) => match last.entry {
                    Some(entry) => return Ok(Some(Obstacle::Place { key: entry.key, version: last.version })),
                    None => queue_version = last.version,
                },
                None => self.place = None,
            }
        }
        let lock = self.request.store.last(only(&self.request.key)).await?;
        Ok(lock.entry.map(|_| Obstacle::Holder { queue_version, version: lock.version }))
    }

    async fn wait_for(&mut self, obstacle: Obstacle) -> Next {
        let earlier = self.earlier_places();
        let Request { store, key: lock, .. } = &self.request;
        let change = async {
            match obstacle {
                Obstacle::Place { key, version } => {
                    await_change(store, only(&key), version, Option::is_none).await;
                    Next::ReadAgain
                }
                Obstacle::Holder { queue_version, version } => {
                    // A waiter with an earlier ticket may still write its place, or write it again.
                    let earlier_waiter = async {
                        match earlier {
                            Some(earlier) => await_change(store, earlier, queue_version, Option::is_some).await,
                            None => pending().await,
                        }
                    };
                    tokio::select! {
                        biased;
                        _ = earlier_waiter => Next::ReadAgain,
                        is_free = await_change(store, only(lock), version, Option::is_none) => {
                            if is_free { Next::TakeLock } else { Next::ReadAgain }
                        }
                    }
                }
            }
        };
        let now = clock::now();
        tokio::select! {
            biased;
            _ = &mut self.caller_left => Next::GiveUp,
            () = sleep(self.deadline.saturating_sub(now)) => Next::GiveUp,
            next = change => next,
            () = sleep(self.renewal.saturating_sub(now)) => Next::ReadAgain,
        }
    }

    /// Deletes the place, so that the next waiter need not wait until it expires.
    async fn leave(self) {
        if let Some(place) = self.written_place() {
            drop(self.request.store.with_timeout(LEAVE_TIMEOUT).delete(place, None).await);
        }
    }
}

/// Waits for a change of a range whose new value is awaited, and returns true. Returns false, after
/// a pause, if the watch fails. The read that follows reports an error that lasts.
async fn await_change<S: Store>(
    store: &S,
    range: Range<Bytes>,
    after: u64,
    is_awaited: fn(&Option<Bytes>) -> bool,
) -> bool {
    if let Ok(mut watch) = store.watch(range, after).await {
        while let Ok(value) = S::next_value(&mut watch).await {
            if is_awaited(&value) {
                return true;
            }
        }
    }
    sleep(RETRY_PAUSE).await;
    false
}
