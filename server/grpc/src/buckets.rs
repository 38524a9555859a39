//! The calls on buckets.

use drey_client::proto::{
    Bucket, BucketImport, CreateBucketRequest, CreateBucketResponse, DescribeBucketRequest, DropBucketRequest,
    DropBucketResponse, ListBucketsRequest, ListBucketsResponse, ProtectRequest, ProtectResponse, UpdateBucketRequest,
};
use drey_core::internal::replication::ImportInfo;
use drey_core::internal::{LimitsChange, Policy};
use drey_core::name::BucketName;
use drey_core::{Error, Version};
use drey_service::buckets::{self, BucketOptions};
use drey_service::internal::consul::ConsulKeyspace;
use drey_service::internal::counts::{self, Described, KeyCount};
use drey_service::internal::{imports, protection, quotas};
use drey_service::{Call, history, json};

use crate::convert;

/// `Buckets.Create`.
pub(crate) async fn create(call: &Call, request: CreateBucketRequest) -> Result<CreateBucketResponse, Error> {
    let CreateBucketRequest { name, default_ttl_ms, max_bytes, if_not_exists, id, history_ms } = request;
    let options = BucketOptions { default_ttl_ms, max_bytes, if_not_exists };
    let (info, created) =
        buckets::create_with_history(call, name.into(), convert::write_id(id), options, history_ms).await?;
    let history = history::after_creation(call, &info, created, history_ms).await;
    // The bucket exists by now, so a failed read must not fail the call.
    let is_protected = !created && counts::protected(call, [&info.name]).await.is_ok_and(|found| !found.is_empty());
    let policy =
        if created { None } else { counts::policies(call, [&info.name]).await.unwrap_or_default().remove(&info.name) };
    let bucket = bucket(call, counts::of_bucket(call, &info).await, (info, history), is_protected, policy);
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
    let name = BucketName::new(request.name)?;
    let info = buckets::describe(call, name.clone()).await?;
    let is_protected = !counts::protected(call, [&name]).await?.is_empty();
    let importing = imports::among(call, [&name]).await?.remove(&name).map(import);
    let policy = counts::policies(call, [&name]).await?.remove(&name);
    let count = counts::of_bucket(call, &info).await;
    Ok(Bucket { importing, ..bucket(call, count, (info, history::describe(call, name).await?), is_protected, policy) })
}

/// `Buckets.List`.
pub(crate) async fn list(call: &Call, request: ListBucketsRequest) -> Result<ListBucketsResponse, Error> {
    let found = counts::list(call, &request.prefix).await?;
    let protected = counts::protected(call, found.iter().map(|(_, (info, _))| &info.name)).await?;
    let mut imports = imports::among(call, found.iter().map(|(_, (info, _))| &info.name)).await?;
    let mut policies = counts::policies(call, found.iter().map(|(_, (info, _))| &info.name)).await?;
    let describe = |(count, described): (KeyCount, Described)| {
        let is_protected = protected.contains(&described.0.name);
        let policy = policies.remove(&described.0.name);
        Bucket {
            importing: imports.remove(&described.0.name).map(import),
            ..bucket(call, count, described, is_protected, policy)
        }
    };
    Ok(ListBucketsResponse { buckets: found.into_iter().map(describe).collect() })
}

/// `Buckets.Protect`.
pub(crate) async fn protect(call: &Call, request: ProtectRequest) -> Result<ProtectResponse, Error> {
    Ok(ProtectResponse { changed: protection::set(call, BucketName::new(request.bucket)?, !request.lift).await? })
}

/// `Buckets.Update`.
pub(crate) async fn update(call: &Call, request: UpdateBucketRequest) -> Result<Bucket, Error> {
    let UpdateBucketRequest { name, default_ttl_ms, max_bytes, evicts } = request;
    quotas::set(call, BucketName::new(name.clone())?, LimitsChange::new(default_ttl_ms, max_bytes, evicts)).await?;
    describe(call, DescribeBucketRequest { name }).await
}

fn bucket(
    call: &Call,
    count: KeyCount,
    (info, history): Described,
    is_protected: bool,
    policy: Option<Policy>,
) -> Bucket {
    let had_default_ttl = counts::had_default_ttl(call, info.default_ttl_ms, policy.as_ref());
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
        importing: None,
        evicts,
        evicted_keys,
        had_default_ttl,
        has_flags,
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
