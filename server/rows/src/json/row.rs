//! Turns the fields of one object into a row.

use std::fmt;

use bytes::Bytes;
use serde::de::{Deserialize, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::{part, syntax};
use crate::error::{listed, quoted};
use crate::fields::{self, NAME_COLUMNS, Role, is_same};
use crate::text::Text;
use crate::{Error, Notes, Options, Row};

pub(super) const FIELDS_MAX: usize = 16_384;

pub(super) const AS_RECORDS: &str = r#"save one object for each row; in pandas, with orient="records""#;

/// The fields of Consul's export, and of its HTTP API.
const OF_CONSUL: [&str; 9] =
    ["key", "flags", "value", "namespace", "partition", "LockIndex", "CreateIndex", "ModifyIndex", "Session"];

/// Who has written the rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Plain,
    /// Values are base64.
    Consul,
    /// Keys and values are base64, and an empty value is left out.
    Etcd,
}

impl Dialect {
    pub(super) fn name_of_flags(self) -> &'static str {
        if self == Dialect::Consul { "flags" } else { "consul_flags" }
    }
}

/// The fields of an object, in order. An array has a key and a value, or all four fields.
pub(super) struct Fields<'a>(pub Vec<(String, &'a RawValue)>);

impl Fields<'_> {
    pub(super) fn dialect(&self) -> Dialect {
        let has_flags =
            self.get("flags").is_some_and(|flags| flags == "null" || flags.trim_matches('"').parse::<f64>().is_ok());
        if self.get("create_revision").and(self.get("mod_revision")).is_some() {
            Dialect::Etcd
        } else if has_flags && self.has_only_fields_of_consul() {
            Dialect::Consul
        } else {
            Dialect::Plain
        }
    }

    pub(super) fn has_only_fields_of_consul(&self) -> bool {
        self.0.iter().all(|(name, _)| OF_CONSUL.iter().any(|known| is_same(name, known)))
    }

    /// Returns whether Consul and etcd would accept the value. `None`: it is empty for all readers.
    pub(super) fn is_value_base64(&self) -> Option<bool> {
        let is_base64 = |json: &str| {
            serde_json::from_str::<Option<String>>(json)
                .is_ok_and(|text| fields::from_base64(text.unwrap_or_default().as_bytes()).is_ok())
        };
        self.get("value").filter(|json| *json != "\"\"").map(is_base64)
    }

    pub(super) fn has(&self, role: Role, options: &Options) -> bool {
        self.0.iter().any(|(name, _)| Role::of(name, options) == role)
    }

    pub(super) fn get(&self, wanted: &str) -> Option<&str> {
        self.0.iter().find(|(name, _)| is_same(name, wanted)).map(|(_, json)| json.get())
    }

    pub(super) fn row(
        &self,
        dialect: Dialect,
        options: &Options,
        text: &Text,
        notes: &mut Notes,
    ) -> Result<Row, Error> {
        let (mut key, mut value, mut ttl, mut collection) = (None, None, None, None);
        for (name, json) in &self.0 {
            let place = match Role::of(name, options) {
                Role::Key => &mut key,
                Role::Value => &mut value,
                Role::Ttl => &mut ttl,
                Role::OtherTtl => {
                    let (why, advice) = fields::other_ttl(name);
                    return Err(text.error(why).advise(advice));
                }
                Role::Version => continue,
                Role::Other if options.keeps_flags && is_same(name, dialect.name_of_flags()) => continue,
                Role::Other
                    if name == part::FIELD && json.get().starts_with('{') && !self.has(Role::Value, options) =>
                {
                    &mut collection
                }
                Role::Other => {
                    note_ignored(dialect, name, json, notes);
                    if fields::is_expiry(name) && self.get("ttl_ms").is_none_or(|ttl| ttl == "null") {
                        fields::lose_expiry(name, json.get().trim_matches('"').as_bytes(), notes);
                    }
                    continue;
                }
            };
            if place.replace(*json).is_some() {
                return Err(text.error(format!("the field {} occurs twice", quoted(name))));
            }
        }
        let missing = |column: &Option<String>, default| {
            let (name, names) = (quoted(column.as_deref().unwrap_or(default)), self.0.iter().map(|(name, _)| name));
            text.error(format!("the row has no field {name} among [{}]", listed(names))).advise(NAME_COLUMNS)
        };
        let decoded = |json| {
            let bytes = fields::from_base64(&bytes_of(json, text)?);
            bytes.map_err(|why| text.error(why).advise("--format rows, if this is no export of Consul or etcd"))
        };
        let key = match key.ok_or_else(|| missing(&options.key_column, "key"))? {
            key if dialect == Dialect::Etcd => decoded(key)?,
            key if key.get().starts_with(['n', '[', '{'])
                && fields::from_base64_object(key.get().as_bytes()).is_none() =>
            {
                return Err(text.error(r#"a key is text, a number, or {"base64": "…"}"#).advise(AS_RECORDS));
            }
            key => bytes_of(key, text)?,
        };
        if dialect == Dialect::Consul && String::from_utf8_lossy(&key).contains(char::REPLACEMENT_CHARACTER) {
            notes.lose(
                "keys with U+FFFD, which Consul writes for bytes that are not UTF-8, so that keys can coincide",
                1,
            );
        }
        let part = collection.map(|json| part::parse_part(key.clone(), json.get()).map(Box::new));
        let part = part.transpose().map_err(|why| text.error(why))?;
        let value = match dialect {
            _ if part.is_some() => Bytes::new(),
            Dialect::Plain => value_of(value.ok_or_else(|| missing(&options.value_column, "value"))?, text, notes)?,
            _ => value.filter(|json| json.get() != "null").map_or(Ok(Bytes::new()), decoded)?,
        };
        let ttl_ms = ttl.map_or(Ok(None), |json| fields::ttl_ms(json.get().trim_matches('"').as_bytes()));
        Ok(Row { key, value, ttl_ms: ttl_ms.map_err(|why| text.error(why))?, part })
    }
}

fn note_ignored(dialect: Dialect, name: &str, json: &RawValue, notes: &mut Notes) {
    let is_set =
        |field| is_same(name, field) && !["0", "0.0", "null", "\"\"", "\"0\"", "\"default\""].contains(&json.get());
    match dialect {
        Dialect::Etcd if is_set("lease") => {
            notes.lose("keys that would never expire, because the export lacks the time of their lease", 1);
        }
        Dialect::Consul if is_set("session") => notes.lose("keys that arrive without the session that holds them", 1),
        _ if is_set(dialect.name_of_flags()) => {
            notes.lose("keys with flags, which only a bucket with history keeps, such as `consul`", 1)
        }
        _ if dialect == Dialect::Plain || is_set("namespace") || is_set("partition") => {
            notes.count(&format!("rows with the ignored field {}", quoted(name)), 1);
        }
        _ => {}
    }
}

/// Returns the bytes of a value. Any other JSON than text or base64 is stored as JSON.
pub(super) fn value_of(json: &RawValue, text: &Text, notes: &mut Notes) -> Result<Bytes, Error> {
    if json.get() == "null" {
        notes.count("values that are null, stored as the text `null`", 1);
    }
    bytes_of(json, text)
}

fn bytes_of(json: &RawValue, text: &Text) -> Result<Bytes, Error> {
    let json = json.get();
    if json.starts_with('"') {
        return syntax::parse::<String>(json.as_bytes(), text).map(Bytes::from);
    }
    let bytes = fields::from_base64_object(json.as_bytes()).unwrap_or_else(|| Ok(syntax::compact(json).into()));
    bytes.map_err(|why| text.error(why))
}

impl<'de> Deserialize<'de> for Fields<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Fields<'de>, D::Error> {
        deserializer.deserialize_any(Fields(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Fields<'de> {
    type Value = Fields<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(r#"a row such as {"key": "a", "value": "b"}"#)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Fields<'de>, A::Error> {
        while let Some(field) = map.next_entry()? {
            if self.0.len() == FIELDS_MAX {
                return Err(A::Error::custom(format!("the row has more than {FIELDS_MAX} fields")));
            }
            self.0.push(field);
        }
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Fields<'de>, A::Error> {
        for name in ["key", "value", "ttl_ms", "version"] {
            let Some(item) = items.next_element()? else { break };
            self.0.push((name.to_owned(), item));
        }
        let is_number = |(_, json): &(_, &RawValue)| json.get() == "null" || json.get().parse::<u64>().is_ok();
        match (self.0.len(), items.next_element::<IgnoredAny>()?) {
            (2 | 4, None) if self.0[2..].iter().all(is_number) => Ok(self),
            _ => Err(A::Error::custom("a row in brackets must be a key and a value")),
        }
    }
}
