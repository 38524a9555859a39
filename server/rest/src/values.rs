//! The types that several calls share in their parameters, each with its schema.

use std::borrow::Cow;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use drey_core::limits::{KEY_BYTES_MAX, TTL_MS_MAX};
use drey_core::name::Key;
use drey_core::operation::Moment;
use drey_service::text::duration::parse_ttl_ms;
use drey_service::text::moment;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Implements an inline schema for a type.
macro_rules! schema {
    ($type:ty, $($json:tt)+) => {
        impl JsonSchema for $type {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> Cow<'static, str> {
                stringify!($type).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!($($json)+)
            }
        }
    };
}

/// Bytes in a path or a query, where each can be percent-encoded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RawBytes(pub(crate) Bytes);

schema!(RawBytes, { "type": "string" });

impl<'de> Deserialize<'de> for RawBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<RawBytes, D::Error> {
        struct BytesVisitor;
        impl Visitor<'_> for BytesVisitor {
            type Value = RawBytes;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<RawBytes, E> {
                Ok(RawBytes(Bytes::copy_from_slice(bytes)))
            }

            fn visit_byte_buf<E: Error>(self, bytes: Vec<u8>) -> Result<RawBytes, E> {
                Ok(RawBytes(bytes.into()))
            }
        }
        deserializer.deserialize_byte_buf(BytesVisitor)
    }
}

/// A key in a path or a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PathKey(pub(crate) Key);

schema!(PathKey, { "type": "string", "minLength": 1, "maxLength": KEY_BYTES_MAX, "examples": ["greeting"] });

impl<'de> Deserialize<'de> for PathKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<PathKey, D::Error> {
        let RawBytes(key) = RawBytes::deserialize(deserializer)?;
        Key::new(key).map(PathKey).map_err(D::Error::custom)
    }
}

/// The position at which a scan continues: after this key. It is encoded so that it can be copied
/// into a URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cursor(pub(crate) Bytes);

schema!(Cursor, { "type": "string", "pattern": "^([A-Za-z0-9_-]{4})+$" });

impl Serialize for Cursor {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&URL_SAFE_NO_PAD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Cursor {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Cursor, D::Error> {
        let text = Cow::<str>::deserialize(deserializer)?;
        let key = URL_SAFE_NO_PAD.decode(&*text).ok().filter(|key| (1..=KEY_BYTES_MAX).contains(&key.len()));
        let key = key.ok_or_else(|| D::Error::custom("copy it from the `next` of a reply"))?;
        Ok(Cursor(key.into()))
    }
}

/// A version or a time, as people type it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct At(pub(crate) Moment);

schema!(At, {
    "type": ["string", "integer"],
    "minimum": 0,
    "pattern": "^(now|[0-9].*)$",
    "examples": ["10m ago", "2026-12-24T18:30:00Z"]
});

impl<'de> Deserialize<'de> for At {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<At, D::Error> {
        moment::parse(&Cow::<str>::deserialize(deserializer)?).map(At).map_err(D::Error::custom)
    }
}

impl At {
    /// Returns the state that the parameters `at` and `at_version` name, if any.
    pub(crate) fn or_version(at: Option<At>, version: Option<u64>) -> Result<Option<Moment>, drey_core::Error> {
        match (at, version) {
            (Some(_), Some(_)) => Err(drey_core::Error::invalid("use either at or at_version")),
            _ => Ok(at.map(|At(at)| at).or(version.map(|version| drey_core::Version(version).into()))),
        }
    }
}

/// A time to live as people type it: `5m`, or a number of seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ttl {
    /// Milliseconds.
    Ms(u64),
    /// The key does not expire.
    Never,
}

schema!(Ttl, {
    "description": "A time such as `500ms`, `30s`, `5m`, `2h` or `7d`, or a number of seconds.",
    "type": ["string", "integer"],
    "minimum": 1,
    "maximum": TTL_MS_MAX / 1_000,
    "pattern": "^([1-9][0-9]{0,8}(ms|s)?|[1-9][0-9]{0,6}m|[1-9][0-9]{0,4}h|[1-9][0-9]{0,3}d)$"
});

impl Ttl {
    /// Returns the time to live for a write. Refuses `never`.
    pub(crate) fn of_write(self) -> Result<u64, drey_core::Error> {
        match self {
            Ttl::Ms(ttl_ms) => Ok(ttl_ms),
            Ttl::Never => Err(drey_core::Error::invalid("leave out the time to live of a key that does not expire")),
        }
    }
}

impl<'de> Deserialize<'de> for Ttl {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Ttl, D::Error> {
        struct TtlVisitor;
        impl Visitor<'_> for TtlVisitor {
            type Value = Ttl;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a time such as 5m, or a number of seconds")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Ttl, E> {
                match text {
                    "never" => Ok(Ttl::Never),
                    _ => parse_ttl_ms(text).map(Ttl::Ms).map_err(E::custom),
                }
            }

            fn visit_u64<E: Error>(self, seconds: u64) -> Result<Ttl, E> {
                self.visit_str(&seconds.to_string())
            }
        }
        deserializer.deserialize_any(TtlVisitor)
    }
}

/// The consistency of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub(crate) enum ReadMode {
    /// Sees every write that was acknowledged before.
    #[default]
    Linearizable,
    /// Reads the copy of the node that receives the request, which may be out of date.
    Local,
}

impl From<ReadMode> for drey_core::operation::ReadMode {
    fn from(mode: ReadMode) -> Self {
        match mode {
            ReadMode::Linearizable => Self::Linearizable,
            ReadMode::Local => Self::Local,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_to_live_are_text_or_seconds() {
        let ttl = |json: &str| serde_json::from_str::<Ttl>(json).map_err(|error| error.to_string());
        assert_eq!(
            [ttl(r#""5m""#), ttl("300"), ttl(r#""never""#)],
            [Ok(Ttl::Ms(300_000)), Ok(Ttl::Ms(300_000)), Ok(Ttl::Never)]
        );
        assert!(ttl(r#""5 minutes""#).unwrap_err().contains("500ms, 5s, 10m, 2h or 7d"));
        assert!(ttl("0").is_err() && ttl("-5").is_err() && ttl("1.5").is_err());
    }
}
