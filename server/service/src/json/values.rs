//! Keys, values and entries in JSON, each with its schema.

use std::borrow::Cow;
use std::fmt;

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use drey_core::limits::TTL_MS_MAX;
use drey_core::name::Key;
use drey_core::operation::Entry;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::JsonBytes;
use super::collections::JsonCollection;
use crate::collections::summary_message;

/// Base64 that accepts unused bits at the end, which other programs may set.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));

/// The pattern for base64 in schemas.
const BASE64_PATTERN: &str = "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$";

/// Bytes in JSON: text, or base64 if they are not UTF-8.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JsonData(pub Bytes);

/// Bytes that are not UTF-8.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Base64<'a> {
    #[serde(borrow)]
    base64: Cow<'a, str>,
}

fn json_data(length_min: usize) -> Schema {
    json_schema!({
        "description": "Text, or an object with base64 if it is not UTF-8.",
        "anyOf": [
            { "type": "string", "minLength": length_min },
            {
                "type": "object",
                "properties": {
                    "base64": { "type": "string", "pattern": BASE64_PATTERN, "minLength": 4 * length_min }
                },
                "required": ["base64"],
                "additionalProperties": false
            }
        ]
    })
}

impl JsonSchema for JsonData {
    fn schema_name() -> Cow<'static, str> {
        "Bytes".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_data(0)
    }
}

impl Serialize for JsonData {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        JsonBytes(&self.0).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for JsonData {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<JsonData, D::Error> {
        struct DataVisitor;
        impl<'de> Visitor<'de> for DataVisitor {
            type Value = JsonData;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(r#"text or {"base64": "…"}"#)
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<JsonData, E> {
                Ok(JsonData(Bytes::copy_from_slice(text.as_bytes())))
            }

            fn visit_string<E: Error>(self, text: String) -> Result<JsonData, E> {
                Ok(JsonData(text.into()))
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<JsonData, A::Error> {
                let Base64 { base64 } = Base64::deserialize(MapAccessDeserializer::new(map))?;
                let bytes =
                    BASE64.decode(&*base64).map_err(|error| A::Error::custom(format!("bad base64: {error}")))?;
                Ok(JsonData(bytes.into()))
            }
        }
        deserializer.deserialize_any(DataVisitor)
    }
}

/// A key in JSON, as [`JsonData`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonKey(pub Key);

impl JsonSchema for JsonKey {
    fn schema_name() -> Cow<'static, str> {
        "Key".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_data(1)
    }
}

impl<'de> Deserialize<'de> for JsonKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<JsonKey, D::Error> {
        let JsonData(key) = JsonData::deserialize(deserializer)?;
        Key::new(key).map(JsonKey).map_err(D::Error::custom)
    }
}

/// A key with its value.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Entry")]
pub struct JsonEntry {
    key: JsonData,
    /// Left out with `keys_only`, and for a collection.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<JsonData>,
    #[serde(skip_serializing_if = "Option::is_none")]
    collection: Option<Box<JsonCollection>>,
    /// The version of the last write to this key.
    version: u64,
    /// The remaining time to live, if the key expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
}

impl JsonEntry {
    /// Creates the entry, with or without its value.
    pub fn of(entry: Entry, has_value: bool) -> JsonEntry {
        let collection = entry.collection().map(|summary| Box::new(summary_message(summary).into()));
        JsonEntry {
            key: JsonData(entry.key),
            value: (has_value && collection.is_none()).then_some(JsonData(entry.value)),
            collection,
            version: entry.version.0,
            ttl_ms: entry.ttl_ms,
        }
    }
}

/// A time to live in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub struct TtlMs(pub u64);

impl JsonSchema for TtlMs {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "TtlMs".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "integer", "minimum": 1, "maximum": TTL_MS_MAX })
    }
}

/// Returns the size of the keys and values of these entries.
pub fn data_bytes<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> usize {
    entries.into_iter().map(|entry| entry.key.len() + entry.value.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_in_json_are_text_or_base64() {
        let data = |json: &str| serde_json::from_str::<JsonData>(json).map_err(|error| error.to_string());
        assert_eq!(data(r#""gr\u00fcn""#).unwrap().0, "grün");
        assert_eq!(data(r#"{"base64": "/wA="}"#).unwrap().0, &b"\xff\0"[..]);
        for bad in ["7", "null", r#"{"base64": "?"}"#, r#"{"base46": ""}"#, r#"{"base64": "", "more": 1}"#] {
            assert!(data(bad).is_err(), "{bad}");
        }
        assert!(data("7").unwrap_err().contains(r#"expected text or {"base64": "…"}"#));
        let written = serde_json::to_string(&[JsonData("a\n".into()), JsonData(b"\xff\0"[..].into())]).unwrap();
        assert_eq!(written, r#"["a\n",{"base64":"/wA="}]"#);
    }
}
