//! The changes of a bucket for a subscriber, from now on and without an end.
//!
//! A subscriber does not learn that changes are missing, as in Redis. So a watch that has fallen
//! behind continues with the present, and one whose bucket was dropped waits for the next bucket
//! with this name.

use std::pin::Pin;
use std::time::Duration;

use drey_core::name::BucketName;
use drey_core::{Error, Version};
use drey_io::calls::watch::Watch;
use drey_io::runtime;
use drey_service::internal::watch::{ChangeStream, ChangesWithCall, watch};
use drey_service::{AnyBackend, Call, TIMEOUT_DEFAULT_MS, buckets};
use futures_lite::{Stream, StreamExt, stream};

use crate::databases::is_unwritten;

/// Operators name this target in `--log-level`, so it does not follow the folders.
const LOG_TARGET: &str = "drey_redis::subscriptions::changes";

/// The pause before a watch begins again after an error, and before the next look for a bucket that
/// does not exist.
const PAUSE: Duration = Duration::from_secs(1);

/// Where a watch begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// With this version.
    At(Version),
    /// After the last write.
    Now,
    /// With the first write to a bucket that does not exist yet.
    WhenCreated,
}

/// Changes without an end. The only errors are that the client may not read the bucket.
pub(super) type EndlessChanges = Pin<Box<dyn Stream<Item = Result<ChangesWithCall, Error>>>>;

/// Returns the place in the changes of a bucket at which a subscription begins: after all writes
/// that were acknowledged before.
pub(super) async fn present(call: &Call, bucket: &BucketName, with_previous: bool) -> Result<Start, Error> {
    match watch(call, bucket.clone(), Watch { with_previous, ..Watch::default() }).await {
        Ok(((changes, _), _)) => Ok(Start::At(changes.next)),
        Err(error) if is_unwritten(bucket, &error) => Ok(Start::WhenCreated),
        Err(error) => Err(error),
    }
}

struct State {
    call: Call,
    bucket: BucketName,
    watch: Watch,
    start: Start,
    running: Option<ChangeStream<AnyBackend>>,
}

/// Watches a bucket. The start replaces that of `watch`.
pub(super) fn follow(call: &Call, bucket: BucketName, watch: Watch, start: Start) -> EndlessChanges {
    let state = State { call: call.new_part(TIMEOUT_DEFAULT_MS), bucket, watch, start, running: None };
    Box::pin(stream::try_unfold(state, |mut state| async move {
        loop {
            match state.next().await {
                Ok(next) => {
                    state.start = Start::At(next.0.next);
                    return Ok(Some((next, state)));
                }
                Err(error) => state.recover(error).await?,
            }
        }
    }))
}

impl State {
    async fn next(&mut self) -> Result<ChangesWithCall, Error> {
        if let Some(running) = &mut self.running {
            return running.next().await.unwrap_or(Err(Error::NoLeader));
        }
        let from = match self.start {
            Start::At(version) => Some(version),
            Start::Now => None,
            Start::WhenCreated => {
                // `present` is a cheap read, which does not count as a failed call.
                while present(&self.call, &self.bucket, false).await? == Start::WhenCreated {
                    runtime::sleep(PAUSE).await;
                }
                Some(buckets::describe(&self.call, self.bucket.clone()).await?.created_version)
            }
        };
        let (first, rest) = watch(&self.call, self.bucket.clone(), Watch { from, ..self.watch.clone() }).await?;
        self.running = Some(rest);
        Ok(first)
    }

    /// Decides where the watch begins again after an error. Fails if it must not.
    async fn recover(&mut self, error: Error) -> Result<(), Error> {
        self.running = None;
        tracing::debug!(target: LOG_TARGET, bucket = %self.bucket, %error, "the watch for a Redis subscriber begins again");
        match error.plain() {
            Error::Unauthenticated(_) | Error::PermissionDenied(_) => return Err(error),
            Error::Compacted(_) => self.start = Start::Now,
            Error::BucketNotFound(_) => {
                self.start = Start::WhenCreated;
                runtime::sleep(PAUSE).await;
            }
            _ => runtime::sleep(PAUSE).await,
        }
        Ok(())
    }
}
