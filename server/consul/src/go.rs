//! Parses numbers, durations and JSON by the rules of Go, on which the clients of Consul rely.

use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use unicode_properties::{GeneralCategoryGroup as Group, UnicodeGeneralCategory};

/// No object of the API has nearly so many fields.
const FIELDS_MAX: usize = 64;
pub(crate) const SECOND_NS: i64 = 1_000_000_000;

pub(crate) fn parse_unsigned(text: &str) -> Option<u64> {
    if text.starts_with('+') { None } else { text.parse().ok() }
}

/// Parses a duration such as `1m30s` or `0.5s`.
pub(crate) fn parse_duration_ns(text: &str) -> Option<i64> {
    let mut rest = text.strip_prefix(['+', '-']).unwrap_or(text);
    if rest == "0" {
        return Some(0);
    }
    let is_of_number = |letter: char| letter.is_ascii_digit() || letter == '.';
    let mut sum_ns = 0.0;
    loop {
        let (number, after) = rest.split_at(rest.find(|letter| !is_of_number(letter))?);
        let (unit, after) = after.split_at(after.find(is_of_number).unwrap_or(after.len()));
        let unit_ns = match unit {
            "ns" => 1.0,
            "us" | "\u{b5}s" | "\u{3bc}s" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3_600e9,
            _ => return None,
        };
        sum_ns += number.parse::<f64>().ok()? * unit_ns;
        rest = after;
        if rest.is_empty() {
            let sign = if text.starts_with('-') { -1 } else { 1 };
            return (sum_ns < i64::MAX as f64).then(|| sign * sum_ns.round() as i64);
        }
    }
}

/// Quotes a text as Go's `%q` does.
pub(crate) fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for letter in text.chars() {
        let is_printable = || !matches!(letter.general_category_group(), Group::Separator | Group::Other);
        match u32::from(letter) {
            code @ 7..=13 => quoted.extend(['\\', char::from(b"abtnvfr"[code as usize - 7])]),
            _ if matches!(letter, '"' | '\\') => quoted.extend(['\\', letter]),
            0x20..0x7f => quoted.push(letter),
            code @ ..0x80 => quoted += &format!("\\x{code:02x}"),
            _ if is_printable() => quoted.push(letter),
            code @ ..0x1_0000 => quoted += &format!("\\u{code:04x}"),
            code => quoted += &format!("\\U{code:08x}"),
        }
    }
    quoted + "\""
}

/// A JSON object. Its names match in any case, the last one counts, and `null` is the same as no field.
#[derive(Default)]
pub(crate) struct Object<'a>(Vec<(String, &'a RawValue)>);

impl<'a> Object<'a> {
    pub(crate) fn get<T: Deserialize<'a>>(&self, wanted: &str) -> serde_json::Result<Option<T>> {
        let Some((_, json)) = self.0.iter().rfind(|(name, _)| name.eq_ignore_ascii_case(wanted)) else {
            return Ok(None);
        };
        // The error of the parser would quote a text of any length.
        serde_json::from_str(json.get()).map_err(|_| de::Error::custom(format!("the field {wanted} is invalid")))
    }

    pub(crate) fn or_default<T: Deserialize<'a> + Default>(&self, wanted: &str) -> serde_json::Result<T> {
        Ok(self.get(wanted)?.unwrap_or_default())
    }
}

impl<'de> Deserialize<'de> for Object<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Object<'de>, D::Error> {
        deserializer.deserialize_any(Object::default())
    }
}

impl<'de> Visitor<'de> for Object<'de> {
    type Value = Object<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_unit<E>(self) -> Result<Object<'de>, E> {
        Ok(self)
    }

    fn visit_str<E: de::Error>(self, _: &str) -> Result<Object<'de>, E> {
        Err(E::custom("expected an object"))
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Object<'de>, A::Error> {
        while let Some(field) = map.next_entry()? {
            if self.0.len() == FIELDS_MAX {
                return Err(de::Error::custom("an object has too many fields"));
            }
            self.0.push(field);
        }
        Ok(self)
    }
}
