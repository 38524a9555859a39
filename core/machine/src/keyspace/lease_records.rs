//! The records of a keyspace's leases (`l`), and how they are read.
//!
//! ```text
//! 'd' | key              lease u64 | until ms u64: a lock delay
//! 'e' | expiry ms | id   nothing: the leases in the order in which they end
//! 'i' | id               ttl ms u64 | expiry ms u64; ttl 0: it has ended, but still has keys
//! 'k' | id | key         nothing: the keys of a lease
//! 's' | id               the session that a lease is
//! ```
//! A bucket that is emptied at once keeps its `k` records. So only a key's own record proves that
//! it has a lease.

use std::ops::ControlFlow;

use bytes::Bytes;
use drey_types::codec::DecodeError;
use drey_types::codec::{Codec, codec};
use drey_types::knobs::Knob;
use drey_types::limits::{KEY_BYTES_MAX, SCAN_PAGE_ENTRIES_MAX, TTL_MS_MAX};
use drey_types::name::after_prefix;
use drey_types::operation::keyspace::Lease;
use drey_types::operation::keyspace::locks::LockSession;
use drey_types::store::{Read, StoreError};

use crate::history::{History, Past, visit_records};
use crate::keys::{DataPrefix, Generation, StoreRange, put_number, take_number};
use crate::record::damaged;

const BY_EXPIRY: u8 = b'e';
pub const BY_ID: u8 = b'i';
pub const KEYS: u8 = b'k';
pub const LOCK_DELAYS: u8 = b'd';
const SESSIONS: u8 = b's';

const BAD_KEY: DecodeError = DecodeError::Malformed("a bad key of a lease's record");

#[derive(Clone, Copy, Debug, Default)]
pub struct LeaseRecord {
    pub ttl_ms: u64,
    pub expiry_ms: u64,
}

codec! { struct LeaseRecord { ttl_ms, expiry_ms } }

#[derive(Clone, Copy, Debug)]
pub struct LockDelay {
    /// The lease whose end removes this record.
    pub lease: u64,
    pub until_ms: u64,
}

codec! { struct LockDelay { lease, until_ms } }

pub(super) fn read_record<T: Codec>(reader: &dyn Read, key: &[u8]) -> Result<Option<T>, StoreError> {
    reader.get(key)?.map(|bytes| T::from_bytes(bytes).map_err(|why| damaged(key, why))).transpose()
}

/// The keys of the records of one keyspace's leases.
#[derive(Clone, Copy, Debug)]
pub struct LeaseKeys(pub DataPrefix);

impl LeaseKeys {
    fn key(&self, kind: u8, numbers: &[u64]) -> Vec<u8> {
        let mut key = [self.0.as_slice(), &[kind]].concat();
        numbers.iter().for_each(|number| put_number(*number, &mut key));
        key
    }

    /// Returns the range of the records of a kind, from a number on.
    fn from(&self, kind: u8, number: u64) -> StoreRange {
        (self.key(kind, &[number]), self.key(kind + 1, &[]))
    }

    pub(super) fn lease(&self, id: u64) -> Bytes {
        self.key(BY_ID, &[id]).into()
    }

    fn read(&self, reader: &dyn Read, id: u64) -> Result<Option<LeaseRecord>, StoreError> {
        read_record(reader, &self.lease(id))
    }

    pub(super) fn session(&self, id: u64) -> Bytes {
        self.key(SESSIONS, &[id]).into()
    }

    pub(super) fn sessions_from(&self, id: u64) -> StoreRange {
        self.from(SESSIONS, id)
    }

    pub(super) fn lock_delay(&self, key: &[u8]) -> Bytes {
        [&self.key(LOCK_DELAYS, &[]), key].concat().into()
    }

    pub(super) fn expiry(&self, expiry_ms: u64, id: u64) -> Bytes {
        self.key(BY_EXPIRY, &[expiry_ms, id]).into()
    }

    pub(super) fn member(&self, id: u64, key: &[u8]) -> Bytes {
        [&self.key(KEYS, &[id]), key].concat().into()
    }
}

/// Finds out how long the leases of a keyspace still last.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseTimes {
    keys: LeaseKeys,
    restarted_ms: Option<u64>,
    /// No lease expires during an import.
    is_paused: bool,
}

impl LeaseTimes {
    pub(crate) fn of(history: &History, generation: Generation) -> LeaseTimes {
        let restarted_ms = history.keyspace.0.and_then(|keyspace| keyspace.restarted_ms.0);
        LeaseTimes {
            keys: LeaseKeys(generation.leases(history.id)),
            restarted_ms,
            is_paused: history.import().is_some(),
        }
    }

    fn left_ms(&self, LeaseRecord { ttl_ms, expiry_ms }: LeaseRecord, clock_ms: u64) -> u64 {
        let restarted_ms = self.restarted_ms.map(|restarted_ms| restarted_ms.saturating_add(ttl_ms));
        expiry_ms.max(restarted_ms.unwrap_or_default()).saturating_sub(clock_ms)
    }

    /// Returns what plain reads show as the time to live of a key with this lease.
    pub(crate) fn ttl_ms(&self, reader: &dyn Read, id: u64, clock_ms: u64) -> Result<u64, StoreError> {
        let record = self.keys.read(reader, id)?.unwrap_or_default();
        Ok(if self.is_paused { record.ttl_ms } else { self.left_ms(record, clock_ms) }.clamp(1, TTL_MS_MAX))
    }
}

/// Checks a record of a snapshot. `key` is the part behind the history's id.
pub fn check_lease_record(key: &[u8], value: Bytes) -> Result<(), DecodeError> {
    let (kind, rest) = key.split_first().ok_or(BAD_KEY)?;
    if *kind == LOCK_DELAYS {
        return LockDelay::from_bytes(value).map(drop);
    }
    match (*kind, take_number(rest).ok_or(BAD_KEY)?) {
        (BY_ID, (_, [])) => LeaseRecord::from_bytes(value).map(drop),
        (SESSIONS, (id, [])) if LockSession::from_bytes(value.clone()).is_ok_and(|it| it.is_valid() && it.id == id) => {
            Ok(())
        }
        (BY_EXPIRY, (_, id)) if matches!(take_number(id), Some((_, []))) => Ok(()),
        (KEYS, (_, key)) if (1..=KEY_BYTES_MAX).contains(&key.len()) => Ok(()),
        _ => Err(BAD_KEY),
    }
}

impl Past<'_> {
    pub fn lease_keys(&self) -> LeaseKeys {
        LeaseKeys(self.generation.leases(self.history.id))
    }

    pub(super) fn lease_record(&self, id: u64) -> Result<Option<LeaseRecord>, StoreError> {
        self.lease_keys().read(self.reader, id)
    }

    fn describe_lease(&self, id: u64, record: LeaseRecord) -> Lease {
        let left_ms = LeaseTimes::of(self.history, self.generation).left_ms(record, self.clock_ms);
        Lease { id, ttl_ms: record.ttl_ms, left_ms }
    }

    pub fn lease(&self, id: u64) -> Result<Lease, StoreError> {
        Ok(self.describe_lease(id, self.lease_record(id)?.unwrap_or_default()))
    }

    /// Returns a page of the leases that have a record, and the id of the next one.
    pub(crate) fn leases(&self, from: u64) -> Result<(Vec<Lease>, Option<u64>), StoreError> {
        let (keys, mut leases, mut next) = (self.lease_keys(), Vec::new(), None);
        visit_records(self.reader, keys.from(BY_ID, from), false, |key, record| {
            let (id, _) = take_number(&key[keys.0.len() + 1..]).ok_or(BAD_KEY)?;
            if leases.len() == Knob::LeasePageItems.or(SCAN_PAGE_ENTRIES_MAX) {
                next = Some(id);
                return Ok(ControlFlow::Break(()));
            }
            leases.push(self.describe_lease(id, LeaseRecord::from_bytes(Bytes::copy_from_slice(record))?));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok((leases, next))
    }

    /// Returns the expiry times and ids of `count` leases, from a time on.
    pub(super) fn expiries(&self, from_ms: u64, count: usize) -> Result<Vec<(u64, u64)>, StoreError> {
        let (keys, mut found) = (self.lease_keys(), Vec::new());
        visit_records(self.reader, keys.from(BY_EXPIRY, from_ms), false, |key, _| {
            let (expiry_ms, rest) = take_number(&key[keys.0.len() + 1..]).ok_or(BAD_KEY)?;
            found.push((expiry_ms, take_number(rest).ok_or(BAD_KEY)?.0));
            Ok(if found.len() < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        Ok(found)
    }

    /// Returns `count` keys that may have this lease, from a key on.
    pub(super) fn members(&self, id: u64, from: &[u8], count: usize) -> Result<Vec<Bytes>, StoreError> {
        let (prefix, mut found) = (self.lease_keys().member(id, &[]), Vec::new());
        let range = ([&prefix, from].concat(), after_prefix(&prefix).expect("the first byte is not ff").to_vec());
        visit_records(self.reader, range, false, |key, _| {
            found.push(Bytes::copy_from_slice(&key[prefix.len()..]));
            Ok(if found.len() < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        Ok(found)
    }
}
