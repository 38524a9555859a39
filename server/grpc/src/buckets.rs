//! The calls on buckets.

use drey_client::proto::{
    Bucket, CreateBucketRequest, CreateBucketResponse, DescribeBucketRequest, DropBucketRequest, DropBucketResponse,
    ListBucketsRequest, ListBucketsResponse,
};
use drey_core::name::BucketName;
use drey_core::operation::BucketInfo;
use drey_core::{Error, Version};
use drey_service::Call;
use drey_service::buckets::{self, BucketOptions};

use crate::convert;

/// `Buckets.Create`.
pub(crate) async fn create(call: &Call, request: CreateBucketRequest) -> Result<CreateBucketResponse, Error> {
    let CreateBucketRequest { name, default_ttl_ms, max_bytes, if_not_exists, id } = request;
    let options = BucketOptions { default_ttl_ms, max_bytes, if_not_exists };
    let (info, created) = buckets::create(call, name.into(), convert::write_id(id), options).await?;
    Ok(CreateBucketResponse { bucket: Some(bucket(info)), created })
}

/// `Buckets.Drop`.
pub(crate) async fn drop(call: &Call, request: DropBucketRequest) -> Result<DropBucketResponse, Error> {
    let DropBucketRequest { name, created_version, id } = request;
    let existed = buckets::drop(call, name.into(), convert::write_id(id), created_version.map(Version)).await?;
    Ok(DropBucketResponse { existed })
}

/// `Buckets.Describe`.
pub(crate) async fn describe(call: &Call, request: DescribeBucketRequest) -> Result<Bucket, Error> {
    buckets::describe(call, BucketName::new(request.name)?).await.map(bucket)
}

/// `Buckets.List`.
pub(crate) async fn list(call: &Call, request: ListBucketsRequest) -> Result<ListBucketsResponse, Error> {
    let found = buckets::list(call, &request.prefix).await?;
    Ok(ListBucketsResponse { buckets: found.into_iter().map(bucket).collect() })
}

fn bucket(info: BucketInfo) -> Bucket {
    Bucket {
        name: info.name.as_str().to_owned(),
        group: info.group.0,
        keys_estimate: info.keys_estimate,
        bytes_estimate: info.bytes_estimate,
        default_ttl_ms: info.default_ttl_ms,
        max_bytes: info.max_bytes,
        created_ms: info.created_ms,
        created_version: info.created_version.0,
    }
}
