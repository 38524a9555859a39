//! Calls on the limits and the eviction policies of buckets. Nothing here is promised to other programs.

use std::collections::{BTreeMap, BTreeSet};

use drey_core::Error;
use drey_core::internal::{Command, LimitsChange, Operation, Policy, ReadOp, Reply, Write};
use drey_core::name::BucketName;
use drey_core::operation::ReadMode;
use drey_core::placement::group_of;

use super::buckets::{join_all, unreserved};
use super::{Ask, wrong_reply};

/// Policies by the names of their buckets.
pub type Policies = BTreeMap<BucketName, Policy>;

/// Changes the limits of a bucket.
pub async fn set<A: Ask>(node: &A, bucket: BucketName, change: LimitsChange) -> Result<(), Error> {
    let command = Command { bucket: unreserved(bucket)?, id: None, write: Write::SetLimits(change) };
    node.request(Operation::Write(command)).await.map(drop)
}

/// Returns the policies of those of these buckets that have one.
pub async fn among<'a, A: Ask>(
    node: &A,
    mode: ReadMode,
    buckets: impl IntoIterator<Item = &'a BucketName>,
) -> Result<Policies, Error> {
    let asked: BTreeSet<&BucketName> = buckets.into_iter().collect();
    let groups: BTreeMap<_, _> = asked.iter().map(|name| (group_of(name, node.groups()), (*name).clone())).collect();
    let read = |(group, bucket)| node.request(Operation::Read(group, mode, ReadOp::Policies { bucket }));
    let mut policies = Policies::new();
    for reply in join_all(groups.into_iter().map(read)).await {
        match reply? {
            Reply::Entries(entries) => policies.extend(entries.into_iter().flatten().filter_map(|entry| {
                BucketName::new(entry.key).ok().filter(|name| asked.contains(name)).zip(Policy::decode(entry.value))
            })),
            other => return Err(wrong_reply(&other)),
        }
    }
    Ok(policies)
}
