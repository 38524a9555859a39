//! Which group and which shard a bucket belongs to. Both follow from the bucket's name and two
//! numbers, so no directory is needed.

use xxhash_rust::xxh3::xxh3_64;

use crate::name::BucketName;
use crate::types::{GroupId, ShardId};

/// The system group. It has the members, the cluster's id and its epoch, but no buckets.
pub const SYSTEM_GROUP: GroupId = GroupId(0);

/// The group of a bucket: `1 + xxh3_64(name) % groups`. `groups` does not include the system group.
/// Clients compute this, too.
pub fn group_of(bucket: &BucketName, groups: u32) -> GroupId {
    GroupId(1 + (xxh3_64(bucket.as_bytes()) % u64::from(groups)) as u32)
}

/// The shard of a group on a node with this number of `shards`.
pub fn shard_of(group: GroupId, shards: u32) -> ShardId {
    ShardId(group.0 % shards)
}

/// All groups of a cluster, starting with the system group.
pub fn all_groups(groups: u32) -> impl Iterator<Item = GroupId> {
    (0..=groups).map(GroupId)
}
