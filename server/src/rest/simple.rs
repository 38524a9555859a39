//! The simple form: one path, JSON in and out, and the bucket `default`.

use drey_core::name::BucketName;
use drey_core::operation::ReadMode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::answer::{Json, Versioned, WithData, data_bytes};
use super::body::JsonBody;
use super::keys::{PutHeaders, Target, WriteHeaders, delete_key, write_key};
use super::refusal::Refusal;
use super::request::Input;
use super::routes::calls;
use super::values::{JsonData, PathKey, Ttl};
use crate::service::{Backend, Call, kv};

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
pub(super) struct SimplePath {
    /// The key: all that follows, slashes included. Each byte can be percent-encoded.
    key: PathKey,
}

/// The new value of a key.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewValue {
    value: JsonData,
    /// Deletes the key after this time. Without it, the default of the bucket applies.
    ttl: Option<Ttl>,
}

/// A key with its value.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct SimpleEntry {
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
pub(super) struct SimpleWritten {
    key: JsonData,
    value: JsonData,
    message: &'static str,
    /// The version of the write.
    version: u64,
}

/// The result of a deletion.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct SimpleDeleted {
    key: JsonData,
    /// Whether the key existed.
    deleted: bool,
    message: &'static str,
}

pub(super) async fn get<B: Backend>(
    call: &Call<B>,
    input: Input<SimplePath>,
) -> Result<WithData<Versioned<SimpleEntry>>, Refusal> {
    let PathKey(key) = input.path.key;
    let found = kv::get(call, ReadMode::Linearizable, BucketName::DEFAULT, key).await?;
    let entry = found.ok_or_else(Refusal::key_not_found)?;
    let data_bytes = data_bytes([&entry]);
    let (key, value) = (JsonData(entry.key), JsonData(entry.value));
    let body = SimpleEntry { key, value, version: entry.version.0, ttl_ms: entry.ttl_ms };
    Ok(WithData(data_bytes, Versioned(entry.version, body)))
}

pub(super) async fn put<B: Backend>(
    call: &Call<B>,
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

pub(super) async fn delete<B: Backend>(
    call: &Call<B>,
    input: Input<SimplePath, (), WriteHeaders>,
) -> Result<Json<SimpleDeleted>, Refusal> {
    let Input { path: SimplePath { key: PathKey(key) }, headers, id, .. } = input;
    let name = JsonData(key.as_bytes().clone());
    let deleted = delete_key(call, Target { bucket: BucketName::DEFAULT, key, id }, headers).await?.existed;
    let message = if deleted { "deleted" } else { "the key did not exist" };
    Ok(Json(SimpleDeleted { key: name, deleted, message }))
}
