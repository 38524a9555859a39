//! Calls on buckets with history.

use std::collections::BTreeMap;

use drey_core::limits::GET_MANY_KEYS_MAX;
use drey_core::name::{BucketName, Key};
use drey_core::operation::{
    BucketInfo, Command, Entry, HistoryInfo, KeyHistory, Moment, Operation, ReadMode, Write, WriteId,
};
use drey_core::{Error, GroupId, Version};

use super::Ask;
use super::buckets::join_all;
use super::requests::{self, FromReply, read};

fn read_histories(buckets: Vec<BucketName>) -> requests::Histories {
    requests::Histories { bucket: buckets[0].clone(), buckets }
}

/// Reads keys of a past state. Returns its version, and their entries in the same order.
pub async fn entries_at<A: Ask>(
    node: &A,
    mode: ReadMode,
    bucket: BucketName,
    keys: Vec<Key>,
    at: Moment,
) -> Result<(Version, Vec<Option<Entry>>), Error> {
    let count = keys.len();
    if count > GET_MANY_KEYS_MAX {
        return Err(Error::invalid(format!("{count} keys were requested; the maximum is {GET_MANY_KEYS_MAX}")));
    }
    let reply = read(node, mode, requests::GetAt { bucket, keys, at }).await?;
    Ok((reply.version, reply.entries))
}

/// Returns the version of a moment, if it can be read.
pub async fn version_at<A: Ask>(node: &A, mode: ReadMode, bucket: BucketName, at: Moment) -> Result<Version, Error> {
    entries_at(node, mode, bucket, Vec::new(), at).await.map(|(version, _)| version)
}

/// Reads a page of the versions of a key, below `before`. With `limit` 0, the page is as large as it can be.
pub async fn of_key<A: Ask>(
    node: &A,
    mode: ReadMode,
    (bucket, key): (BucketName, Key),
    before: Option<Version>,
    limit: u64,
) -> Result<KeyHistory, Error> {
    read(node, mode, requests::KeyHistory { bucket, key, before, limit }).await
}

/// Describes the history of a bucket. None: it has none, or does not exist.
pub async fn describe<A: Ask>(node: &A, bucket: BucketName) -> Result<Option<HistoryInfo>, Error> {
    Ok(read(node, ReadMode::Linearizable, read_histories(vec![bucket])).await?.pop().flatten())
}

/// Describes the history of a bucket for the reply to its creation. The write has succeeded, so this
/// must not fail.
pub async fn after_creation<A: Ask>(
    node: &A,
    bucket: &BucketInfo,
    is_new: bool,
    keep_ms: Option<u64>,
) -> Option<HistoryInfo> {
    if !is_new {
        return describe(node, bucket.name.clone()).await.ok().flatten();
    }
    // The history begins with the version after that of the bucket.
    let (mut info, version) = (HistoryInfo::default(), Version(bucket.created_version.0 + 1));
    (info.keep_ms, info.first_ms) = (keep_ms?, bucket.created_ms);
    (info.first_version, info.first_watchable, info.version) = (version, version, version);
    Some(info)
}

/// Returns buckets with their histories. The caller must be allowed to see all of them.
pub async fn describe_all<A: Ask>(
    node: &A,
    buckets: Vec<BucketInfo>,
) -> Result<Vec<(BucketInfo, Option<HistoryInfo>)>, Error> {
    describe_all_in(ReadMode::Linearizable, node, buckets).await
}

/// The same, with reads of any mode.
pub async fn describe_all_in<A: Ask>(
    mode: ReadMode,
    node: &A,
    buckets: Vec<BucketInfo>,
) -> Result<Vec<(BucketInfo, Option<HistoryInfo>)>, Error> {
    let mut names: BTreeMap<GroupId, Vec<BucketName>> = BTreeMap::new();
    for bucket in &buckets {
        names.entry(bucket.group).or_default().push(bucket.name.clone());
    }
    let reads = names.values().map(|names| read(node, mode, read_histories(names.clone())));
    let mut found = BTreeMap::new();
    for (reply, group) in join_all(reads).await.into_iter().zip(names.keys()) {
        found.insert(*group, reply?.into_iter());
    }
    let with_history = |bucket: BucketInfo| {
        let history = found.get_mut(&bucket.group).and_then(Iterator::next).flatten();
        (bucket, history)
    };
    Ok(buckets.into_iter().map(with_history).collect())
}

/// Keeps a bucket's changes for this time from now on. Without a time, removes its history.
pub async fn set<A: Ask>(
    node: &A,
    bucket: BucketName,
    id: Option<WriteId>,
    keep_ms: Option<u64>,
) -> Result<Option<HistoryInfo>, Error> {
    let write = Write::SetHistory { keep_ms }.checked()?;
    let reply = node.request(Operation::Write(Command { bucket, id, write })).await?;
    Ok(Vec::<Option<HistoryInfo>>::from_reply(reply)?.pop().flatten())
}

/// Removes the states before a moment.
pub async fn compact<A: Ask>(
    node: &A,
    bucket: BucketName,
    id: Option<WriteId>,
    to: Moment,
) -> Result<HistoryInfo, Error> {
    requests::write(node, bucket, id, requests::Compact { to }).await
}
