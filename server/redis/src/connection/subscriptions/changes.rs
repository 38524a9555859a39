//! The changes of a bucket for a subscriber, from now on and without an end.
//!
//! A watch that has fallen behind continues with the present, and one whose bucket was dropped waits
//! for the next bucket with this name.

use std::pin::Pin;
use std::time::Duration;

use drey_core::name::BucketName;
use drey_core::{Error, Version};
use drey_io::calls::watch::Watch;
use drey_io::internal::is_stalled;
use drey_io::runtime;
use drey_service::internal::watch::{ChangeStream, ChangesWithCall, watch};
use drey_service::{AnyBackend, Backend, Call, TIMEOUT_DEFAULT_MS, buckets};
use futures_lite::{Stream, StreamExt, stream};

use crate::databases::is_unwritten;

/// Operators name this target in `--log-level`, so it does not follow the folders.
const LOG_TARGET: &str = "drey_redis::subscriptions::changes";

/// The pause before a watch begins again after an error, and before the next look for a bucket that
/// does not exist.
const PAUSE: Duration = Duration::from_secs(1);

/// Where a watch begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// With this version.
    At(Version),
    /// After the last write.
    Now,
    /// With the first write to a bucket that does not exist yet.
    WhenCreated,
}

/// Changes without an end. The only errors are that the client may not read the bucket, and that the node
/// has stopped applying changes.
pub(crate) type EndlessChanges = Pin<Box<dyn Stream<Item = Result<Followed, Error>>>>;

#[allow(clippy::large_enum_variant, reason = "nearly all items are changes")]
pub(crate) enum Followed {
    Changes(ChangesWithCall),
    /// Changes are missing, or the node cannot read them now.
    Gap,
}

/// Returns the place in the changes of a bucket at which a subscription begins: after all writes
/// that were acknowledged before.
pub(crate) async fn present(call: &Call, bucket: &BucketName, with_previous: bool) -> Result<Start, Error> {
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
    /// Whether the last attempt has failed.
    has_failed: bool,
    /// The first changes after a failure, which follow a gap.
    resumed: Option<ChangesWithCall>,
}

/// Watches a bucket. The start replaces that of `watch`.
pub(crate) fn follow(call: &Call, bucket: BucketName, watch: Watch, start: Start) -> EndlessChanges {
    let call = call.new_part(TIMEOUT_DEFAULT_MS);
    let state = State { call, bucket, watch, start, running: None, has_failed: false, resumed: None };
    Box::pin(stream::try_unfold(state, |mut state| async move {
        loop {
            if let Some(followed) = state.step().await? {
                return Ok(Some((followed, state)));
            }
        }
    }))
}

impl State {
    async fn step(&mut self) -> Result<Option<Followed>, Error> {
        if let Some(changes) = self.resumed.take() {
            return Ok(Some(Followed::Changes(changes)));
        }
        let had_failed = std::mem::take(&mut self.has_failed);
        if had_failed && self.start != Start::Now {
            runtime::sleep(PAUSE).await;
        }
        let has_lost_place = had_failed && self.start == Start::Now;
        match self.next().await {
            Ok(changes) => {
                self.start = Start::At(changes.0.next);
                if !has_lost_place {
                    return Ok(Some(Followed::Changes(changes)));
                }
                self.resumed = Some(changes);
            }
            Err(error) => {
                let was_missing = self.start == Start::WhenCreated;
                let is_missing = matches!(error.plain(), Error::BucketNotFound(_));
                self.recover(error)?;
                if was_missing && is_missing {
                    return Ok(None);
                }
                if has_lost_place {
                    runtime::sleep(PAUSE).await;
                }
            }
        }
        Ok(Some(Followed::Gap))
    }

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
    fn recover(&mut self, error: Error) -> Result<(), Error> {
        self.running = None;
        self.has_failed = true;
        tracing::debug!(target: LOG_TARGET, bucket = %self.bucket, %error, "the watch for a Redis subscriber begins again");
        match error.plain() {
            Error::Unauthenticated(_) | Error::PermissionDenied(_) => return Err(error),
            // The connection ends, so that the client moves to a node that has the changes.
            Error::NotReady(_) if self.call.backend().node().is_ok_and(is_stalled) => return Err(error),
            Error::Compacted(_) => self.start = Start::Now,
            Error::BucketNotFound(_) => self.start = Start::WhenCreated,
            _ => {}
        }
        Ok(())
    }
}
