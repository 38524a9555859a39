//! The rules of the [audit](crate::audit) for the records of leases.

use std::collections::BTreeSet;

use drey_types::store::StoreError;

use crate::audit::{Audit, Headers};
use crate::history::Past;

impl Past<'_> {
    /// Each lease has one expiry, and lists exactly its keys, unless the bucket `was_emptied` at once.
    pub(crate) fn audit_leases(
        &self,
        headers: &Headers,
        was_emptied: bool,
        audit: &mut Audit,
    ) -> Result<(), StoreError> {
        let (keys, keyspace) = (self.lease_keys(), self.history.keyspace.0.unwrap_or_default());
        let (mut ids, mut next) = (BTreeSet::new(), Some(0));
        while let Some(from) = next {
            let leases;
            (leases, next) = self.leases(from)?;
            ids.extend(leases.iter().map(|lease| lease.id));
        }
        audit.ensure(ids.len() as u64 == keyspace.leases, || format!("{keyspace:?} has the leases {ids:?}"));
        for &id in &ids {
            let expiry_ms = self.lease_record(id)?.unwrap_or_default().expiry_ms;
            let is_awaited = keyspace.first_expiry_ms.is_some_and(|first_ms| first_ms <= expiry_ms);
            audit.ensure(is_awaited, || format!("{keyspace:?} does not await the end of lease {id} at {expiry_ms}"));
            audit.require(&keys.lease(id), "a lease");
            audit.require(&keys.expiry(expiry_ms, id), "a lease");
            if self.session(id)?.is_some() {
                audit.require(&keys.session(id), "a session");
            }
            for key in self.members(id, &[], usize::MAX)? {
                if self.lock_delay(&key)?.is_some_and(|delay| delay.lease == id) {
                    audit.require(&keys.lock_delay(&key), "a lock delay");
                    audit.require(&keys.member(id, &key), "a lock delay");
                } else if was_emptied && headers.get(&key).is_none_or(|header| header.lineage.lease != id) {
                    audit.require(&keys.member(id, &key), "a former key of a lease");
                }
            }
        }
        for (key, header) in headers.iter().filter(|(_, header)| header.lineage.lease != 0) {
            audit.ensure(ids.contains(&header.lineage.lease), || format!("{key:?} has outlasted its lease"));
            audit.require(&keys.member(header.lineage.lease, key), "a key with a lease");
        }
        Ok(())
    }
}
