//! Calls on the history of a bucket.

use drey_core::Version;
use drey_core::limits::{HISTORY_MS_MAX, HISTORY_MS_MIN};
use drey_core::operation::{Change, KeyVersion};
use drey_service::json::history::History;
use drey_service::{Call, history};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::buckets::{BucketPath, IdempotencyHeader};
use super::watch::JsonChange;
use crate::answer::{Json, WithData};
use crate::body::JsonBody;
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;
use crate::values::{At, PathKey, ReadMode};

calls! {
    /// Keeps the changes of a bucket from now on, or changes for how long.
    SetHistory: PUT "/v1/buckets/{bucket}/history" => set;
    /// Removes the history of a bucket. Its keys stay.
    RemoveHistory: DELETE "/v1/buckets/{bucket}/history" => remove;
    /// Removes the history before a version or a time.
    Compact: POST "/v1/buckets/{bucket}/compact" => compact;
    /// Lists the versions of a key, newest first.
    GetVersions: GET "/v1/buckets/{bucket}/versions" => versions;
}

/// The options of a history.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewHistory {
    /// How long to keep changes.
    #[schemars(range(min = HISTORY_MS_MIN, max = HISTORY_MS_MAX))]
    keep_ms: u64,
}

/// The history of a bucket after a change.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ChangedHistory {
    /// Missing if the bucket has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<History>,
}

pub(crate) async fn set(
    call: &Call,
    input: Input<BucketPath, (), IdempotencyHeader, JsonBody<NewHistory>>,
) -> Result<Json<ChangedHistory>, Refusal> {
    let info = history::set(call, input.path.bucket.0, input.id, Some(input.body.0.keep_ms)).await?;
    Ok(Json(ChangedHistory { history: info.map(History::from) }))
}

pub(crate) async fn remove(
    call: &Call,
    input: Input<BucketPath, (), IdempotencyHeader>,
) -> Result<Json<ChangedHistory>, Refusal> {
    history::set(call, input.path.bucket.0, input.id, None).await?;
    Ok(Json(ChangedHistory { history: None }))
}

/// The end of a compaction.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct CompactQuery {
    /// The first state to keep: a version, `now`, or a time such as `10m ago`.
    to: At,
}

pub(crate) async fn compact(
    call: &Call,
    input: Input<BucketPath, CompactQuery, IdempotencyHeader>,
) -> Result<Json<ChangedHistory>, Refusal> {
    let info = history::compact(call, input.path.bucket.0, input.id, input.query.to.0).await?;
    Ok(Json(ChangedHistory { history: Some(info.into()) }))
}

/// The versions to list.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct VersionsQuery {
    /// The key.
    key: PathKey,
    /// Only lower versions. To continue, pass the last version of a reply with `more`.
    before: Option<u64>,
    /// The maximum number of versions in the reply, at most 256.
    limit: Option<u64>,
    /// `local` reads the copy of the node that receives the request, which may be out of date.
    #[serde(default)]
    read: ReadMode,
}

/// Versions of a key, newest first.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Versions {
    versions: Vec<TimedChange>,
    /// There are older versions.
    more: bool,
}

/// A change with its time.
#[derive(Debug, Serialize, JsonSchema)]
struct TimedChange {
    #[serde(flatten)]
    change: JsonChange,
    /// Since the Unix epoch. Missing if the change is older than the history.
    #[serde(skip_serializing_if = "Option::is_none")]
    time_ms: Option<u64>,
}

pub(crate) async fn versions(
    call: &Call,
    input: Input<BucketPath, VersionsQuery>,
) -> Result<WithData<Json<Versions>>, Refusal> {
    let VersionsQuery { key: PathKey(key), before, limit, read } = input.query;
    let key = (input.path.bucket.0, key);
    let page = history::of_key(call, read.into(), key, before.map(Version), limit.unwrap_or_default()).await?;
    let mut data_bytes = 0;
    let timed = |KeyVersion { version, time_ms, kind, .. }| {
        let change = Change { version, kind, previous: None, written: None };
        data_bytes += change.size();
        TimedChange { change: change.into(), time_ms }
    };
    let versions = page.versions.into_iter().map(timed).collect();
    Ok(WithData(data_bytes, Json(Versions { versions, more: page.more })))
}
