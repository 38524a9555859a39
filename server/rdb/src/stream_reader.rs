//! Reads a stream.
//!
//! ```text
//! stream:   count | for each node: first id | listpack
//!           entries | last id | [first id | deleted id | added] | count | groups | [producers]
//! listpack: live | deleted | count | the usual fields | 0
//!           | for each entry: flags | ms and sequence after the first id | values, or count and pairs | items
//! group:    name | last id | [read] | count | for each delivery: id | time | count
//!           | count | for each consumer: name | seen | [active] | count | ids | [count | ids without a consumer]
//! ```
//! Later types have the parts in brackets.

use std::collections::BTreeMap;
use std::io::Read;

use bytes::Bytes;
use drey_core::collection::Element;
use drey_core::collection::stream::Id;

use crate::format::*;
use crate::input::{Input, Room, text};
use crate::packs::Pack;
use crate::value_reader::parse;
use crate::{Error, Result};

pub(crate) struct StreamReader {
    form: u8,
    nodes: u64,
    /// Known after the last node.
    groups: Option<u64>,
    /// Those of its entries, for the types that have no counters.
    first_id: Option<Id>,
    last_id: Id,
    len: u64,
}

fn id_text(id: Id) -> Bytes {
    id.to_string().into()
}

fn id_in_lengths(input: &mut Input<impl Read>) -> Result<Id> {
    Ok(Id::new(input.length()?, input.length()?))
}

fn id_in_bytes(input: &mut Input<impl Read>) -> Result<Id> {
    input.array().map(u128::from_be_bytes).map(Id)
}

impl StreamReader {
    pub(crate) fn open(input: &mut Input<impl Read>, form: u8) -> Result<StreamReader> {
        Ok(StreamReader { form, nodes: input.length()?, groups: None, first_id: None, last_id: Id(0), len: 0 })
    }

    /// Reads a node, the state, or a group. Returns whether more follows.
    pub(crate) fn step(&mut self, input: &mut Input<impl Read>, elements: &mut Vec<Element>) -> Result<bool> {
        if self.nodes > 0 {
            self.nodes -= 1;
            let before = elements.len();
            node(input, elements)?;
            self.first_id = self.first_id.or_else(|| Id::parse(&elements.get(before)?[0], 0));
            return Ok(true);
        }
        let groups = match self.groups {
            None => self.state(input, elements).and_then(|()| input.length())?,
            Some(groups) => self.group(input, elements).map(|()| groups - 1)?,
        };
        self.groups = Some(groups);
        if groups == 0 && self.form >= STREAM_WITH_PRODUCERS {
            skip_producers(input)?;
        }
        Ok(groups > 0)
    }

    fn state(&mut self, input: &mut Input<impl Read>, elements: &mut Vec<Element>) -> Result<()> {
        let mut added = input.length()?;
        let (last, mut deleted) = (id_in_lengths(input)?, Id(0));
        self.len = added;
        self.last_id = last;
        if self.form >= STREAM_WITH_COUNTS {
            id_in_lengths(input)?;
            deleted = id_in_lengths(input)?;
            added = input.length()?;
        }
        elements.push(vec!["state".into(), id_text(last), text(added), id_text(deleted)]);
        Ok(())
    }

    /// Estimates how many entries a group has read, as Redis and Valkey do for a file without that count. -1: unknown.
    fn entries_until(&self, id: Id) -> i64 {
        match self.first_id {
            _ if self.len == 0 || id == self.last_id => self.len.cast_signed(),
            Some(first_id) if id <= first_id => (id == first_id).into(),
            _ => -1,
        }
    }

    fn group(&self, input: &mut Input<impl Read>, elements: &mut Vec<Element>) -> Result<()> {
        let (group, last) = (input.string()?, id_in_lengths(input)?);
        let read =
            if self.form >= STREAM_WITH_COUNTS { input.length()?.cast_signed() } else { self.entries_until(last) };
        elements.push(vec!["group".into(), group.clone(), id_text(last), text(read)]);
        let mut deliveries = BTreeMap::new();
        for _ in 0..input.length()? {
            input.room.take_string(size_of::<[Bytes; 6]>() + group.len())?;
            deliveries.insert(id_in_bytes(input)?, (input.time_ms()?, input.length()?.cast_signed()));
        }
        let mut deliver = |input: &mut Input<_>, consumer: &Bytes, elements: &mut Vec<Element>| {
            (0..input.length()?).try_for_each(|_| {
                let id = id_in_bytes(input)?;
                let (time_ms, count) = deliveries.remove(&id).ok_or(Error::Damaged("a delivery is unknown"))?;
                input.room.take_string(consumer.len())?;
                let (group, consumer) = (group.clone(), consumer.clone());
                elements.push(vec!["pending".into(), group, id_text(id), consumer, text(time_ms), text(count)]);
                Ok::<_, Error>(())
            })
        };
        for _ in 0..input.length()? {
            let (consumer, seen_ms) = (input.string()?, input.time_ms()?);
            let active_ms = if self.form >= STREAM_WITH_ACTIVITY { input.time_ms()? } else { seen_ms };
            input.room.take_string(size_of::<[Bytes; 5]>() + group.len())?;
            elements.push(vec!["consumer".into(), group.clone(), consumer.clone(), text(seen_ms), text(active_ms)]);
            deliver(input, &consumer, elements)?;
        }
        if self.form >= STREAM_WITH_NACKS {
            // Redis, too, shows the entries that were given back with an empty consumer.
            deliver(input, &Bytes::new(), elements)?;
        }
        if deliveries.is_empty() { Ok(()) } else { Err(Error::Damaged("a delivery has no consumer")) }
    }
}

fn node(input: &mut Input<impl Read>, elements: &mut Vec<Element>) -> Result<()> {
    let first = input.string()?[..].try_into().map_err(|_| Error::Damaged("the id of a stream's node is invalid"))?;
    let first = Id(u128::from_be_bytes(first));
    let items = Pack::Listpack.items(input.string()?, &mut input.room)?;
    let mut items = Items(&items);
    items.take(2)?;
    let names = items.counted(1)?;
    items.take(1)?;
    while !items.0.is_empty() {
        let flags = items.number()?;
        let ms = first.ms().wrapping_add_signed(items.number()?);
        let mut entry = vec![id_text(Id::new(ms, (first.0 as u64).wrapping_add_signed(items.number()?)))];
        if flags & HAS_SAME_FIELDS == 0 {
            entry.extend_from_slice(items.counted(2)?);
        } else {
            add_same_fields(&mut entry, names, items.take(names.len())?, &mut input.room)?;
        }
        items.take(1)?;
        if flags & IS_DELETED == 0 {
            elements.push(entry);
        }
    }
    Ok(())
}

/// Each entry repeats the names, so these count again.
fn add_same_fields(entry: &mut Element, names: &[Bytes], values: &[Bytes], room: &mut Room) -> Result<()> {
    for (name, value) in names.iter().zip(values) {
        room.take_string(name.len())?;
        entry.extend([name.clone(), value.clone()]);
    }
    Ok(())
}

struct Items<'a>(&'a [Bytes]);

impl<'a> Items<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [Bytes]> {
        self.0.split_off(..count).ok_or(Error::Damaged("an entry of a stream is incomplete"))
    }

    fn number(&mut self) -> Result<i64> {
        parse(&self.take(1)?[0])
    }

    /// Takes a count, and so many groups of items.
    fn counted(&mut self, width: usize) -> Result<&'a [Bytes]> {
        let count: usize = parse(&self.take(1)?[0])?;
        self.take(count.saturating_mul(width))
    }
}

/// For some minutes, Redis remembers the ids that producers have given their entries. drey takes no such ids.
fn skip_producers(input: &mut Input<impl Read>) -> Result<()> {
    input.skip_lengths(2)?;
    for _ in 0..input.length()? {
        input.skip_string()?;
        for _ in 0..input.length()? {
            input.skip_string()?;
            input.skip_lengths(2)?;
        }
    }
    input.skip_lengths(2)
}
