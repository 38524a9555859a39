//! Parses the parameters of a path, a query and headers into the fields of a struct.
//!
//! [`openapi`](crate::openapi) describes the same structs, so the description always matches the
//! parser.

use std::borrow::Cow;
use std::cell::Cell;

use http::HeaderMap;
use matchit::Params;
use percent_encoding::percent_decode;
use serde::de::value::{Error, SeqDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, Error as _, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};

use crate::refusal::Refusal;

/// Parses the parameters in a path, which the router found.
pub(crate) fn of_path<T: DeserializeOwned>(params: &Params<'_, '_>) -> Result<T, Refusal> {
    parse(params)
}

/// Parses the query, which is the part after the `?`.
pub(crate) fn of_query<T: DeserializeOwned>(query: Option<&str>) -> Result<T, Refusal> {
    parse(&Query(query.unwrap_or_default()))
}

/// Parses the headers that the struct names. There may be others.
pub(crate) fn of_headers<T: DeserializeOwned>(headers: &HeaderMap) -> Result<T, Refusal> {
    parse(headers)
}

/// Returns the names of the fields of a struct, or none for `()`.
pub(crate) fn names<T: DeserializeOwned>() -> &'static [&'static str] {
    let names = Names::default();
    // Only the names matter. The struct may lack its required fields.
    let _ = T::deserialize(Fields(&names));
    names.0.get()
}

fn parse<T: DeserializeOwned>(source: &impl Source) -> Result<T, Refusal> {
    T::deserialize(Fields(source)).map_err(|error| Refusal::invalid(error.to_string()))
}

/// A source of values.
trait Source {
    /// Refuses values for which there is no field.
    fn check(&self, _: &'static [&'static str]) -> Result<(), Error> {
        Ok(())
    }

    /// Returns all values of a field.
    fn find(&self, field: &str) -> Result<Values<'_>, Error>;
}

/// The values of a field. A single value needs no allocation.
enum Values<'a> {
    None,
    One(Cow<'a, [u8]>),
    Many(Vec<Cow<'a, [u8]>>),
}

impl<'a> Values<'a> {
    fn add(self, value: Cow<'a, [u8]>) -> Values<'a> {
        match self {
            Values::None => Values::One(value),
            Values::One(first) => Values::Many(vec![first, value]),
            Values::Many(mut values) => {
                values.push(value);
                Values::Many(values)
            }
        }
    }
}

impl Source for Params<'_, '_> {
    fn find(&self, field: &str) -> Result<Values<'_>, Error> {
        self.get(field).map_or(Ok(Values::None), |value| decode(value).map(Values::One))
    }
}

struct Query<'a>(&'a str);

impl Query<'_> {
    fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self.0.split('&').filter(|pair| !pair.is_empty());
        pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
    }
}

impl Source for Query<'_> {
    fn check(&self, fields: &'static [&'static str]) -> Result<(), Error> {
        match self.pairs().find(|(name, _)| !fields.contains(name)) {
            None => Ok(()),
            Some((name, _)) if fields.is_empty() => {
                Err(Error::custom(format!("unknown parameter {name:?}: this call has none")))
            }
            Some((name, _)) => Err(Error::custom(format!("unknown parameter {name:?}: use {}", fields.join(", ")))),
        }
    }

    fn find(&self, field: &str) -> Result<Values<'_>, Error> {
        let mut found = Values::None;
        for (_, value) in self.pairs().filter(|(name, _)| *name == field) {
            // Forms encode spaces as `+`.
            let value = if value.contains('+') { Cow::Owned(value.replace('+', " ")) } else { Cow::Borrowed(value) };
            found = found.add(match value {
                Cow::Borrowed(value) => decode(value)?,
                Cow::Owned(value) => Cow::Owned(decode(&value)?.into_owned()),
            });
        }
        Ok(found)
    }
}

impl Source for HeaderMap {
    fn find(&self, field: &str) -> Result<Values<'_>, Error> {
        let values = self.get_all(field).iter();
        Ok(values.fold(Values::None, |found, value| found.add(Cow::Borrowed(value.as_bytes()))))
    }
}

/// A source without values, which notes the names of the fields.
#[derive(Default)]
struct Names(Cell<&'static [&'static str]>);

impl Source for Names {
    fn check(&self, fields: &'static [&'static str]) -> Result<(), Error> {
        self.0.set(fields);
        Ok(())
    }

    fn find(&self, _: &str) -> Result<Values<'_>, Error> {
        Ok(Values::None)
    }
}

/// Decodes percent-encoding, such as `%2F`, to bytes.
fn decode(text: &str) -> Result<Cow<'_, [u8]>, Error> {
    let bytes = text.as_bytes();
    let is_encoded =
        |at: usize| bytes.get(at + 1..at + 3).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit));
    if (0..bytes.len()).any(|at| bytes[at] == b'%' && !is_encoded(at)) {
        return Err(Error::custom("a % needs two hexadecimal digits: write %25 for the character itself"));
    }
    Ok(percent_decode(bytes).into())
}

/// Deserializes all parameters of a source into a struct, or into `()`.
struct Fields<'a, S>(&'a S);

impl<'de, S: Source> Deserializer<'de> for Fields<'de, S> {
    type Error = Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.0.check(fields)?;
        visitor.visit_map(Found { source: self.0, fields: fields.iter(), next: None })
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.0.check(&[])?;
        visitor.visit_unit()
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("parameters are the fields of a struct"))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

/// The fields that have values.
struct Found<'a, S> {
    source: &'a S,
    fields: std::slice::Iter<'static, &'static str>,
    next: Option<(&'static str, Values<'a>)>,
}

impl<'de, S: Source> MapAccess<'de> for Found<'de, S> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        for field in self.fields.by_ref() {
            match self.source.find(field).map_err(|error| named(field, &error))? {
                Values::None => {}
                values => {
                    self.next = Some((field, values));
                    return seed.deserialize((*field).into_deserializer()).map(Some);
                }
            }
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        let (field, values) = self.next.take().ok_or_else(|| Error::custom("a value without a name"))?;
        seed.deserialize(Field(values)).map_err(|error| named(field, &error))
    }
}

fn named(field: &str, error: &Error) -> Error {
    Error::custom(format!("{field}: {error}"))
}

/// Deserializes the values of one field.
struct Field<'a>(Values<'a>);

impl<'a> Field<'a> {
    fn bytes(self) -> Result<Cow<'a, [u8]>, Error> {
        match self.0 {
            Values::One(value) => Ok(value),
            Values::None | Values::Many(_) => Err(Error::custom("it is given more than once")),
        }
    }

    fn text(self) -> Result<Cow<'a, str>, Error> {
        let text = match self.bytes()? {
            Cow::Borrowed(bytes) => std::str::from_utf8(bytes).ok().map(Cow::Borrowed),
            Cow::Owned(bytes) => String::from_utf8(bytes).ok().map(Cow::Owned),
        };
        text.ok_or_else(|| Error::custom("it is not UTF-8"))
    }

    fn number<T: std::str::FromStr>(self) -> Result<T, Error> {
        let text = self.text()?;
        text.parse().map_err(|_| Error::custom(format!("{text:?} is not a whole number, or too large")))
    }
}

impl<'a> IntoDeserializer<'a> for Field<'a> {
    type Deserializer = Field<'a>;

    fn into_deserializer(self) -> Field<'a> {
        self
    }
}

impl<'de> Deserializer<'de> for Field<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.text()? {
            Cow::Borrowed(text) => visitor.visit_borrowed_str(text),
            Cow::Owned(text) => visitor.visit_string(text),
        }
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.bytes()? {
            Cow::Borrowed(bytes) => visitor.visit_borrowed_bytes(bytes),
            Cow::Owned(bytes) => visitor.visit_byte_buf(bytes),
        }
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match &*self.text()? {
            "true" => visitor.visit_bool(true),
            "false" => visitor.visit_bool(false),
            other => Err(Error::custom(format!("{other:?} is neither true nor false"))),
        }
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u64(self.number()?)
    }

    fn deserialize_u32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u32(self.number()?)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(self.text()?.into_deserializer())
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let values = match self.0 {
            Values::None => Vec::new(),
            Values::One(value) => vec![value],
            Values::Many(values) => values,
        };
        visitor.visit_seq(SeqDeserializer::new(values.into_iter().map(|value| Field(Values::One(value)))))
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u8 u16 u128 f32 f64 char str string unit unit_struct tuple tuple_struct map struct
        identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;
    use crate::values::RawBytes;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    struct Search {
        prefix: Option<RawBytes>,
        limit: Option<u64>,
        #[serde(default)]
        reverse: bool,
        #[serde(default)]
        key: Vec<RawBytes>,
    }

    fn parsed(query: &str) -> Result<Search, String> {
        of_query(Some(query)).map_err(|refusal| format!("{refusal:?}"))
    }

    #[test]
    fn values_are_decoded_to_bytes() {
        let bytes = |bytes: &'static [u8]| RawBytes(bytes.into());
        let all = parsed("prefix=a%2F+%FF&limit=7&reverse=true&key=a&&key=%2B").unwrap();
        let key = vec![bytes(b"a"), bytes(b"+")];
        assert_eq!(all, Search { prefix: Some(bytes(b"a/ \xff")), limit: Some(7), reverse: true, key });
        assert_eq!(parsed("").unwrap(), Search::default());
        assert_eq!(parsed("prefix=").unwrap().prefix, Some(bytes(b"")));
    }

    #[test]
    fn errors_name_the_invalid_parameter() {
        let errors = [
            ("prefx=a", r#"unknown parameter \"prefx\": use prefix, limit, reverse, key"#),
            ("limit=many", r#"limit: \"many\" is not a whole number"#),
            ("limit=99999999999999999999", "limit: "),
            ("limit=1&limit=2", "limit: it is given more than once"),
            ("reverse=yes", "reverse: "),
            ("prefix=%4", "prefix: a % needs two hexadecimal digits"),
            ("prefix=%zz", "prefix: a % needs two hexadecimal digits"),
        ];
        for (query, why) in errors {
            let refusal = parsed(query).unwrap_err();
            assert!(refusal.contains(why), "{query}: {refusal}");
        }
        assert!(of_query::<()>(Some("a=1")).is_err());
    }
}
