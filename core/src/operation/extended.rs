//! The writes, reads and replies that [`Write`], [`ReadOp`] and [`Reply`] have no variant for.
//!
//! Programs match those three types exhaustively, so they cannot grow. An extended operation
//! travels in one of their variants, as bytes under the empty key, which no caller can create. So
//! sessions, forwarding, read indexes and budgets need no second implementation.

use bytes::Bytes;

use super::codec::{Codec, codec};
use super::keyspace::{self, Header, KeyspaceRead, KeyspaceWrite, Outcome};
use super::{BatchOp, Branch, ChangesRead, Entry, HistoryInfo, KeyHistory, Moment, ReadOp, Reply, Transaction, Write};
use crate::collection::{Edits, Part};
use crate::error::Error;
use crate::name::{BucketName, Key, KeyRange};
use crate::types::Version;

/// Further kinds of writes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ExtendedWrite {
    /// Like [`Write::CreateBucket`], for a bucket with history. An existing bucket does not change.
    CreateBucket {
        /// The time to live of keys that are written without one.
        default_ttl_ms: Option<u64>,
        /// The maximum size of all keys and values, with their history.
        max_bytes: Option<u64>,
        /// Whether to return an existing bucket instead of an error.
        if_not_exists: bool,
        /// The wall clock of the node that received the request.
        created_ms: u64,
        /// How long to keep changes.
        keep_ms: u64,
    },
    /// Begins, changes or ends a history. Returns [`ExtendedReply::Histories`] with one element.
    SetHistory {
        /// How long to keep changes. None: the bucket loses its history.
        keep_ms: Option<u64>,
    },
    /// Removes the states before a moment. Returns the same as [`ExtendedWrite::SetHistory`].
    Compact {
        /// The first state to keep. If it is a version, watches can still start from it.
        to: Moment,
    },
    /// Rebuilds a history in a new bucket. Can be repeated. Returns [`Reply::Created`]: the last
    /// part can change the version of the bucket's creation.
    Replay {
        /// The number of the part, from 0.
        part: u64,
        /// The part, from [`ExtendedRead::Export`].
        steps: Bytes,
        /// Whether the bucket gets another name than it had. Watchers of that name have followed
        /// another bucket, so they must not get these changes.
        is_copy: bool,
    },
    /// Applies a transaction under one version. Returns [`ExtendedReply::Transaction`].
    Transaction(Transaction),
    /// A write of a keyspace. Returns [`ExtendedReply::Keyspace`].
    Keyspace(KeyspaceWrite),
    /// The write of a round that uses collections. Returns [`Reply::Txn`] without results.
    Edits(Edits),
    /// Builds collections from their parts, in order. Can be repeated. Returns [`Reply::Batch`] without results.
    Load {
        /// The parts.
        parts: Vec<Part>,
        /// Otherwise, a first part replaces the value of its key, and the bucket's default time to live applies.
        is_restore: bool,
    },
}

/// Further kinds of reads.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ExtendedRead {
    /// Reads keys of a past state. Returns [`ExtendedReply::Entries`].
    GetAt {
        /// The keys. Without any, the read only finds the version of a time.
        keys: Vec<Key>,
        /// The state.
        at: Moment,
    },
    /// Like [`ReadOp::Scan`], for a past state.
    ScanAt {
        /// The keys to return.
        range: KeyRange,
        /// The maximum number of entries in all pages. 0: there is no limit.
        limit: u64,
        /// Whether to return the last key first.
        reverse: bool,
        /// Whether to leave the values empty.
        keys_only: bool,
        /// The state.
        at: Moment,
    },
    /// Reads the versions of a key. Returns [`ExtendedReply::KeyHistory`].
    KeyHistory {
        /// The key.
        key: Key,
        /// Returns only lower versions.
        before: Option<Version>,
        /// The maximum number of versions. 0: as many as a page holds.
        limit: u64,
    },
    /// Describes the histories of buckets of one group. Returns [`ExtendedReply::Histories`].
    Histories {
        /// The buckets.
        buckets: Vec<BucketName>,
    },
    /// Scans a whole bucket from one view. If it has history, the first pages have the parts of
    /// that: see [`Entry::history_part`]. Otherwise it is like [`ExtendedRead::Elements`].
    Export,
    /// Reads changes from the store. Only for the shard itself.
    #[non_exhaustive]
    Changes {
        /// The read.
        read: ChangesRead,
    },
    /// A read of a keyspace. Returns [`ExtendedReply::Keyspace`].
    Keyspace(KeyspaceRead),
    /// Like [`ReadOp::Scan`], with the parts of each collection in its place: see [`Entry::collection_part`].
    Elements {
        /// The keys to return.
        range: KeyRange,
        /// The number of elements to skip in the first collection.
        position: u64,
    },
}

/// The replies to extended operations.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ExtendedReply {
    /// The reply to [`ExtendedRead::GetAt`].
    Entries {
        /// The version of the state.
        version: Version,
        /// The entries, in the order of the requested keys.
        entries: Vec<Option<Entry>>,
    },
    /// The reply to [`ExtendedRead::KeyHistory`].
    KeyHistory(KeyHistory),
    /// The history of each bucket. None: it has none.
    Histories(Vec<Option<HistoryInfo>>),
    /// The reply to [`ExtendedWrite::Transaction`].
    Transaction {
        /// The bucket's version after the write.
        version: Version,
        /// The list that was applied.
        branch: Branch,
    },
    /// The reply to an operation on a keyspace.
    Keyspace {
        /// The position of the keyspace.
        header: Header,
        /// The result.
        outcome: Outcome,
    },
}

/// The store's replies to a read of a history's changes that never leave the shard.
pub(crate) enum WatchStep {
    /// The read waits for a change from this version on.
    Awaited(Version),
    /// The changes are not in memory, so this read must go to the store.
    OnDisk(ChangesRead),
}

const CREATE_BUCKET: u8 = 0;
const SET_HISTORY: u8 = 1;
const COMPACT: u8 = 2;
const REPLAY: u8 = 3;
const TRANSACTION: u8 = 4;
const KEYSPACE_WRITE: u8 = 5;
const EDITS: u8 = 6;
const LOAD: u8 = 7;
const KEYSPACE_READ: u8 = 6;

codec! {
    enum ExtendedWrite {
        CREATE_BUCKET: CreateBucket { default_ttl_ms, max_bytes, if_not_exists, created_ms, keep_ms },
        SET_HISTORY: SetHistory { keep_ms },
        COMPACT: Compact { to },
        REPLAY: Replay { part, steps, is_copy },
        TRANSACTION: Transaction(transaction),
        KEYSPACE_WRITE: Keyspace(write),
        EDITS: Edits(edits),
        LOAD: Load { parts, is_restore },
    }
}
codec! {
    enum ExtendedRead {
        0: GetAt { keys, at },
        1: ScanAt { range, limit, reverse, keys_only, at },
        2: KeyHistory { key, before, limit },
        3: Histories { buckets },
        4: Export,
        5: Changes { read },
        KEYSPACE_READ: Keyspace(read),
        7: Elements { range, position },
    }
}
codec! {
    enum ExtendedReply {
        0: Entries { version, entries },
        1: KeyHistory(history),
        2: Histories(histories),
        3: Transaction { version, branch },
        4: Keyspace { header, outcome },
    }
}
codec! { enum WatchStep { 128: Awaited(next), 129: OnDisk(read) } }

fn decode<T: Codec>(bytes: &Bytes) -> Result<T, Error> {
    T::from_bytes(bytes.clone()).map_err(|error| Error::invalid(format!("the request cannot be read: {error}")))
}

impl ExtendedWrite {
    /// Returns the write that carries this one.
    ///
    /// # Errors
    /// If it exceeds a limit.
    pub fn into_write(self) -> Result<Write, Error> {
        let Err(error) = self.validate() else { return Ok(Write::carrying(self.to_bytes())) };
        if let ExtendedWrite::Transaction(transaction)
        | ExtendedWrite::Keyspace(KeyspaceWrite::Transaction { transaction, .. }) = self
        {
            transaction.drop_without_recursion();
        }
        Err(error)
    }
}

impl Write {
    pub(crate) fn carrying(value: Bytes) -> Write {
        Write::Put { key: Key::unchecked(Bytes::new()), value, ttl_ms: None, condition: None, return_previous: false }
    }

    /// Returns the bytes of the extended write that this one carries.
    pub(crate) fn carried(&self) -> Option<&Bytes> {
        match self {
            Write::Put { key, value, .. } if key.as_bytes().is_empty() => Some(value),
            _ => None,
        }
    }

    /// Returns the extended write that this one carries.
    pub fn extended(&self) -> Option<Result<ExtendedWrite, Error>> {
        self.carried().map(decode)
    }

    /// Returns whether this write carries one that changes a bucket itself, and not just its keys.
    pub fn administers_history(&self) -> bool {
        matches!(self.tags(), [CREATE_BUCKET..=REPLAY, ..] | [KEYSPACE_WRITE, keyspace::CREATE..=keyspace::IMPORT, ..])
    }

    /// Returns whether this write carries an [`ExtendedWrite::Transaction`].
    pub fn is_transaction(&self) -> bool {
        matches!(self.tags(), [TRANSACTION, ..])
    }

    pub(crate) fn is_of_keyspace(&self) -> bool {
        matches!(self.tags(), [KEYSPACE_WRITE, ..])
    }

    pub(crate) fn is_of_collections(&self) -> bool {
        matches!(self.tags(), [EDITS | LOAD, ..])
    }

    pub(crate) fn adds_elements(&self) -> bool {
        matches!(self.tags(), [EDITS, 1, ..] | [LOAD, ..])
    }

    pub(crate) fn imports(&self) -> bool {
        matches!(self.tags(), [KEYSPACE_WRITE, keyspace::IMPORT, ..])
    }

    /// Returns the operations on keys that the carried write may apply.
    pub(crate) fn extended_ops(&self) -> Vec<BatchOp> {
        if self.is_of_collections() {
            return Vec::new();
        }
        match self.extended() {
            Some(Ok(
                ExtendedWrite::Transaction(transaction)
                | ExtendedWrite::Keyspace(KeyspaceWrite::Transaction { transaction, .. }),
            )) => transaction.batch_ops(),
            _ => Vec::new(),
        }
    }

    /// Returns bytes that begin with the numbers of the carried write's variants.
    fn tags(&self) -> &[u8] {
        self.carried().map_or(&[], |bytes| bytes)
    }

    pub(super) fn extended_name(&self) -> Option<&'static str> {
        Some(match self.tags() {
            [] => return None,
            [CREATE_BUCKET, ..] | [KEYSPACE_WRITE, keyspace::CREATE, ..] => "create_bucket",
            [SET_HISTORY, ..] => "set_history",
            [COMPACT, ..] | [KEYSPACE_WRITE, keyspace::COMPACT, ..] => "compact",
            [REPLAY, ..] | [KEYSPACE_WRITE, keyspace::IMPORT, ..] => "replay",
            [TRANSACTION | EDITS, ..] | [KEYSPACE_WRITE, keyspace::TRANSACTION, ..] => "txn",
            [LOAD, ..] => "batch",
            // The writes of leases change when keys expire.
            _ => "expire",
        })
    }
}

impl ExtendedRead {
    /// Returns the read of a bucket that carries this one. It is a [`ReadOp::GetMany`], so a caller
    /// can limit the size of its reply in the same way.
    pub fn of(&self, bucket: BucketName) -> ReadOp {
        ReadOp::GetMany { bucket, keys: vec![Key::unchecked(Bytes::new()), Key::unchecked(self.to_bytes())] }
    }
}

impl ReadOp {
    /// Returns the bucket and the bytes of the extended read that this one carries.
    pub(crate) fn carried(&self) -> Option<(&BucketName, &Bytes)> {
        let (ReadOp::GetMany { bucket, keys } | ReadOp::GetManyUpTo { bucket, keys, .. }) = self else { return None };
        match keys.as_slice() {
            [mark, bytes] if mark.as_bytes().is_empty() => Some((bucket, bytes.as_bytes())),
            _ => None,
        }
    }

    /// Returns the number of the [`KeyspaceRead`]'s variant that this read carries.
    pub(crate) fn keyspace_tag(&self) -> Option<u8> {
        match self.carried()?.1[..] {
            [KEYSPACE_READ, tag, ..] => Some(tag),
            _ => None,
        }
    }

    /// Returns the extended read that this one carries.
    pub fn extended(&self) -> Option<Result<ExtendedRead, Error>> {
        self.carried().map(|(_, bytes)| decode(bytes))
    }
}

impl Entry {
    pub(crate) fn carrying(value: &impl Codec) -> Entry {
        Entry { key: Bytes::new(), value: value.to_bytes(), version: Version(0), ttl_ms: None }
    }

    /// Returns the part of a history that this entry of an [`ExtendedRead::Export`] carries.
    pub fn history_part(&self) -> Option<&Bytes> {
        (self.key.is_empty() && !self.carries_elements()).then_some(&self.value)
    }
}

impl Reply {
    pub(crate) fn carrying(value: &impl Codec) -> Reply {
        Reply::Entry(Some(Entry::carrying(value)))
    }

    pub(crate) fn carried<T: Codec>(&self) -> Option<T> {
        match self {
            Reply::Entry(Some(entry)) if entry.key.is_empty() => T::from_bytes(entry.value.clone()).ok(),
            _ => None,
        }
    }

    /// Returns the extended reply that this one carries.
    pub fn extended(&self) -> Option<ExtendedReply> {
        self.carried()
    }
}
