//! Grants, renews and ends leases.
//!
//! A renewal is a write, so every replica knows when each lease ends, and a new leader need not
//! start their times again. Entries end the leases that are due by their stamps.
//!
//! After an outage, all their times do start again. A keyspace can have millions, so it only notes
//! when that was. The record of a lease follows when it is due.

use bytes::Bytes;
use drey_types::codec::{Codec, Trailing};
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::format::corrections;
use drey_types::knobs::Knob;
use drey_types::limits::{LEASE_GRACE_MS, LEASES_MAX, REMOVED_BYTES_MAX, REMOVED_KEYS_MAX};
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::BucketName;
use drey_types::operation::keyspace::{Lease, Refusal};
use drey_types::store::StoreError;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::lease_records::{LeaseKeys, LeaseRecord};
use crate::applier::{Applier, NewValue};
use crate::choices::{self, Choice};
use crate::history::{History, Past};

impl History {
    /// Returns when a lease may be due.
    pub(crate) fn leases_due_ms(&self) -> Option<u64> {
        let keyspace = self.keyspace.0.filter(|keyspace| keyspace.paused_until_ms < u64::MAX)?;
        Some(keyspace.first_expiry_ms?.max(keyspace.paused_until_ms))
    }
}

impl Past<'_> {
    pub(super) fn unused_lease_id(&self) -> Result<u64, StoreError> {
        let granted = self.history.keyspace.0.unwrap_or_default().granted;
        // The holder of an ended lease must not renew another, also after a restore.
        let mut seed = self.history.origin ^ self.clock_ms;
        let mut id = 0;
        while id == 0 || self.lease_record(id)?.is_some() {
            id = xxh3_64_with_seed(&granted.to_le_bytes(), seed) >> 1;
            seed = seed.wrapping_add(1);
        }
        choices::note(|| Choice::LeaseId(id));
        Ok(id)
    }
}

impl Applier<'_> {
    pub(super) fn grant(&mut self, name: &BucketName, id: u64, ttl_ms: u64) -> Result<Lease, Failure> {
        let past = self.past(name)?;
        let keyspace = past.history.keyspace.0.unwrap_or_default();
        if past.lease_record(id)?.is_some() {
            return Err(Refusal::LeaseExists.error().into());
        }
        if keyspace.leases >= LEASES_MAX {
            return Err(Error::QuotaExceeded(format!("the keyspace has {LEASES_MAX} leases, the maximum")).into());
        }
        let id = if id == 0 { past.unused_lease_id()? } else { id };
        let lease = Lease { id, ttl_ms, left_ms: ttl_ms };
        self.set_lease(name, lease).map(|()| lease)
    }

    pub(super) fn renew(&mut self, name: &BucketName, id: u64) -> Result<Lease, Failure> {
        let lease = self.past(name)?.lease(id)?;
        let lease = Lease { left_ms: lease.ttl_ms, ..lease };
        if lease.exists() && !is_on(Mutation::RenewalIgnored) {
            self.set_lease(name, lease)?;
        }
        Ok(lease)
    }

    /// Creates or replaces the records of a lease.
    pub(crate) fn set_lease(&mut self, name: &BucketName, lease: Lease) -> Result<(), Failure> {
        let (past, term) = (self.past(name)?, self.term);
        let (keys, old) = (past.lease_keys(), past.lease_record(lease.id)?);
        let expiry_ms = past.clock_ms.saturating_add(lease.left_ms);
        if let Some(old) = old {
            self.put_record(keys.expiry(old.expiry_ms, lease.id), None);
        }
        self.put_record(keys.expiry(expiry_ms, lease.id), Some(Bytes::new()));
        self.put_record(keys.lease(lease.id), Some(LeaseRecord { ttl_ms: lease.ttl_ms, expiry_ms }.to_bytes()));
        let keyspace = self.keyspace_mut(name);
        keyspace.first_expiry_ms = Some(keyspace.first_expiry_ms.map_or(expiry_ms, |first| first.min(expiry_ms)));
        keyspace.leases = keyspace.leases.saturating_add(old.is_none().into());
        keyspace.granted = keyspace.granted.wrapping_add(old.is_none().into());
        keyspace.term = term;
        Ok(())
    }

    /// Moves a key from one lease to another. 0 stands for none.
    pub(crate) fn move_between_leases(&mut self, name: &BucketName, key: &[u8], from: u64, to: u64) {
        if from == to {
            return;
        }
        self.keyspace_mut(name);
        let keys = LeaseKeys(self.machine.generation().leases(self.machine.buckets.histories[name].id));
        for (id, record) in [(from, None), (to, Some(Bytes::new()))].into_iter().filter(|(id, _)| *id != 0) {
            self.put_record(keys.member(id, key), record);
        }
    }

    /// Takes a replayed key off the list of its lease, if that has ended since. If the bucket was then
    /// emptied at once, nothing else would remove it.
    pub(crate) fn leave_ended_lease(&mut self, name: &BucketName, key: &[u8], id: u64) -> Result<(), Failure> {
        if id != 0 && self.has_bounds() && self.past(name)?.lease_record(id)?.is_none() {
            self.move_between_leases(name, key, id, 0);
        }
        Ok(())
    }

    /// Ends a lease, and removes or releases as many of its keys as one version may. Returns whether that was all.
    pub(super) fn end_lease(&mut self, name: &BucketName, id: u64, how: NewValue) -> Result<bool, Failure> {
        let (target, past) = (self.target(name)?, self.past(name)?);
        let record = past.lease_record(id)?.ok_or_else(|| Refusal::LeaseNotFound.error())?;
        let (keys, version) = (past.lease_keys(), past.history.version().next());
        let bytes_max = self.recorder.bytes + REMOVED_BYTES_MAX as u64;
        let keys_max = Knob::RemovedKeys.or(REMOVED_KEYS_MAX);
        let members = past.members(id, &[], keys_max + 1)?;
        let session = past.session(id)?;
        let delay = match &session {
            Some(session) if !members.is_empty() => self.begin_lock_delay(name, session)?,
            _ => None,
        };
        for (place, key) in members.into_iter().enumerate() {
            if place == keys_max || self.recorder.bytes > bytes_max {
                choices::note(|| Choice::LeaseKeeps(key));
                return self.set_lease(name, Lease { id, ..Lease::default() }).map(|()| false);
            }
            if record.ttl_ms == 0 && self.past(name)?.lock_delay(&key)?.is_some_and(|delay| delay.lease == id) {
                self.put_record(keys.lock_delay(&key), None);
                self.put_record(keys.member(id, &key), None);
                self.recorder.count += 1;
                continue;
            }
            let is_left = place == 1 && is_on(Mutation::LeaseLeavesKey);
            let Some(stored) = self.current(&target).get(&key)?.filter(|it| it.header.lineage.lease == id && !is_left)
            else {
                self.put_record(keys.member(id, &key), None);
                continue;
            };
            match stored.header.lineage.deleting_lease() {
                0 => self.release_lock(&target, &key, stored, version)?,
                _ => self.change(&target, target.data.key(&key), stored.header.expiry_ms, how, version)?,
            }
            delay.map_or(Ok(()), |delay| self.delay_lock(name, &key, delay))?;
        }
        choices::note(|| Choice::LeaseEnded);
        if session.is_some() {
            self.put_record(keys.session(id), None);
        }
        self.put_record(keys.lease(id), None);
        self.put_record(keys.expiry(record.expiry_ms, id), None);
        let keyspace = self.keyspace_mut(name);
        keyspace.leases = keyspace.leases.saturating_sub(1);
        Ok(true)
    }

    /// Lets no lease end until [`Applier::resume_leases`].
    pub(crate) fn pause_leases(&mut self, name: &BucketName) {
        self.keyspace_mut(name).paused_until_ms = u64::MAX;
    }

    pub(crate) fn resume_leases(&mut self, name: &BucketName) {
        let until_ms = self.machine.clock_ms().saturating_add(LEASE_GRACE_MS);
        if let Some(keyspace) = &mut self.history_mut(name).keyspace.0 {
            keyspace.paused_until_ms = until_ms;
        }
    }

    /// Nobody could renew a restored lease while its bucket had another name. So it gets its whole time again.
    pub(crate) fn resume_restored_leases(&mut self, name: &BucketName) {
        let is_paused = self.history_mut(name).keyspace.0.is_some_and(|keyspace| keyspace.paused_until_ms == u64::MAX);
        if is_paused && self.format >= corrections::RESTORED_LEASES_RESTART {
            self.keyspace_mut(name).restarted_ms = Trailing(Some(self.machine.clock_ms()));
        }
        self.resume_leases(name);
    }

    /// Gives each lease its whole time again, except those that an import or a restore has paused.
    pub(crate) fn restart_leases(&mut self) {
        let running = self.machine.buckets.histories.iter().filter(|(_, history)| history.leases_due_ms().is_some());
        for name in running.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.keyspace_mut(&name).restarted_ms = Trailing(Some(self.machine.clock_ms()));
        }
    }

    /// Ends about `limit` leases that are due, each in a version of its own.
    pub(crate) fn expire_leases(&mut self, mut limit: usize) -> Result<(), StoreError> {
        let (clock_ms, term) = (self.machine.clock_ms(), self.term);
        for (_, name) in self.schedule().due_leases(clock_ms, term) {
            // Nobody could renew a lease while the group had no leader.
            if std::mem::replace(&mut self.keyspace_mut(&name).term, term) != term {
                self.resume_leases(&name);
            } else if limit > 0 {
                limit -= Failure::split(self.expire_leases_of(&name, limit))?.unwrap_or_default();
            }
        }
        Ok(())
    }

    /// Returns the number of leases that it has ended or prolonged.
    fn expire_leases_of(&mut self, name: &BucketName, limit: usize) -> Result<usize, Failure> {
        let from_ms = self.keyspace_mut(name).first_expiry_ms.take().unwrap_or_default();
        let mut done = 0;
        for (expiry_ms, id) in self.past(name)?.expiries(from_ms, limit + 1)? {
            let has_room = self.recorder.count < Knob::RemovedKeys.or(REMOVED_KEYS_MAX)
                && self.recorder.bytes < REMOVED_BYTES_MAX as u64;
            let is_due = expiry_ms <= self.machine.clock_ms();
            if !(is_due && has_room && done < limit && self.end_or_prolong(name, id)?) {
                // The leases that were just prolonged may end before this one.
                let first_ms = &mut self.keyspace_mut(name).first_expiry_ms;
                *first_ms = Some(first_ms.map_or(expiry_ms, |first_ms| first_ms.min(expiry_ms)));
                break;
            }
            done += 1;
        }
        assert!(done <= limit, "an entry does bounded work");
        Ok(done)
    }

    /// Ends a lease whose record is due, unless an outage has left it time. Returns whether it has
    /// no due record any more.
    fn end_or_prolong(&mut self, name: &BucketName, id: u64) -> Result<bool, Failure> {
        match self.past(name)?.lease(id)? {
            lease if lease.left_ms > 0 => self.set_lease(name, lease).map(|()| true),
            _ => {
                choices::note(|| Choice::LeaseDue(name.clone(), id));
                self.end_lease(name, id, NewValue::Expire)
            }
        }
    }
}
