//! The model of collections: a plain key beside each one lists its elements. Tasks and batches change
//! both together, and other checkers cover plain keys.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drey_core::collection::{Element, Kind};
use drey_core::name::Key;

pub(crate) const MODEL: &str = "a collection has the elements of its model";

pub(crate) const KINDS: [Kind; 6] = [Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet, Kind::Stream, Kind::Bitmap];
pub(crate) const SCORES: [f64; 8] = [f64::NEG_INFINITY, -2.5, -1.0, 0.0, 0.5, 1.0, 3e20, f64::INFINITY];
/// The names of a stream's groups and consumers. One is a prefix of another.
pub(crate) const PARTIES: [&[u8]; 3] = [b"a", b"ab", b"b"];

/// The numbers that stand for an element: its name, id or offset, and its value, score or byte.
pub(crate) type Item = [u32; 2];

/// What a key must have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Model {
    /// None: a plain value, which is the string of its only item. Without one, the key does not exist.
    pub kind: Option<Kind>,
    /// Whether the key has a time to live of its own. Otherwise, it has that of its model.
    pub expires_alone: bool,
    /// In the order of the collection.
    pub items: Vec<Item>,
    pub stream: Stream,
}

/// What a stream has besides its entries. Groups and consumers are places in [`PARTIES`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stream {
    /// The highest id, and the number of entries that were ever added.
    pub last: u32,
    pub added: u32,
    /// The last delivered id of each.
    pub groups: BTreeMap<u32, u32>,
    pub consumers: BTreeSet<[u32; 2]>,
    /// The consumer of each group's pending ids.
    pub pending: BTreeMap<[u32; 2], u32>,
}

pub(crate) fn model_key(key: &Key) -> Key {
    Key::new([b"model-of-", &key.as_bytes()[..]].concat()).expect("it is short")
}

/// Returns a string that sorts as its number does. Most fit into the buffer of a link, and a few fill a page.
pub(crate) fn string(number: u32) -> Bytes {
    let padding = if number % 64 == 63 { 600 } else { [0, 0, 0, 0, 0, 3, 20, 90][number as usize % 8] };
    number.to_be_bytes().into_iter().chain(std::iter::repeat_n(b'.', padding)).collect()
}

pub(crate) fn party(number: u32) -> Bytes {
    Bytes::from_static(PARTIES[number as usize])
}

fn text(value: impl ToString) -> Bytes {
    value.to_string().into()
}

pub(crate) fn element(kind: Kind, [name, value]: Item) -> Element {
    match kind {
        Kind::Hash => vec![string(name), string(value)],
        Kind::SortedSet => vec![string(name), text(format!("{:?}", SCORES[value as usize]).trim_end_matches(".0"))],
        Kind::Stream => vec![text(format_args!("{name}-1")), string(name), string(value)],
        _ => vec![string(name)],
    }
}

impl Model {
    pub(crate) fn plain(number: u32) -> Model {
        Model { items: vec![[number, 0]], ..Model::default() }
    }

    pub(crate) fn exists(&self) -> bool {
        !self.items.is_empty() || self.kind == Some(Kind::Stream)
    }

    pub(crate) fn encode(&self) -> Bytes {
        let Stream { last, added, groups, consumers, pending } = &self.stream;
        let kind = KINDS.iter().position(|kind| Some(*kind) == self.kind).unwrap_or(KINDS.len());
        let mut numbers = vec![kind as u32, self.expires_alone.into(), *last, *added];
        numbers.extend([self.items.len(), groups.len(), consumers.len()].map(|len| len as u32));
        numbers.extend(self.items.as_flattened());
        numbers.extend(groups.iter().flat_map(|(group, id)| [group, id]));
        numbers.extend(consumers.iter().flatten());
        numbers.extend(pending.iter().flat_map(|([group, id], consumer)| [group, id, consumer]));
        numbers.into_iter().flat_map(|number| (number as u16).to_le_bytes()).collect()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Model {
        let numbers: Vec<u32> = bytes.as_chunks().0.iter().map(|pair| u16::from_le_bytes(*pair).into()).collect();
        let (&[kind, expires_alone, last, added, items, groups, consumers], mut rest) =
            numbers.split_first_chunk().expect("only `encode` writes models");
        let mut pairs = |count: u32| rest.split_off(..2 * count as usize).expect("it is whole").as_chunks().0.to_vec();
        let items = pairs(items);
        let groups = pairs(groups).into_iter().map(|[group, id]| (group, id)).collect();
        let consumers = pairs(consumers).into_iter().collect();
        let pending = rest.as_chunks().0.iter().map(|&[group, id, consumer]| ([group, id], consumer)).collect();
        let stream = Stream { last, added, groups, consumers, pending };
        Model { kind: KINDS.get(kind as usize).copied(), expires_alone: expires_alone == 1, items, stream }
    }

    /// Returns the bytes of a bitmap.
    pub(crate) fn bytes(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.items.last().map_or(0, |[offset, _]| *offset as usize + 1)];
        self.items.iter().for_each(|&[offset, byte]| bytes[offset as usize] = byte as u8);
        bytes
    }

    /// Returns whether these are all its elements, as an export has them.
    pub(crate) fn agrees(&self, kind: Kind, elements: &[Element]) -> bool {
        if kind == Kind::Bitmap {
            return self.kind == Some(kind) && join_chunks(elements) == Some(self.bytes());
        }
        let Some((entries, records)) = elements.split_at_checked(self.items.len()) else { return false };
        let (mut records, mut expected) = (records.to_vec(), self.stream.records());
        records.sort();
        expected.sort();
        self.kind == Some(kind)
            && records == expected
            && entries.iter().zip(&self.items).all(|(found, item)| *found == element(kind, *item))
    }
}

impl Stream {
    fn records(&self) -> Vec<Element> {
        let id = |number: &u32| text(format_args!("{number}-1"));
        let state = (self.added > 0).then(|| vec![text("state"), id(&self.last), text(self.added), text("0-0")]);
        let groups = self.groups.iter().map(|(group, last)| vec![text("group"), party(*group), id(last), text(-1)]);
        let consumer = |[group, name]: &[u32; 2]| vec![text("consumer"), party(*group), party(*name), text(1), text(2)];
        let pending = self.pending.iter().map(|([group, entry], consumer)| {
            vec![text("pending"), party(*group), id(entry), party(*consumer), text(3), text(4)]
        });
        state.into_iter().chain(groups).chain(self.consumers.iter().map(consumer)).chain(pending).collect()
    }
}

/// Returns the bytes of a bitmap's chunks, unless those overlap.
pub(crate) fn join_chunks(elements: &[Element]) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    for element in elements {
        let [offset, chunk] = &element[..] else { return None };
        let offset: usize = str::from_utf8(offset).ok()?.parse().ok().filter(|offset| *offset >= bytes.len())?;
        bytes.resize(offset, 0);
        bytes.extend_from_slice(chunk);
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_model_survives_its_bytes_and_notices_a_missing_element() {
        let pending = [([0, 7], 2)].into();
        let stream = Stream { last: 7, added: 2, groups: [(0, 7)].into(), consumers: [[0, 2]].into(), pending };
        let model = Model { kind: Some(Kind::Stream), expires_alone: true, items: vec![[7, 1]], stream };
        assert_eq!(Model::decode(&model.encode()), model);
        let elements = [vec![element(Kind::Stream, [7, 1])], model.stream.records()].concat();
        assert!(model.agrees(Kind::Stream, &elements));
        for missing in 0..elements.len() {
            assert!(!model.agrees(Kind::Stream, &[&elements[..missing], &elements[missing + 1..]].concat()));
        }
    }
}
