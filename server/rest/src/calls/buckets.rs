//! Calls on buckets.

use std::borrow::Cow;

use drey_core::limits::{HISTORY_MS_MAX, HISTORY_MS_MIN};
use drey_core::name::BucketName;
use drey_core::operation::BucketInfo;
use drey_core::operation::bucket_state::BucketState;
use drey_core::operation::policy::LimitsChange;
use drey_core::operation::replication::ImportInfo;
use drey_core::{Error, Version};
use drey_node::calls::protection;
use drey_service::Call;
use drey_service::access::bound_quotas;
use drey_service::buckets::{self, BucketOptions};
use drey_service::json::history::History;
use drey_service::json::values::TtlMs;
use drey_service::keys::described::{self, Described};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, de};

use crate::answer::{Created, Json, WithData};
use crate::body::JsonBody;
use crate::conditions::{Any, Tags};
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;
use crate::values::RawBytes;

calls! {
    /// Lists the buckets.
    ListBuckets: GET "/v1/buckets" => list;
    /// Creates a bucket.
    CreateBucket: PUT "/v1/buckets/{bucket}" => create;
    /// Describes a bucket.
    DescribeBucket: GET "/v1/buckets/{bucket}" => describe;
    /// Changes the maximum size, the default time to live or the eviction policy of a bucket.
    UpdateBucket: PATCH "/v1/buckets/{bucket}" => update;
    /// Drops a bucket with all its keys.
    DropBucket: DELETE "/v1/buckets/{bucket}" => drop;
    /// Refuses to drop, replace or empty a bucket from now on.
    ProtectBucket: PUT "/v1/buckets/{bucket}/protection" => protect;
    /// Lifts the protection of a bucket.
    UnprotectBucket: DELETE "/v1/buckets/{bucket}/protection" => unprotect;
}

/// The name of a bucket, in a path.
#[derive(Clone, Debug)]
pub(crate) struct PathBucket(pub(crate) BucketName);

impl JsonSchema for PathBucket {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "BucketName".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "The name of the bucket.",
            "type": "string",
            "pattern": "^[A-Za-z0-9_-][A-Za-z0-9._-]{0,127}$",
            "examples": ["default"]
        })
    }
}

impl<'de> Deserialize<'de> for PathBucket {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<PathBucket, D::Error> {
        let RawBytes(name) = RawBytes::deserialize(deserializer)?;
        BucketName::new(name).map(PathBucket).map_err(de::Error::custom)
    }
}

/// The parameters in the path of a bucket.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct BucketPath {
    pub(crate) bucket: PathBucket,
}

/// The header that identifies a write.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct IdempotencyHeader {
    /// Identifies this write, so that it can be repeated safely: it is applied once, and every
    /// attempt gets the same reply.
    #[expect(dead_code, reason = "it is read together with all of the request, as `Input::id`")]
    idempotency_key: Option<String>,
}

/// A bucket.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Bucket {
    name: String,
    /// The Raft group that replicates the bucket.
    group: u32,
    /// The number of keys. That of a large bucket may be some minutes old.
    keys_estimate: u64,
    bytes_estimate: u64,
    /// The node has not counted all keys, so there may be more keys and bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    is_lower_bound: Option<bool>,
    /// The caller may not read all keys, so the numbers of keys and bytes are not filled in.
    #[serde(skip_serializing_if = "Option::is_none")]
    is_size_hidden: Option<bool>,
    /// Only an administrator of the cluster can change its maximum size, or drop or replace it.
    #[serde(skip_serializing_if = "Option::is_none")]
    is_quota_bound: Option<bool>,
    /// The time to live of keys that are written without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    default_ttl_ms: Option<u64>,
    /// The maximum size of all keys and values.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_bytes: Option<u64>,
    /// The time of creation, since the Unix epoch.
    created_ms: u64,
    created_version: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<History>,
    /// It cannot be dropped, replaced or emptied.
    #[serde(skip_serializing_if = "Option::is_none")]
    is_protected: Option<bool>,
    /// At its maximum size, it evicts the keys that expire soonest.
    #[serde(skip_serializing_if = "Option::is_none")]
    evicts: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    evicted_keys: Option<u64>,
    /// The time to live of a key may be a default.
    #[serde(skip_serializing_if = "Option::is_none")]
    had_default_ttl: Option<bool>,
    /// It follows another store: it refuses other writers, and expires no keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    importing: Option<Importing>,
}

/// The import that a bucket follows.
#[derive(Debug, Serialize, JsonSchema)]
struct Importing {
    /// The other store.
    source: String,
    /// The time since the last step of the import.
    idle_ms: u64,
    /// No process seems to run the import.
    is_abandoned: bool,
    /// The first copy from etcd is not complete, so the bucket cannot be read.
    lacks_keys: bool,
}

impl From<Described> for Bucket {
    fn from(Described { count, state, had_default_ttl, is_quota_bound, is_size_hidden }: Described) -> Bucket {
        let BucketState { info, history, is_protected, policy, import, lacks_keys, .. } = state;
        let evicting = policy.filter(|policy| policy.evicts);
        let importing = |it: ImportInfo| Importing {
            is_abandoned: it.is_abandoned(),
            idle_ms: it.idle_ms,
            source: it.import.source,
            lacks_keys,
        };
        Bucket {
            name: info.name.as_str().to_owned(),
            group: info.group.0,
            keys_estimate: count.keys,
            bytes_estimate: count.bytes,
            is_lower_bound: count.is_lower_bound.then_some(true),
            is_size_hidden: is_size_hidden.then_some(true),
            is_quota_bound: is_quota_bound.then_some(true),
            default_ttl_ms: info.default_ttl_ms,
            max_bytes: info.max_bytes,
            created_ms: info.created_ms,
            created_version: info.created_version.0,
            history: history.map(History::from),
            is_protected: is_protected.then_some(true),
            evicts: evicting.as_ref().and(Some(true)),
            evicted_keys: evicting.map(|policy| policy.evicted_keys),
            had_default_ttl: had_default_ttl.then_some(true),
            importing: import.map(importing),
        }
    }
}

/// The options of a list.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ListQuery {
    /// Only buckets whose names start with this prefix.
    #[serde(default)]
    prefix: String,
}

/// Buckets, in the order of their names.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Buckets {
    buckets: Vec<Bucket>,
}

pub(crate) async fn list(call: &Call, input: Input<(), ListQuery>) -> Result<WithData<Json<Buckets>>, Refusal> {
    let found = described::list(call, &input.query.prefix).await?;
    let data_bytes = found.len() * size_of::<BucketInfo>();
    Ok(WithData(data_bytes, Json(Buckets { buckets: found.into_iter().map(Bucket::from).collect() })))
}

/// The options of a new bucket.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewBucket {
    /// The time to live of keys that are written without one.
    default_ttl_ms: Option<TtlMs>,
    /// The maximum size of all keys and values.
    max_bytes: Option<u64>,
    /// Keeps each change for this time.
    #[schemars(range(min = HISTORY_MS_MIN, max = HISTORY_MS_MAX))]
    history_ms: Option<u64>,
}

/// The parameters for creating a bucket.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct CreateQuery {
    /// Returns an existing bucket as it is, instead of failing with 409.
    #[serde(default)]
    if_not_exists: bool,
}

/// The condition of a creation, and its id.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct CreateHeaders {
    /// `*` fails with 412 if the bucket exists.
    if_none_match: Option<Any>,
    /// Identifies this write, so that it can be repeated safely: it is applied once, and every
    /// attempt gets the same reply.
    #[expect(dead_code, reason = "as above")]
    idempotency_key: Option<String>,
}

pub(crate) async fn create(
    call: &Call,
    input: Input<BucketPath, CreateQuery, CreateHeaders, Option<JsonBody<NewBucket>>>,
) -> Result<Created<Bucket>, Refusal> {
    let Input { path: BucketPath { bucket }, query, headers, body, id } = input;
    let NewBucket { default_ttl_ms, max_bytes, history_ms } =
        body.map_or_else(NewBucket::default, |JsonBody(body)| body);
    let default_ttl_ms = default_ttl_ms.map(|TtlMs(ttl_ms)| ttl_ms);
    let must_be_new = headers.if_none_match.is_some();
    let options = BucketOptions { default_ttl_ms, max_bytes, if_not_exists: query.if_not_exists || must_be_new };
    let (info, is_new) =
        buckets::create_with_history(call, bucket.0.as_bytes().clone(), id, options, history_ms).await?;
    if must_be_new && !is_new {
        return Err(Error::ConditionFailed.into());
    }
    Ok(Created { is_new, body: Described::after_creation(call, info, is_new, history_ms).await.into() })
}

pub(crate) async fn describe(call: &Call, input: Input<BucketPath>) -> Result<Json<Bucket>, Refusal> {
    Ok(Json(described::describe(call, input.path.bucket.0).await?.into()))
}

/// New settings of a bucket. A missing field keeps its setting.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct BucketChange {
    /// 0 or null removes the default. Existing keys keep their times to live.
    #[serde(default, deserialize_with = "null_as_zero")]
    default_ttl_ms: Option<u64>,
    /// 0 or null removes the limit.
    #[serde(default, deserialize_with = "null_as_zero")]
    max_bytes: Option<u64>,
    /// Evicts keys whose time to live a client has set, if the bucket is full.
    evicts: Option<bool>,
    /// Sets `is_quota_bound` of the bucket. It needs an administrator of the cluster.
    binds_quota: Option<bool>,
}

fn null_as_zero<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    Ok(Option::deserialize(deserializer)?.or(Some(0)))
}

pub(crate) async fn update(
    call: &Call,
    input: Input<BucketPath, (), (), JsonBody<BucketChange>>,
) -> Result<Json<Bucket>, Refusal> {
    let JsonBody(BucketChange { default_ttl_ms, max_bytes, evicts, binds_quota }) = input.body;
    let change = LimitsChange::new(default_ttl_ms, max_bytes, evicts);
    bound_quotas::update(call, input.path.bucket.0.clone(), change, binds_quota).await?;
    Ok(Json(described::describe(call, input.path.bucket.0).await?.into()))
}

/// The result of a change of a bucket's protection.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Protection {
    /// Whether it was different before.
    changed: bool,
}

pub(crate) async fn protect(call: &Call, input: Input<BucketPath>) -> Result<Json<Protection>, Refusal> {
    Ok(Json(Protection { changed: protection::set(call, input.path.bucket.0, true).await? }))
}

pub(crate) async fn unprotect(call: &Call, input: Input<BucketPath>) -> Result<Json<Protection>, Refusal> {
    Ok(Json(Protection { changed: protection::set(call, input.path.bucket.0, false).await? }))
}

/// The condition of a drop.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct DropQuery {
    /// Drops the bucket only if it was created by the write of this version.
    created_version: Option<u64>,
}

/// The condition of a drop in its headers, and its id.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct DropHeaders {
    /// `*` fails with 412 unless the bucket exists. A bucket has no `ETag`, so any tag fails.
    if_match: Option<Tags>,
    /// Identifies this write, so that it can be repeated safely: it is applied once, and every
    /// attempt gets the same reply.
    #[expect(dead_code, reason = "as above")]
    idempotency_key: Option<String>,
}

/// The result of a drop.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Dropped {
    /// Whether the bucket existed.
    existed: bool,
}

pub(crate) async fn drop(
    call: &Call,
    input: Input<BucketPath, DropQuery, DropHeaders>,
) -> Result<Json<Dropped>, Refusal> {
    let Input { path: BucketPath { bucket }, query, headers, id, .. } = input;
    if matches!(headers.if_match, Some(Tags::Listed(_))) {
        return Err(Refusal::tag_differs(None));
    }
    let created_version = query.created_version.map(Version);
    let existed = buckets::drop(call, bucket.0.as_bytes().clone(), id, created_version).await?;
    if headers.if_match.is_some() && !existed {
        return Err(Error::ConditionFailed.into());
    }
    Ok(Json(Dropped { existed }))
}
