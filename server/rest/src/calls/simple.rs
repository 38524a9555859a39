//! The simple form: one path, JSON in and out, and the bucket `default`.

use drey_core::name::BucketName;
use drey_core::operation::ReadMode;
use drey_service::Call;
use drey_service::json::values::JsonData;
use drey_service::keys::kv;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::keys::{PutHeaders, Target, WriteHeaders, delete_key, write_key};
use crate::answer::{Json, Versioned, WithData};
use crate::body::JsonBody;
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;
use crate::values::{PathKey, Ttl};

calls! {
    /// Reads a key: the simple form, for the bucket `default`.
    GetSimple: GET "/kv/{*key}" => get;
    /// Writes a key: the simple form, for the bucket `default`.
    PutSimple: PUT "/kv/{*key}" => put;
    /// Deletes a key: the simple form, for the bucket `default`.
    DeleteSimple: DELETE "/kv/{*key}" => delete;
}

/// The parameters in the path of a key.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct SimplePath {
    /// The key: all that follows, slashes included. Each byte can be percent-encoded.
    key: PathKey,
}

/// The new value of a key.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewValue {
    value: JsonData,
    /// Deletes the key after this time. Without it, the default of the bucket applies.
    ttl: Option<Ttl>,
}

/// A key with its value.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct SimpleEntry {
    key: JsonData,
    value: JsonData,
    /// The version of the last write to this key.
    version: u64,
    /// The remaining time to live, if the key expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
}

/// The result of a write.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct SimpleWritten {
    key: JsonData,
    value: JsonData,
    message: &'static str,
    /// The version of the write.
    version: u64,
}

/// The result of a deletion.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct SimpleDeleted {
    key: JsonData,
    /// Whether the key existed.
    deleted: bool,
    message: &'static str,
}

pub(crate) async fn get(call: &Call, input: Input<SimplePath>) -> Result<WithData<Versioned<SimpleEntry>>, Refusal> {
    let PathKey(key) = input.path.key;
    let found = kv::get(call, ReadMode::Linearizable, BucketName::DEFAULT, key).await?;
    let entry = found.ok_or_else(Refusal::key_not_found)?;
    let data_bytes = entry.size();
    let (key, value) = (JsonData(entry.key), JsonData(entry.value));
    let body = SimpleEntry { key, value, version: entry.version.0, ttl_ms: entry.ttl_ms };
    Ok(WithData(data_bytes, Versioned(entry.version, body)))
}

pub(crate) async fn put(
    call: &Call,
    input: Input<SimplePath, (), PutHeaders, JsonBody<NewValue>>,
) -> Result<WithData<Versioned<SimpleWritten>>, Refusal> {
    let Input { path: SimplePath { key: PathKey(key) }, headers, body: JsonBody(NewValue { value, ttl }), id, .. } =
        input;
    let name = JsonData(key.as_bytes().clone());
    let target = Target { bucket: BucketName::DEFAULT, key, id };
    let version = write_key(call, target, value.0.clone(), ttl, headers).await?;
    let data_bytes = value.0.len();
    let body = SimpleWritten { key: name, value, message: "written", version: version.0 };
    Ok(WithData(data_bytes, Versioned(version, body)))
}

pub(crate) async fn delete(
    call: &Call,
    input: Input<SimplePath, (), WriteHeaders>,
) -> Result<Json<SimpleDeleted>, Refusal> {
    let Input { path: SimplePath { key: PathKey(key) }, headers, id, .. } = input;
    let name = JsonData(key.as_bytes().clone());
    let deleted = delete_key(call, Target { bucket: BucketName::DEFAULT, key, id }, headers).await?.existed;
    let message = if deleted { "deleted" } else { "the key did not exist" };
    Ok(Json(SimpleDeleted { key: name, deleted, message }))
}
