//! Reads the leases of a keyspace for the reference model.

use std::ops::ControlFlow;

use bytes::Bytes;
use drey_machine::history::{Past, visit_records};
use drey_machine::keys::take_number;
use drey_machine::keyspace::lease_records::{BY_ID, KEYS, LOCK_DELAYS, LeaseRecord, LockDelay};
use drey_types::codec::Codec;
use drey_types::name::KeyRange;
use drey_types::store::StoreError;

use crate::state as plain;

/// What the model reads of [`Past`].
pub(crate) trait InspectKeyspace {
    fn keyspace_contents(&self) -> Result<Option<plain::Keyspace>, StoreError>;
}

impl InspectKeyspace for Past<'_> {
    fn keyspace_contents(&self) -> Result<Option<plain::Keyspace>, StoreError> {
        let Some(stored) = self.history.keyspace.0 else { return Ok(None) };
        let mut keyspace = plain::Keyspace {
            compacted: stored.compacted,
            granted: stored.granted,
            import: stored.import,
            yields: self.history.yields(),
            is_paused: stored.paused_until_ms == u64::MAX,
            ..plain::Keyspace::default()
        };
        let prefix = self.lease_keys().0;
        let mut leases = Vec::new();
        visit_records(self.reader, prefix.range(&KeyRange::default()), false, |key, record| {
            let (rest, record) = (&key[prefix.len() + 1..], Bytes::copy_from_slice(record));
            match (key[prefix.len()], take_number(rest)) {
                (BY_ID, Some((id, _))) => leases.push((id, LeaseRecord::from_bytes(record)?)),
                (KEYS, Some((id, key))) => _ = keyspace.attached.insert((id, Bytes::copy_from_slice(key))),
                (LOCK_DELAYS, _) => {
                    let LockDelay { lease, until_ms } = LockDelay::from_bytes(record)?;
                    keyspace.lock_delays.insert(Bytes::copy_from_slice(rest), (lease, until_ms));
                }
                _ => {}
            }
            Ok(ControlFlow::Continue(()))
        })?;
        for (id, LeaseRecord { ttl_ms, .. }) in leases {
            let expiry_ms = Past { clock_ms: 0, ..*self }.lease(id)?.left_ms;
            keyspace.leases.insert(id, plain::Lease { ttl_ms, expiry_ms, session: self.session(id)? });
        }
        Ok(Some(keyspace))
    }
}
