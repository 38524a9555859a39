//! What the tables of each type of collection hold. The edits in the log name these tables and their rows.
//!
//! | type | elements | table 1 | table 2 | table 3 |
//! | --- | --- | --- | --- | --- |
//! | list | the values, without keys | | | |
//! | set | the members | | | |
//! | hash | the values by field | the deadlines by field | each deadline with its field | |
//! | sorted set | each score with its member | the scores by member | | |
//! | bitmap | chunks by offset | | | |
//! | stream | the entries by id | its state, groups and consumers | deliveries by group | deliveries by consumer |

use bytes::Bytes;
use drey_types::codec::Codec;
use drey_types::collection::stream::{Consumer, Delivery, Group, Id, State};
use drey_types::collection::{Kind, Summary};
use drey_types::limits::{BITMAP_BYTES_MAX, TTL_MS_MAX};
use imbl::Vector;

use crate::inspection::collections::{CHUNK_BYTES, TableEdit, row_bytes};
use crate::refusal::{Why, require};
use crate::state::Collection;

const ELEMENTS: usize = 0;
const DEADLINES: usize = 1;
const SCHEDULE: usize = 2;
const SCORES: usize = 1;
const RECORDS: usize = 1;
const DELIVERIES_BY_GROUP: usize = 2;
const DELIVERIES_BY_CONSUMER: usize = 3;

// The first byte of a key among the records of a stream.
const STATE: &[u8] = &[0];
const GROUP: &[u8] = &[1];
const CONSUMER: &[u8] = &[2];

fn join(parts: &[&[u8]]) -> Bytes {
    parts.concat().into()
}

/// Returns bytes that sort like the scores.
fn sortable(score: f64) -> [u8; 8] {
    let bits = (score + 0.0).to_bits();
    if score < 0.0 { !bits } else { bits | 1 << 63 }.to_be_bytes()
}

fn number<T: std::str::FromStr>(text: &[u8]) -> Result<T, Why> {
    String::from_utf8_lossy(text).parse().map_err(|_| Why::WrongType)
}

fn id(text: &[u8]) -> Result<Id, Why> {
    Id::parse(text, 0).ok_or(Why::WrongType)
}

impl Collection {
    pub(crate) fn new(kind: Kind) -> Collection {
        Collection { kind, tables: Default::default() }
    }

    pub(crate) fn len(&self) -> u64 {
        self.tables[ELEMENTS].len() as u64
    }

    /// Only a stream exists without elements.
    pub(super) fn exists(&self) -> bool {
        self.kind == Kind::Stream || self.len() > 0
    }

    /// Returns whether the tables that list the same things in two orders have the same length.
    pub(super) fn is_consistent(&self) -> bool {
        let len = |table: usize| self.tables[table].len();
        match self.kind {
            Kind::Hash => len(DEADLINES) == len(SCHEDULE) && len(DEADLINES) <= len(ELEMENTS),
            Kind::SortedSet => len(SCORES) == len(ELEMENTS),
            Kind::Stream => len(DELIVERIES_BY_GROUP) == len(DELIVERIES_BY_CONSUMER),
            Kind::List | Kind::Set | Kind::Bitmap => true,
        }
    }

    pub(super) fn summary(&self) -> Summary {
        let rows = self.tables.iter().flatten();
        Summary::new(self.kind, self.len(), rows.map(|(key, value)| row_bytes(key, value)).sum())
    }

    pub(super) fn elements(&mut self) -> &mut Vector<(Bytes, Bytes)> {
        &mut self.tables[ELEMENTS]
    }

    fn find(&self, table: usize, key: &[u8]) -> Result<usize, usize> {
        self.tables[table].binary_search_by(|(other, _)| other[..].cmp(key))
    }

    fn get(&self, table: usize, key: &[u8]) -> Option<Bytes> {
        self.find(table, key).ok().map(|rank| self.tables[table][rank].1.clone())
    }

    /// Returns whether the key is new.
    fn set(&mut self, table: usize, key: Bytes, value: Bytes) -> bool {
        let place = self.find(table, &key);
        match place {
            Ok(rank) => self.tables[table][rank].1 = value,
            Err(rank) => self.tables[table].insert(rank, (key, value)),
        }
        place.is_err()
    }

    fn remove(&mut self, table: usize, key: &[u8]) -> Option<Bytes> {
        self.find(table, key).ok().map(|rank| self.tables[table].remove(rank).1)
    }

    pub(super) fn edit(&mut self, table: usize, edit: TableEdit) -> Result<(), Why> {
        let rows = &mut self.tables[table];
        match edit {
            TableEdit::Set(key, value) => _ = self.set(table, key, value),
            TableEdit::RemoveKey(key) => _ = self.remove(table, &key),
            TableEdit::Insert(rank, value) if rank <= rows.len() => rows.insert(rank, (Bytes::new(), value)),
            TableEdit::Replace(rank, value) if rank < rows.len() => rows[rank] = (Bytes::new(), value),
            TableEdit::Remove(ranks) if ranks.end <= rows.len() => _ = rows.slice(ranks),
            TableEdit::Insert(..) | TableEdit::Replace(..) | TableEdit::Remove(_) => return Err(Why::WrongType),
            TableEdit::Scored { score, member } => {
                self.set(ELEMENTS, join(&[&score, &member]), Bytes::new());
                self.set(SCORES, member, score);
            }
            TableEdit::Patch { key, offset, bytes } => self.patch(key, offset, &bytes),
        }
        Ok(())
    }

    fn patch(&mut self, key: Bytes, offset: usize, bytes: &[u8]) {
        let mut chunk = self.get(ELEMENTS, &key).unwrap_or_default().to_vec();
        chunk.resize(chunk.len().max(offset + bytes.len()), 0);
        chunk[offset..offset + bytes.len()].copy_from_slice(bytes);
        self.set(ELEMENTS, key, chunk.into());
    }

    /// Returns the field of a hash that expires first, with its deadline.
    pub(super) fn first_deadline(&self) -> Option<(u64, Bytes)> {
        let (key, _) = self.tables[SCHEDULE].front().filter(|(key, _)| self.kind == Kind::Hash && !key.is_empty())?;
        Some((u64::from_be_bytes(*key.first_chunk()?), key.slice(8..)))
    }

    pub(super) fn expired_fields(&self, now_ms: u64) -> u64 {
        if self.kind != Kind::Hash {
            return 0;
        }
        let has_expired = |(_, deadline): &&(Bytes, Bytes)| deadline[..] <= now_ms.to_be_bytes()[..];
        self.tables[DEADLINES].iter().filter(has_expired).count() as u64
    }

    pub(super) fn has_only_expired_fields(&self, now_ms: u64) -> bool {
        self.expired_fields(now_ms) >= self.len().max(1)
    }

    /// Returns the collection as it is at a time, with deadlines that count from then. None if nothing is left.
    pub(crate) fn seen_from(&self, now_ms: u64) -> Option<Collection> {
        let mut seen = self.clone();
        while let Some((_, field)) = seen.first_deadline().filter(|(deadline_ms, _)| *deadline_ms <= now_ms) {
            seen.remove_field(&field);
        }
        if seen.kind == Kind::Hash {
            seen.tables[SCHEDULE].clear();
            for (_, deadline) in seen.tables[DEADLINES].iter_mut() {
                *deadline = join(&[&(u64::from_be_bytes(*deadline.first_chunk()?) - now_ms).to_be_bytes()]);
            }
        }
        seen.exists().then_some(seen)
    }

    /// Takes the deadline from a field, and returns it.
    fn persist_field(&mut self, field: &[u8]) -> Option<u64> {
        let deadline = self.remove(DEADLINES, field)?;
        self.remove(SCHEDULE, &join(&[&deadline, field]));
        Some(u64::from_be_bytes(*deadline.first_chunk()?))
    }

    pub(super) fn remove_field(&mut self, field: &[u8]) {
        self.persist_field(field);
        self.remove(ELEMENTS, field);
    }

    /// Sets a field without a deadline. Returns whether it is new, or had expired by `hidden_ms`.
    pub(super) fn set_field(&mut self, field: Bytes, value: Bytes, hidden_ms: u64) -> bool {
        let had_expired = self.persist_field(&field).is_some_and(|deadline_ms| deadline_ms <= hidden_ms);
        self.set(ELEMENTS, field, value) || had_expired
    }

    /// Returns whether the member is new.
    pub(super) fn add_member(&mut self, member: Bytes) -> bool {
        self.set(ELEMENTS, member, Bytes::new())
    }

    /// Returns whether the member is new.
    pub(super) fn set_score(&mut self, member: Bytes, score: f64) -> Result<bool, Why> {
        require(!score.is_nan(), Why::WrongType)?;
        if let Some(former) = self.get(SCORES, &member) {
            self.remove(ELEMENTS, &join(&[&former, &member]));
        }
        self.set(ELEMENTS, join(&[&sortable(score), &member]), Bytes::new());
        Ok(self.set(SCORES, member, join(&[&sortable(score)])))
    }

    /// Adds the element at a position of an export. A repeated element changes nothing.
    pub(super) fn load(&mut self, position: u64, element: &[Bytes], now_ms: u64) -> Result<(), Why> {
        match (self.kind, element) {
            (Kind::List, [_]) if position < self.len() => {}
            (Kind::List, [value]) if position == self.len() => self.elements().push_back((Bytes::new(), value.clone())),
            (Kind::Set, [member]) => _ = self.add_member(member.clone()),
            (Kind::Hash, [field, value]) => _ = self.set_field(field.clone(), value.clone(), 0),
            (Kind::Hash, [field, value, ttl_ms]) => {
                require((1..=TTL_MS_MAX).contains(&number(ttl_ms)?), Why::WrongType)?;
                let deadline = (now_ms + number::<u64>(ttl_ms)?).to_be_bytes();
                self.set_field(field.clone(), value.clone(), 0);
                self.set(DEADLINES, field.clone(), join(&[&deadline]));
                self.set(SCHEDULE, join(&[&deadline, field]), Bytes::new());
            }
            (Kind::SortedSet, [member, score]) => _ = self.set_score(member.clone(), number(score)?)?,
            (Kind::Bitmap, [offset, bytes]) => {
                require(number::<usize>(offset)?.saturating_add(bytes.len()) <= BITMAP_BYTES_MAX, Why::TooLarge)?;
                self.write_bits(number(offset)?, bytes);
            }
            (Kind::Stream, [first, rest @ ..]) => self.load_into_stream(first, rest)?,
            _ => return Err(Why::WrongType),
        }
        Ok(())
    }

    /// A chunk of zeros is left out, unless it is the last one.
    fn write_bits(&mut self, mut offset: usize, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let start = offset % CHUNK_BYTES;
            let (piece, rest) = bytes.split_at(bytes.len().min(CHUNK_BYTES - start));
            let key = join(&[&((offset - start) as u32).to_be_bytes()]);
            if rest.is_empty() || piece.iter().any(|byte| *byte != 0) || self.get(ELEMENTS, &key).is_some() {
                self.patch(key, start, piece);
            }
            offset += piece.len();
            bytes = rest;
        }
    }

    fn load_into_stream(&mut self, first: &[u8], rest: &[Bytes]) -> Result<(), Why> {
        let mut state = self.get(RECORDS, STATE).and_then(|bytes| State::from_bytes(bytes).ok()).unwrap_or_default();
        let has_group = |stream: &Collection, group: &[u8]| stream.get(RECORDS, &join(&[GROUP, group])).is_some();
        let consumer_key = |group: &Bytes, name: &[u8]| join(&[CONSUMER, &group.to_bytes(), name]);
        match (first, rest) {
            (b"state", [last_id, added, deleted_id]) => {
                state.last_id = state.last_id.max(id(last_id)?);
                state.added = self.len().max(number(added)?);
                state.deleted_id = id(deleted_id)?;
                self.set(RECORDS, STATE.into(), state.to_bytes());
            }
            (b"group", [name, last_id, read]) => {
                self.set(
                    RECORDS,
                    join(&[GROUP, name]),
                    Group { last_id: id(last_id)?, read: number(read)? }.to_bytes(),
                );
            }
            (b"consumer", [group, name, seen, active]) if has_group(self, group) => {
                let consumer = Consumer { seen_ms: number(seen)?, active_ms: number(active)? };
                self.set(RECORDS, consumer_key(group, name), consumer.to_bytes());
            }
            (b"pending", [group, entry, consumer, time, count]) if has_group(self, group) => {
                let delivery = Delivery { consumer: consumer.clone(), time_ms: number(time)?, count: number(count)? };
                if self.get(RECORDS, &consumer_key(group, consumer)).is_none() {
                    let new = Consumer { seen_ms: delivery.time_ms, active_ms: delivery.time_ms };
                    self.set(RECORDS, consumer_key(group, consumer), new.to_bytes());
                }
                let entry = id(entry)?.0.to_be_bytes();
                let by_group = join(&[&group.to_bytes(), &entry]);
                let by_consumer = |consumer: &Bytes| join(&[&group.to_bytes(), &consumer.to_bytes(), &entry]);
                if let Some(Ok(former)) = self.get(DELIVERIES_BY_GROUP, &by_group).map(Delivery::from_bytes) {
                    self.remove(DELIVERIES_BY_CONSUMER, &by_consumer(&former.consumer));
                }
                self.set(DELIVERIES_BY_GROUP, by_group, delivery.to_bytes());
                self.set(DELIVERIES_BY_CONSUMER, by_consumer(consumer), Bytes::new());
            }
            ([b'0'..=b'9', ..], [_, _, ..]) if rest.len().is_multiple_of(2) => {
                let id = id(first)?;
                state.added += u64::from(self.set(ELEMENTS, join(&[&id.0.to_be_bytes()]), rest.to_vec().to_bytes()));
                state.last_id = state.last_id.max(id);
                self.set(RECORDS, STATE.into(), state.to_bytes());
            }
            _ => return Err(Why::WrongType),
        }
        Ok(())
    }
}
