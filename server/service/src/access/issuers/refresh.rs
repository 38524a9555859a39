//! Keeps the stored keys of issuers current.
//!
//! Each node loads the keys regularly, and when it sees a token that no known key has signed. It stores them in the
//! cluster if they have changed. If it cannot load them, the stored ones stay in use.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use drey_core::internal::access::{Issuer, KeySource};
use drey_core::internal::sorted::SortedMap;
use drey_io::internal::{members, state_of};
use drey_io::{AccessRules, NodeHandle, runtime};

use super::verification::{self, UNKNOWN_KEY};
use super::{key_set, loading};
use crate::access::keeper::store;
use crate::{Backend, Call};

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

/// The loads of a node, by the name of the issuer.
#[derive(Default)]
pub(super) struct Refreshes(Mutex<SortedMap<String, Refresh>>);

#[derive(Default)]
struct Refresh {
    /// Counts the tokens that have needed an unknown key.
    requested: u64,
    /// How many of those came before the last load that has ended.
    served: u64,
    began: Option<Instant>,
    is_running: bool,
    /// The keys that this node has last loaded and found stored.
    loaded: Option<String>,
    failure: Option<String>,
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
    fn locked(&self) -> MutexGuard<'_, SortedMap<String, Refresh>> {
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
    let Some((requested, is_requested, loaded_before)) =
        refreshes.locked().get(&issuer.name).map(|it| (it.requested, it.requested > it.served, it.loaded.clone()))
    else {
        return;
    };
    let loaded = loading::load(issuer).and_then(|keys| {
        // While the nodes have different files, the one that has changed last counts.
        let is_stale = matches!(issuer.source, KeySource::File(_)) && loaded_before.as_ref() == Some(&keys);
        if keys != issuer.keys && (is_requested || !is_stale) {
            store_keys(node, issuer, &keys).map_err(|error| format!("cannot store the new keys: {error}"))?;
        }
        Ok(keys)
    });
    let mut all = refreshes.locked();
    let refresh = all.entry(issuer.name.clone()).or_default();
    if let Err(why) = &loaded
        && refresh.failure.as_ref() != Some(why)
    {
        tracing::warn!(
            issuer = issuer.name,
            why,
            "the keys of an issuer are not refreshed: the known ones stay in use"
        );
    }
    refresh.failure = loaded.as_ref().err().cloned();
    refresh.loaded = loaded.ok().or(loaded_before);
    refresh.served = requested;
    refresh.is_running = false;
}

fn store_keys(node: &NodeHandle, loaded_for: &Issuer, keys: &str) -> Result<(), drey_core::Error> {
    let ids: Vec<String> = key_set::parse(keys).into_iter().map(|key| key.id.unwrap_or_default()).collect();
    let action = format!("change the keys of issuer {}: {ids:?}", loaded_for.name);
    store(node, &action, |identities, change| {
        if let Some(present) = identities.issuer(&loaded_for.name)
            && (&present.source, &present.url) == (&loaded_for.source, &loaded_for.url)
            && present.keys != keys
        {
            change.put(identities, Issuer { keys: keys.to_owned(), ..Issuer::clone(present) });
        }
    })
}

#[doc(hidden)]
impl<B: Backend> Call<B> {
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
