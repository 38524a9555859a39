//! Collections in JSON.

use drey_client::proto;
use drey_core::collection::Part;
use schemars::JsonSchema;
use serde::Serialize;

use super::values::JsonData;

/// What a key has instead of a value. The commands of Redis change it.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Collection")]
pub struct JsonCollection {
    /// `hash`, `list`, `set`, `zset`, `stream` or `bitmap`.
    r#type: String,
    /// The number of its elements.
    size: u64,
    bytes: u64,
    /// In a watch: the name that Redis has for the change, such as `lpush`.
    #[serde(skip_serializing_if = "Option::is_none")]
    event: Option<String>,
}

impl From<proto::Collection> for JsonCollection {
    fn from(proto::Collection { r#type, size, bytes, event }: proto::Collection) -> JsonCollection {
        JsonCollection { r#type, size, bytes, event: Some(event).filter(|event| !event.is_empty()) }
    }
}

/// Consecutive elements of a collection.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Elements")]
pub struct JsonPart {
    r#type: &'static str,
    /// The number of elements before these.
    position: u64,
    /// There are further elements.
    more: bool,
    /// Each is a row of strings, such as a field and its value, or a member and its score.
    elements: Vec<Vec<JsonData>>,
}

impl From<&Part> for JsonPart {
    fn from(part: &Part) -> JsonPart {
        let elements = part.elements.iter().map(|strings| strings.iter().cloned().map(JsonData).collect()).collect();
        JsonPart { r#type: part.summary.kind.name(), position: part.position, more: part.more, elements }
    }
}
