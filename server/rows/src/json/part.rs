//! The field of a row that has elements of a collection.

use bytes::Bytes;
use drey_core::collection::Part;
use drey_core::name::Key;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::syntax;
use crate::fields;

pub(super) const FIELD: &str = "collection";

#[derive(Deserialize)]
struct Fields<'a> {
    r#type: String,
    #[serde(default)]
    position: u64,
    #[serde(default)]
    more: bool,
    #[serde(borrow)]
    elements: Option<Vec<Vec<&'a RawValue>>>,
}

fn string(json: &RawValue) -> Result<Bytes, String> {
    match json.get() {
        text if text.starts_with('"') => {
            serde_json::from_str::<String>(text).map(Bytes::from).map_err(|error| error.to_string())
        }
        other => fields::from_base64_object(other.as_bytes()).unwrap_or_else(|| Ok(syntax::compact(other).into())),
    }
}

/// Parses and checks the field `collection` of the row with this key.
pub fn parse_part(key: Bytes, json: &str) -> Result<Part, String> {
    let Fields { r#type, position, more, elements } =
        serde_json::from_str(json).map_err(|error| format!("the field `{FIELD}`: {error}"))?;
    let elements =
        elements.ok_or("the collection has no `elements`: `drey export` writes them, and `drey scan` does not")?;
    let elements =
        elements.into_iter().map(|strings| strings.into_iter().map(string).collect()).collect::<Result<_, _>>()?;
    let checked = Key::new(key).and_then(|key| {
        let mut part = Part::new(key, r#type.parse()?, elements);
        (part.position, part.more) = (position, more);
        part.check().map(|()| part)
    });
    checked.map_err(|error| error.to_string())
}
