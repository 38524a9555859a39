//! Calls on buckets. There is no central list of buckets: [`list`] asks all groups at once and
//! merges their answers.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::Poll;

use bytes::Bytes;
use drey_core::limits::BUCKET_NAME_BYTES_MAX;
use drey_core::name::BucketName;
use drey_core::operation::{BucketInfo, Command, Operation, ReadMode, Write, WriteId};
use drey_core::unfinished_buckets::is_unfinished;
use drey_core::{Error, GroupId, Version};

use super::Ask;
use super::requests::{self, CreatedReply, FromReply, Request};
use crate::runtime;

/// The maximum number of buckets in one list. Their descriptions fit into a gRPC message of the
/// default size.
const BUCKETS_LISTED_MAX: usize = 16_384;

/// The options of a new bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BucketOptions {
    /// The time to live of a key that is written without one.
    pub default_ttl_ms: Option<u64>,
    /// The maximum size of all keys and values together.
    pub max_bytes: Option<u64>,
    /// Whether an existing bucket is returned instead of an error.
    pub if_not_exists: bool,
}

/// Checks the name of a bucket to create or drop. An empty name means the default bucket elsewhere,
/// but here it is most likely a mistake.
fn given_name(name: Bytes) -> Result<BucketName, Error> {
    if name.is_empty() {
        return Err(Error::invalid("the bucket's name is empty"));
    }
    BucketName::new(name)
}

/// Refuses the temporary names of restores, because backups leave such buckets out.
pub fn unreserved(name: BucketName) -> Result<BucketName, Error> {
    if is_unfinished(&name) {
        return Err(Error::invalid(format!("names like {:?} are reserved for unfinished restores", name.as_str())));
    }
    Ok(name)
}

/// Creates a bucket. Returns it, and whether it is new.
pub async fn create<A: Ask>(
    node: &A,
    name: Bytes,
    id: Option<WriteId>,
    options: BucketOptions,
) -> Result<(BucketInfo, bool), Error> {
    create_with_history(node, name, id, options, None).await
}

/// Like [`create`]. With `keep_ms`, a new bucket keeps its changes for that time.
pub async fn create_with_history<A: Ask>(
    node: &A,
    name: Bytes,
    id: Option<WriteId>,
    options: BucketOptions,
    keep_ms: Option<u64>,
) -> Result<(BucketInfo, bool), Error> {
    create_any(node, unreserved(given_name(name)?)?, id, options, keep_ms).await
}

/// Like [`create_with_history`], but also with a reserved name.
pub(crate) async fn create_any<A: Ask>(
    node: &A,
    bucket: BucketName,
    id: Option<WriteId>,
    options: BucketOptions,
    keep_ms: Option<u64>,
) -> Result<(BucketInfo, bool), Error> {
    let BucketOptions { default_ttl_ms, max_bytes, if_not_exists } = options;
    let created_ms = runtime::now().wall_ms;
    let write = match keep_ms {
        Some(keep_ms) => {
            Write::CreateWithHistory { default_ttl_ms, max_bytes, if_not_exists, created_ms, keep_ms }.checked()?
        }
        None => Write::CreateBucket { default_ttl_ms, max_bytes, if_not_exists, created_ms },
    };
    let reply = CreatedReply::from_reply(node.request(Operation::Write(Command { bucket, id, write })).await?)?;
    Ok((reply.bucket, reply.created))
}

/// Drops a bucket with all its keys, and returns whether it existed. With `created_version`, only
/// drops the bucket that was created at this version.
pub async fn drop<A: Ask>(
    node: &A,
    name: Bytes,
    id: Option<WriteId>,
    created_version: Option<Version>,
) -> Result<bool, Error> {
    Ok(requests::write(node, given_name(name)?, id, requests::DropBucket { created_version }).await?.existed)
}

/// Gives a bucket another name in the same group. Can be repeated: see [`Write::RenameBucket`].
pub async fn rename<A: Ask>(
    node: &A,
    bucket: BucketName,
    to: BucketName,
    created_version: Version,
    replace: bool,
) -> Result<BucketInfo, Error> {
    Ok(requests::write(node, bucket, None, requests::RenameBucket { to, created_version, replace }).await?.bucket)
}

/// Lets all later writes to a bucket have higher versions than `last`. Can be repeated.
pub(crate) async fn skip_versions<A: Ask>(node: &A, bucket: BucketName, last: Version) -> Result<(), Error> {
    let command = Command { bucket, id: None, write: Write::SkipVersions { last } };
    node.request(Operation::Write(command)).await.map(|_| ())
}

/// Describes one bucket.
pub async fn describe<A: Ask>(node: &A, bucket: BucketName) -> Result<BucketInfo, Error> {
    requests::read(node, ReadMode::Linearizable, requests::DescribeBucket { bucket }).await
}

/// Lists the buckets whose names begin with `prefix`, in the order of their names. If one group
/// cannot answer, the list fails, because a partial list would look complete.
pub async fn list<A: Ask>(node: &A, prefix: &str) -> Result<Vec<BucketInfo>, Error> {
    // Each group gets a copy, and a prefix that is longer than any name matches none.
    let prefix: String = prefix.chars().take(BUCKET_NAME_BYTES_MAX + 1).collect();
    let answers = (1..=node.groups()).map(|group| {
        let list = requests::ListBuckets { prefix: prefix.clone() };
        list.send(move |read| node.request(Operation::Read(GroupId(group), ReadMode::Linearizable, read)))
    });
    let mut buckets: Vec<BucketInfo> = Vec::new();
    for answer in join_all(answers).await {
        buckets.extend(answer?);
        if buckets.len() > BUCKETS_LISTED_MAX {
            return Err(Error::invalid(format!("more than {BUCKETS_LISTED_MAX} buckets match: use longer prefixes")));
        }
    }
    buckets.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(buckets)
}

/// Runs all futures at once. Returns their outputs in order.
pub async fn join_all<F: Future>(futures: impl Iterator<Item = F>) -> Vec<F::Output> {
    type Slot<F> = (Pin<Box<F>>, Option<<F as Future>::Output>);
    let mut slots: Vec<Slot<F>> = futures.map(|future| (Box::pin(future), None)).collect();
    poll_fn(|context| {
        let mut waiting = false;
        for (future, output) in slots.iter_mut().filter(|(_, output)| output.is_none()) {
            match future.as_mut().poll(context) {
                Poll::Ready(ready) => *output = Some(ready),
                Poll::Pending => waiting = true,
            }
        }
        if waiting { Poll::Pending } else { Poll::Ready(()) }
    })
    .await;
    slots.into_iter().filter_map(|(_, output)| output).collect()
}
