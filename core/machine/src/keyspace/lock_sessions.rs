//! The leases that are sessions of Consul's API, and the lock delays that they leave behind.
//!
//! The delayed keys are listed under a lease without a time to live, which no client sees. Its end removes their
//! records, in the same bounded steps as any other.

use std::ops::ControlFlow;

use bytes::Bytes;
use drey_types::Version;
use drey_types::codec::Codec;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::format::corrections;
use drey_types::knobs::Knob;
use drey_types::limits::LEASES_MAX;
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::BucketName;
use drey_types::operation::keyspace::Lease;
use drey_types::operation::keyspace::locks::{Attributes, LockSession, SESSIONS_MAX};
use drey_types::store::StoreError;

use super::lease_records::{LockDelay, read_record};
use crate::applier::{Applier, NewValue, TargetBucket};
use crate::history::{History, Past, visit_records};
use crate::record::{StoredRecord, ValueRecord};

/// With the largest descriptions, these fit into a page.
const PAGE_SESSIONS_MAX: usize = 64;

impl History {
    /// Returns a number that rises whenever a lease begins or ends. Like the version, it jumps at a recovery.
    pub(super) fn session_index(&self) -> u64 {
        self.version().start_of_epoch().0.saturating_add(self.lease_events())
    }

    /// Returns one more than the number of leases that have begun plus the number of those that have ended.
    fn lease_events(&self) -> u64 {
        let keyspace = self.keyspace.0.unwrap_or_default();
        keyspace.granted.saturating_mul(2).saturating_sub(keyspace.leases).saturating_add(1)
    }
}

impl Past<'_> {
    /// Returns the number of leases, and the limit that applies to the next one. Only a keyspace near the limit of
    /// sessions needs the store, to find out whether it has any.
    pub(crate) fn leases_and_limit(&self) -> Result<(u64, u64), StoreError> {
        let leases = self.history.keyspace.0.map_or(0, |keyspace| keyspace.leases);
        let has_sessions = (SESSIONS_MAX / 2..=SESSIONS_MAX).contains(&leases) && !self.sessions(0)?.0.is_empty();
        Ok((leases, if has_sessions { SESSIONS_MAX } else { LEASES_MAX }))
    }

    /// Also returns a session that has ended, but still has keys.
    pub fn session(&self, id: u64) -> Result<Option<LockSession>, StoreError> {
        read_record(self.reader, &self.lease_keys().session(id))
    }

    pub(crate) fn live_session(&self, id: u64) -> Result<Option<LockSession>, StoreError> {
        if self.lease(id)?.exists() { self.session(id) } else { Ok(None) }
    }

    /// Returns a page of the sessions, and the id of the next one.
    pub(crate) fn sessions(&self, from: u64) -> Result<(Vec<LockSession>, Option<u64>), StoreError> {
        let page_max = Knob::LeasePageItems.or(PAGE_SESSIONS_MAX);
        let mut sessions = Vec::new();
        visit_records(self.reader, self.lease_keys().sessions_from(from), false, |_, record| {
            sessions.push(LockSession::from_bytes(Bytes::copy_from_slice(record))?);
            Ok(if sessions.len() > page_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        let next = sessions.get(page_max).map(|session| session.id);
        sessions.truncate(page_max);
        Ok((sessions, next))
    }

    pub(super) fn lock_delay(&self, key: &[u8]) -> Result<Option<LockDelay>, StoreError> {
        read_record(self.reader, &self.lease_keys().lock_delay(key))
    }

    pub(crate) fn is_lock_delayed(&self, key: &[u8]) -> Result<bool, StoreError> {
        let is_delayed = self.lock_delay(key)?.is_some_and(|delay| delay.until_ms > self.clock_ms);
        Ok(is_delayed && !is_on(Mutation::LockDelayIgnored))
    }
}

impl Applier<'_> {
    pub(super) fn grant_session(
        &mut self,
        name: &BucketName,
        session: &LockSession,
        ttl_ms: u64,
    ) -> Result<Lease, Failure> {
        if self.past(name)?.history.keyspace.0.is_some_and(|keyspace| keyspace.leases >= SESSIONS_MAX) {
            return Err(Error::QuotaExceeded(format!("the bucket has {SESSIONS_MAX} sessions, the maximum")).into());
        }
        let lease = self.grant(name, session.id, ttl_ms)?;
        let history = self.past(name)?.history;
        let has_epoch = self.format >= corrections::RECOVERY_SKIPS_ALL_INDEXES;
        let index = if has_epoch { history.session_index() } else { history.lease_events() };
        self.put_session(name, &LockSession { index, ..session.clone() })?;
        Ok(lease)
    }

    pub(crate) fn put_session(&mut self, name: &BucketName, session: &LockSession) -> Result<(), Failure> {
        let past = self.past(name)?;
        if !session.is_valid() || past.lease_record(session.id)?.is_none() {
            return Err(Error::invalid("the session is not possible").into());
        }
        let has_epoch = self.format >= corrections::RECOVERY_SKIPS_ALL_INDEXES;
        let epoch_start = if has_epoch { Version(session.index).start_of_epoch().0 } else { 0 };
        let missing = (session.index - epoch_start).saturating_sub(past.history.lease_events());
        self.put_record(past.lease_keys().session(session.id), Some(session.to_bytes()));
        // A restored keyspace has not counted the sessions that had ended.
        let keyspace = self.keyspace_mut(name);
        keyspace.granted = keyspace.granted.saturating_add(missing);
        Ok(())
    }

    /// Begins the lock delay of a session that ends now, if it has one.
    pub(super) fn begin_lock_delay(
        &mut self,
        name: &BucketName,
        session: &LockSession,
    ) -> Result<Option<LockDelay>, Failure> {
        if session.lock_delay_ms == 0 {
            return Ok(None);
        }
        let lease = self.past(name)?.unused_lease_id()?;
        self.set_lease(name, Lease { id: lease, ttl_ms: 0, left_ms: session.lock_delay_ms })?;
        Ok(Some(LockDelay { lease, until_ms: self.machine.clock_ms().saturating_add(session.lock_delay_ms) }))
    }

    pub(super) fn delay_lock(&mut self, name: &BucketName, key: &[u8], delay: LockDelay) -> Result<(), Failure> {
        let former = self.past(name)?.lock_delay(key)?.map_or(0, |former| former.lease);
        self.move_between_leases(name, key, former, delay.lease);
        self.put_record(self.past(name)?.lease_keys().lock_delay(key), Some(delay.to_bytes()));
        Ok(())
    }

    pub(crate) fn is_locked(&self, target: &TargetBucket, key: &[u8]) -> Result<bool, StoreError> {
        Ok(target.has_history
            && self.current(target).get(key)?.is_some_and(|it| it.header.lineage.attributes.lock.is_some()))
    }

    /// Returns another record for a put that would give the bucket's default time to live to a locked key.
    pub(crate) fn without_default_ttl(
        &self,
        target: &TargetBucket,
        store_key: &[u8],
        new: NewValue,
    ) -> Result<Option<ValueRecord>, StoreError> {
        match new {
            NewValue::Put(record @ ValueRecord { has_client_ttl: Some(false), .. })
            | NewValue::Retimed(record @ ValueRecord { has_client_ttl: Some(false), .. })
            | NewValue::Leased(record, 0)
                if record.expiry_ms.is_some() && self.is_locked(target, &store_key[target.data.len()..])? =>
            {
                Ok(Some(ValueRecord { expiry_ms: None, ..record.clone() }))
            }
            _ => Ok(None),
        }
    }

    /// Writes a key again, without its lock.
    pub(super) fn release_lock(
        &mut self,
        target: &TargetBucket,
        key: &[u8],
        StoredRecord { header, value }: StoredRecord,
        version: Version,
    ) -> Result<(), StoreError> {
        let record = ValueRecord::plain(version, self.expiry_ms(target, None), value);
        let attributes = Attributes { lock: None, ..header.lineage.attributes };
        self.change(target, target.data.key(key), header.expiry_ms, NewValue::Whole(&record, 0, &attributes), version)
    }
}
