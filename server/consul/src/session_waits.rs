//! Reads sessions with their index, and waits for their changes.
//!
//! All sessions of a bucket share one index. It rises by one whenever a lease begins or ends, and lock delays and the
//! leases of etcd's API count too. So a query compares its own sessions whenever the index has moved.

use std::time::{Duration, Instant};

use drey_core::operation::keyspace::locks::LockSession;
use drey_node::node::known_indexes::IndexUse;
use drey_node::runtime;
use drey_service::keyspace::consul::{ReplyHash, SessionList};

use crate::request::Request;
use crate::response::Served;
use crate::session_id;
use crate::sessions::{find, is_listed, tenant};

/// Sessions are not in the feed of changes, so a blocking query reads their index at this interval.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns a session with its index. A session never changes, so the client's index holds as long as it exists.
pub(crate) async fn one(request: &Request<'_>, id: u64) -> Served<(Option<LockSession>, u64)> {
    let until = Instant::now() + Duration::from_millis(request.wait_ms);
    let known = request.index;
    let mut has_time = true;
    let mut has_existed = false;
    loop {
        let (session, index) = find(request, request.mode, id).await?;
        let is_current = match &session {
            Some(session) => (session.index..=index).contains(&known),
            None => index == known && !has_existed,
        };
        if known == 0 || !is_current {
            return Ok((session, index));
        }
        if !has_time {
            return Ok((session, known));
        }
        has_existed = session.is_some();
        has_time = wait(request, index, until).await?;
    }
}

/// Returns the sessions that a request lists, with their index.
///
/// The fingerprint of a list has two indexes: one that a client has got with it, and a later one up to which the list
/// has stayed the same.
pub(crate) async fn list(request: &Request<'_>) -> Served<(Vec<LockSession>, u64)> {
    let keyspace = request.keyspace;
    let until = Instant::now() + Duration::from_millis(request.wait_ms);
    let known = request.index;
    let (mut list, mut hash) = read_list(request).await?;
    let mut is_current =
        known > 0 && list.is_of_one_state && (list.index == known || was_current_lately(request, &list, &hash).await);
    while is_current {
        let seen_index = list.index;
        let seen = hash.with_indexes(&[known, seen_index]);
        keyspace.remember(seen, IndexUse::Given);
        drop(list);
        keyspace.release_reply();
        let has_time = wait(request, seen_index, until).await?;
        (list, hash) = read_list(request).await?;
        is_current = list.is_of_one_state
            && indexes_without_hidden_change(list.index).contains(&seen_index)
            && hash.with_indexes(&[known, seen_index]) == seen;
        if is_current && !has_time {
            keyspace.remember(hash.with_indexes(&[known, list.index]), IndexUse::Watched);
            return Ok((list.sessions, known));
        }
    }
    if list.is_of_one_state {
        keyspace.remember(hash.with_indexes(&[list.index, list.index]), IndexUse::Given);
    }
    Ok((list.sessions, list.index))
}

/// Returns the indexes since which no session can have come and gone, because that takes two steps.
fn indexes_without_hidden_change(index: u64) -> [u64; 2] {
    [index, index.saturating_sub(1)]
}

/// Returns whether a member remembers that the client's index has stood for this list until a step ago.
async fn was_current_lately(request: &Request<'_>, list: &SessionList, hash: &ReplyHash) -> bool {
    let known = request.index;
    if known > list.index || list.sessions.iter().any(|session| session.index > known) {
        return false;
    }
    let fingerprints = indexes_without_hidden_change(list.index).map(|index| hash.with_indexes(&[known, index]));
    request.keyspace.cluster_remembers(&fingerprints).await
}

async fn read_list(request: &Request<'_>) -> Served<(SessionList, ReplyHash)> {
    let keyspace = request.keyspace;
    let tenant = tenant(request);
    // The indexes of sessions begin again in a bucket that is restored, or dropped and created.
    let (created_version, created_ms) = keyspace.creation(request.mode).await?;
    let list = keyspace.sessions(request.mode, |session| is_listed(session, request, tenant.as_deref())).await?;
    let mut hash = keyspace.reply_hash("sessions");
    hash.add_number(created_version.0);
    hash.add_number(created_ms);
    hash.add_bytes(Some(&request.argument));
    hash.add_bytes(tenant.as_deref().map(str::as_bytes));
    list.sessions.iter().for_each(|session| hash.add_number(session.id));
    Ok((list, hash))
}

/// Waits while the sessions have this index. Returns false if the query must end instead.
async fn wait(request: &Request<'_>, index: u64, until: Instant) -> Served<bool> {
    while let Some(left) = until.checked_duration_since(Instant::now()) {
        runtime::sleep(left.min(POLL_INTERVAL)).await;
        if !request.has_leader() {
            break;
        }
        if request.keyspace.session(request.mode, session_id::FOREIGN).await?.1 != index {
            return Ok(true);
        }
    }
    Ok(false)
}
