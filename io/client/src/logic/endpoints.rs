//! The endpoints of a cluster, and their recent failures.
//!
//! After a failure, an endpoint is suspect for some time, and calls avoid it. When the time is
//! over, a single call tries the endpoint, and the others keep avoiding it until that call
//! succeeds. If all endpoints are suspect, calls use them anyway, starting with the one whose time
//! ends first. So suspicion changes the order of the endpoints, but never makes a call fail.

use super::{ClusterView, RetryPolicy};

/// The maximum number of endpoints that a client keeps. It reaches further members through the
/// others.
pub const ENDPOINTS_MAX: usize = 64;

/// The maximum number of times that the time of suspicion doubles.
const SUSPECT_DOUBLINGS_MAX: u32 = 3;

/// Identifies an endpoint of a router.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EndpointId(u8);

impl EndpointId {
    /// Returns the index of the endpoint, which is less than [`ENDPOINTS_MAX`].
    pub fn index(self) -> usize {
        usize::from(self.0)
    }

    pub(super) fn bit(self) -> u64 {
        1 << self.0
    }
}

#[derive(Debug)]
struct Endpoint {
    address: String,
    /// The member at this address, once it is known.
    node: Option<u64>,
    /// Given by the user, and therefore kept even if no member has this address.
    given: bool,
    /// No longer a member, or a member of another cluster.
    excluded: bool,
    failures: u32,
    suspect_until_ms: u64,
}

impl Endpoint {
    fn new(address: String, node: Option<u64>, given: bool) -> Endpoint {
        Endpoint { address, node, given, excluded: false, failures: 0, suspect_until_ms: 0 }
    }

    fn is_suspect(&self, now_ms: u64) -> bool {
        self.failures > 0 && now_ms < self.suspect_until_ms
    }

    fn suspect(&mut self, now_ms: u64, policy: &RetryPolicy) {
        let doublings = self.failures.saturating_sub(1).min(SUSPECT_DOUBLINGS_MAX);
        self.suspect_until_ms = now_ms.saturating_add(policy.suspect_ms.saturating_mul(1 << doublings));
    }
}

#[derive(Debug)]
pub(super) struct Endpoints {
    all: Vec<Endpoint>,
    /// The index of the endpoint for calls without a known leader. When that endpoint fails, the
    /// next one takes its place.
    preferred: usize,
}

impl Endpoints {
    pub(super) fn new(addresses: impl Iterator<Item = String>) -> Endpoints {
        let mut endpoints = Endpoints { all: Vec::new(), preferred: 0 };
        for address in addresses {
            if endpoints.with_address(&address).is_none() {
                endpoints.add(Endpoint::new(address, None, true));
            }
        }
        endpoints
    }

    fn add(&mut self, endpoint: Endpoint) {
        if self.all.len() < ENDPOINTS_MAX {
            self.all.push(endpoint);
        } else if let Some(free) = self.all.iter_mut().find(|old| old.excluded && !old.given) {
            *free = endpoint;
        }
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = EndpointId> + '_ {
        self.all.iter().enumerate().filter(|(_, endpoint)| !endpoint.excluded).map(|(index, _)| id(index))
    }

    pub(super) fn address(&self, endpoint: EndpointId) -> &str {
        &self.all[endpoint.index()].address
    }

    pub(super) fn is_given(&self, endpoint: EndpointId) -> bool {
        self.all[endpoint.index()].given
    }

    fn with_address(&self, address: &str) -> Option<usize> {
        self.all.iter().position(|endpoint| endpoint.address == address)
    }

    /// Returns the first endpoint of a member.
    pub(super) fn of_node(&self, node: u64) -> Option<EndpointId> {
        self.all.iter().position(|endpoint| endpoint.node == Some(node) && !endpoint.excluded).map(id)
    }

    pub(super) fn is_usable(&self, endpoint: EndpointId, now_ms: u64) -> bool {
        let endpoint = &self.all[endpoint.index()];
        !endpoint.excluded && !endpoint.is_suspect(now_ms)
    }

    pub(super) fn has_untried(&self, tried: u64) -> bool {
        self.ids().any(|endpoint| tried & endpoint.bit() == 0)
    }

    /// Returns the best endpoint that is not marked in `tried`: the preferred one first, then the
    /// others in order, and suspect ones last.
    pub(super) fn choose(&self, now_ms: u64, tried: u64) -> Option<EndpointId> {
        let count = self.all.len();
        (0..count)
            .map(|distance| (distance, (self.preferred + distance) % count))
            .filter(|&(_, index)| !self.all[index].excluded && tried & id(index).bit() == 0)
            .min_by_key(|&(distance, index)| {
                let endpoint = &self.all[index];
                (if endpoint.is_suspect(now_ms) { endpoint.suspect_until_ms } else { 0 }, distance)
            })
            .map(|(_, index)| id(index))
    }

    /// Returns a random endpoint that is not marked in `tried`. Suspect ones are last, as in
    /// [`Endpoints::choose`].
    pub(super) fn choose_randomly(&self, now_ms: u64, tried: u64, random: u64) -> Option<EndpointId> {
        let is_good = |endpoint: &EndpointId| tried & endpoint.bit() == 0 && self.is_usable(*endpoint, now_ms);
        let good: Vec<EndpointId> = self.ids().filter(is_good).collect();
        let index = random.checked_rem(good.len() as u64).map(|index| index as usize);
        index.map(|index| good[index]).or_else(|| self.choose(now_ms, tried))
    }

    /// Notes that a call is about to try `endpoint`. If the endpoint failed before, other calls
    /// avoid it until this one succeeds.
    pub(super) fn begin_probe(&mut self, endpoint: EndpointId, now_ms: u64, policy: &RetryPolicy) {
        let endpoint = &mut self.all[endpoint.index()];
        if endpoint.failures > 0 {
            endpoint.suspect(now_ms, policy);
        }
    }

    pub(super) fn succeeded(&mut self, endpoint: EndpointId) {
        let endpoint = &mut self.all[endpoint.index()];
        endpoint.failures = 0;
        endpoint.suspect_until_ms = 0;
    }

    pub(super) fn failed(&mut self, failed: EndpointId, now_ms: u64, policy: &RetryPolicy) {
        let endpoint = &mut self.all[failed.index()];
        endpoint.failures = endpoint.failures.saturating_add(1);
        endpoint.suspect(now_ms, policy);
        self.stop_preferring(failed);
    }

    /// Prefers the next endpoint if `from` is the preferred one.
    pub(super) fn stop_preferring(&mut self, from: EndpointId) {
        if self.preferred == from.index() {
            self.preferred = (self.preferred + 1) % self.all.len();
        }
    }

    pub(super) fn exclude(&mut self, endpoint: EndpointId) {
        self.all[endpoint.index()].excluded = true;
        self.stop_preferring(endpoint);
    }

    /// Sets the member at an endpoint, which the member itself has reported.
    pub(super) fn set_node(&mut self, endpoint: EndpointId, node: u64) {
        self.all[endpoint.index()].node = Some(node);
    }

    /// Takes the members from a node's reply. Adds new members, and excludes those that left.
    pub(super) fn learn(&mut self, view: &ClusterView) {
        for (node, address) in &view.members {
            let known = self.all.iter().position(|endpoint| endpoint.node == Some(*node));
            match known.or_else(|| self.with_address(address)) {
                Some(index) => {
                    let endpoint = &mut self.all[index];
                    endpoint.node = Some(*node);
                    if !endpoint.given {
                        endpoint.excluded = false;
                        endpoint.address.clone_from(address);
                    }
                }
                None if address.is_empty() => {}
                None => self.add(Endpoint::new(address.clone(), Some(*node), false)),
            }
        }
        for endpoint in self.all.iter_mut().filter(|endpoint| !endpoint.given) {
            endpoint.excluded = !view.members.iter().any(|(node, _)| endpoint.node == Some(*node));
        }
    }
}

fn id(index: usize) -> EndpointId {
    EndpointId(u8::try_from(index).expect("there are at most ENDPOINTS_MAX endpoints"))
}
