//! Reads the keys of a bucket as they were at one version.
//!
//! A key then had its current record, if that is not newer. Otherwise it had the first record that
//! a later change replaced, if that is not newer. Otherwise it did not exist.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::Position;
use super::records::{HistoryKeys, unescape};
use crate::codec::DecodeError;
use crate::knobs::Knob;
use crate::limits::{SCAN_PAGE_BYTES_MAX, SCAN_PAGE_READ_BYTES_MAX};
use crate::machine::keys::{DataPrefix, StoreRange};
use crate::machine::record::{StoredRecord, ValueHeader, damaged};
use crate::mutation::{Mutation, is_on};
use crate::name::KeyRange;
use crate::store::{Read, StoreError};
use crate::types::Version;

/// The effort of reading a record, and of a seek, as the number of bytes that take as long.
const RECORD_COST: usize = 256;
const SEEK_COST: usize = 16 * RECORD_COST;

/// A state of a bucket, with or without history.
#[derive(Clone, Copy)]
pub(in crate::machine) struct State<'a> {
    pub(super) reader: &'a dyn Read,
    pub(super) data: DataPrefix,
    /// None if the state is the current one.
    pub(super) history: Option<HistoryKeys>,
    pub(super) version: Version,
    /// Keys that expire up to this time do not exist.
    pub(super) hidden_ms: u64,
}

/// How to read a range.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::machine) struct Order {
    pub reverse: bool,
    pub keys_only: bool,
}

/// The first keys of a range. It can be empty although the range has more.
#[derive(Default)]
pub(in crate::machine) struct Span {
    pub records: Vec<(Bytes, StoredRecord)>,
    /// The part of the range that is not read yet.
    pub rest: Option<KeyRange>,
    /// The effort, in bytes. It is the same on all replicas.
    pub cost: usize,
}

/// The records that one pass over a range has found.
#[derive(Default)]
struct Pass {
    records: Vec<(Bytes, StoredRecord)>,
    bytes: usize,
    cost: usize,
    /// The first key that the pass has not examined.
    stop: Option<Bytes>,
}

impl Pass {
    fn is_full(&self, wanted: usize) -> bool {
        self.records.len() >= wanted || self.bytes >= SCAN_PAGE_BYTES_MAX || self.cost >= SCAN_PAGE_READ_BYTES_MAX
    }

    fn push(&mut self, key: Bytes, header: ValueHeader, value: &[u8], order: Order) {
        let value = if order.keys_only { Bytes::new() } else { Bytes::copy_from_slice(value) };
        self.bytes += key.len() + value.len();
        self.records.push((key, StoredRecord { header, value }));
    }
}

impl Order {
    /// Splits a range into the keys that come before `key`, and the others.
    fn split(self, range: &KeyRange, key: &[u8]) -> (KeyRange, KeyRange) {
        let bound = Some(Bytes::from([key, if self.reverse { &[0] } else { &[] }].concat()));
        let lower = KeyRange { start: range.start.clone(), end: bound.clone() };
        let upper = KeyRange { start: bound, end: range.end.clone() };
        if self.reverse { (upper, lower) } else { (lower, upper) }
    }

    /// Returns the keys of a range that come after `key`.
    fn after(self, range: &KeyRange, key: &[u8]) -> KeyRange {
        Order { reverse: !self.reverse, ..self }.split(range, key).0
    }
}

/// Like [`Read::scan_borrowed`], for a visitor that decodes.
pub(in crate::machine) fn visit_records(
    reader: &dyn Read,
    (start, end): StoreRange,
    reverse: bool,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, DecodeError>,
) -> Result<(), StoreError> {
    let mut outcome = Ok(());
    if start < end {
        reader.scan_borrowed(&start, &end, reverse, &mut |key, record| {
            visit(key, record).unwrap_or_else(|error| {
                outcome = Err(damaged(key, error));
                ControlFlow::Break(())
            })
        })?;
    }
    outcome
}

impl<'a> State<'a> {
    pub(crate) fn current(reader: &'a dyn Read, data: DataPrefix, hidden_ms: u64) -> State<'a> {
        State { reader, data, history: None, version: Version(u64::MAX), hidden_ms }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<StoredRecord>, StoreError> {
        match self.unchanged(key)? {
            Some(record) => Ok(Some(record)),
            None => self.replaced_from(key, Position::end_of(self.version)),
        }
    }

    fn has(&self, header: ValueHeader) -> bool {
        header.version <= self.version && header.lives_at(self.hidden_ms)
    }

    /// Returns a key's record if no later change has replaced it.
    pub(super) fn unchanged(&self, key: &[u8]) -> Result<Option<StoredRecord>, StoreError> {
        let store_key = self.data.key(key);
        let record = self.reader.get(&store_key)?.map(|bytes| StoredRecord::decode(&store_key, bytes)).transpose()?;
        Ok(record.filter(|record| self.has(record.header)))
    }

    /// Returns a key's record if a change at or after `position` has replaced it.
    pub(super) fn replaced_from(&self, key: &[u8], position: Position) -> Result<Option<StoredRecord>, StoreError> {
        let Some(keys) = self.history else { return Ok(None) };
        let range = (keys.replaced_from(key, position), keys.replaced_from(key, Position::end_of(Version(u64::MAX))));
        let mut found = None;
        visit_records(self.reader, range, false, |_, record| {
            let (header, value) = ValueHeader::decode(record)?;
            let existed = self.has(header) || is_on(Mutation::PastHasLaterKeys);
            found = existed.then(|| StoredRecord { header, value: Bytes::copy_from_slice(value) });
            Ok(ControlFlow::Break(()))
        })?;
        Ok(found)
    }

    /// Like [`State::span`], but looks a single key up, which an engine can do in its caches.
    pub(crate) fn span_or_key(&self, range: &KeyRange, order: Order, wanted: usize) -> Result<Span, StoreError> {
        let Some(key) = range.only_key() else { return self.span(range, order, wanted) };
        let mut span = Span { cost: SEEK_COST, ..Span::default() };
        if let Some(StoredRecord { header, value }) = self.get(key)? {
            span.cost += RECORD_COST + key.len() + value.len();
            let value = if order.keys_only { Bytes::new() } else { value };
            span.records = vec![(key.clone(), StoredRecord { header, value })];
        }
        Ok(span)
    }

    /// Reads at most `wanted` keys of a range, within the limits of a page.
    pub(crate) fn span(&self, range: &KeyRange, order: Order, wanted: usize) -> Result<Span, StoreError> {
        let wanted = wanted.min(Knob::PastPageKeys.or(usize::MAX));
        let Pass { mut records, mut cost, mut stop, .. } = self.unchanged_in(range, order, wanted)?;
        let examined = |stop: &Option<Bytes>| stop.as_ref().map_or(range.clone(), |stop| order.split(range, stop).0);
        if let Some(keys) = self.history {
            let replaced = self.replaced_in(keys, examined(&stop), order, wanted)?;
            (cost, stop) = (cost + replaced.cost, replaced.stop.or(stop));
            let examined = examined(&stop);
            records.retain(|(key, _)| examined.contains(key));
            records.extend(replaced.records);
            records.sort_by(|(one, _), (other, _)| if order.reverse { other.cmp(one) } else { one.cmp(other) });
        }
        let mut bytes = 0;
        let fitting = records.iter().take(wanted).take_while(|(key, record)| {
            bytes += key.len() + record.value.len();
            bytes <= SCAN_PAGE_BYTES_MAX
        });
        let count = fitting.count().max(1);
        let stop = records.get(count).map(|(key, _)| key.clone()).or(stop);
        records.truncate(count);
        Ok(Span { records, rest: stop.map(|stop| order.split(range, &stop).1), cost })
    }

    fn unchanged_in(&self, range: &KeyRange, order: Order, wanted: usize) -> Result<Pass, StoreError> {
        let mut pass = Pass { cost: SEEK_COST, ..Pass::default() };
        visit_records(self.reader, self.data.range(range), order.reverse, |store_key, record| {
            let (key, (header, value)) = (&store_key[self.data.len()..], ValueHeader::decode(record)?);
            if pass.is_full(wanted) {
                pass.stop = Some(Bytes::copy_from_slice(key));
                return Ok(ControlFlow::Break(()));
            }
            pass.cost += RECORD_COST + key.len() + value.len();
            if self.has(header) {
                pass.push(Bytes::copy_from_slice(key), header, value, order);
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(pass)
    }

    fn replaced_in(
        &self,
        keys: HistoryKeys,
        mut range: KeyRange,
        order: Order,
        wanted: usize,
    ) -> Result<Pass, StoreError> {
        let mut pass = Pass::default();
        while let Some(key) = self.walk_replaced(keys, &range, order, wanted, &mut pass)? {
            pass.cost += 2 * SEEK_COST;
            range = order.after(&range, &key);
            if pass.records.last().is_none_or(|(last, _)| *last != key)
                && let Some(record) = self.replaced_from(&key, Position::end_of(self.version))?
            {
                pass.push(key, record.header, &record.value, order);
            }
        }
        Ok(pass)
    }

    /// Reads `h` records until the pass is full. Stops early at a key that has so many that a seek
    /// is faster, and returns that key.
    fn walk_replaced(
        &self,
        keys: HistoryKeys,
        range: &KeyRange,
        order: Order,
        wanted: usize,
        pass: &mut Pass,
    ) -> Result<Option<Bytes>, StoreError> {
        let (mut escaped, mut cost_before_key, mut busy_key) = (Vec::new(), 0, None);
        visit_records(self.reader, keys.replaced_in(range), order.reverse, |store_key, record| {
            let (replaced, (header, value)) = (keys.parse_replaced(store_key)?, ValueHeader::decode(record)?);
            if replaced.escaped != escaped {
                if pass.is_full(wanted) {
                    pass.stop = Some(unescape(replaced.escaped));
                    return Ok(ControlFlow::Break(()));
                }
                replaced.escaped.clone_into(&mut escaped);
                cost_before_key = pass.cost;
            } else if pass.cost - cost_before_key > 2 * SEEK_COST {
                busy_key = Some(unescape(&escaped));
                return Ok(ControlFlow::Break(()));
            }
            pass.cost += RECORD_COST + escaped.len() + value.len();
            if replaced.position.version > self.version && self.has(header) {
                pass.push(unescape(&escaped), header, value, order);
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(busy_key)
    }
}
