//! Reads and edits the elements of collections.

use std::fmt;
use std::num::NonZeroUsize;

use drey_service::Call;
use drey_service::collections::{self, Element};
use drey_service::element_edit::{ElementEdit, edit_element};
use drey_service::json::collections::JsonPart;
use drey_service::json::values::{JsonData, JsonKey};
use schemars::JsonSchema;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::buckets::BucketPath;
use crate::answer::{Json, WithData};
use crate::body::JsonBody;
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;
use crate::values::{PathKey, ReadMode};

calls! {
    /// Lists elements of a hash, list, set, sorted set, stream or bitmap, in their order.
    GetElements: GET "/v1/buckets/{bucket}/elements" => elements;
    /// Adds, changes or removes one element of a collection, unless somebody else has changed that element.
    EditElement: POST "/v1/buckets/{bucket}/elements" => edit;
}

/// The elements to list.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ElementsQuery {
    /// The key of the collection.
    key: PathKey,
    /// The number of elements to skip.
    #[serde(default)]
    position: u64,
    /// The maximum number of elements in the reply. It also ends at about 256 KiB.
    limit: Option<NonZeroUsize>,
    /// `local` reads the copy of the node that receives the request, which may be out of date.
    #[serde(default)]
    read: ReadMode,
}

pub(crate) async fn elements(
    call: &Call,
    input: Input<BucketPath, ElementsQuery>,
) -> Result<WithData<Json<JsonPart>>, Refusal> {
    let ElementsQuery { key: PathKey(key), position, limit, read } = input.query;
    let mut part = collections::read_part(call, read.into(), input.path.bucket.0, &key, position).await?;
    let limit = limit.map_or(usize::MAX, usize::from);
    part.more |= part.elements.len() > limit;
    part.elements.truncate(limit);
    Ok(WithData(part.size(), Json((&part).into())))
}

/// A change of one element. Elements are rows of strings, as they are listed.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Edit {
    /// The key of the collection, which must exist.
    key: JsonKey,
    /// `hash`, `list`, `set`, `zset` or `stream`.
    r#type: String,
    /// The element as it was read, without a time to live. Of a stream, only its id. Leave it out to add one.
    #[serde(default, deserialize_with = "row")]
    #[schemars(with = "Option<Vec<JsonData>>", length(max = STRINGS_MAX))]
    before: Option<Element>,
    /// The new element, which a list or a stream gets at its end. In a stream, its id is `*`. Leave it out to
    /// remove one.
    #[serde(default, deserialize_with = "row")]
    #[schemars(with = "Option<Vec<JsonData>>", length(max = STRINGS_MAX))]
    after: Option<Element>,
    /// In a list: the index of `before`.
    position: Option<u64>,
}

/// The id and 500 fields of a stream's entry.
const STRINGS_MAX: usize = 1_001;

/// Parses an element, and stops at the first string beyond the limit.
fn row<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Element>, D::Error> {
    struct Strings;
    impl<'de> Visitor<'de> for Strings {
        type Value = Option<Element>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "a list of at most {STRINGS_MAX} strings")
        }

        fn visit_unit<E>(self) -> Result<Option<Element>, E> {
            Ok(None)
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut strings: A) -> Result<Option<Element>, A::Error> {
            let mut element = Vec::new();
            while let Some(JsonData(string)) = strings.next_element()? {
                if element.len() == STRINGS_MAX {
                    return Err(A::Error::custom(format!("an element has at most {STRINGS_MAX} strings")));
                }
                element.push(string);
            }
            Ok(Some(element))
        }
    }
    deserializer.deserialize_any(Strings)
}

/// The result of an edit.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Edited {
    /// False if nothing was written: the element is not as `before` says, the new field or member exists, or the
    /// key has no such collection.
    succeeded: bool,
}

pub(crate) async fn edit(
    call: &Call,
    input: Input<BucketPath, (), (), JsonBody<Edit>>,
) -> Result<Json<Edited>, Refusal> {
    let JsonBody(Edit { key: JsonKey(key), r#type, before, after, position }) = input.body;
    let edit = ElementEdit { key, kind: r#type.parse()?, before, after, position };
    Ok(Json(Edited { succeeded: edit_element(call, &input.path.bucket.0, &edit).await? }))
}
