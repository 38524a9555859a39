//! Calls on the functions of a bucket, which are one value. Nothing here is promised to other programs.

use bytes::Bytes;
use drey_core::name::BucketName;
use drey_core::operation::{Entry, ReadMode, WriteId};
use drey_core::{Error, Version};

use super::Ask;
use super::requests;

/// Returns the functions with their version, if the bucket has any.
pub async fn read<A: Ask>(node: &A, bucket: BucketName) -> Result<Option<Entry>, Error> {
    requests::read(node, ReadMode::Linearizable, requests::Functions { bucket }).await
}

/// Returns whether the functions still had their `former` version, and were replaced.
pub async fn replace<A: Ask>(
    node: &A,
    bucket: BucketName,
    id: Option<WriteId>,
    former: Version,
    functions: Bytes,
) -> Result<bool, Error> {
    Ok(requests::write(node, bucket, id, requests::SetFunctions { former, functions }).await?.applied)
}
