//! Calls on the functions of a bucket, which are one value. Nothing here is promised to other programs.

use bytes::Bytes;
use drey_core::internal::{Command, Entry, Operation, ReadOp, Reply, Write};
use drey_core::name::BucketName;
use drey_core::operation::{ReadMode, WriteId};
use drey_core::placement::group_of;
use drey_core::{Error, Version};

use super::{Ask, wrong_reply};

/// Returns the functions with their version, if the bucket has any.
pub async fn read<A: Ask>(node: &A, bucket: BucketName) -> Result<Option<Entry>, Error> {
    let group = group_of(&bucket, node.groups());
    match node.request(Operation::Read(group, ReadMode::Linearizable, ReadOp::Functions { bucket })).await? {
        Reply::Entry(entry) => Ok(entry),
        other => Err(wrong_reply(&other)),
    }
}

/// Returns whether the functions still had their `former` version, and were replaced.
pub async fn replace<A: Ask>(
    node: &A,
    bucket: BucketName,
    id: Option<WriteId>,
    former: Version,
    functions: Bytes,
) -> Result<bool, Error> {
    let write = Write::SetFunctions { former, functions };
    match node.request(Operation::Write(Command { bucket, id, write })).await? {
        Reply::Put { applied, .. } => Ok(applied),
        other => Err(wrong_reply(&other)),
    }
}
