//! Collections outside of the store: in archives, exports and imports.

use std::fmt::Display;
use std::ops::ControlFlow;
use std::str::FromStr;

use bytes::Bytes;

use super::field_expiry::FieldExpiry;
use super::stream::{self, Consumer, Delivery, Group, Id, State, decoded};
use super::{Cell, Collection, ELEMENTS, Kind, Pages, Result, Summary, bitmap, sorted_set};
use crate::codec::Cursor;
use crate::codec::{Codec, ITEMS_MAX, codec};
use crate::error::Error;
use crate::error::failure::Failure;
use crate::limits::BATCH_BYTES_MAX;
use crate::name::Key;
use crate::types::Version;

/// The beginning of an entry that carries a part. One of a history has a small count there.
const MARK: [u8; 4] = [0xff; 4];

/// What a part may add to the largest element that a command can write.
const FRAME_BYTES_MAX: usize = 128;

/// An element as a row of strings. `docs/collections.md` has those of each type.
pub type Element = Vec<Bytes>;

/// Consecutive elements of a collection.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Part {
    /// The key of the collection.
    pub key: Key,
    /// The whole collection. Loading needs only its type.
    pub summary: Summary,
    /// Its version. Loading ignores it.
    pub version: Version,
    /// Its remaining time to live.
    pub ttl_ms: Option<u64>,
    /// The number of elements in the parts before.
    pub position: u64,
    /// The elements.
    pub elements: Vec<Element>,
    /// Whether another part follows.
    pub more: bool,
}

codec! { struct Part { key, summary, version, ttl_ms, position, elements, more } }

pub(super) struct NoPages;

impl Pages for NoPages {
    fn read(&self, _: u64) -> Result<Bytes> {
        unreachable!("a new collection has no stored pages")
    }
}

impl Part {
    /// Creates the only part of a collection.
    pub fn new(key: Key, kind: Kind, elements: Vec<Element>) -> Part {
        let summary = Summary::new(kind, elements.len() as u64, 0);
        Part { key, summary, version: Version(0), ttl_ms: None, position: 0, elements, more: false }
    }

    /// Returns about its size in a write.
    pub fn size(&self) -> usize {
        64 + self.key.as_bytes().len() + self.elements.iter().map(|element| Part::size_of(element)).sum::<usize>()
    }

    /// Returns the size of an element in a write.
    pub fn size_of(element: &[Bytes]) -> usize {
        4 + element.iter().map(|string| 4 + string.len()).sum::<usize>()
    }

    /// Fails if it cannot be loaded, as far as that does not depend on other parts.
    pub fn check(&self) -> std::result::Result<(), Error> {
        if self.size() > BATCH_BYTES_MAX + FRAME_BYTES_MAX || self.elements.len() > ITEMS_MAX {
            return Err(Error::invalid(format!(
                "a part of a collection may have {ITEMS_MAX} elements and {BATCH_BYTES_MAX} bytes"
            )));
        }
        let empty = Collection::new(self.summary.kind, NoPages);
        let mut collection = Collection { edit_bytes_max: usize::MAX, has_format_17: true, ..empty };
        match collection.load(0, &self.elements) {
            Err(Failure::Refused(error)) if self.position == 0 || self.summary.kind != Kind::Stream => Err(error),
            _ => Ok(()),
        }
    }

    /// Counts the time since it was read against its times to live. Each keeps at least 1 ms, because earlier
    /// parts may be loaded already: what has expired is completed, and then expires.
    pub fn age(&mut self, elapsed_ms: u64) {
        let left = |ttl_ms: u64| ttl_ms.saturating_sub(elapsed_ms).max(1);
        self.ttl_ms = self.ttl_ms.map(left);
        let fields = self.elements.iter_mut().filter(|_| self.summary.kind == Kind::Hash);
        for ttl_ms in fields.filter_map(|element| element.get_mut(2)) {
            *ttl_ms = number(ttl_ms).map_or_else(|_| ttl_ms.clone(), |ttl_ms| text(left(ttl_ms)));
        }
    }

    /// Returns the position of the next part.
    pub fn next(&self) -> Option<u64> {
        self.more.then_some(self.position.saturating_add(self.elements.len() as u64))
    }

    /// Returns the bytes that nodes exchange in the place of a value.
    pub fn to_value(&self) -> Bytes {
        let mut value = MARK.to_vec();
        self.put(&mut value);
        value.into()
    }

    pub fn of_value(value: &Bytes) -> Option<Part> {
        Part::is_value(value).then(|| Part::from_bytes(value.slice(MARK.len()..)).ok())?
    }

    /// Returns whether the value of an entry without a key is a part.
    pub fn is_value(value: &[u8]) -> bool {
        value.starts_with(&MARK)
    }
}

fn text(value: impl Display) -> Bytes {
    value.to_string().into()
}

fn invalid(what: impl Display) -> Failure {
    Error::invalid(format!("an element {what}")).into()
}

fn number<T: FromStr>(text: &[u8]) -> Result<T> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or_else(|| invalid("has a bad number"))
}

fn id(text: &[u8]) -> Result<Id> {
    Id::parse(text, 0).ok_or_else(|| invalid("has a bad id"))
}

fn element_of(kind: Kind, table: usize, cell: Cell) -> Element {
    match kind {
        Kind::Hash => vec![cell.key, cell.value],
        Kind::List => vec![cell.value],
        Kind::Set => vec![cell.key],
        Kind::Bitmap => vec![text(bitmap::offset_of(&cell)), cell.value],
        Kind::SortedSet => {
            let (member, score) = sorted_set::scored(cell);
            vec![member, text(format!("{score:?}").trim_end_matches(".0"))]
        }
        Kind::Stream => element_of_stream(table, cell),
    }
}

fn element_of_stream(table: usize, Cell { key, value }: Cell) -> Element {
    let (id, mut key) = (text(Id::at_end_of(&key)), Cursor::new(key));
    let group = |key: &mut Cursor| <Bytes as Codec>::take(key, 0).unwrap_or_default();
    match (table, (table == stream::RECORDS).then(|| key.u8())) {
        (ELEMENTS, _) => [vec![id], decoded(value)].concat(),
        (stream::PENDING, _) => {
            let Delivery { consumer, time_ms, count } = decoded(value);
            vec![text("pending"), group(&mut key), id, consumer, text(time_ms), text(count)]
        }
        (_, Some(Ok(stream::STATE))) => {
            let State { last_id, added, deleted_id } = decoded(value);
            vec![text("state"), text(last_id), text(added), text(deleted_id)]
        }
        (_, Some(Ok(stream::GROUP))) => {
            let Group { last_id, read } = decoded(value);
            vec![text("group"), key.into_rest(), text(last_id), text(read)]
        }
        _ => {
            let Consumer { seen_ms, active_ms } = decoded(value);
            vec![text("consumer"), group(&mut key), key.into_rest(), text(seen_ms), text(active_ms)]
        }
    }
}

impl<P: Pages> Collection<P> {
    /// Returns the elements from a position on: at least one, and at most `bytes_max`. Also returns
    /// whether more follow.
    pub fn elements(&self, position: u64, bytes_max: usize) -> Result<(Vec<Element>, bool)> {
        self.elements_from(position, bytes_max).map(|(elements, next)| (elements, next.is_some()))
    }

    /// Also returns the rank of the next element. Ranks count the expired fields, which are left out.
    pub(super) fn elements_from(&self, rank: u64, bytes_max: usize) -> Result<(Vec<Element>, Option<u64>)> {
        let last = if self.kind() == Kind::Stream { stream::PENDING } else { ELEMENTS };
        let (mut elements, mut bytes, mut before, mut next) = (Vec::new(), 0, 0, Ok(None));
        for table in 0..=last {
            let root = self.root(table);
            let mut collect = |own_rank, cell: &Cell| {
                let mut element = element_of(self.kind(), table, cell.clone());
                match self.deadline_ms(&cell.key) {
                    Ok(Some(deadline_ms)) if deadline_ms <= self.clock.hidden_ms => return ControlFlow::Continue(()),
                    Ok(deadline_ms) => element.extend(deadline_ms.map(|at_ms| text(self.clock.ttl_ms(at_ms)))),
                    Err(failure) => {
                        next = Err(failure);
                        return ControlFlow::Break(());
                    }
                }
                bytes += Part::size_of(&element);
                if bytes > bytes_max && !elements.is_empty() {
                    next = Ok(Some(before + own_rank));
                    return ControlFlow::Break(());
                }
                elements.push(element);
                ControlFlow::Continue(())
            };
            if root.visit(&self.pages, 0, &(rank.saturating_sub(before)..u64::MAX), false, &mut collect)?.is_break() {
                break;
            }
            before += root.totals.count;
        }
        next.map(|next| (elements, next))
    }

    /// Adds the elements from a position on. This can be repeated.
    pub fn load(&mut self, position: u64, elements: &[Element]) -> Result<()> {
        for (position, element) in (position..u64::MAX).zip(elements) {
            match (self.kind(), &element[..]) {
                (Kind::Hash, [field, value]) => drop(self.set(field.clone(), value.clone())?),
                (Kind::Hash, [field, value, ttl_ms]) if self.has_format_17 => {
                    self.set(field.clone(), value.clone())?;
                    self.expire_field(field, Some(number(ttl_ms)?))?;
                }
                (Kind::Set, [member]) => drop(self.set(member.clone(), Bytes::new())?),
                (Kind::List, [_]) if position < self.len() => {}
                (Kind::List, [value]) if position == self.len() => self.insert(position, value.clone())?,
                (Kind::List, [_]) => {
                    return Err(invalid(format_args!("of a list is missing before position {position}")));
                }
                (Kind::Bitmap, [offset, bytes]) => self.write_bytes(number(offset)?, bytes)?,
                (Kind::SortedSet, [member, score]) => match number::<f64>(score)? {
                    score if score.is_nan() => return Err(invalid("has a bad number")),
                    score => self.set_score(member.clone(), score)?,
                },
                (Kind::Stream, [first, rest @ ..]) => self.load_into_stream(first, rest)?,
                (kind, strings) => {
                    return Err(invalid(format_args!("of a {} cannot have {} strings", kind.name(), strings.len())));
                }
            }
        }
        Ok(())
    }

    fn load_into_stream(&mut self, first: &[u8], rest: &[Bytes]) -> Result<()> {
        match (first, rest) {
            (b"state", [last_id, added, deleted_id]) => {
                let (last_id, added) = (id(last_id)?.max(self.state()?.last_id), self.len().max(number(added)?));
                self.set_state(State { last_id, added, deleted_id: id(deleted_id)? })
            }
            (b"group", [name, last_id, read]) => {
                self.set_group(name, Group { last_id: id(last_id)?, read: number(read)? })
            }
            (b"consumer", [group, name, seen, active]) if self.group(group)?.is_some() => {
                self.set_consumer(group, name, Consumer { seen_ms: number(seen)?, active_ms: number(active)? })
            }
            (b"pending", [group, entry, consumer, time, count]) if self.group(group)?.is_some() => {
                let delivery = Delivery { consumer: consumer.clone(), time_ms: number(time)?, count: number(count)? };
                if self.consumer(group, consumer)?.is_none() {
                    self.set_consumer(
                        group,
                        consumer,
                        Consumer { seen_ms: delivery.time_ms, active_ms: delivery.time_ms },
                    )?;
                }
                self.deliver(group, id(entry)?, &delivery)
            }
            ([b'0'..=b'9', ..], [_, _, ..]) if rest.len().is_multiple_of(2) => {
                self.add_entry((id(first)?, rest.to_vec()))
            }
            _ => Err(invalid("of a stream has the wrong strings, or comes before its group")),
        }
    }
}
