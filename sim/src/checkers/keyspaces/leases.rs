//! The times of leases: each lasts as long as its holder was promised, and none returns after its end.

use std::collections::BTreeMap;

use drey_core::Version;
use drey_core::operation::keyspace::Lease;

use crate::checkers::expiry::WALL_CLOCK_SKEW_MS_MAX;
use crate::checkers::{Violation, ensure};

const LASTS: &str = "a lease lasts as long as its last renewal says";
const DESCRIBED: &str = "a lease has the time of its grant, until it ends for good";

/// What clients have learned about the leases of one keyspace.
#[derive(Default)]
pub(crate) struct Lifetimes(BTreeMap<u64, Lifetime>);

#[derive(Debug, Default)]
struct Lifetime {
    /// None unless its grant was acknowledged.
    ttl_ms: Option<u64>,
    /// It must not expire before this time.
    promised_ms: u64,
    is_revoked: bool,
    /// The time and the version at which it was first seen to be gone.
    gone: Option<(u64, Version)>,
}

impl Lifetimes {
    pub(crate) fn granted(&mut self, lease: Lease, ttl_ms: u64, began_ms: u64) -> Result<(), Violation> {
        let before = self.0.entry(lease.id).or_default().ttl_ms.replace(ttl_ms);
        ensure(before.is_none() && lease.id != 0, DESCRIBED, || format!("{lease:?} was granted twice"))?;
        self.renewed(lease, began_ms);
        self.existed(lease, began_ms)
    }

    pub(crate) fn renewed(&mut self, lease: Lease, began_ms: u64) {
        let known = self.0.entry(lease.id).or_default();
        known.promised_ms = known.promised_ms.max(if lease.exists() { began_ms + lease.ttl_ms } else { 0 });
    }

    pub(crate) fn revoked(&mut self, id: u64) {
        self.0.entry(id).or_default().is_revoked = true;
    }

    /// A request that began at this time has found a lease.
    pub(crate) fn existed(&mut self, lease: Lease, began_ms: u64) -> Result<(), Violation> {
        let known = self.0.entry(lease.id).or_default();
        let has_its_time = known.ttl_ms.is_none_or(|ttl_ms| ttl_ms == lease.ttl_ms) && lease.left_ms <= lease.ttl_ms;
        let has_returned = known.gone.is_some_and(|(gone_ms, _)| gone_ms < began_ms);
        ensure(has_its_time && !has_returned, DESCRIBED, || format!("{lease:?} at {began_ms} ms is {known:?}"))
    }

    pub(crate) fn ended(&mut self, id: u64, now_ms: u64, at: Version) {
        self.0.entry(id).or_default().gone.get_or_insert((now_ms, at));
    }

    /// Returns each lease that has ended, with a version at which it was gone.
    pub(super) fn gone(&self) -> impl Iterator<Item = (u64, Version)> {
        self.0.iter().filter_map(|(id, known)| Some((*id, known.gone?.1)))
    }

    /// Checks a time at which a lease was seen to be gone, or to have lost its keys.
    pub(super) fn check_end(&self, id: u64, gone_ms: u64) -> Result<(), Violation> {
        let known = self.0.get(&id).filter(|known| !known.is_revoked);
        let has_lasted = known.is_none_or(|known| gone_ms + WALL_CLOCK_SKEW_MS_MAX >= known.promised_ms);
        ensure(has_lasted, LASTS, || format!("lease {id} was gone at {gone_ms} ms: {known:?}"))
    }

    pub(super) fn check(&self) -> Result<(), Violation> {
        self.0.iter().try_for_each(|(id, known)| known.gone.map_or(Ok(()), |(gone_ms, _)| self.check_end(*id, gone_ms)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_that_returns_is_found() {
        let (mut leases, lease) = (Lifetimes::default(), Lease::new(1, 100, 100));
        assert_eq!(leases.granted(lease, 100, 0), Ok(()));
        leases.ended(1, 200, Version(2));
        assert_eq!(leases.existed(lease, 150), Ok(()));
        assert_eq!(leases.existed(lease, 250).map_err(|violation| violation.law), Err(DESCRIBED));
    }
}
