//! The operations that only a transaction has: those on ranges, and those that know leases.

use bytes::Bytes;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::knobs::Knob;
use drey_types::limits::{
    DELETE_RANGE_KEYS_MAX, HISTORY_WRITE_BYTES_MAX, REMOVED_BYTES_MAX, REMOVED_KEYS_MAX, TRANSACTION_READ_BYTES_MAX,
};
use drey_types::name::{Key, KeyRange};
use drey_types::operation::keyspace::{Found, Query, Refusal};
use drey_types::operation::{KeyValue, RangeRead, TransactionResult};

use super::Running;
use super::decision::{visit_keys, visit_keys_within};
use crate::applier::{Applier, NewValue};
use crate::history::Order;
use crate::keyspace::Allowance;
use crate::record::ValueRecord;

/// The size of a result in a reply, without its entries.
pub(super) const RESULT_BYTES: usize = 32;

/// How much the ranges of one transaction may remove.
struct RemovalLimits {
    keys: usize,
    bytes: usize,
    /// How often the size of a key counts. Unlike values, keys stay in memory until the write ends.
    key_weight: usize,
    read_bytes: usize,
}

impl RemovalLimits {
    /// Before format 17.
    const SMALL: RemovalLimits = RemovalLimits {
        keys: REMOVED_KEYS_MAX,
        bytes: REMOVED_BYTES_MAX,
        key_weight: 1,
        read_bytes: TRANSACTION_READ_BYTES_MAX,
    };
    const LARGE: RemovalLimits = RemovalLimits {
        keys: DELETE_RANGE_KEYS_MAX,
        bytes: HISTORY_WRITE_BYTES_MAX as usize,
        key_weight: 4,
        read_bytes: 2 * HISTORY_WRITE_BYTES_MAX as usize,
    };
}

impl Running<'_> {
    pub(super) fn add_result(&mut self, entries: &[KeyValue]) -> Result<(), Error> {
        let bytes = RESULT_BYTES + entries.iter().map(KeyValue::size).sum::<usize>();
        self.batch.add_reply_bytes(bytes).map_err(|_| Refusal::TooManyKeys.error())
    }
}

impl Applier<'_> {
    pub(super) fn read_range(&self, running: &mut Running, read: &RangeRead) -> Result<TransactionResult, Failure> {
        let state = match read.at {
            Some(version) => self.past(running.target.name)?.state(version),
            None => self.current(running.target),
        };
        let (mut entries, mut more) = (Vec::new(), false);
        let order = Order { reverse: read.reverse, keys_only: read.keys_only };
        visit_keys(state, &read.range, order, &mut running.read_bytes, &mut |key, record| {
            more = read.limit > 0 && entries.len() as u64 >= read.limit;
            if !more {
                let entry = record.key_value(key, self.machine.clock_ms());
                running.batch.add_reply_bytes(entry.size())?;
                entries.push(entry);
            }
            Ok(!more)
        })?;
        Ok(TransactionResult::Scan { entries, more })
    }

    pub(super) fn query_whole(&self, running: &mut Running, query: &Query) -> Result<Found, Failure> {
        let mut left = Allowance {
            reply_bytes: running.batch.reply_bytes_max,
            cost: TRANSACTION_READ_BYTES_MAX - running.read_bytes,
        };
        let found = self.past(running.target.name)?.query(query, None, &mut left)?;
        running.read_bytes = TRANSACTION_READ_BYTES_MAX - left.cost;
        running.add_result(&found.entries)?;
        if found.rest.is_some() { Err(Refusal::TooManyKeys.error().into()) } else { Ok(found) }
    }

    pub(super) fn set_leased(
        &mut self,
        running: &mut Running,
        key: &Key,
        (value, lease): (Option<Bytes>, Option<u64>),
        with_previous: bool,
    ) -> Result<Option<KeyValue>, Failure> {
        self.recorder.check_growth(running.batch.recorded_bytes)?;
        let (target, version) = (running.target, running.batch.version);
        let needs_old = with_previous || value.is_none() || lease.is_none();
        let old = if needs_old { self.current(target).get(key.as_bytes())? } else { None };
        let old = old.map(|old| old.key_value(key.as_bytes().clone(), self.machine.clock_ms()));
        let value = value.or_else(|| Some(old.as_ref()?.entry.value.clone()));
        let lease = lease.or_else(|| Some(old.as_ref()?.lease));
        let (value, lease) = value.zip(lease).ok_or_else(|| Refusal::KeyNotFound.error())?;
        let record = ValueRecord::plain(version, self.expiry_ms(target, None).filter(|_| lease == 0), value);
        self.check_room(&mut running.batch, record.value.len())?;
        self.change(target, target.store_key(key), None, NewValue::Leased(&record, lease), version)?;
        let previous = old.filter(|_| with_previous);
        running.add_result(previous.as_slice())?;
        Ok(previous)
    }

    pub(super) fn remove(
        &mut self,
        running: &mut Running,
        range: &KeyRange,
        with_previous: bool,
    ) -> Result<TransactionResult, Failure> {
        let (target, mut keys, mut previous) = (running.target, Vec::new(), Vec::new());
        let (limits, read_bytes) = match self.has_bounds() {
            true => (RemovalLimits::LARGE, &mut running.removal_read_bytes),
            false => (RemovalLimits::SMALL, &mut running.read_bytes),
        };
        let (effort, mut returned_bytes) = ((read_bytes, limits.read_bytes), 0);
        visit_keys_within(self.current(target), range, Order::default(), effort, &mut |key, record| {
            running.removed_keys += 1;
            running.removed_bytes += limits.key_weight * key.len() + record.value.len();
            returned_bytes += if with_previous { record.value.len() } else { 0 };
            if running.removed_keys > Knob::RemovedKeys.or(limits.keys)
                || running.removed_bytes > limits.bytes
                || returned_bytes > running.batch.reply_bytes_max
            {
                return Err(Refusal::TooManyKeys.error());
            }
            keys.push((target.data.key(&key), record.header.expiry_ms));
            previous.extend(with_previous.then(|| record.key_value(key, self.machine.clock_ms())));
            Ok(true)
        })?;
        running.add_result(&previous)?;
        let count = keys.len() as u64;
        self.remove_keys(target, keys, running.batch.version)?;
        Ok(TransactionResult::Removed { count, previous })
    }
}
