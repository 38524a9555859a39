//! Calls on the limits and the eviction policies of buckets. Nothing here is promised to other programs.

use drey_core::Error;
use drey_core::name::BucketName;
use drey_core::operation::policy::LimitsChange;
use drey_core::operation::{Command, Operation, Write};

use super::Ask;
use super::buckets::unreserved;

/// Changes the limits of a bucket.
pub async fn set<A: Ask>(node: &A, bucket: BucketName, change: LimitsChange) -> Result<(), Error> {
    let command = Command { bucket: unreserved(bucket)?, id: None, write: Write::SetLimits(change) };
    node.request(Operation::Write(command)).await.map(drop)
}
