//! Reads all that buckets have apart from their keys. Nothing here is promised to other programs.

use std::collections::{BTreeMap, BTreeSet};

use drey_core::name::BucketName;
use drey_core::operation::bucket_state::BucketState;
use drey_core::operation::{Operation, ReadMode};
use drey_core::placement::group_of;
use drey_core::{Error, GroupId};

use super::Ask;
use super::buckets::join_all;
use super::requests::{self, Request};

/// States by the names of their buckets.
pub type States = BTreeMap<BucketName, BucketState>;

/// Returns the state of a bucket, unless it does not exist.
pub async fn of_bucket<A: Ask>(node: &A, mode: ReadMode, bucket: &BucketName) -> Result<Option<BucketState>, Error> {
    Ok(requests::read(node, mode, requests::States { bucket: bucket.clone(), is_of_group: false }).await?.pop())
}

/// Returns the states of a group's buckets, except for those that have nothing but keys.
pub async fn of_group<A: Ask>(node: &A, mode: ReadMode, group: GroupId) -> Result<Vec<BucketState>, Error> {
    let states = requests::States { bucket: BucketName::DEFAULT, is_of_group: true };
    states.send(|read| node.request(Operation::Read(group, mode, read))).await
}

/// Like [`of_group`], for these buckets. They need not exist.
pub async fn among<'a, A: Ask>(node: &A, buckets: impl IntoIterator<Item = &'a BucketName>) -> Result<States, Error> {
    let asked: BTreeSet<&BucketName> = buckets.into_iter().collect();
    let groups: BTreeSet<GroupId> = asked.iter().map(|name| group_of(name, node.groups())).collect();
    let mut states = States::new();
    for found in join_all(groups.into_iter().map(|group| of_group(node, ReadMode::Linearizable, group))).await {
        let wanted = found?.into_iter().filter(|state| asked.contains(&state.info.name));
        states.extend(wanted.map(|state| (state.info.name.clone(), state)));
    }
    Ok(states)
}

/// Fails if one of these buckets cannot be replaced or emptied. A procedure that changes several of them checks this
/// before it changes the first.
pub async fn require_replaceable<'a, A: Ask>(
    node: &A,
    buckets: impl IntoIterator<Item = &'a BucketName>,
) -> Result<(), Error> {
    among(node, buckets).await?.values().try_for_each(BucketState::check_replaceable)
}
