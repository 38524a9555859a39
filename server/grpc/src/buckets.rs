//! The calls on buckets.

use drey_client::proto::{
    Bucket, BucketImport, CreateBucketRequest, CreateBucketResponse, DescribeBucketRequest, DropBucketRequest,
    DropBucketResponse, ListBucketsRequest, ListBucketsResponse, ProtectRequest, ProtectResponse, UpdateBucketRequest,
};
use drey_core::name::BucketName;
use drey_core::operation::bucket_state::BucketState;
use drey_core::operation::policy::{LimitsChange, Policy};
use drey_core::operation::replication::ImportInfo;
use drey_core::{Error, Version};
use drey_node::calls::protection;
use drey_service::access::bound_quotas;
use drey_service::buckets::{self, BucketOptions};
use drey_service::keys::described::{self, Described};
use drey_service::keyspace::consul::ConsulKeyspace;
use drey_service::{Call, json};

use crate::convert;

/// `Buckets.Create`.
pub(crate) async fn create(call: &Call, request: CreateBucketRequest) -> Result<CreateBucketResponse, Error> {
    let CreateBucketRequest { name, default_ttl_ms, max_bytes, if_not_exists, id, history_ms } = request;
    let options = BucketOptions { default_ttl_ms, max_bytes, if_not_exists };
    let (info, created) =
        buckets::create_with_history(call, name.into(), convert::write_id(id), options, history_ms).await?;
    let bucket = bucket(call, Described::after_creation(call, info, created, history_ms).await);
    Ok(CreateBucketResponse { bucket: Some(bucket), created })
}

/// `Buckets.Drop`.
pub(crate) async fn drop(call: &Call, request: DropBucketRequest) -> Result<DropBucketResponse, Error> {
    let DropBucketRequest { name, created_version, id } = request;
    let existed = buckets::drop(call, name.into(), convert::write_id(id), created_version.map(Version)).await?;
    Ok(DropBucketResponse { existed })
}

/// `Buckets.Describe`.
pub(crate) async fn describe(call: &Call, request: DescribeBucketRequest) -> Result<Bucket, Error> {
    Ok(bucket(call, described::describe(call, BucketName::new(request.name)?).await?))
}

/// `Buckets.List`.
pub(crate) async fn list(call: &Call, request: ListBucketsRequest) -> Result<ListBucketsResponse, Error> {
    let found = described::list(call, &request.prefix).await?;
    Ok(ListBucketsResponse { buckets: found.into_iter().map(|found| bucket(call, found)).collect() })
}

/// `Buckets.Protect`.
pub(crate) async fn protect(call: &Call, request: ProtectRequest) -> Result<ProtectResponse, Error> {
    Ok(ProtectResponse { changed: protection::set(call, BucketName::new(request.bucket)?, !request.lift).await? })
}

/// `Buckets.Update`.
pub(crate) async fn update(call: &Call, request: UpdateBucketRequest) -> Result<Bucket, Error> {
    let UpdateBucketRequest { name, default_ttl_ms, max_bytes, evicts, binds_quota } = request;
    let change = LimitsChange::new(default_ttl_ms, max_bytes, evicts);
    bound_quotas::update(call, BucketName::new(name.clone())?, change, binds_quota).await?;
    describe(call, DescribeBucketRequest { name }).await
}

fn bucket(
    call: &Call,
    Described { count, state, had_default_ttl, is_quota_bound, is_size_hidden }: Described,
) -> Bucket {
    let BucketState { info, history, is_protected, policy, .. } = state;
    let has_flags = history.is_some() && ConsulKeyspace::is_supported(call);
    let Policy { evicts, evicted_keys, .. } = policy.unwrap_or_default();
    Bucket {
        name: info.name.as_str().to_owned(),
        group: info.group.0,
        keys_estimate: count.keys,
        bytes_estimate: count.bytes,
        is_lower_bound: count.is_lower_bound,
        default_ttl_ms: info.default_ttl_ms,
        max_bytes: info.max_bytes,
        created_ms: info.created_ms,
        created_version: info.created_version.0,
        history: history.map(json::history::message),
        is_protected,
        importing: state.import.map(import),
        evicts,
        evicted_keys,
        had_default_ttl,
        has_flags,
        is_quota_bound,
        is_size_hidden,
    }
}

fn import(info: ImportInfo) -> BucketImport {
    BucketImport {
        is_abandoned: info.is_abandoned(),
        idle_ms: info.idle_ms,
        source: info.import.source,
        staged_for: info.import.staged_for.map(|name| name.to_string()),
        claim: info.import.token.claim,
        sequence: info.import.token.sequence,
        progress: info.import.progress,
    }
}
