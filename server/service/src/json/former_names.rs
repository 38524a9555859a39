//! The names that fields of the status had in earlier releases. Scripts still read them, so the
//! JSON has each of these fields under both names.

use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};
use serde_json::Value;

/// The name of a field, at any depth, and its former name.
const FORMER_NAMES: [(&str, &str); 5] = [
    ("leader_count", "leads"),
    ("disk_space", "room"),
    ("used", "now"),
    ("previous_bytes", "bytes_before"),
    ("skipped", "unanswered"),
];

/// Serializes a view, and repeats each renamed field under its former name.
pub struct WithFormerNames<'a, T>(pub &'a T);

impl<T: Serialize> Serialize for WithFormerNames<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let json: serde_json::Result<Json> = serde_json::to_vec(self.0).and_then(|text| serde_json::from_slice(&text));
        json.map_err(ser::Error::custom)?.serialize(serializer)
    }
}

/// JSON whose fields keep their order. A [`Value`] would sort them.
#[derive(Deserialize, Serialize)]
#[serde(untagged)]
enum Json {
    Object(Fields),
    Array(Vec<Json>),
    Other(Value),
}

#[derive(Default)]
struct Fields(Vec<(String, Json)>);

impl Serialize for Fields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().flat_map(|(name, value)| {
            let former = FORMER_NAMES.iter().filter(move |(renamed, _)| renamed == name).map(|(_, former)| *former);
            std::iter::once(name.as_str()).chain(former).map(move |name| (name, value))
        }))
    }
}

impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Fields, D::Error> {
        deserializer.deserialize_map(Fields::default())
    }
}

impl<'de> Visitor<'de> for Fields {
    type Value = Fields;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Fields, A::Error> {
        while let Some(field) = map.next_entry()? {
            self.0.push(field);
        }
        Ok(self)
    }
}
