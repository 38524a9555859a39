//! Reads. Nodes exchange the later ones with the bytes of an [`ExtendedRead`].

#![allow(missing_docs, reason = "the types to which these convert describe each variant")]

use bytes::Bytes;

use super::Reply;
use super::convert::{Convert, mirror};
use crate::codec::{Codec, DecodeError, codec};
use crate::error::Error;
use crate::internal as typed;
use crate::name::{BucketName, Key, KeyRange};
use crate::operation::keyspace::KeyspaceRead;
use crate::operation::{ChangesRead, Moment};
use crate::types::{Version, ViewId};

/// The kinds of reads.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[deprecated(
    note = "it stays as released, and lacks newer operations: use the calls of `drey_io::Bucket` or `drey_client`"
)]
pub enum ReadOp {
    Get { bucket: BucketName, key: Key },
    GetUpTo { bucket: BucketName, key: Key, bytes_max: usize },
    GetMany { bucket: BucketName, keys: Vec<Key> },
    GetManyUpTo { bucket: BucketName, keys: Vec<Key>, bytes_max: usize },
    Scan { bucket: BucketName, range: KeyRange, limit: u64, reverse: bool, keys_only: bool },
    ScanNext { view: ViewId },
    ScanEnd { view: ViewId },
    ListBuckets { prefix: String },
    DescribeBucket { bucket: BucketName },
    Members,
    Changes(Box<ChangesRead>),
    ChangesEnd,
}

/// Further kinds of reads.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ExtendedRead {
    GetAt {
        keys: Vec<Key>,
        at: Moment,
    },
    ScanAt {
        range: KeyRange,
        limit: u64,
        reverse: bool,
        keys_only: bool,
        at: Moment,
    },
    KeyHistory {
        key: Key,
        before: Option<Version>,
        limit: u64,
    },
    Histories {
        buckets: Vec<BucketName>,
    },
    Export,
    #[non_exhaustive]
    Changes {
        read: ChangesRead,
    },
    Keyspace(KeyspaceRead),
    Elements {
        range: KeyRange,
        position: u64,
    },
    #[doc(hidden)]
    Functions,
    #[doc(hidden)]
    Protected,
    #[doc(hidden)]
    Growing,
    #[doc(hidden)]
    Imports,
    #[doc(hidden)]
    Policies,
    #[doc(hidden)]
    States {
        is_of_group: bool,
    },
    #[doc(hidden)]
    KeptReply {
        id: crate::operation::WriteId,
    },
}

codec! {
    enum ExtendedRead {
        0: GetAt { keys, at },
        1: ScanAt { range, limit, reverse, keys_only, at },
        2: KeyHistory { key, before, limit },
        3: Histories { buckets },
        4: Export,
        5: Changes { read },
        6: Keyspace(read),
        7: Elements { range, position },
        8: Functions,
        9: Protected,
        10: Growing,
        11: Imports,
        12: Policies,
        13: States { is_of_group },
        14: KeptReply { id },
    }
}

mirror! {
    enum ReadOp {
        Scan { bucket, range, limit, reverse, keys_only },
        ScanNext { view },
        ScanEnd { view },
        ListBuckets { prefix },
        DescribeBucket { bucket },
        Members,
        ChangesEnd,
    }
    adopt |read: &ReadOp| {
        let (bucket, bytes_max, read) = read.carried()?;
        // One that cannot be read keeps its empty key, for which a shard refuses it.
        Some(read.ok()?.typed(bucket.clone()).up_to(bytes_max))
    };
    accept {
        ReadOp::Get { bucket, key } => typed::ReadOp::get(bucket, key),
        ReadOp::GetUpTo { bucket, key, bytes_max } => typed::ReadOp::Get { bucket, key, bytes_max },
        ReadOp::GetMany { bucket, keys } => typed::ReadOp::get_many(bucket, keys),
        ReadOp::GetManyUpTo { bucket, keys, bytes_max } => typed::ReadOp::GetMany { bucket, keys, bytes_max },
        ReadOp::Changes(read) => typed::ReadOp::changes(read),
    }
    release {
        typed::ReadOp::Get { bucket, key, bytes_max: usize::MAX } => ReadOp::Get { bucket, key },
        typed::ReadOp::Get { bucket, key, bytes_max } => ReadOp::GetUpTo { bucket, key, bytes_max },
        typed::ReadOp::GetMany { bucket, keys, bytes_max: usize::MAX } => ReadOp::GetMany { bucket, keys },
        typed::ReadOp::GetMany { bucket, keys, bytes_max } => ReadOp::GetManyUpTo { bucket, keys, bytes_max },
        typed::ReadOp::Changes { read, .. } => ReadOp::Changes(read),
        typed::ReadOp::ReadIndex => ReadOp::GetMany { bucket: BucketName::DEFAULT, keys: Vec::new() },
        read @ (typed::ReadOp::Outlines { .. } | typed::ReadOp::Count { .. }) => {
            read.substitute().expect("both have a substitute").into()
        }
        read @ (typed::ReadOp::StoredChanges(_)
        | typed::ReadOp::GetAt { .. }
        | typed::ReadOp::ScanAt { .. }
        | typed::ReadOp::KeyHistory { .. }
        | typed::ReadOp::Histories { .. }
        | typed::ReadOp::Export { .. }
        | typed::ReadOp::Functions { .. }
        | typed::ReadOp::Protected { .. }
        | typed::ReadOp::Imports { .. }
        | typed::ReadOp::Policies { .. }
        | typed::ReadOp::Growing { .. }
        | typed::ReadOp::States { .. }
        | typed::ReadOp::KeptReply { .. }
        | typed::ReadOp::Elements { .. }
        | typed::ReadOp::Keyspace { .. }) => {
            let (bucket, extended) = ExtendedRead::split(&read).expect("it is an extended read");
            let keys = extended.carrying_keys();
            match read.bytes_max() {
                Some(bytes_max) => ReadOp::GetManyUpTo { bucket, keys, bytes_max },
                None => ReadOp::GetMany { bucket, keys },
            }
        }
    }
}

impl Convert<Box<typed::ReadOp>> for ReadOp {
    fn convert(self) -> Box<typed::ReadOp> {
        Box::new(self.into())
    }
}

impl Convert<ReadOp> for Box<typed::ReadOp> {
    fn convert(self) -> ReadOp {
        (*self).into()
    }
}

impl ExtendedRead {
    /// Returns the read of a bucket that carries this one. It is a [`ReadOp::GetMany`], so a caller
    /// can limit the size of its reply in the same way.
    pub fn of(&self, bucket: BucketName) -> ReadOp {
        ReadOp::GetMany { bucket, keys: self.carrying_keys() }
    }

    fn carrying_keys(&self) -> Vec<Key> {
        vec![Key::unchecked(Bytes::new()), Key::unchecked(self.to_bytes())]
    }

    /// Returns this read of a bucket, without a limit for its reply.
    pub(crate) fn typed(self, bucket: BucketName) -> typed::ReadOp {
        let bytes_max = usize::MAX;
        match self {
            ExtendedRead::GetAt { keys, at } => typed::ReadOp::GetAt { bucket, keys, at, bytes_max },
            ExtendedRead::ScanAt { range, limit, reverse, keys_only, at } => {
                typed::ReadOp::ScanAt { bucket, range, limit, reverse, keys_only, at }
            }
            ExtendedRead::KeyHistory { key, before, limit } => {
                typed::ReadOp::KeyHistory { bucket, key, before, limit, bytes_max }
            }
            ExtendedRead::Histories { buckets } => typed::ReadOp::Histories { bucket, buckets, bytes_max },
            ExtendedRead::Export => typed::ReadOp::Export { bucket },
            ExtendedRead::Functions => typed::ReadOp::Functions { bucket },
            ExtendedRead::Protected => typed::ReadOp::Protected { bucket },
            ExtendedRead::Imports => typed::ReadOp::Imports { bucket },
            ExtendedRead::Policies => typed::ReadOp::Policies { bucket },
            ExtendedRead::KeptReply { id } => typed::ReadOp::KeptReply { bucket, id },
            ExtendedRead::States { is_of_group } => typed::ReadOp::States { bucket, is_of_group },
            ExtendedRead::Growing => typed::ReadOp::Growing { bucket },
            ExtendedRead::Changes { read } => typed::ReadOp::StoredChanges(Box::new(ChangesRead { bucket, ..read })),
            ExtendedRead::Keyspace(read) => typed::ReadOp::of_keyspace(bucket, read),
            ExtendedRead::Elements { range, position } => typed::ReadOp::Elements { bucket, range, position },
        }
    }

    /// Returns the bucket and the rest of a read that the released [`ReadOp`] lacks.
    pub(crate) fn split(read: &typed::ReadOp) -> Option<(BucketName, ExtendedRead)> {
        let extended = match read.clone() {
            typed::ReadOp::GetAt { keys, at, .. } => ExtendedRead::GetAt { keys, at },
            typed::ReadOp::ScanAt { range, limit, reverse, keys_only, at, .. } => {
                ExtendedRead::ScanAt { range, limit, reverse, keys_only, at }
            }
            typed::ReadOp::KeyHistory { key, before, limit, .. } => ExtendedRead::KeyHistory { key, before, limit },
            typed::ReadOp::Histories { buckets, .. } => ExtendedRead::Histories { buckets },
            typed::ReadOp::Export { .. } => ExtendedRead::Export,
            typed::ReadOp::Functions { .. } => ExtendedRead::Functions,
            typed::ReadOp::Protected { .. } => ExtendedRead::Protected,
            typed::ReadOp::Imports { .. } => ExtendedRead::Imports,
            typed::ReadOp::Policies { .. } => ExtendedRead::Policies,
            typed::ReadOp::KeptReply { id, .. } => ExtendedRead::KeptReply { id },
            typed::ReadOp::States { is_of_group, .. } => ExtendedRead::States { is_of_group },
            typed::ReadOp::Growing { .. } => ExtendedRead::Growing,
            typed::ReadOp::StoredChanges(read) => ExtendedRead::Changes { read: *read },
            typed::ReadOp::Keyspace { read, .. } => ExtendedRead::Keyspace(*read),
            typed::ReadOp::Elements { range, position, .. } => ExtendedRead::Elements { range, position },
            _ => return None,
        };
        Some((read.bucket()?.clone(), extended))
    }
}

impl KeyspaceRead {
    /// See [`ExtendedRead::of`].
    pub fn of(self, bucket: BucketName) -> ReadOp {
        ExtendedRead::Keyspace(self).of(bucket)
    }
}

impl ReadOp {
    /// Returns the extended read that this one carries.
    pub fn extended(&self) -> Option<Result<ExtendedRead, Error>> {
        self.carried().map(|(_, _, read)| read)
    }

    /// Returns `reply`, or [`Reply::TooLarge`] if it exceeds this read's `bytes_max`.
    pub fn bound(&self, reply: Reply) -> Reply {
        typed::ReadOp::from(self.clone()).bound(reply.into()).into()
    }

    /// Returns whether only the [`StorageWorker`](crate::storage_jobs::StorageWorker) can answer this
    /// read, in the order of its jobs.
    pub fn needs_worker(&self) -> bool {
        match self.carried() {
            Some((bucket, _, Ok(read))) => read.typed(bucket.clone()).needs_worker(),
            _ => matches!(self, ReadOp::Changes(_) | ReadOp::ChangesEnd),
        }
    }

    /// Returns the bucket, the limit and the read that this one carries.
    fn carried(&self) -> Option<(&BucketName, usize, Result<ExtendedRead, Error>)> {
        let (bucket, keys, bytes_max) = match self {
            ReadOp::GetMany { bucket, keys } => (bucket, keys, usize::MAX),
            ReadOp::GetManyUpTo { bucket, keys, bytes_max } => (bucket, keys, *bytes_max),
            _ => return None,
        };
        match keys.as_slice() {
            [mark, read] if mark.as_bytes().is_empty() => {
                Some((bucket, bytes_max, ExtendedRead::from_bytes(read.as_bytes().clone()).map_err(unreadable)))
            }
            _ => None,
        }
    }
}

pub(super) fn unreadable(error: DecodeError) -> Error {
    Error::invalid(format!("the request cannot be read: {error}"))
}
