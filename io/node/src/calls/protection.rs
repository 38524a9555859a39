//! Calls on the protection of buckets. Nothing here is promised to other programs.

use drey_core::Error;
use drey_core::name::BucketName;

use super::Ask;
use super::requests;

/// Protects a bucket from being dropped, replaced or emptied, or lifts that. Returns whether this has changed it.
pub async fn set<A: Ask>(node: &A, bucket: BucketName, is_protected: bool) -> Result<bool, Error> {
    Ok(requests::write(node, bucket, None, requests::Protect { is_protected }).await?.applied)
}
