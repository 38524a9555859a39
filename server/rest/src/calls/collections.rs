//! Reads the elements of collections.

use std::num::NonZeroUsize;

use drey_service::json::collections::JsonPart;
use drey_service::{Call, collections};
use schemars::JsonSchema;
use serde::Deserialize;

use super::buckets::BucketPath;
use crate::answer::{Json, WithData};
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;
use crate::values::{PathKey, ReadMode};

calls! {
    /// Lists elements of a hash, list, set, sorted set, stream or bitmap, in their order.
    GetElements: GET "/v1/buckets/{bucket}/elements" => elements;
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
