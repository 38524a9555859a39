//! Recognizes and decodes an object in JSON. Unlike `serde_json::Value`, the tree keeps the order of
//! the fields, and its size is limited.

use std::cell::Cell;
use std::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::tree::{self, DEPTH_MAX, FIELDS_MAX, Members, Node};
use super::{Body, Object, name_of};

/// An API server refuses requests above 3 MiB.
const JSON_BYTES_MAX: usize = 4 << 20;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Heading {
    api_version: String,
    kind: String,
    metadata: Option<Names>,
}

#[derive(Default, Deserialize)]
struct Names {
    name: Option<String>,
    namespace: Option<String>,
}

pub(super) fn object(value: &[u8]) -> Option<Object<'_>> {
    if value.len() > JSON_BYTES_MAX || !value.trim_ascii_start().starts_with(b"{") {
        return None;
    }
    let Heading { api_version, kind, metadata } = serde_json::from_slice(value).ok()?;
    let metadata = metadata.unwrap_or_default();
    let has_name = metadata.name.is_some();
    let object = Object {
        api_version: name_of(api_version.as_bytes()),
        kind: name_of(kind.as_bytes()),
        namespace: name_of(metadata.namespace.unwrap_or_default().as_bytes()),
        name: name_of(metadata.name.unwrap_or_default().as_bytes()),
        body: Body::Json(value),
    };
    (has_name || object.is_secret()).then_some(object)
}

pub(super) fn members(json: &[u8]) -> Members<'static> {
    let decoder = Decoder { fields_left: &Cell::new(FIELDS_MAX), depth: 0 };
    match decoder.deserialize(&mut serde_json::Deserializer::from_slice(json)) {
        Ok(Node::Map(members)) => members,
        _ => vec![tree::damaged()],
    }
}

#[derive(Clone, Copy)]
struct Decoder<'a> {
    fields_left: &'a Cell<usize>,
    depth: usize,
}

impl Decoder<'_> {
    /// Returns the decoder for one more element, unless that is beyond a limit.
    fn for_element(self) -> Option<Self> {
        if self.depth == DEPTH_MAX {
            return None;
        }
        self.fields_left.set(self.fields_left.get().checked_sub(1)?);
        Some(Decoder { depth: self.depth + 1, ..self })
    }
}

impl<'de> DeserializeSeed<'de> for Decoder<'_> {
    type Value = Node<'static>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Node<'static>, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Decoder<'_> {
    type Value = Node<'static>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Node<'static>, E> {
        Ok(Node::word("null"))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Node<'static>, E> {
        Ok(Node::word(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Node<'static>, E> {
        Ok(Node::word(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Node<'static>, E> {
        Ok(Node::word(value))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Node<'static>, E> {
        Ok(Node::Word(format!("{value:?}")))
    }

    fn visit_str<E>(self, text: &str) -> Result<Node<'static>, E> {
        Ok(Node::Data(text.as_bytes().to_vec().into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Node<'static>, A::Error> {
        let mut elements = Vec::new();
        while let Some(decoder) = self.for_element() {
            let Some(element) = list.next_element_seed(decoder)? else { return Ok(Node::List(elements)) };
            elements.push(element);
        }
        IgnoredAny.visit_seq(list)?;
        elements.push(Node::left_out());
        Ok(Node::List(elements))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Node<'static>, A::Error> {
        let mut members = Members::new();
        while let Some(decoder) = self.for_element() {
            let Some(name) = map.next_key::<String>()? else { return Ok(Node::Map(members)) };
            members.push((name_of(name.as_bytes()).into(), map.next_value_seed(decoder)?));
        }
        IgnoredAny.visit_map(map)?;
        members.push(tree::rest());
        Ok(Node::Map(members))
    }
}
