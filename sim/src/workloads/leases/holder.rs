//! The client that has the leases of a keyspace, and that compacts it.

use drey_core::Version;
use drey_core::name::KeyRange;
use drey_core::operation::ReadMode;
use drey_core::operation::keyspace::{KeyspaceRead, KeyspaceWrite, Lease, Query};

use super::{Asked, Leases, Phase, bucket, write};
use crate::checkers::Violation;
use crate::workloads::Request;
use crate::workloads::subset::actions;

const LEASES_MAX: usize = 4;
/// The id of a lease that outlasts the run. Others get theirs from the group, or have higher ones.
pub(super) const LASTING: u64 = 1;
const LASTING_MS: u64 = 1 << 40;

actions! {
    /// A request of the holder.
    pub(super) enum Action {
        Grant = 8,
        Renew = 9,
        /// Two renewals have the same time.
        RenewTwice = 3,
        Revoke = 2,
        GrantLasting = 1,
        ReadLease = 6,
        ReadKeys = 4,
        List = 2,
        Compact = 1,
        Describe = 1,
        Wake = 2,
    }
}

impl Leases {
    /// Returns a lease that may exist, or 0.
    pub(super) fn lease(&mut self) -> u64 {
        self.leases.get(self.rng.below(self.leases.len() as u64 + 2) as usize).map_or(0, |(id, _)| *id)
    }

    pub(super) fn hold(&mut self, now_ms: u64) -> (Asked, Request) {
        let (action, id) = (self.holder_actions.pick(&mut self.rng), self.lease());
        let read = |read| self.read(bucket(), ReadMode::Linearizable, read);
        match (self.phase, action) {
            (Phase::Listing(from), _) => (Asked::List(from, now_ms), read(KeyspaceRead::Leases { from })),
            (Phase::Emptying | Phase::Watching(_), _) => {
                self.ask_query(bucket(), Query::new(KeyRange::default()), Version(0))
            }
            (_, Action::Grant) if self.leases.len() < LEASES_MAX => {
                self.values += 1;
                let id = if self.rng.chance(300) { LASTING + self.values } else { 0 };
                let ttl_ms = self.rng.between(200, 2_000);
                (Asked::Grant(ttl_ms, now_ms), write(KeyspaceWrite::Grant { id, ttl_ms }))
            }
            (_, Action::GrantLasting) => {
                (Asked::Grant(LASTING_MS, now_ms), write(KeyspaceWrite::Grant { id: LASTING, ttl_ms: LASTING_MS }))
            }
            (_, Action::Revoke) if id > LASTING => {
                self.seen.leases.revoked(id);
                (Asked::Revoke(id), write(KeyspaceWrite::Revoke { id }))
            }
            (_, Action::ReadKeys) if id > 0 => {
                let from = if self.rng.chance(500) { self.key().as_bytes().clone() } else { Default::default() };
                let read = KeyspaceRead::Lease { id, keys_from: Some(from.clone()) };
                (Asked::Lease(Some(from), now_ms), self.read(bucket(), ReadMode::Linearizable, read))
            }
            (_, Action::List) => {
                let from = id * self.rng.below(2);
                (Asked::List(from, now_ms), self.read(bucket(), ReadMode::Linearizable, KeyspaceRead::Leases { from }))
            }
            (_, Action::Compact) => {
                // A watcher of all keys must get each version once.
                let to = self.past_version().min(self.seen.first_unknown());
                self.compacted = self.compacted.max(to);
                (Asked::Compact(to), write(KeyspaceWrite::Compact { to }))
            }
            (_, Action::Describe) => (Asked::Describe(self.surely_compacted), read(KeyspaceRead::Describe)),
            (_, Action::Wake) => (Asked::Unchecked, self.read(bucket(), ReadMode::Local, KeyspaceRead::Wake(id % 2))),
            (_, Action::Renew | Action::RenewTwice) => {
                let wanted = self.leases.iter().filter(|(_, until_ms)| now_ms < *until_ms).map(|(id, _)| *id);
                let ids = wanted.collect::<Vec<_>>().repeat(if action == Action::Renew { 1 } else { 2 });
                (Asked::Renew(now_ms), write(KeyspaceWrite::Renew { ids }))
            }
            _ => (Asked::Lease(None, now_ms), read(KeyspaceRead::Lease { id: id.max(LASTING), keys_from: None })),
        }
    }

    /// Takes what a request that began at `began_ms` has found out about a lease.
    pub(super) fn saw(&mut self, lease: Lease, at: Version, began_ms: u64, now_ms: u64) -> Result<(), Violation> {
        if lease.exists() {
            return self.seen.leases.existed(lease, began_ms);
        }
        // The lasting one may not be granted yet.
        if let Some(place) = self.leases.iter().position(|(id, _)| *id == lease.id) {
            self.leases.remove(place);
            self.seen.leases.ended(lease.id, now_ms, at);
        }
        Ok(())
    }
}
