//! Calls on the protection of buckets. Nothing here is promised to other programs.

use std::collections::{BTreeMap, BTreeSet};

use drey_core::Error;
use drey_core::internal::{Command, Operation, ReadOp, Reply, Write};
use drey_core::name::BucketName;
use drey_core::operation::ReadMode;
use drey_core::placement::group_of;

use super::buckets::join_all;
use super::{Ask, wrong_reply};

/// Protects a bucket from being dropped, replaced or emptied, or lifts that. Returns whether this has changed it.
pub async fn set<A: Ask>(node: &A, bucket: BucketName, is_protected: bool) -> Result<bool, Error> {
    let write = Write::Protect { is_protected };
    match node.request(Operation::Write(Command { bucket, id: None, write })).await? {
        Reply::Put { applied, .. } => Ok(applied),
        other => Err(wrong_reply(&other)),
    }
}

/// Returns those of these buckets that are protected. They need not exist.
pub async fn among<'a, A: Ask>(
    node: &A,
    buckets: impl IntoIterator<Item = &'a BucketName>,
) -> Result<BTreeSet<BucketName>, Error> {
    let asked: BTreeSet<&BucketName> = buckets.into_iter().collect();
    let groups: BTreeMap<_, _> = asked.iter().map(|name| (group_of(name, node.groups()), (*name).clone())).collect();
    let read =
        |(group, bucket)| node.request(Operation::Read(group, ReadMode::Linearizable, ReadOp::Protected { bucket }));
    let mut protected = BTreeSet::new();
    for reply in join_all(groups.into_iter().map(read)).await {
        match reply? {
            Reply::Buckets(found) => {
                protected.extend(found.into_iter().map(|it| it.name).filter(|it| asked.contains(it)))
            }
            other => return Err(wrong_reply(&other)),
        }
    }
    Ok(protected)
}

/// Fails if one of these buckets is protected. A call that changes several of them checks this before the first.
pub async fn require_none<'a, A: Ask>(
    node: &A,
    buckets: impl IntoIterator<Item = &'a BucketName>,
) -> Result<(), Error> {
    among(node, buckets).await?.first().map_or(Ok(()), |name| Err(Error::protected(name)))
}
