//! Reads the keys of a bucket as they were at one version.
//!
//! A key then had its current record, if that is not newer. Otherwise it had the first record that
//! a later change replaced, if that is not newer. Otherwise it did not exist.
//!
//! If that record is filed by version, a chain leads to it: from the next one that is filed under the key,
//! or from the current one, back through the versions of the puts.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::{Buf, Bytes, BytesMut};
use drey_types::Version;
use drey_types::codec::DecodeError;
use drey_types::knobs::Knob;
use drey_types::limits::{SCAN_PAGE_BYTES_MAX, SCAN_PAGE_READ_BYTES_MAX};
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::KeyRange;
use drey_types::store::{Detail, Read, StoreError};

use super::Position;
use super::records::{HistoryKeys, unescape};
use crate::keys::{DataPrefix, StoreRange};
use crate::outlines::{KeyOutline, visit_keys};
use crate::record::{StoredRecord, ValueHeader, damaged};

/// The effort of reading a record, and of a seek, as the number of bytes that take as long.
const RECORD_COST: usize = 256;
const SEEK_COST: usize = 16 * RECORD_COST;

/// Small records share blocks of memory, because allocating and freeing each one costs more than reading it.
const BLOCK_BYTES_MAX: usize = 8 << 10;

/// One in so many puts of a key files the replaced value under that key, which ends a chain.
const INDEXED_PUTS: usize = 8;
/// A chain has no larger value, because a reader passes through its values.
const CHAINED_BYTES_MAX: usize = 64 << 10;
/// The average effort of following a chain.
const CHAIN_COST: usize = 2 * SEEK_COST;

/// Returns where the put of a version files the record that it replaces.
pub(super) fn is_filed_by_version(old: &StoredRecord, version: Version) -> bool {
    let ValueHeader { version: written, lineage, .. } = old.header;
    (lineage.created..version).contains(&written)
        && old.value.len() <= CHAINED_BYTES_MAX
        && !lineage.puts.is_multiple_of(Knob::IndexedPuts.or(INDEXED_PUTS) as u64)
        && lineage.puts < u64::MAX
}

/// A state of a bucket, with or without history.
#[derive(Clone, Copy)]
pub struct State<'a> {
    pub(super) reader: &'a dyn Read,
    pub(super) data: DataPrefix,
    /// None if the state is the current one.
    pub(super) history: Option<HistoryKeys>,
    pub(super) version: Version,
    /// Keys that expire up to this time do not exist.
    pub(super) hidden_ms: u64,
    /// False for entries before format 17. They meet no chain, and their effort must be that of older programs.
    pub(super) has_chains: bool,
}

/// How to read a range.
#[derive(Clone, Copy, Debug, Default)]
pub struct Order {
    pub reverse: bool,
    pub keys_only: bool,
}

/// The first keys of a range. It can be empty although the range has more.
#[derive(Default)]
pub struct Span {
    pub records: Vec<(Bytes, StoredRecord)>,
    /// The part of the range that is not read yet.
    pub rest: Option<KeyRange>,
    /// The effort, in bytes. It is the same on all replicas.
    pub cost: usize,
}

/// A record that was read with some [`Detail`].
struct Loaded {
    header: ValueHeader,
    /// The length of the whole value. The effort counts it, because that must not depend on the engine.
    value_bytes: usize,
    /// The value, or only its beginning.
    value: Bytes,
}

impl Loaded {
    fn into_record(self) -> StoredRecord {
        debug_assert_eq!(self.value.len(), self.value_bytes, "the whole value was read");
        StoredRecord { header: self.header, value: self.value }
    }
}

/// The records that one pass over a range has found.
#[derive(Default)]
struct Pass {
    records: Vec<(Bytes, StoredRecord)>,
    /// The keys whose chains may lead to the state, each with the lowest version that is too new.
    chains: BTreeMap<Bytes, Version>,
    /// The rest of the block that the last record is in.
    block: BytesMut,
    bytes: usize,
    cost: usize,
    /// The first key that the pass has not examined.
    stop: Option<Bytes>,
}

impl Pass {
    fn is_full(&self, wanted: usize) -> bool {
        self.records.len() + self.chains.len() >= wanted
            || self.bytes >= SCAN_PAGE_BYTES_MAX
            || self.cost >= SCAN_PAGE_READ_BYTES_MAX
    }

    fn push_chain(&mut self, key: Bytes, version: Version) {
        let lowest = self.chains.entry(key).or_insert_with(|| {
            self.cost += CHAIN_COST;
            version
        });
        *lowest = version.min(*lowest);
    }

    fn push(&mut self, key: &[u8], header: ValueHeader, value: &[u8], order: Order) {
        let value = if order.keys_only { &[] } else { value };
        if self.block.capacity() < key.len() + value.len() {
            // Blocks grow with the pass, so that little of them is unused.
            self.block = BytesMut::with_capacity((key.len() + value.len()).max(self.bytes.min(BLOCK_BYTES_MAX)));
        }
        let [key, value] = [key, value].map(|bytes| {
            self.block.extend_from_slice(bytes);
            self.block.split().freeze()
        });
        self.bytes += key.len() + value.len();
        self.records.push((key, StoredRecord { header, value }));
    }
}

impl Order {
    fn detail(self) -> Detail {
        Detail::values_if(!self.keys_only)
    }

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
pub fn visit_records(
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
    pub fn current(reader: &'a dyn Read, data: DataPrefix, hidden_ms: u64) -> State<'a> {
        State { reader, data, history: None, version: Version(u64::MAX), hidden_ms, has_chains: false }
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<StoredRecord>, StoreError> {
        Ok(self.find(key, Detail::Values)?.map(Loaded::into_record))
    }

    /// Returns a key's record, and the length of its value. With [`Detail::Outlines`], the value may be cut short.
    pub(crate) fn get_in(&self, key: &[u8], detail: Detail) -> Result<Option<(StoredRecord, usize)>, StoreError> {
        let found = self.find(key, detail)?;
        Ok(found.map(|Loaded { header, value_bytes, value }| (StoredRecord { header, value }, value_bytes)))
    }

    fn find(&self, key: &[u8], detail: Detail) -> Result<Option<Loaded>, StoreError> {
        match self.find_unchanged_or_chained(key, detail)? {
            Some(record) => Ok(Some(record)),
            None => self.find_replaced_from(key, Position::end_of(self.version), detail),
        }
    }

    fn load(&self, store_key: &[u8], detail: Detail) -> Result<Option<Loaded>, StoreError> {
        let Some(mut record) = detail.get(self.reader, store_key)? else { return Ok(None) };
        let (outline, loaded) = KeyOutline::decode(record.borrowed()).map_err(|error| damaged(store_key, error))?;
        record.start.advance(record.start.len() - loaded.len());
        Ok(Some(Loaded { header: outline.header, value_bytes: outline.value_bytes, value: record.start }))
    }

    /// Returns whether a record is too new, but may be the head of a chain that leads to the state.
    fn is_later(&self, header: ValueHeader) -> bool {
        self.has_chains && self.history.is_some() && (header.lineage.created..header.version).contains(&self.version)
    }

    /// Returns a key's record if the chain of a later one leads to it.
    fn replaced_before(&self, key: &[u8], later: ValueHeader, detail: Detail) -> Result<Option<Loaded>, StoreError> {
        if self.is_later(later) { self.follow_chain(key, later.version, detail) } else { Ok(None) }
    }

    /// Goes back from the put of a version. A chain ends at a put that has filed its value under the key.
    fn follow_chain(&self, key: &[u8], mut version: Version, detail: Detail) -> Result<Option<Loaded>, StoreError> {
        let Some(keys) = self.history else { return Ok(None) };
        // A longer chain has passed a second put of one version, whose record under the key is nearer.
        for _ in 0..INDEXED_PUTS {
            let Some(record) = self.load(&keys.replaced_at(version, key), detail)? else { return Ok(None) };
            if !(self.version.next()..version).contains(&record.header.version) {
                return Ok(self.has(record.header).then_some(record));
            }
            version = record.header.version;
        }
        Ok(None)
    }

    fn has(&self, header: ValueHeader) -> bool {
        header.version <= self.version && header.lives_at(self.hidden_ms)
    }

    /// Returns a key's record if no later change has replaced it.
    pub(super) fn unchanged(&self, key: &[u8]) -> Result<Option<StoredRecord>, StoreError> {
        let record = self.load(&self.data.key(key), Detail::Values)?;
        Ok(record.filter(|record| self.has(record.header)).map(Loaded::into_record))
    }

    /// Returns a key's record if it is the current one, or in the chain of that.
    pub(super) fn unchanged_or_chained(&self, key: &[u8]) -> Result<Option<StoredRecord>, StoreError> {
        Ok(self.find_unchanged_or_chained(key, Detail::Values)?.map(Loaded::into_record))
    }

    fn find_unchanged_or_chained(&self, key: &[u8], detail: Detail) -> Result<Option<Loaded>, StoreError> {
        match self.load(&self.data.key(key), detail)? {
            Some(current) if !self.has(current.header) => self.replaced_before(key, current.header, detail),
            current => Ok(current),
        }
    }

    /// Returns a key's record if it is the first under that key from `position` on, or in the chain of that.
    pub(super) fn replaced_from(&self, key: &[u8], position: Position) -> Result<Option<StoredRecord>, StoreError> {
        Ok(self.find_replaced_from(key, position, Detail::Values)?.map(Loaded::into_record))
    }

    fn find_replaced_from(&self, key: &[u8], position: Position, detail: Detail) -> Result<Option<Loaded>, StoreError> {
        let Some(keys) = self.history else { return Ok(None) };
        let start = keys.replaced_from(key, position);
        let end = keys.replaced_from(key, Position::end_of(Version(u64::MAX)));
        let (mut found, mut first) = (None, None);
        visit_keys(
            self.reader,
            (&start, &end),
            (false, detail),
            |_, KeyOutline { header, value_bytes, .. }, value| {
                first = Some(header);
                let existed = self.has(header) || is_on(Mutation::PastHasLaterKeys);
                found = existed.then(|| Loaded { header, value_bytes, value: Bytes::copy_from_slice(value) });
                Ok(ControlFlow::Break(()))
            },
        )?;
        match (found, first) {
            (None, Some(later)) => self.replaced_before(key, later, detail),
            (found, _) => Ok(found),
        }
    }

    /// Like [`State::span`], but looks a single key up, which an engine can do in its caches.
    pub(crate) fn span_or_key(&self, range: &KeyRange, order: Order, wanted: usize) -> Result<Span, StoreError> {
        let Some(key) = range.only_key() else { return self.span(range, order, wanted) };
        let mut span = Span { cost: SEEK_COST, ..Span::default() };
        if let Some(Loaded { header, value_bytes, value }) = self.find(key, order.detail())? {
            span.cost += RECORD_COST + key.len() + value_bytes;
            let value = if order.keys_only { Bytes::new() } else { value };
            span.records = vec![(key.clone(), StoredRecord { header, value })];
        }
        Ok(span)
    }

    /// Reads at most `wanted` keys of a range, within the limits of a page.
    pub fn span(&self, range: &KeyRange, order: Order, wanted: usize) -> Result<Span, StoreError> {
        let wanted = wanted.min(Knob::PastPageKeys.or(usize::MAX));
        let Pass { mut records, mut chains, mut cost, mut stop, .. } = self.unchanged_in(range, order, wanted)?;
        let examined = |stop: &Option<Bytes>| stop.as_ref().map_or(range.clone(), |stop| order.split(range, stop).0);
        if let Some(keys) = self.history {
            let replaced = self.replaced_in(keys, examined(&stop), order, wanted)?;
            (cost, stop) = (cost + replaced.cost, replaced.stop.or(stop));
            // A record under the key is older than the current one.
            chains.extend(replaced.chains);
            replaced.records.iter().for_each(|(key, _)| _ = chains.remove(key));
            records.extend(replaced.records);
            let mut chained = Pass::default();
            let in_range = examined(&stop);
            chains.retain(|key, _| in_range.contains(key));
            while let Some((key, version)) = if order.reverse { chains.pop_last() } else { chains.pop_first() } {
                if chained.is_full(wanted) {
                    stop = Some(key);
                    break;
                }
                if let Some(record) = self.follow_chain(&key, version, order.detail())? {
                    chained.cost += record.value_bytes;
                    chained.push(&key, record.header, &record.value, order);
                }
            }
            cost += chained.cost;
            records.extend(chained.records);
            let examined = examined(&stop);
            records.retain(|(key, _)| examined.contains(key));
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
        let (start, end) = self.data.range(range);
        visit_keys(self.reader, (&start, &end), (order.reverse, order.detail()), |store_key, outline, value| {
            let KeyOutline { header, value_bytes, .. } = outline;
            let key = &store_key[self.data.len()..];
            if pass.is_full(wanted) {
                pass.stop = Some(Bytes::copy_from_slice(key));
                return Ok(ControlFlow::Break(()));
            }
            pass.cost += RECORD_COST + key.len() + value_bytes;
            if self.has(header) {
                pass.push(key, header, value, order);
            } else if self.is_later(header) {
                pass.push_chain(Bytes::copy_from_slice(key), header.version);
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
                && let Some(record) = self.find_replaced_from(&key, Position::end_of(self.version), order.detail())?
            {
                pass.push(&key, record.header, &record.value, order);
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
        let (start, end) = keys.replaced_in(range);
        visit_keys(self.reader, (&start, &end), (order.reverse, order.detail()), |store_key, outline, value| {
            let KeyOutline { header, value_bytes, .. } = outline;
            let replaced = keys.parse_replaced(store_key)?;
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
            pass.cost += RECORD_COST + escaped.len() + value_bytes;
            if replaced.position.version > self.version && self.has(header) {
                pass.push(&unescape(&escaped), header, value, order);
            } else if self.is_later(header) {
                pass.push_chain(unescape(&escaped), header.version);
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(busy_key)
    }
}
