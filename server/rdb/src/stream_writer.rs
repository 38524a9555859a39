//! Writes a stream, as [`crate::stream_reader`] describes it. The groups wait in memory until its end.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};
use drey_core::collection::stream::{Consumer, Group, Id, State};

use crate::format::HAS_SAME_FIELDS;
use crate::output::{put_length, put_string};
use crate::packs::Listpack;
use crate::value_reader::parse;
use crate::{Dialect, Error, Result};

/// The defaults of Redis for a node.
const NODE_ENTRIES_MAX: i64 = 100;
const NODE_BYTES: usize = 4 << 10;

#[derive(Default)]
pub(crate) struct StreamWriter {
    is_for_redis_6: bool,
    node: Option<Node>,
    nodes: u64,
    entries: u64,
    first_id: Option<Id>,
    state: State,
    groups: BTreeMap<Bytes, WholeGroup>,
}

struct Node {
    first_id: Id,
    /// The fields of the first entry.
    names: Vec<Bytes>,
    entries: i64,
    pack: Listpack,
}

#[derive(Default)]
struct WholeGroup {
    position: Group,
    /// The time and the count of each.
    deliveries: BTreeMap<Id, (i64, i64)>,
    consumers: BTreeMap<Bytes, (Consumer, Vec<Id>)>,
}

fn id(text: &[u8]) -> Result<Id> {
    Id::parse(text, 0).ok_or(Error::Damaged("an id is invalid"))
}

fn put_id(out: &mut Vec<u8>, id: Id) {
    put_length(out, id.ms());
    put_length(out, id.0 as u64);
}

impl StreamWriter {
    pub(crate) fn new(dialect: Dialect) -> StreamWriter {
        StreamWriter { is_for_redis_6: dialect == Dialect::Redis6, ..StreamWriter::default() }
    }

    /// Adds an element. Each node that is complete goes to `out`.
    pub(crate) fn add(&mut self, element: &[Bytes], out: &mut Vec<u8>) -> Result<()> {
        let (first, rest) = element.split_first().ok_or(Error::Damaged("an element is empty"))?;
        match (&first[..], rest) {
            (b"state", [last, added, deleted]) => {
                self.state = State { last_id: id(last)?, added: parse(added)?, deleted_id: id(deleted)? };
            }
            (b"group", [name, last, read]) => {
                self.group(name).position = Group { last_id: id(last)?, read: parse(read)? }
            }
            (b"consumer", [group, name, seen, active]) => {
                let activity = Consumer { seen_ms: parse(seen)?, active_ms: parse(active)? };
                self.group(group).consumers.entry(copy(name)).or_default().0 = activity;
            }
            (b"pending", [group, entry, consumer, time, count]) => {
                let (group, entry) = (self.group(group), id(entry)?);
                group.deliveries.insert(entry, (parse(time)?, parse(count)?));
                group.consumers.entry(copy(consumer)).or_default().1.push(entry);
            }
            _ => self.add_entry(id(first)?, rest, out),
        }
        Ok(())
    }

    fn group(&mut self, name: &[u8]) -> &mut WholeGroup {
        self.groups.entry(copy(name)).or_default()
    }

    fn add_entry(&mut self, id: Id, fields: &[Bytes], out: &mut Vec<u8>) {
        let names = || fields.iter().step_by(2);
        self.entries += 1;
        self.first_id.get_or_insert(id);
        self.state.last_id = self.state.last_id.max(id);
        let new = || Node {
            first_id: id,
            names: names().cloned().collect(),
            entries: 0,
            pack: Listpack::new(self.is_for_redis_6),
        };
        let Node { first_id, names: usual, entries, pack } = self.node.get_or_insert_with(new);
        let (has_same_fields, count) = (names().eq(usual.iter()), fields.len() as i64 / 2);
        pack.put_number(if has_same_fields { HAS_SAME_FIELDS } else { 0 });
        pack.put_number(id.ms().wrapping_sub(first_id.ms()).cast_signed());
        pack.put_number((id.0 as u64).wrapping_sub(first_id.0 as u64).cast_signed());
        if has_same_fields {
            fields.iter().skip(1).step_by(2).for_each(|value| pack.put_string(value));
            pack.put_number(3 + count);
        } else {
            pack.put_number(count);
            fields.iter().for_each(|string| pack.put_string(string));
            pack.put_number(4 + 2 * count);
        }
        *entries += 1;
        if *entries == NODE_ENTRIES_MAX || pack.items.len() >= NODE_BYTES {
            self.end_node(out);
        }
    }

    fn end_node(&mut self, out: &mut Vec<u8>) {
        let Some(Node { first_id, names, entries, pack }) = self.node.take() else { return };
        let mut head = Listpack::new(self.is_for_redis_6);
        [entries, 0, names.len() as i64].into_iter().for_each(|number| head.put_number(number));
        names.iter().for_each(|name| head.put_string(name));
        head.put_number(0);
        put_string(out, &first_id.0.to_be_bytes());
        put_string(out, &head.finish(pack));
        self.nodes += 1;
    }

    /// Writes the last node and all that follows it. Returns the number of nodes.
    pub(crate) fn finish(mut self, out: &mut Vec<u8>) -> u64 {
        let has_counters = !self.is_for_redis_6;
        self.end_node(out);
        put_length(out, self.entries);
        put_id(out, self.state.last_id);
        if has_counters {
            put_id(out, self.first_id.unwrap_or_default());
            put_id(out, self.state.deleted_id);
            put_length(out, self.state.added.max(self.entries));
        }
        put_length(out, self.groups.len() as u64);
        for (name, group) in self.groups {
            put_string(out, &name);
            group.put(has_counters, out);
        }
        self.nodes
    }
}

/// A slice would keep the whole message from which it is.
fn copy(name: &[u8]) -> Bytes {
    Bytes::copy_from_slice(name)
}

impl WholeGroup {
    fn put(self, has_counters: bool, out: &mut Vec<u8>) {
        put_id(out, self.position.last_id);
        if has_counters {
            put_length(out, self.position.read.cast_unsigned());
        }
        put_length(out, self.deliveries.len() as u64);
        for (id, (time_ms, count)) in self.deliveries {
            out.put_u128(id.0);
            out.put_i64_le(time_ms);
            put_length(out, count.cast_unsigned());
        }
        put_length(out, self.consumers.len() as u64);
        for (name, (activity, ids)) in self.consumers {
            put_string(out, &name);
            out.put_i64_le(activity.seen_ms);
            if has_counters {
                out.put_i64_le(activity.active_ms);
            }
            put_length(out, ids.len() as u64);
            ids.iter().for_each(|id| out.put_u128(id.0));
        }
    }
}
