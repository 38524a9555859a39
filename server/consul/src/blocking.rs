//! Blocking queries on keys. A query waits only if the client's index is known to describe the present state. Any other
//! index, such as one from before a restore, gets its reply at once.

use std::time::{Duration, Instant};

use drey_core::operation::ReadMode;
use drey_core::{Error, Version};
use drey_node::node::known_indexes::IndexUse;
use drey_node::runtime;
use drey_service::TIMEOUT_MAX_MS;
use drey_service::keyspace::Watcher;
use futures_lite::future;
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::reads::{Selection, State};

/// How often a waiting query checks that the node has leaders, and the caller its permission.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The pause before a query reads again whose watch has lost its place. It keeps such a query from spinning.
const REREAD_PAUSE: Duration = Duration::from_millis(20);

/// How a wait has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Waited {
    /// One of the keys has changed.
    Changed,
    /// The watch has lost its place, such as after a compaction. That tells nothing about the keys.
    LostPlace,
    /// The time is over, or the node has no leader.
    Ended,
}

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
    while may_be_current(selection, &state, known) {
        state.entries = Vec::new();
        request.keyspace.release_reply();
        let summary = state.summary;
        let waited = if is_current(selection, mode, &state, known).await? {
            state.last_change = Some(known);
            selection.remember(&state, IndexUse::Given);
            request.keyspace.release_reply();
            wait(selection, state.version, until).await?
        } else {
            request.keyspace.release_reply();
            Waited::Changed
        };
        state = selection.read(mode).await?;
        if waited == Waited::Changed || state.summary != summary {
            break;
        }
        if waited == Waited::Ended {
            if may_be_current(selection, &state, known) {
                // Some clients reload their configuration whenever the index rises.
                state.last_change = Some(known);
                selection.remember(&state, IndexUse::Watched);
            }
            break;
        }
    }
    Ok(state)
}

/// Returns false if a state alone shows that the client's index does not stand for it.
fn may_be_current(selection: &Selection<'_>, state: &State, known: Version) -> bool {
    if selection.is_existing_key(state) {
        return state.index() == known;
    }
    (state.last_change.unwrap_or(state.summary.newest)..=state.version).contains(&known)
}

/// Returns whether the client's index stands for a state that [`may_be_current`]. No key is newer than that index, so
/// only deletions can have happened since.
async fn is_current(selection: &Selection<'_>, mode: ReadMode, state: &State, known: Version) -> Result<bool, Error> {
    if state.index() == known {
        return Ok(true);
    }
    let keyspace = selection.request.keyspace;
    let fingerprint = selection.fingerprint(state.summary, known);
    // An index above the last change is foreign, unless a node gave it when its search of the history took too long.
    if state.last_change.is_some() {
        return Ok(keyspace.cluster_remembers(&[fingerprint]).await);
    }
    let last_change = keyspace.last_change(mode, selection.ranges.clone(), known, state.version).await?;
    if last_change.is_some_and(|last| last != known) {
        return Ok(false);
    }
    if keyspace.remembers(fingerprint) {
        return Ok(true);
    }
    // The count fails for an index that is compacted, and for one whose write a restore has lost.
    Ok(match selection.count_at(known).await {
        Some(count) => count == state.summary.count,
        None => keyspace.cluster_remembers(&[fingerprint]).await,
    })
}

/// Waits for a change behind `version`.
async fn wait(selection: &Selection<'_>, version: Version, until: Instant) -> Result<Waited, Error> {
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
                Ok(Waited::Ended)
            }
            Some(outcome) => outcome,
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
        Ok(Waited::Ended)
    };
    future::or(changed, ended).await
}

async fn next_change(mut watcher: Watcher) -> Result<Waited, Error> {
    loop {
        let batch = watcher.read(TIMEOUT_MAX_MS, future::pending()).await?;
        if !batch.events.is_empty() {
            return Ok(Waited::Changed);
        }
        if batch.compacted.is_some() {
            runtime::sleep(REREAD_PAUSE).await;
            return Ok(Waited::LostPlace);
        }
    }
}
