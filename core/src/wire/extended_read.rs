//! The form in which nodes exchange the reads that have no tag of their own in [`super::read`].

use drey_types::Version;
use drey_types::codec::codec;
use drey_types::name::{BucketName, Key, KeyRange};
use drey_types::operation::keyspace::KeyspaceRead;
use drey_types::operation::{ChangesRead, Moment, ReadOp};

/// A [`ReadOp`] without its bucket and the limit of its reply.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ExtendedRead {
    GetAt { keys: Vec<Key>, at: Moment },
    ScanAt { range: KeyRange, limit: u64, reverse: bool, keys_only: bool, at: Moment },
    KeyHistory { key: Key, before: Option<Version>, limit: u64 },
    Histories { buckets: Vec<BucketName> },
    Export,
    Changes { read: ChangesRead },
    Keyspace(KeyspaceRead),
    Elements { range: KeyRange, position: u64 },
    Functions,
    Protected,
    Growing,
    Imports,
    Policies,
    States { is_of_group: bool },
    KeptReply { id: drey_types::operation::WriteId },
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

impl ExtendedRead {
    /// Returns this read of a bucket, without a limit for its reply.
    pub(super) fn of(self, bucket: BucketName) -> ReadOp {
        let bytes_max = usize::MAX;
        match self {
            ExtendedRead::GetAt { keys, at } => ReadOp::GetAt { bucket, keys, at, bytes_max },
            ExtendedRead::ScanAt { range, limit, reverse, keys_only, at } => {
                ReadOp::ScanAt { bucket, range, limit, reverse, keys_only, at }
            }
            ExtendedRead::KeyHistory { key, before, limit } => {
                ReadOp::KeyHistory { bucket, key, before, limit, bytes_max }
            }
            ExtendedRead::Histories { buckets } => ReadOp::Histories { bucket, buckets, bytes_max },
            ExtendedRead::Export => ReadOp::Export { bucket },
            ExtendedRead::Functions => ReadOp::Functions { bucket },
            ExtendedRead::Protected => ReadOp::Protected { bucket },
            ExtendedRead::Imports => ReadOp::Imports { bucket },
            ExtendedRead::Policies => ReadOp::Policies { bucket },
            ExtendedRead::KeptReply { id } => ReadOp::KeptReply { bucket, id },
            ExtendedRead::States { is_of_group } => ReadOp::States { bucket, is_of_group },
            ExtendedRead::Growing => ReadOp::Growing { bucket },
            ExtendedRead::Changes { read } => ReadOp::StoredChanges(Box::new(ChangesRead { bucket, ..read })),
            ExtendedRead::Keyspace(read) => ReadOp::of_keyspace(bucket, read),
            ExtendedRead::Elements { range, position } => ReadOp::Elements { bucket, range, position },
        }
    }

    /// Returns the bucket and the rest of a read that travels in this form.
    pub(super) fn split(read: &ReadOp) -> Option<(BucketName, ExtendedRead)> {
        let extended = match read.clone() {
            ReadOp::GetAt { keys, at, .. } => ExtendedRead::GetAt { keys, at },
            ReadOp::ScanAt { range, limit, reverse, keys_only, at, .. } => {
                ExtendedRead::ScanAt { range, limit, reverse, keys_only, at }
            }
            ReadOp::KeyHistory { key, before, limit, .. } => ExtendedRead::KeyHistory { key, before, limit },
            ReadOp::Histories { buckets, .. } => ExtendedRead::Histories { buckets },
            ReadOp::Export { .. } => ExtendedRead::Export,
            ReadOp::Functions { .. } => ExtendedRead::Functions,
            ReadOp::Protected { .. } => ExtendedRead::Protected,
            ReadOp::Imports { .. } => ExtendedRead::Imports,
            ReadOp::Policies { .. } => ExtendedRead::Policies,
            ReadOp::KeptReply { id, .. } => ExtendedRead::KeptReply { id },
            ReadOp::States { is_of_group, .. } => ExtendedRead::States { is_of_group },
            ReadOp::Growing { .. } => ExtendedRead::Growing,
            ReadOp::StoredChanges(read) => ExtendedRead::Changes { read: *read },
            ReadOp::Keyspace { read, .. } => ExtendedRead::Keyspace(*read),
            ReadOp::Elements { range, position, .. } => ExtendedRead::Elements { range, position },
            _ => return None,
        };
        Some((read.bucket()?.clone(), extended))
    }
}
