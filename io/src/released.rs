//! The functions that take or return core's released operations. Each converts them, and calls the function
//! that drey itself uses.

#![allow(deprecated, reason = "these calls take the released operations")]

use drey_core::name::{BucketName, Key};
use drey_core::operation::{Changes, Entry, Moment, Operation, ReadMode, ReadOp, Reply};
use drey_core::{Error, GroupId, ShardId, Version};

use crate::calls::watch::Watcher;
use crate::calls::{Ask, history, wrong_reply};
use crate::metrics::{Protocol, Started, label_of};
use crate::{ClientId, NodeHandle, ShardHandle};

impl NodeHandle {
    /// Performs an operation on the shard of its group, within `timeout_ms`. If the group has no
    /// quorum, the error names the missing members ([`Error::Explained`]).
    pub async fn call(&self, operation: Operation, timeout_ms: u64) -> Result<Reply, Error> {
        self.request(operation.into(), timeout_ms).await.map(Reply::from)
    }

    /// Reads from the bucket's group.
    pub async fn read(&self, group: GroupId, mode: ReadMode, op: ReadOp, timeout_ms: u64) -> Result<Reply, Error> {
        self.call(Operation::Read(group, mode, op), timeout_ms).await
    }
}

impl ShardHandle {
    /// Performs an operation on the shard of its group, within `timeout_ms`. [`Operation::Status`]
    /// goes to this shard. If the group has no quorum, the error names the missing members
    /// ([`Error::Explained`]).
    ///
    /// The operation is sent at once, so that the future does not have to hold it.
    pub fn call(&self, operation: Operation, timeout_ms: u64) -> impl Future<Output = Result<Reply, Error>> + use<'_> {
        self.call_for(ClientId::default(), operation, timeout_ms)
    }

    /// Like [`ShardHandle::call`], for a client whose reads of the disk take turns with those of
    /// others.
    pub fn call_for(
        &self,
        client: ClientId,
        operation: Operation,
        timeout_ms: u64,
    ) -> impl Future<Output = Result<Reply, Error>> + use<'_> {
        let asked = self.request(client, operation.into(), timeout_ms);
        async { asked.await.map(Reply::from) }
    }

    /// Sends an operation to a shard at once. The future completes with the reply.
    pub fn call_shard(
        &self,
        shard: ShardId,
        operation: Operation,
        timeout_ms: u64,
    ) -> impl Future<Output = Result<Reply, Error>> + use<> {
        let asked = self.request_of_shard(shard, operation.into(), timeout_ms);
        async { asked.await.map(Reply::from) }
    }
}

impl Watcher {
    /// Returns the next read. Fails after the bucket was dropped.
    pub fn next(&self) -> Result<Operation, Error> {
        self.next_read().map(Operation::from)
    }

    /// Returns no changes, from the same position.
    pub fn nothing(&self) -> Changes {
        self.no_changes().into()
    }

    /// Takes the reply to a read, and returns its changes.
    pub fn take(&mut self, reply: Reply) -> Result<Changes, Error> {
        self.take_reply(reply.into()).map(Changes::from)
    }
}

impl Started {
    /// Returns an operation that starts now.
    pub fn now(protocol: Protocol, operation: &Operation) -> Started {
        Started::of(protocol, &operation.clone().into())
    }
}

/// Reads keys of a past state. Returns its version, and their entries in the same order.
pub async fn get_at<A: Ask>(
    node: &A,
    mode: ReadMode,
    bucket: BucketName,
    keys: Vec<Key>,
    at: Moment,
) -> Result<(Version, Vec<Option<Entry>>), Error> {
    let (version, entries) = history::entries_at(node, mode, bucket, keys, at).await?;
    Ok((version, entries.into_iter().map(|entry| entry.map(Entry::from)).collect()))
}

/// Returns the name of an operation in metrics.
pub fn name_of(operation: &Operation) -> &'static str {
    label_of(&operation.clone().into())
}

/// Returns the error for a reply of the wrong type. That is a bug in drey, but must not stop the
/// node.
pub fn unexpected(reply: &Reply) -> Error {
    wrong_reply(&reply.clone().into())
}

/// Returns what the operator can do if the text of an error names an error of the system that is no damage. The
/// released errors of a store have only a text. fjall writes its causes in Rust's form for debugging.
pub fn remedy_in(text: &str) -> Option<&'static str> {
    crate::files::io_errors::remedy(&system_error_in(text)?)
}

/// Returns whether the text of an error says that a disk was full.
pub fn names_full_disk(text: &str) -> bool {
    system_error_in(text).is_some_and(|error| crate::files::io_errors::is_disk_full(&error))
}

fn system_error_in(text: &str) -> Option<std::io::Error> {
    let (_, rest) = text.split_once("(os error ").or_else(|| text.split_once("Os { code: "))?;
    let number = rest.split(|character: char| !character.is_ascii_digit()).next()?.parse().ok()?;
    Some(std::io::Error::from_raw_os_error(number))
}

/// Returns whether the reason of a repair is a data format that was too new. Versions that read formats up to 5
/// report that as damage.
#[cfg(feature = "join")]
pub(crate) fn is_of_later_format(reason: &str) -> bool {
    reason.contains("unknown format of the members")
}
