//! Keeps the stored keys of issuers current.
//!
//! Each node loads the keys regularly, and when it sees a token that no known key has signed. It stores them in the
//! cluster if they have changed. If it cannot load them, the stored ones stay in use.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use drey_core::Error;
use drey_core::system::access::{Issuer, KeySource};
use drey_node::node::instruments::members;
use drey_node::node::program_state::state_of;
use drey_node::{AccessRules, NodeHandle, runtime};
use serde_json::Value;

use super::stored_keys::StoredKeys;
use super::verification::{self, UNKNOWN_KEY};
use super::{key_set, loading};
use crate::Call;
use crate::access::keeper::store;

/// A key that an issuer has withdrawn stays in use for up to this long.
const WEB_INTERVAL: Duration = Duration::from_secs(300);
/// The time until the next attempt after a failure.
const WEB_RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Forged tokens cannot make a node ask an issuer more often than this.
const WEB_INTERVAL_MIN: Duration = Duration::from_secs(3);
const FILE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a login waits for a key that the node does not know.
const WAIT_MAX: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Loads that have failed for this long are a finding. A file is not replaced on all nodes at the same moment.
const FAILING_AFTER: Duration = Duration::from_secs(10);
/// The nodes often store their files at the same moment, and then all but one must try again.
const STORE_ATTEMPTS: u32 = 5;
const STORE_PAUSE: Duration = Duration::from_millis(50);

/// The loads of a node, by the name of the issuer.
#[derive(Default)]
pub(super) struct Refreshes(Mutex<BTreeMap<String, Refresh>>);

#[derive(Default)]
struct Refresh {
    /// Counts the tokens that have needed an unknown key.
    requested: u64,
    /// How many of those came before the last load that has ended.
    served: u64,
    began: Option<Instant>,
    is_running: bool,
    failure: Option<String>,
    /// When the first of the failures since the last success ended.
    failing_since: Option<Instant>,
    /// Whether a load has still failed some time after that.
    keeps_failing: bool,
}

/// Returns the names of the issuers whose keys this node keeps failing to refresh, each with the latest reason.
pub(crate) fn failing_issuers(node: &NodeHandle) -> Vec<(String, String)> {
    let refreshes = state_of::<Refreshes>(node);
    let all = refreshes.locked();
    let failing = all.iter().filter(|(_, refresh)| refresh.keeps_failing);
    failing.filter_map(|(name, refresh)| Some((name.clone(), refresh.failure.clone()?))).collect()
}

impl Refresh {
    fn is_due(&self, source: &KeySource) -> bool {
        let interval = match (source, self.requested > self.served) {
            (KeySource::File(_), true) => Duration::ZERO,
            (KeySource::File(_), false) => FILE_INTERVAL,
            (KeySource::Web { .. }, true) => WEB_INTERVAL_MIN,
            (KeySource::Web { .. }, false) if self.failure.is_some() => WEB_RETRY_INTERVAL,
            (KeySource::Web { .. }, false) => WEB_INTERVAL,
        };
        !self.is_running && self.began.is_none_or(|began| began.elapsed() >= interval)
    }
}

impl Refreshes {
    fn locked(&self) -> MutexGuard<'_, BTreeMap<String, Refresh>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks for a load of an issuer's keys.
    pub(super) fn request(&self, issuer: &str) {
        self.locked().entry(issuer.to_owned()).or_default().requested += 1;
    }

    /// Returns why the last load of an issuer's keys has failed.
    pub(super) fn failure(&self, issuer: &str) -> Option<String> {
        self.locked().get(issuer)?.failure.clone()
    }

    /// Returns whether the loads have ended that were requested up to these counts. Fills `awaited` if it is empty.
    fn have_served(&self, awaited: &mut Vec<(String, u64)>, issuers: &[Arc<Issuer>]) -> bool {
        let all = self.locked();
        if awaited.is_empty() {
            awaited.extend(issuers.iter().filter_map(|it| Some((it.name.clone(), all.get(&it.name)?.requested))));
        }
        awaited.iter().all(|(name, requested)| all.get(name).is_none_or(|refresh| refresh.served >= *requested))
    }
}

/// Begins the loads that are due. Each has its own thread, so that an issuer which hangs delays no other.
pub(in crate::access) fn begin_due(node: &NodeHandle) {
    let members = members(node);
    let refreshes = state_of::<Refreshes>(node);
    let mut all = refreshes.locked();
    all.retain(|name, refresh| refresh.is_running || members.identities().issuer(name).is_some());
    for issuer in members.identities().issuers() {
        let refresh = all.entry(issuer.name.clone()).or_default();
        if refresh.is_due(&issuer.source) {
            let (node, issuer) = (node.clone(), Arc::clone(issuer));
            let thread = std::thread::Builder::new().name("drey-issuer".to_owned());
            refresh.began = Some(Instant::now());
            refresh.is_running = thread.spawn(move || refresh_keys(&node, &issuer)).is_ok();
        }
    }
}

fn refresh_keys(node: &NodeHandle, issuer: &Issuer) {
    let refreshes = state_of::<Refreshes>(node);
    let Some(requested) = refreshes.locked().get(&issuer.name).map(|refresh| refresh.requested) else { return };
    let failure = load_and_store(node, issuer).err();
    let mut all = refreshes.locked();
    let refresh = all.entry(issuer.name.clone()).or_default();
    if let Some(why) = &failure
        && refresh.failure != failure
    {
        tracing::warn!(issuer = issuer.name, why, "the keys of an issuer are not refreshed");
    }
    refresh.failing_since = failure.as_ref().map(|_| refresh.failing_since.unwrap_or_else(Instant::now));
    refresh.keeps_failing = refresh.failing_since.is_some_and(|since| since.elapsed() >= FAILING_AFTER);
    refresh.failure = failure;
    refresh.served = requested;
    refresh.is_running = false;
}

/// Fails unless the cluster then accepts exactly the keys that this node has loaded.
fn load_and_store(node: &NodeHandle, issuer: &Issuer) -> Result<(), String> {
    let published = loading::load(issuer)?;
    let mut stored = store_keys(node, issuer, &published.keys);
    for attempt in 1..STORE_ATTEMPTS {
        if stored.is_err() {
            std::thread::sleep(STORE_PAUSE * attempt);
            stored = store_keys(node, issuer, &published.keys);
        }
    }
    let refused = stored.map_err(|error| format!("cannot store the new keys: {error}"))?;
    if let Some(flaw) = published.flaw {
        return Err(loading::cannot_load(issuer, &flaw));
    }
    if refused.is_empty() {
        return Ok(());
    }
    let why = format!(
        "the keys {refused:?} were withdrawn, or the files of most members lack them. Update the file, or accept it \
         with `drey issuer update {} --keys-file FILE`",
        issuer.name
    );
    Err(loading::cannot_load(issuer, &why))
}

/// Stores what follows from the keys that this node has loaded. Returns the ids of those that the cluster refuses.
fn store_keys(node: &NodeHandle, loaded_for: &Issuer, published: &[Value]) -> Result<Vec<String>, Error> {
    let members = members(node);
    let is_same = |present: &&Arc<Issuer>| present.source == loaded_for.source && present.url == loaded_for.url;
    let Some(present) = members.identities().issuer(&loaded_for.name).filter(is_same) else { return Ok(Vec::new()) };
    let mut stored = StoredKeys::parse(&present.keys);
    match present.source {
        KeySource::File(_) => {
            let ids: Vec<_> = members.iter().map(|member| member.id).collect();
            stored.follow_file(node.node_id(), published, &ids);
        }
        // Another node has stored keys during this load, and they may be newer.
        KeySource::Web { .. } if present.keys != loaded_for.keys => return Ok(Vec::new()),
        KeySource::Web { .. } => stored.replace(published),
    }
    let keys = stored.to_text();
    if keys != present.keys {
        let ids: Vec<String> = key_set::parse(&keys).into_iter().map(|key| key.id.unwrap_or_default()).collect();
        let action = format!("refresh the keys of issuer {}: {ids:?}", present.name);
        let changed = Issuer { keys, ..Issuer::clone(present) };
        store(node, &action, |change| change.put(members.identities(), changed))?;
    }
    Ok(stored.refused_ids(published))
}

impl Call {
    /// Waits a moment for the key of the caller's token, if its issuer may have begun to use a new one.
    pub async fn await_key_of_caller(&self) {
        if self.caller().has_token()
            && self.caller().lacks_key(&self.backend().access())
            && let Some(token) = self.caller().token()
        {
            Box::pin(self.await_key_of(token.as_bytes())).await;
        }
    }

    /// Like [`Call::await_key_of_caller`], for any token.
    pub async fn await_key_of(&self, token: &[u8]) {
        let rules = self.backend().access();
        if !matches!(verification::verify(&rules, token), Some(Err(UNKNOWN_KEY))) {
            return;
        }
        let issuers = verification::issuers_of(&rules, token);
        let has_new_keys = |now: &AccessRules| {
            issuers.iter().any(|known| now.identities().issuer(&known.name).is_none_or(|it| it.keys != known.keys))
        };
        let refreshes = rules.state::<Refreshes>();
        let mut awaited = Vec::new();
        let began = Instant::now();
        let mut is_served = false;
        while !is_served && began.elapsed() < WAIT_MAX && !has_new_keys(&self.backend().access()) {
            is_served = refreshes.have_served(&mut awaited, &issuers);
            // After the load, this shard may need a moment to learn of the new keys.
            runtime::sleep(POLL_INTERVAL).await;
        }
    }
}
