//! Replies.

#![allow(missing_docs, reason = "the types to which these convert describe each variant")]

use std::sync::Arc;

use bytes::Bytes;

use super::convert::{Convert, mirror};
use super::{Changes, Entry, Page, ReadOp};
use crate::codec::variants;
use crate::error::Error;
use crate::internal as typed;
use crate::operation::keyspace::{Header, Outcome};
use crate::operation::{Branch, BucketInfo, HistoryInfo, KeyHistory, OpResult, ShardStatus};
use crate::system::Members;
use crate::types::{NodeId, Version};

/// The reply to an operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[deprecated(
    note = "it stays as released, and lacks newer operations: use the calls of `drey_io::Bucket` or `drey_client`"
)]
pub enum Reply {
    Put { applied: bool, version: Version, previous: Option<Entry> },
    Delete { applied: bool, existed: bool, version: Version, previous: Option<Entry> },
    Batch { version: Version, results: Vec<OpResult> },
    Txn { succeeded: bool, version: Version, results: Vec<OpResult> },
    Expire { applied: bool, existed: bool, version: Version },
    DeleteRange { deleted: Option<u64>, keys: Vec<Bytes>, more: bool, version: Version },
    Created { bucket: BucketInfo, created: bool },
    Dropped { existed: bool },
    SessionOpened { session: u64 },
    Members { id: NodeId, members: Arc<Members> },
    Entry(Option<Entry>),
    TooLarge { bytes: usize, read: ReadOp },
    Entries(Vec<Option<Entry>>),
    Page(Page),
    Buckets(Vec<BucketInfo>),
    Status(ShardStatus),
    Changes(Changes),
    ChangesForgotten { first: Version },
    ChangesAwaited { next: Version },
    Done,
}

/// The replies to extended operations.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ExtendedReply {
    Entries { version: Version, entries: Vec<Option<Entry>> },
    KeyHistory(KeyHistory),
    Histories(Vec<Option<HistoryInfo>>),
    Transaction { version: Version, branch: Branch },
    Keyspace { header: Header, outcome: Outcome },
}

variants! { ExtendedReply { Entries, KeyHistory, Histories, Transaction, Keyspace } }

mirror! {
    enum Reply {
        Put { applied, version, previous.convert() },
        Delete { applied, existed, version, previous.convert() },
        Batch { version, results },
        Txn { succeeded, version, results },
        Expire { applied, existed, version },
        DeleteRange { deleted, keys, more, version },
        Created { bucket, created },
        Dropped { existed },
        SessionOpened { session },
        Members { id, members },
        Entry(entry.convert()),
        TooLarge { bytes, read.convert() },
        Entries(entries.convert()),
        Page(page.convert()),
        Buckets(buckets),
        Status(status),
        Changes(changes.convert()),
        ChangesForgotten { first },
        ChangesAwaited { next },
        Done,
    }
    adopt Reply::carried;
    release {
        reply @ (typed::Reply::EntriesAt { .. }
        | typed::Reply::KeyHistory(_)
        | typed::Reply::Histories(_)
        | typed::Reply::Transaction { .. }
        | typed::Reply::Keyspace { .. }
        | typed::Reply::Task(_)
        | typed::Reply::KeptError(_)
        | typed::Reply::States(_)
        | typed::Reply::HistoryAwaited { .. }
        | typed::Reply::ExpiryAwaited(_)
        | typed::Reply::ReadIndex { .. }
        | typed::Reply::ChangesOnDisk(_)) => Reply::Entry(Some(reply.to_entry())),
    }
}

impl Reply {
    /// Returns the extended reply that this one carries.
    pub fn extended(&self) -> Option<ExtendedReply> {
        Some(match self.carried()? {
            typed::Reply::EntriesAt { version, entries } => {
                ExtendedReply::Entries { version, entries: entries.convert() }
            }
            typed::Reply::KeyHistory(history) => ExtendedReply::KeyHistory(history),
            typed::Reply::Histories(histories) => ExtendedReply::Histories(histories),
            typed::Reply::Transaction { version, branch } => ExtendedReply::Transaction { version, branch },
            typed::Reply::Keyspace { header, outcome } => ExtendedReply::Keyspace { header, outcome },
            _ => return None,
        })
    }

    fn carried(&self) -> Option<typed::Reply> {
        let Reply::Entry(Some(entry)) = self else { return None };
        typed::Reply::in_entry(&entry.key, &entry.value, entry.version)?.ok()
    }

    /// Returns the reply to a task. It is the value of an entry.
    pub fn of_task(reply: Bytes) -> Reply {
        typed::Reply::Task(reply).into()
    }

    /// Returns the bytes of a [`Reply::of_task`].
    pub fn into_task_reply(self) -> Result<Bytes, Error> {
        match self {
            Reply::Entry(Some(entry)) => Ok(entry.value),
            _ => Err(Error::DataLoss("a task got the reply to another request".into())),
        }
    }
}
