//! The JSON that REST and the command line share. Keys and values are text or base64, and errors
//! suggest the nearest valid name.
//!
//! - [`values`] has keys, values and entries, and [`batches`] has batches and transactions;
//! - [`status`] describes nodes and clusters, with [`copies`] and [`scrub`];
//! - [`live`] has log lines, calls and activity.

#![allow(missing_docs, reason = "the comments of these types are published in the API's description")]

pub mod backup;
pub mod batches;
pub mod calls;
pub mod collections;
pub mod copies;
pub mod facts;
pub mod findings;
pub mod history;
pub mod live;
pub mod regions;
pub mod scrub;
pub mod status;
pub mod values;

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::{self, DeserializeOwned, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Parses JSON. If a name is unknown, the error suggests the most similar valid one.
pub fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, String> {
    serde_json::from_slice(json).map_err(|error| with_nearest_name(&error.to_string()))
}

/// Adds a suggestion to serde's message, which has the unknown name and then all valid names in
/// backticks.
fn with_nearest_name(message: &str) -> String {
    let mut names = message.split('`').skip(1).step_by(2);
    let is_unknown = message.starts_with("unknown field") || message.starts_with("unknown variant");
    let Some(unknown) = names.next().filter(|_| is_unknown) else { return message.to_owned() };
    let similarity = |name: &&str| (strsim::jaro_winkler(unknown, name) * 1_000.0) as u32;
    match names.max_by_key(similarity) {
        Some(nearest) => format!("{message}; did you mean `{nearest}`?"),
        None => message.to_owned(),
    }
}

/// Serializes bytes as a string if they are text, otherwise as `{"base64": "…"}`.
pub struct JsonBytes<'a>(pub &'a [u8]);

impl Serialize for JsonBytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Base64 {
            base64: String,
        }
        match std::str::from_utf8(self.0) {
            Ok(text) if self.0.iter().all(|byte| is_text_byte(*byte)) => serializer.serialize_str(text),
            _ => Base64 { base64: STANDARD.encode(self.0) }.serialize(serializer),
        }
    }
}

/// Returns false for zeros and most control characters. UTF-8 allows them, but JSON needs six
/// characters for each.
fn is_text_byte(byte: u8) -> bool {
    byte >= b' ' || matches!(byte, b'\t' | b'\n' | b'\r')
}

/// A key or a value: a JSON string, or `{"base64": "…"}` if it is not text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bytes(pub bytes::Bytes);

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        JsonBytes(&self.0).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        deserializer.deserialize_any(BytesVisitor)
    }
}

struct BytesVisitor;

impl<'de> Visitor<'de> for BytesVisitor {
    type Value = Bytes;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(r#"text or {"base64": "…"}"#)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Bytes, E> {
        Ok(Bytes(bytes::Bytes::copy_from_slice(text.as_bytes())))
    }

    fn visit_string<E: de::Error>(self, text: String) -> Result<Bytes, E> {
        Ok(Bytes(text.into()))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Bytes, A::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Base64 {
            base64: String,
        }
        let Base64 { base64 } = Base64::deserialize(de::value::MapAccessDeserializer::new(map))?;
        let bytes = STANDARD.decode(base64).map_err(|error| de::Error::custom(format!("invalid base64: {error}")))?;
        Ok(Bytes(bytes.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_are_not_text_become_base64() {
        let json = |bytes: &[u8]| serde_json::to_string(&JsonBytes(bytes)).expect("it can be written");
        assert_eq!(json(b""), r#""""#);
        assert_eq!(json("gr\u{fc}n\n".as_bytes()), "\"gr\u{fc}n\\n\"");
        assert_eq!(json(b"\xff\x00"), r#"{"base64":"/wA="}"#);
    }

    #[test]
    fn bytes_are_text_or_base64() {
        let bytes = |json: &str| parse::<Bytes>(json.as_bytes()).map(|Bytes(bytes)| bytes);
        assert_eq!(bytes(r#""a""#), Ok("a".into()));
        assert_eq!(bytes(r#"{"base64": "/w=="}"#), Ok(b"\xff"[..].into()));
        for (json, why) in [("3", r#"expected text or {"base64": "…"}"#), (r#"{"base64": "?"}"#, "invalid base64")] {
            let error = bytes(json).expect_err(json);
            assert!(error.contains(why), "{json}: {error}");
        }
    }
}
