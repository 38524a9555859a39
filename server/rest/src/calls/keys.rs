//! Calls on single keys, with values as plain bytes.

use std::borrow::Cow;

use bytes::Bytes;
use drey_core::name::{BucketName, Key};
use drey_core::operation::{Condition, Write, WriteId};
use drey_core::{Error, Version};
use drey_node::calls::requests::{self, DeleteReply, ExpireReply, PutReply, Request};
use drey_service::json::values::TtlMs;
use drey_service::keys::kv;
use drey_service::{Call, TIMEOUT_DEFAULT_MS, history};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use super::buckets::PathBucket;
use crate::answer::{Json, Stored, Versioned};
use crate::conditions::Tags;
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;
use crate::values::{At, PathKey, ReadMode, Ttl};

calls! {
    /// Reads the value of a key.
    GetKey: GET "/v1/buckets/{bucket}/keys/{*key}" => get;
    /// Writes the value of a key.
    PutKey: PUT "/v1/buckets/{bucket}/keys/{*key}" => put;
    /// Changes the time to live of a key, without rewriting its value.
    ExpireKey: PATCH "/v1/buckets/{bucket}/keys/{*key}" => expire;
    /// Deletes a key.
    DeleteKey: DELETE "/v1/buckets/{bucket}/keys/{*key}" => delete;
}

/// The parameters in the path of a key.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct KeyPath {
    bucket: PathBucket,
    /// The key: all that follows, slashes included. Each byte can be percent-encoded.
    key: PathKey,
}

/// The conditions of a write, and its id.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct WriteHeaders {
    /// Writes only if the key has one of these versions, or with `*` only if it exists. Otherwise
    /// fails with 412.
    if_match: Option<Tags>,
    /// Writes only if the key has none of these versions, or with `*` only if it does not exist.
    /// Otherwise fails with 412.
    if_none_match: Option<Tags>,
    /// Identifies this write, so that it can be repeated safely: it is applied once, and every
    /// attempt gets the same reply.
    #[expect(dead_code, reason = "it is read together with all of the request, as `Input::id`")]
    idempotency_key: Option<String>,
}

/// How often a write is tried if its key changes between the check of a list and the write.
const ATTEMPTS_MAX: usize = 16;

/// A condition that no key meets.
const NEVER: Condition = Condition::VersionIs(Version(u64::MAX));

/// The key of a write, and its id.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) bucket: BucketName,
    pub(crate) key: Key,
    pub(crate) id: Option<WriteId>,
}

/// The conditions of a write on its key.
#[derive(Debug)]
struct KeyConditions {
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
}

impl From<WriteHeaders> for KeyConditions {
    fn from(headers: WriteHeaders) -> KeyConditions {
        KeyConditions { if_match: headers.if_match, if_none_match: headers.if_none_match }
    }
}

/// A write of one key with a condition.
trait ConditionalWrite: Request<Operation = Write> {
    /// Returns whether the condition held.
    fn is_applied(reply: &Self::Reply) -> bool;
}

macro_rules! conditional_writes {
    ($($write:ident),*) => {$(
        impl ConditionalWrite for requests::$write {
            fn is_applied(reply: &Self::Reply) -> bool {
                reply.applied
            }
        }
    )*};
}

conditional_writes!(Put, Delete, Expire);

impl KeyConditions {
    /// Makes the write that `write` returns, only if the key meets the conditions.
    async fn write<W: ConditionalWrite>(
        &self,
        call: &Call,
        Target { bucket, key, id }: Target,
        write: impl Fn(Key, Option<Condition>) -> W,
    ) -> Result<W::Reply, Error> {
        let condition = match (&self.if_match, &self.if_none_match) {
            (None, None) => None,
            (Some(Tags::Any), None) => Some(Condition::Exists(true)),
            (None, Some(Tags::Any)) => Some(Condition::Exists(false)),
            (Some(tags), None) if tags.only_version().is_some() => tags.only_version().map(Condition::VersionIs),
            // Boxed, because it is rare, and would make the future of every write larger.
            _ => return Box::pin(self.read_and_write(call, Target { bucket, key, id }, write)).await,
        };
        kv::send(call, bucket, id, write(key, condition)).await
    }

    /// Handles the conditions that the log cannot express: checks the current version here, and
    /// writes only if the key still has it.
    async fn read_and_write<W: ConditionalWrite>(
        &self,
        call: &Call,
        Target { bucket, key, id }: Target,
        write: impl Fn(Key, Option<Condition>) -> W,
    ) -> Result<W::Reply, Error> {
        for _ in 0..ATTEMPTS_MAX {
            let part = call.new_part(TIMEOUT_DEFAULT_MS);
            let entry = kv::find(&part, ReadMode::Linearizable.into(), bucket.clone(), key.clone()).await?;
            let version = entry.map(|entry| entry.version).unwrap_or_default();
            drop(part);
            let hold = self.if_match.as_ref().is_none_or(|tags| tags.include_version(version))
                && !self.if_none_match.as_ref().is_some_and(|tags| tags.include_version(version));
            // The write is also made if it must fail: it may repeat an earlier one, whose reply it
            // gets then.
            let condition = if hold { Condition::VersionIs(version) } else { NEVER };
            let write = write(key.clone(), Some(condition));
            let reply = kv::send(call, bucket.clone(), id, write).await?;
            // With an id, each further attempt would get the reply of the first.
            if W::is_applied(&reply) || !hold || id.is_some() {
                return Ok(reply);
            }
        }
        Err(Error::Overloaded("the key changes too often to compare it with a list of versions".to_owned()))
    }
}

/// The options of a read.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ReadQuery {
    /// `local` reads the copy of the node that receives the request, which may be out of date.
    #[serde(default)]
    read: ReadMode,
    /// Reads the state at this version. The bucket must have history.
    at_version: Option<u64>,
    /// The same for a time, such as `10m ago`, `2026-12-24T18:30:00Z` or `now`.
    at: Option<At>,
}

/// The result of a write.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Written {
    /// The version of the write.
    version: u64,
}

/// The result of a deletion.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Deleted {
    /// Whether the key existed.
    pub(crate) existed: bool,
    /// The version of the bucket after it.
    version: u64,
}

pub(crate) async fn get(call: &Call, input: Input<KeyPath, ReadQuery>) -> Result<Stored, Refusal> {
    let Input { path: KeyPath { bucket, key: PathKey(key) }, query, .. } = input;
    let found = match At::or_version(query.at, query.at_version)? {
        Some(at) => {
            Box::pin(history::entries_at(call, query.read.into(), bucket.0, vec![key], at)).await?.1.pop().flatten()
        }
        None => kv::get(call, query.read.into(), bucket.0, key).await?,
    };
    found.map(Stored).ok_or_else(Refusal::key_not_found)
}

/// The options of a write.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct PutQuery {
    /// Deletes the key after this time. Without it, the default of the bucket applies.
    ttl: Option<Ttl>,
}

/// The headers of a write of a value.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct PutHeaders {
    /// Writes only if the key has one of these versions, or with `*` only if it exists. Otherwise
    /// fails with 412.
    if_match: Option<Tags>,
    /// Writes only if the key has none of these versions, or with `*` only if it does not exist.
    /// Otherwise fails with 412.
    if_none_match: Option<Tags>,
    /// Identifies this write, so that it can be repeated safely: it is applied once, and every
    /// attempt gets the same reply.
    #[expect(dead_code, reason = "as above")]
    idempotency_key: Option<String>,
    /// The time to live in milliseconds, in place of `ttl`.
    drey_ttl_ms: Option<TtlMs>,
}

pub(crate) async fn put(
    call: &Call,
    input: Input<KeyPath, PutQuery, PutHeaders, Bytes>,
) -> Result<Versioned<Written>, Refusal> {
    let Input { path: KeyPath { bucket, key: PathKey(key) }, query, headers, body: value, id } = input;
    let version = write_key(call, Target { bucket: bucket.0, key, id }, value, query.ttl, headers).await?;
    Ok(Versioned(version, Written { version: version.0 }))
}

/// Writes a key, if it meets the conditions in the headers. Returns the version of the write.
pub(crate) async fn write_key(
    call: &Call,
    target: Target,
    value: Bytes,
    ttl: Option<Ttl>,
    headers: PutHeaders,
) -> Result<Version, Refusal> {
    let ttl_ms = match (ttl, headers.drey_ttl_ms) {
        (Some(_), Some(_)) => return Err(Refusal::invalid("use either ttl or Drey-TTL-Ms")),
        (Some(ttl), None) => Some(ttl.of_write()?),
        (None, ttl) => ttl.map(|TtlMs(ttl_ms)| ttl_ms),
    };
    let conditions = KeyConditions { if_match: headers.if_match, if_none_match: headers.if_none_match };
    let write = |key, condition| requests::Put { key, value: value.clone(), ttl_ms, condition, return_previous: false };
    match conditions.write(call, target, write).await? {
        PutReply { applied: true, version, .. } => Ok(version),
        PutReply { applied: false, version, .. } => {
            Err(Refusal::condition_failed(Some(version).filter(|version| version.0 != 0)))
        }
    }
}

/// The new time to live.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ExpireQuery {
    /// Deletes the key after this time, from now on. `never` removes the time to live.
    ttl: TtlOrNever,
}

/// As [`Ttl`], with `never`.
#[derive(Debug, Deserialize)]
struct TtlOrNever(Ttl);

impl JsonSchema for TtlOrNever {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "TtlOrNever".into()
    }

    fn json_schema(schemas: &mut SchemaGenerator) -> Schema {
        json_schema!({ "anyOf": [Ttl::json_schema(schemas), { "const": "never" }] })
    }
}

pub(crate) async fn expire(
    call: &Call,
    input: Input<KeyPath, ExpireQuery, WriteHeaders>,
) -> Result<Versioned<Written>, Refusal> {
    let Input { path: KeyPath { bucket, key: PathKey(key) }, query, headers, id, .. } = input;
    let ttl_ms = match query.ttl {
        TtlOrNever(Ttl::Ms(ttl_ms)) => Some(ttl_ms),
        TtlOrNever(Ttl::Never) => None,
    };
    let write = |key, condition| requests::Expire { key, ttl_ms, condition };
    match KeyConditions::from(headers).write(call, Target { bucket: bucket.0, key, id }, write).await? {
        ExpireReply { applied: false, .. } => Err(Refusal::condition_failed(None)),
        ExpireReply { existed: false, .. } => Err(Refusal::key_not_found()),
        ExpireReply { version, .. } => Ok(Versioned(version, Written { version: version.0 })),
    }
}

pub(crate) async fn delete(call: &Call, input: Input<KeyPath, (), WriteHeaders>) -> Result<Json<Deleted>, Refusal> {
    let Input { path: KeyPath { bucket, key: PathKey(key) }, headers, id, .. } = input;
    delete_key(call, Target { bucket: bucket.0, key, id }, headers).await.map(Json)
}

/// Deletes a key, if it meets the conditions in the headers.
pub(crate) async fn delete_key(call: &Call, target: Target, headers: WriteHeaders) -> Result<Deleted, Refusal> {
    let write = |key, condition| requests::Delete { key, condition, return_previous: false };
    match KeyConditions::from(headers).write(call, target, write).await? {
        DeleteReply { applied: false, .. } => Err(Refusal::condition_failed(None)),
        DeleteReply { existed, version, .. } => Ok(Deleted { existed, version: version.0 }),
    }
}
