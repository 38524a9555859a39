//! Blocking queries on keys. A query waits only if the client's index is known to describe the present state. Any other
//! index, such as one from before a restore, gets its reply at once.

use std::time::{Duration, Instant};

use drey_core::operation::ReadMode;
use drey_core::{Error, Version};
use drey_io::runtime;
use drey_service::TIMEOUT_MAX_MS;
use drey_service::keyspace::Watcher;
use futures_lite::future;
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::reads::{Selection, State};

/// How often a waiting query checks that the node has leaders, and the caller its permission.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) async fn read(selection: &Selection<'_>) -> Result<State, Error> {
    let request = selection.request;
    let until = Instant::now() + Duration::from_millis(request.wait_ms);
    let known = Version(request.index);
    let mut mode = request.mode;
    let mut state = selection.read(mode).await?;
    // The client may come from a node that is further ahead.
    if state.version < known && mode == ReadMode::Local && request.has_leader() {
        mode = ReadMode::Linearizable;
        drop(state);
        request.keyspace.release_reply();
        state = selection.read(mode).await?;
    }
    let State { version, count, newest, last_change, .. } = state;
    if last_change.is_some_and(|last| last != known) || !(newest..=version).contains(&known) {
        return Ok(state);
    }
    drop(state);
    request.keyspace.release_reply();
    // No key is newer than the client's index, so only deletions can have happened since.
    let is_current = last_change.is_some()
        || known == version
        || match request.keyspace.last_change(mode, selection.ranges.clone(), known, version).await? {
            Some(last) => last == known,
            None => selection.count_at(known).await == Some(count),
        };
    request.keyspace.release_reply();
    let has_changed = !is_current || wait(selection, version, until).await?;
    let mut state = selection.read(mode).await?;
    if !has_changed && state.count == count && (state.newest..=state.version).contains(&known) {
        // Some clients reload their configuration whenever the index rises.
        state.last_change.get_or_insert(known);
    }
    Ok(state)
}

/// Returns true after a change behind `version`, and false if the query must end for another reason.
async fn wait(selection: &Selection<'_>, version: Version, until: Instant) -> Result<bool, Error> {
    let keyspace = selection.request.keyspace.0;
    let mut changes = FuturesUnordered::new();
    for range in &selection.ranges {
        changes.push(next_change(keyspace.watch_in_stream(range.clone(), version.next(), false)?));
    }
    let changed = async {
        match changes.next().await {
            // A stale read still works then. Its client must not spin.
            Some(Err(error)) if matches!(error.plain(), Error::NoLeader | Error::NotReady(_)) => {
                runtime::sleep(CHECK_INTERVAL).await;
                Ok(false)
            }
            Some(outcome) => outcome.map(|()| true),
            None => future::pending().await,
        }
    };
    let ended = async {
        while let Some(left) = until.checked_duration_since(Instant::now()) {
            runtime::sleep(left.min(CHECK_INTERVAL)).await;
            selection.ranges.iter().try_for_each(|range| keyspace.may_watch(range))?;
            // The holder of a lock must not go on waiting at a node that hears of no changes.
            if !selection.request.has_leader() {
                break;
            }
        }
        Ok(false)
    };
    future::or(changed, ended).await
}

async fn next_change(mut watcher: Watcher) -> Result<(), Error> {
    loop {
        let batch = watcher.read(TIMEOUT_MAX_MS, future::pending()).await?;
        if !batch.events.is_empty() || batch.compacted.is_some() {
            return Ok(());
        }
    }
}
