//! A watch as a stream of changes. This works alike for all protocols.
//!
//! A watch mostly waits, so it does not count in the latencies of calls. It holds memory only for
//! the changes that are being sent, and reserves that before it reads them. So the node's feed is the only copy of a
//! large write for all watchers that wait for their turn.

use std::pin::Pin;

use bytes::Bytes;
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::{Changes, Operation, ReadOp, Reply};
use drey_core::{Error, Version};
use drey_node::calls::watch::{WAIT, Watch, Watcher};
use drey_node::metrics::Watching;
use drey_node::{ClientId, runtime};
use futures_lite::{Stream, stream};

use super::shared_waits::{Operations, Wait};
use crate::Call;
use crate::budgets::budget::Permit;
use crate::budgets::client::SMALL_REPLY_BYTES_MAX;

/// How long a watcher waits for the memory of a large write.
const TURN_WAIT_MS: u64 = 60_000;

/// Changes, and the part of the call that holds their memory until they are sent
/// ([`Call::reply_part`]).
pub type ChangesWithCall = (Changes, Call);

/// The changes of a watch.
pub type ChangeStream = Pin<Box<dyn Stream<Item = Result<ChangesWithCall, Error>>>>;

struct State {
    call: Call,
    watcher: Watcher,
    /// The time before which the caller may see no change, until the watch has passed it.
    since_ms: u64,
    /// The deadline of the caller, if it has set one.
    end_ms: Option<u64>,
    /// Counts the watch in the metrics.
    watching: Watching,
    /// Counts the watch as one of its client's.
    _permit: Permit,
}

/// Starts a watch, and returns its first changes at once, even if there are none. Then there are
/// further changes as they happen, and now and then none, with a later version.
pub async fn watch(call: &Call, bucket: BucketName, watch: Watch) -> Result<(ChangesWithCall, ChangeStream), Error> {
    watch.range.check()?;
    let (permit, range) = begin(call, &watch.range, 1)?;
    let (bucket, watch) = (BucketName::new(bucket.as_str().to_owned())?, Watch { range, ..watch });
    let end_ms = call.end_ms();
    let mut since_ms = 0;
    if let Some(from) = watch.from {
        if let Some(first) = call.first_watchable(&bucket, from).await? {
            return Err(hidden_before(first));
        }
        since_ms = call.sees_changes_since_ms(&bucket)?.unwrap_or(0);
    }
    let mut watcher = Watcher::new(bucket, watch, call.groups());
    let watching = call.backend().metrics().watch();
    let first = read(call, &watching, &mut watcher, &mut since_ms, call.left_ms()).await?;
    let state = State { call: call.new_part(call.left_ms()), watcher, since_ms, end_ms, watching, _permit: permit };
    let rest = stream::try_unfold(state, |mut state| async move {
        if state.watcher.has_ended() {
            return Ok(None);
        }
        let left_ms = state.end_ms.map_or(u64::MAX, |end_ms| end_ms.saturating_sub(runtime::now().mono_ms));
        if left_ms == 0 {
            return Err(Error::DeadlineExceeded);
        }
        let wait_ms = left_ms.min(WAIT.as_millis() as u64);
        let next = match read(&state.call, &state.watching, &mut state.watcher, &mut state.since_ms, wait_ms).await {
            // The storage thread was too busy to begin the wait.
            Err(Error::DeadlineExceeded) => (state.watcher.no_changes(), state.call.new_part(0)),
            next => next?,
        };
        Ok(Some((next, state)))
    });
    Ok((first, Box::pin(rest)))
}

fn hidden_before(first: Version) -> Error {
    Error::Compacted(format!(
        "the changes before version {first} are older than the caller's rights: read the keys again, and watch from \
         the version after that of the read"
    ))
}

/// Counts a watch of a range, and returns a copy of the range. The buffer in which that arrived may be
/// much larger.
pub(crate) fn begin(call: &Call, range: &KeyRange, places: usize) -> Result<(Permit, KeyRange), Error> {
    let bytes = [&range.start, &range.end].into_iter().flatten().map(Bytes::len).sum::<usize>();
    // The read that waits at the shard has an encoded copy, and a decoded one.
    let permit = call.client().begin_watch_with(places, 3 * bytes)?;
    let copy = |bound: &Option<Bytes>| bound.as_deref().map(Bytes::copy_from_slice);
    Ok((permit, KeyRange { start: copy(&range.start), end: copy(&range.end) }))
}

/// Reads the next changes. Waits for them for at most `left_ms`.
async fn read(
    call: &Call,
    watching: &Watching,
    watcher: &mut Watcher,
    since_ms: &mut u64,
    left_ms: u64,
) -> Result<ChangesWithCall, Error> {
    loop {
        let part = call.new_part(left_ms);
        let Operation::Read(group, mode, ReadOp::Changes { mut read, .. }) = watcher.next_read()? else {
            unreachable!("a watcher reads changes")
        };
        let needs_memory = read.bytes_max > SMALL_REPLY_BYTES_MAX;
        // A watcher must not hold memory while it waits.
        let skips_wait = needs_memory && std::mem::take(&mut read.waits);
        let waits = read.waits;
        let operation = Operation::Read(group, mode, ReadOp::Changes { read, is_bounded: true, since_ms: *since_ms });
        part.authorize(&operation)?;
        part.catch_up().await?;
        if needs_memory {
            let mut turn_wait_ms = if u128::from(left_ms) < WAIT.as_millis() { left_ms } else { TURN_WAIT_MS };
            Box::pin(part.reserve_reply(watcher.bytes_max(), &mut turn_wait_ms)).await?;
        }
        let reply = if waits {
            let operations = || Operations { read: operation.clone(), interrupt: None };
            Wait::join(part.backend(), &operation, left_ms, operations).reply().await?
        } else {
            part.backend().request(ClientId::default(), operation.clone(), left_ms).await?
        };
        // The permission may have been revoked while the read was waiting.
        part.authorize(&operation)?;
        let is_too_large = matches!(reply, Reply::TooLarge { .. });
        let changes = watcher.take_reply(reply).inspect_err(|error| {
            if matches!(error, Error::Compacted(_)) {
                watching.compacted();
            }
        })?;
        if !changes.changes.is_empty() {
            // From now on, the watcher can share its reads with those of other callers.
            *since_ms = 0;
        }
        if !changes.changes.is_empty() || !(is_too_large || skips_wait) {
            watching.changed(changes.changes.len());
            return Ok((changes, part));
        }
    }
}

/// Returns the version up to which all changes were sent.
pub fn sent_until(changes: &Changes) -> Version {
    Version(changes.next.0.saturating_sub(1))
}
