//! Describes values for people: their types and sizes, and the fields of an object of Kubernetes.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_client::proto::{FlaggedEntry, ScanFlagsRequest};
use drey_core::operation::{self, ChangeKind, Entry};
use drey_core::{Error, Version};
use drey_service::json::facts::JsonFacts;
use drey_service::json::values::JsonData;
use drey_service::keys::scan::range;
use drey_service::keys::{facts, kv};
use drey_service::keyspace::consul;
use drey_service::kubernetes::{Field, Object, Secrets};
use drey_service::{Call, history, large_json};
use schemars::JsonSchema;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::buckets::BucketPath;
use crate::answer::{Json, WithData};
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;
use crate::values::{Cursor, PathKey, RawBytes};

calls! {
    /// Returns the type and the size of each of some keys, without their values.
    GetTypes: GET "/v1/buckets/{bucket}/types" => types;
    /// Returns the fields of an object of Kubernetes as text for people, whose form can change in any release.
    GetObject: GET "/v1/buckets/{bucket}/object" => object;
    /// Returns what the APIs of etcd, Consul and Redis have stored with a key. A missing key has no facts.
    GetFacts: GET "/v1/buckets/{bucket}/facts" => facts_of_key;
    /// Returns a page of the keys that have flags, a lease or a lock. The bucket must have history.
    GetFlags: GET "/v1/buckets/{bucket}/flags" => flags;
}

const KEYS_MAX: usize = 100;
/// A request for types ends after this time, or when it has read so much.
const READING_MAX: Duration = Duration::from_secs(1);
const READ_BYTES_ENOUGH: usize = 4 << 20;
/// Decoding a value takes about as long as writing JSON of so many times its size.
const DECODING_COST: usize = 16;

/// The keys to describe.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct TypesQuery {
    /// The keys.
    #[serde(default)]
    #[schemars(length(max = KEYS_MAX))]
    key: Vec<PathKey>,
}

/// The types of keys.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Types {
    /// One for each key in their order, or null if it does not exist. If the values are large, the list ends
    /// earlier: ask again for the others.
    types: Vec<Option<KeyType>>,
}

/// The type and the size of a key's value.
#[derive(Debug, Serialize, JsonSchema)]
struct KeyType {
    version: u64,
    /// `text`, `json`, `binary`, `object`, or the type of a collection.
    r#type: &'static str,
    /// The kind of an object of Kubernetes, or `Encrypted`.
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<String>,
    bytes: u64,
}

pub(crate) async fn types(call: &Call, input: Input<BucketPath, TypesQuery>) -> Result<Json<Types>, Refusal> {
    let keys = input.query.key;
    if keys.len() > KEYS_MAX {
        return Err(Refusal::invalid(format!("{} keys were requested; the maximum is {KEYS_MAX}", keys.len())));
    }
    let began = Instant::now();
    let mut types = Vec::new();
    let mut read_bytes = 0;
    for PathKey(key) in keys {
        // After the first read, this node has all writes from before the request, unless it is far behind.
        let mode = if types.is_empty() { operation::ReadMode::Linearizable } else { operation::ReadMode::Local };
        let entry = kv::find(call, mode, input.path.bucket.0.clone(), key).await?;
        let bytes = entry.as_ref().map_or(0, Entry::size);
        types.push(large_json::process_any(bytes, move || entry.as_ref().map(type_of)).await);
        read_bytes += bytes;
        if read_bytes >= READ_BYTES_ENOUGH || began.elapsed() >= READING_MAX {
            break;
        }
    }
    Ok(Json(Types { types }))
}

fn type_of(entry: &Entry) -> KeyType {
    let version = entry.version.0;
    if let Some(summary) = entry.collection() {
        return KeyType { version, r#type: summary.kind.name(), kind: None, bytes: summary.bytes };
    }
    let kind = Object::of(&entry.value).map(|object| object.kind().to_owned());
    let r#type = if kind.is_some() { "object" } else { format_of(&entry.value) };
    KeyType { version, r#type, kind, bytes: entry.value.len() as u64 }
}

/// Agrees with `bestFormat` of the dashboard.
fn format_of(value: &[u8]) -> &'static str {
    let Ok(text) = str::from_utf8(value) else { return "binary" };
    if text.trim_start().starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(text).is_ok() {
        "json"
    } else if value.iter().any(|byte| matches!(byte, 0..=0x08 | 0x0e..=0x1f)) {
        "binary"
    } else {
        "text"
    }
}

/// The key to describe.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct FactsQuery {
    /// The key.
    key: PathKey,
}

pub(crate) async fn facts_of_key(
    call: &Call,
    input: Input<BucketPath, FactsQuery>,
) -> Result<Json<JsonFacts>, Refusal> {
    let mode = operation::ReadMode::Linearizable;
    Ok(Json(facts::of_key(call, mode, input.path.bucket.0, input.query.key.0).await?.into()))
}

/// The keys whose flags to read.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct FlagsQuery {
    /// Only keys with this prefix.
    prefix: Option<RawBytes>,
    /// Only keys from this one on.
    start: Option<RawBytes>,
    /// Only keys before this one.
    end: Option<RawBytes>,
    /// The `next` of the previous reply, to continue there.
    next: Option<Cursor>,
    /// Reads the state at this version.
    at_version: Option<u64>,
}

/// Keys with flags, a lease or a lock, in order.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct FlaggedKeys {
    entries: Vec<FlaggedKey>,
    /// If there may be more: the value of the parameter `next` that continues here.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<Cursor>,
}

/// A key with flags, a lease or a lock.
#[derive(Debug, Serialize, JsonSchema)]
struct FlaggedKey {
    key: JsonData,
    /// The flags of Consul's API, in decimal digits.
    flags: String,
    /// A lease of etcd's API, or a session of Consul's, holds the key.
    is_held: bool,
    /// The key is deleted when that lease or session ends.
    ends_with_holder: bool,
}

pub(crate) async fn flags(
    call: &Call,
    input: Input<BucketPath, FlagsQuery>,
) -> Result<WithData<Json<FlaggedKeys>>, Refusal> {
    let FlagsQuery { prefix, start, end, next, at_version } = input.query;
    let [prefix, start, end] = [prefix, start, end].map(|bound| bound.map(|RawBytes(bytes)| bytes));
    let range = range(prefix, start, end)?;
    let start = range.start.max(next.map(|Cursor(key)| key)).unwrap_or_default();
    let request = ScanFlagsRequest { bucket: input.path.bucket.0.to_string(), start, end: range.end, at_version };
    let page = consul::scan_flags(call, request).await?;
    let bytes = page.entries.iter().map(|entry| entry.key.len()).sum();
    let flagged = |FlaggedEntry { key, flags, is_held, ends_with_holder, .. }| FlaggedKey {
        key: JsonData(key),
        flags: flags.to_string(),
        is_held,
        ends_with_holder,
    };
    let entries = page.entries.into_iter().map(flagged).collect();
    Ok(WithData(bytes, Json(FlaggedKeys { entries, next: page.next.map(Cursor) })))
}

/// The value to decode.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ObjectQuery {
    /// The key.
    key: PathKey,
    /// The version of the key. An earlier one needs a bucket with history. The default is the current one.
    version: Option<u64>,
    /// Includes the data and the annotations of a Secret.
    #[serde(default)]
    show_secrets: bool,
}

/// A value as an object of Kubernetes.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Decoded {
    /// Missing if the value is no object.
    #[serde(skip_serializing_if = "Option::is_none")]
    object: Option<JsonObject>,
}

/// An object of Kubernetes.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "KubernetesObject")]
struct JsonObject {
    /// Its kind and its name.
    title: String,
    is_secret: bool,
    /// Its fields with indentation.
    text: String,
    /// Its fields with their paths, to compare versions.
    fields: Vec<JsonField>,
}

/// A field of an object.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "KubernetesField")]
struct JsonField {
    line: String,
    /// If the line does not show all of the field: a text that changes with the field.
    #[serde(skip_serializing_if = "Option::is_none")]
    digest: Option<String>,
}

pub(crate) async fn object(
    call: &Call,
    input: Input<BucketPath, ObjectQuery>,
) -> Result<WithData<Json<Decoded>>, Refusal> {
    let value = value_of(call, &input).await?;
    let secrets = Secrets::shown_if(input.query.show_secrets);
    drey_service::call::excess::charge_reply(call, value.len() * DECODING_COST)?;
    let object = large_json::process_any(value.len() * DECODING_COST, move || decode(&value, secrets)).await;
    let size =
        |object: &JsonObject| object.fields.iter().map(|field| field.line.len()).sum::<usize>() + object.text.len();
    Ok(WithData(object.as_ref().map_or(0, size), Json(Decoded { object })))
}

async fn value_of(call: &Call, input: &Input<BucketPath, ObjectQuery>) -> Result<Bytes, Error> {
    let ObjectQuery { key: PathKey(key), version, .. } = &input.query;
    let bucket = &input.path.bucket.0;
    let mode = operation::ReadMode::Linearizable;
    let current = kv::get(call, mode, bucket.clone(), key.clone()).await?;
    let not_found = |what: String| Error::NotFound(format!("key {:?} {what}", String::from_utf8_lossy(key.as_bytes())));
    let version = match (current, *version) {
        (Some(entry), version) if version.is_none_or(|version| version == entry.version.0) => return Ok(entry.value),
        (_, Some(version)) => version,
        (_, None) => return Err(not_found("does not exist".to_owned())),
    };
    let before = Some(Version(version.saturating_add(1)));
    let found = history::of_key(call, mode, (bucket.clone(), key.clone()), before, 1).await?.versions.pop();
    match found.map(|found| (found.version.0, found.kind)) {
        Some((found, ChangeKind::Put(entry))) if found == version => Ok(entry.value),
        _ => Err(not_found(format!("has no value with version {version}"))),
    }
}

fn decode(value: &[u8], secrets: Secrets) -> Option<JsonObject> {
    let object = Object::of(value)?;
    let field = |Field { line, digest }| JsonField { line, digest: digest.map(|digest| format!("{digest:x}")) };
    Some(JsonObject {
        title: object.to_string(),
        is_secret: object.is_secret(),
        text: object.lines(secrets).join("\n"),
        fields: object.fields(secrets).into_iter().map(field).collect(),
    })
}
