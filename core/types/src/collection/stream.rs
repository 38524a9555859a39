//! Streams, with their groups of consumers.
//!
//! ```text
//! table  key                    value
//! 0      id                     the fields and values of an entry, as a list
//! 1      0                      State
//! 1      1 | name               Group
//! 1      2 | group | name       Consumer
//! 2      group | id             Delivery
//! 3      group | consumer | id  nothing
//! ```
//! An id is big-endian. All else but a `name` is as `codec` describes.

use std::fmt;
use std::ops::{Range, RangeInclusive};

use bytes::{BufMut, Bytes};

use super::{Cell, Collection, ELEMENTS, Pages, Result};
use crate::codec::{Codec, codec};
use crate::codec::{Cursor, DecodeError};
use crate::error::Error;
use crate::limits::STREAM_FIELDS_MAX;
use crate::name::after_prefix;

pub(super) const RECORDS: usize = 1;
pub(super) const PENDING: usize = 2;
const PENDING_BY_CONSUMER: usize = 3;

pub(super) const STATE: u8 = 0;
pub(super) const GROUP: u8 = 1;
const CONSUMER: u8 = 2;

/// The id of an entry: milliseconds in the upper half, and a sequence number in the lower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id(pub u128);

/// An id, with fields and values in turns.
pub type Entry = (Id, Vec<Bytes>);

/// The ids and the count that a stream keeps when its entries are deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// The highest id so far.
    pub last_id: Id,
    /// The number of entries that were ever added.
    pub added: u64,
    /// The highest id that was deleted, and not trimmed.
    pub deleted_id: Id,
}

/// The position of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// The last entry that was delivered.
    pub last_id: Id,
    /// The number of entries up to that one, or -1 if it is not known.
    pub read: i64,
}

/// The activity of a consumer, in Unix time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Consumer {
    /// When it last asked for entries.
    pub seen_ms: i64,
    /// When it last got one, or -1.
    pub active_ms: i64,
}

/// An entry that was delivered, and not acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delivery {
    /// The consumer that received the entry.
    pub consumer: Bytes,
    /// The Unix time of the delivery.
    pub time_ms: i64,
    /// How often it was delivered.
    pub count: i64,
}

codec! { struct State { last_id, added, deleted_id } }
codec! { struct Group { last_id, read } }
codec! { struct Consumer { seen_ms, active_ms } }
codec! { struct Delivery { consumer, time_ms, count } }

impl Id {
    /// All ids.
    pub const ALL: RangeInclusive<Id> = Id(0)..=Id(u128::MAX);

    /// Creates an id.
    pub fn new(ms: u64, sequence: u64) -> Id {
        Id(u128::from(ms) << 64 | u128::from(sequence))
    }

    /// Returns its milliseconds.
    pub fn ms(self) -> u64 {
        (self.0 >> 64) as u64
    }

    /// Parses `MS-SEQUENCE`, or `MS` with this `sequence`.
    pub fn parse(text: &[u8], sequence: u64) -> Option<Id> {
        let text = str::from_utf8(text).ok()?;
        Some(match text.split_once('-') {
            Some((ms, sequence)) => Id::new(ms.parse().ok()?, sequence.parse().ok()?),
            None => Id::new(text.parse().ok()?, sequence),
        })
    }

    pub(super) fn at_end_of(key: &[u8]) -> Id {
        Id(key.last_chunk().copied().map_or(0, u128::from_be_bytes))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms(), self.0 as u64)
    }
}

impl Codec for Id {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u128(self.0);
    }

    fn take(input: &mut Cursor, _: usize) -> std::result::Result<Id, DecodeError> {
        input.take(size_of::<Id>()).map(|bytes| Id::at_end_of(&bytes))
    }

    fn encoded_len(&self) -> usize {
        size_of::<Id>()
    }
}

/// Only a faulty leader can have written a value that is unreadable, and it must stop no replica.
pub(super) fn decoded<T: Codec + Default>(bytes: Bytes) -> T {
    T::from_bytes(bytes).unwrap_or_default()
}

fn key(start: &[u8], names: &[&Bytes], end: &[u8]) -> Bytes {
    let mut key = start.to_vec();
    names.iter().for_each(|name| name.put(&mut key));
    key.put_slice(end);
    key.into()
}

fn id_key(names: &[&Bytes], id: Id) -> Bytes {
    key(&[], names, &id.0.to_be_bytes())
}

impl<P: Pages> Collection<P> {
    /// Returns the state of a stream.
    pub fn state(&self) -> Result<State> {
        Ok(self.get_in(RECORDS, &[STATE])?.map(decoded).unwrap_or_default())
    }

    /// Sets the state of a stream.
    pub fn set_state(&mut self, state: State) -> Result<()> {
        self.set_in(RECORDS, Bytes::from_static(&[STATE]), state.to_bytes()).map(drop)
    }

    /// Adds an entry.
    pub fn add_entry(&mut self, (id, fields): Entry) -> Result<()> {
        if fields.len() > 2 * STREAM_FIELDS_MAX {
            return Err(Error::invalid(format!("an entry of a stream may have {STREAM_FIELDS_MAX} fields")).into());
        }
        let (is_new, state) = (self.set(id_key(&[], id), fields.to_bytes())?, self.state()?);
        self.set_state(State {
            last_id: state.last_id.max(id),
            added: state.added.saturating_add(is_new.into()),
            ..state
        })
    }

    /// Returns the fields of an entry.
    pub fn entry(&self, id: Id) -> Result<Option<Vec<Bytes>>> {
        Ok(self.get(&id.0.to_be_bytes())?.map(decoded))
    }

    /// Returns the ranks of the entries with these ids.
    pub fn ranks_of_ids(&self, ids: RangeInclusive<Id>) -> Result<Range<u64>> {
        self.ranks_between(ELEMENTS, &[], ids)
    }

    /// Returns entries.
    pub fn entries(&self, ranks: Range<u64>) -> Result<Vec<Entry>> {
        Ok(self.cells(ranks)?.into_iter().map(|Cell { key, value }| (Id::at_end_of(&key), decoded(value))).collect())
    }

    /// Returns a group.
    pub fn group(&self, name: &[u8]) -> Result<Option<Group>> {
        Ok(self.get_in(RECORDS, &key(&[GROUP], &[], name))?.map(decoded))
    }

    /// Returns all groups, by name.
    pub fn groups(&self) -> Result<Vec<(Bytes, Group)>> {
        Ok(self.records(&[GROUP])?.map(|(name, value)| (name, decoded(value))).collect())
    }

    /// Adds or moves a group.
    pub fn set_group(&mut self, name: &[u8], group: Group) -> Result<()> {
        self.set_in(RECORDS, key(&[GROUP], &[], name), group.to_bytes()).map(drop)
    }

    /// Removes a group with its consumers and deliveries. Returns whether it existed.
    pub fn remove_group(&mut self, name: &Bytes) -> Result<bool> {
        for (table, start) in [(RECORDS, &[CONSUMER][..]), (PENDING, &[]), (PENDING_BY_CONSUMER, &[])] {
            self.remove_ranks_from(table, self.ranks_with_prefix(table, &key(start, &[name], &[]))?)?;
        }
        Ok(self.remove_from(RECORDS, &key(&[GROUP], &[], name))?.is_some())
    }

    /// Returns a consumer.
    pub fn consumer(&self, group: &Bytes, name: &[u8]) -> Result<Option<Consumer>> {
        Ok(self.get_in(RECORDS, &key(&[CONSUMER], &[group], name))?.map(decoded))
    }

    /// Returns the consumers of a group, by name.
    pub fn consumers(&self, group: &Bytes) -> Result<Vec<(Bytes, Consumer)>> {
        Ok(self.records(&key(&[CONSUMER], &[group], &[]))?.map(|(name, value)| (name, decoded(value))).collect())
    }

    /// Adds or changes a consumer.
    pub fn set_consumer(&mut self, group: &Bytes, name: &[u8], consumer: Consumer) -> Result<()> {
        self.set_in(RECORDS, key(&[CONSUMER], &[group], name), consumer.to_bytes()).map(drop)
    }

    /// Removes a consumer with its deliveries. Returns their number.
    pub fn remove_consumer(&mut self, group: &Bytes, name: &Bytes) -> Result<u64> {
        let ranks = self.ranks_of_deliveries(group, Some(name), Id::ALL)?;
        for Cell { key, .. } in self.cells_of(PENDING_BY_CONSUMER, ranks.clone())? {
            self.remove_from(PENDING, &id_key(&[group], Id::at_end_of(&key)))?;
        }
        self.remove_from(RECORDS, &key(&[CONSUMER], &[group], name))?;
        self.remove_ranks_from(PENDING_BY_CONSUMER, ranks.clone()).map(|()| ranks.end - ranks.start)
    }

    /// Returns the delivery of an entry.
    pub fn delivery(&self, group: &Bytes, id: Id) -> Result<Option<Delivery>> {
        Ok(self.get_in(PENDING, &id_key(&[group], id))?.map(decoded))
    }

    /// Finds the deliveries of a group or of one of its consumers, for [`Collection::deliveries`].
    pub fn ranks_of_deliveries(
        &self,
        group: &Bytes,
        consumer: Option<&Bytes>,
        ids: RangeInclusive<Id>,
    ) -> Result<Range<u64>> {
        match consumer {
            Some(consumer) => self.ranks_between(PENDING_BY_CONSUMER, &[group, consumer], ids),
            None => self.ranks_between(PENDING, &[group], ids),
        }
    }

    /// Returns deliveries, by id.
    pub fn deliveries(
        &self,
        group: &Bytes,
        consumer: Option<&Bytes>,
        ranks: Range<u64>,
    ) -> Result<Vec<(Id, Delivery)>> {
        let delivery = |Cell { key, value }| {
            let id = Id::at_end_of(&key);
            Ok((id, if consumer.is_some() { self.delivery(group, id)?.unwrap_or_default() } else { decoded(value) }))
        };
        self.cells_of(consumer.map_or(PENDING, |_| PENDING_BY_CONSUMER), ranks)?.into_iter().map(delivery).collect()
    }

    /// Adds or replaces the delivery of an entry.
    pub fn deliver(&mut self, group: &Bytes, id: Id, delivery: &Delivery) -> Result<()> {
        self.acknowledge(group, id)?;
        self.set_in(PENDING, id_key(&[group], id), delivery.to_bytes())?;
        self.set_in(PENDING_BY_CONSUMER, id_key(&[group, &delivery.consumer], id), Bytes::new()).map(drop)
    }

    /// Removes the delivery of an entry. Returns whether it existed.
    pub fn acknowledge(&mut self, group: &Bytes, id: Id) -> Result<bool> {
        let Some(Delivery { consumer, .. }) = self.remove_from(PENDING, &id_key(&[group], id))?.map(decoded) else {
            return Ok(false);
        };
        self.remove_from(PENDING_BY_CONSUMER, &id_key(&[group, &consumer], id)).map(|_| true)
    }

    pub(super) fn ranks_of_groups(&self) -> Result<Range<u64>> {
        self.ranks_with_prefix(RECORDS, &[GROUP])
    }

    pub(super) fn ranks_of_consumers(&self, group: &Bytes) -> Result<Range<u64>> {
        self.ranks_with_prefix(RECORDS, &key(&[CONSUMER], &[group], &[]))
    }

    fn ranks_between(&self, table: usize, names: &[&Bytes], ids: RangeInclusive<Id>) -> Result<Range<u64>> {
        let start = self.rank_in(table, &id_key(names, *ids.start()))?;
        Ok(start..self.rank_in(table, &key(&id_key(names, *ids.end()), &[], &[0]))?.max(start))
    }

    fn ranks_with_prefix(&self, table: usize, prefix: &[u8]) -> Result<Range<u64>> {
        Ok(self.rank_in(table, prefix)?
            ..self.rank_in(table, &after_prefix(prefix).expect("a tag or a length has a low byte"))?)
    }

    /// Returns the rests of the keys with this prefix, and their values.
    fn records(&self, prefix: &[u8]) -> Result<impl Iterator<Item = (Bytes, Bytes)>> {
        let cells = self.cells_of(RECORDS, self.ranks_with_prefix(RECORDS, prefix)?)?;
        Ok(cells.into_iter().map(|Cell { key, value }| (key.slice(prefix.len().min(key.len())..), value)))
    }
}
