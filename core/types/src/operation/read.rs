//! Reads. `storage_jobs::reader` answers them.

#[cfg(doc)]
use super::ReadMode;
use super::keyspace::KeyspaceRead;
#[cfg(doc)]
use super::{Changes, Page};
use super::{ChangesRead, Entry, Moment, Reply};
use crate::codec::Codec;
use crate::error::Error;
use crate::name::{BucketName, Key, KeyRange};
use crate::types::NodeId;
use crate::types::{Version, ViewId};

/// All reads.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ReadOp {
    /// Reads one key. Returns [`Reply::Entry`], or [`Reply::TooLarge`] if that has more than `bytes_max` bytes. So a
    /// caller can limit its memory without knowing the size of the value.
    Get {
        /// The bucket.
        bucket: BucketName,
        /// The key.
        key: Key,
        /// The maximum size of the key and its value.
        bytes_max: usize,
    },
    /// Reads several keys from one state. Returns [`Reply::Entries`], or [`Reply::TooLarge`] if they have more than
    /// `bytes_max` bytes.
    GetMany {
        /// The bucket.
        bucket: BucketName,
        /// The keys, at most [`crate::limits::GET_MANY_KEYS_MAX`].
        keys: Vec<Key>,
        /// The maximum size of all keys and values.
        bytes_max: usize,
    },
    /// Like [`ReadOp::GetMany`], for a caller that needs only [`Entry::value_bytes`] of each value. The replica of
    /// another node returns the values all the same.
    Outlines {
        /// The bucket.
        bucket: BucketName,
        /// The keys, at most [`crate::limits::GET_MANY_KEYS_MAX`].
        keys: Vec<Key>,
        /// The maximum size of the reply.
        bytes_max: usize,
    },
    /// Counts the keys of a bucket. Returns [`Reply::Buckets`] with their exact number if the replica knows that, and
    /// otherwise the first [`Reply::Page`] of a scan of all keys.
    Count {
        /// The bucket.
        bucket: BucketName,
        /// Whether to scan in any case, and to return entries that have their [`Entry::value_bytes`].
        with_sizes: bool,
    },
    /// Starts a scan. Returns its first page as [`Reply::Page`].
    Scan {
        /// The bucket.
        bucket: BucketName,
        /// The keys to return.
        range: KeyRange,
        /// The maximum number of entries in all pages. 0: there is no limit.
        limit: u64,
        /// Whether to return the last key first.
        reverse: bool,
        /// Whether to leave the values empty.
        keys_only: bool,
    },
    /// Returns the next page of a scan as [`Reply::Page`]. The mode must be [`ReadMode::Local`],
    /// because all pages show the state of the first one.
    ScanNext {
        /// [`Page::next`] of the previous page.
        view: ViewId,
    },
    /// Ends a scan before its last page. Returns [`Reply::Done`].
    ScanEnd {
        /// [`Page::next`] of the previous page.
        view: ViewId,
    },
    /// Describes the group's buckets whose names begin with `prefix`. Returns [`Reply::Buckets`].
    ListBuckets {
        /// The beginning of the names. It may be empty.
        prefix: String,
    },
    /// Describes one bucket. Returns [`Reply::Buckets`] with one element.
    DescribeBucket {
        /// The bucket.
        bucket: BucketName,
    },
    /// Reads the members of the cluster from the system group. Returns [`Reply::Members`].
    Members,
    /// Reads nothing, for a batch of reads. Returns [`Reply::ReadIndex`], or
    /// [`Reply::Done`] if the replica would leave a read to its leader.
    ReadIndex,
    /// Reads changes, or waits for one until its deadline. Returns [`Reply::Changes`] or
    /// [`Reply::ChangesForgotten`].
    ///
    /// The mode must be [`ReadMode::Local`], except to find out where a watch begins: without
    /// [`ChangesRead::from`], a linearizable read returns a version after all acknowledged writes.
    Changes {
        /// The changes to read.
        read: Box<ChangesRead>,
        /// Whether it gets [`Reply::TooLarge`] if the next version takes much more memory than its limit.
        is_bounded: bool,
        /// In a bucket without history, the changes before this time count as forgotten. It is in milliseconds since
        /// 1970, and 0 hides none.
        since_ms: u64,
    },
    /// Ends the wait of the [`ReadOp::Changes`] with the same ticket. Only for the shard itself.
    ChangesEnd,
    /// Reads changes of a history from the store. Only for the shard itself.
    StoredChanges(Box<ChangesRead>),
    /// Reads keys of a past state. Returns [`Reply::EntriesAt`].
    GetAt {
        /// The bucket.
        bucket: BucketName,
        /// The keys. Without any, the read only finds the version of a time.
        keys: Vec<Key>,
        /// The state.
        at: Moment,
        /// With a larger reply, it returns [`Reply::TooLarge`].
        bytes_max: usize,
    },
    /// Like [`ReadOp::Scan`], for a past state.
    ScanAt {
        /// The bucket.
        bucket: BucketName,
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
    /// Reads the versions of a key. Returns [`Reply::KeyHistory`].
    KeyHistory {
        /// The bucket.
        bucket: BucketName,
        /// The key.
        key: Key,
        /// Returns only lower versions.
        before: Option<Version>,
        /// The maximum number of versions. 0: as many as a page holds.
        limit: u64,
        /// With a larger reply, it returns [`Reply::TooLarge`].
        bytes_max: usize,
    },
    /// Describes the histories of buckets of one group. Returns [`Reply::Histories`].
    Histories {
        /// The bucket whose permission the read needs.
        bucket: BucketName,
        /// The buckets.
        buckets: Vec<BucketName>,
        /// With a larger reply, it returns [`Reply::TooLarge`].
        bytes_max: usize,
    },
    /// Scans a whole bucket from one view. If it has history, the first pages have the parts of that:
    /// see [`Entry::history_part`]. Otherwise it is like [`ReadOp::Elements`].
    Export {
        /// The bucket.
        bucket: BucketName,
    },
    /// Like [`ReadOp::Scan`], with the parts of each collection in its place: see [`Entry::collection_part`].
    Elements {
        /// The bucket.
        bucket: BucketName,
        /// The keys to return.
        range: KeyRange,
        /// The number of elements to skip in the first collection.
        position: u64,
    },
    /// Reads the functions of a bucket. Returns [`Reply::Entry`].
    Functions {
        /// The bucket.
        bucket: BucketName,
    },
    /// Returns the reply that the group keeps for a write that has succeeded, or else [`Reply::Done`]. Only a leader
    /// asks this, of its own store.
    KeptReply {
        /// The bucket of the write.
        bucket: BucketName,
        /// The id of the write.
        id: super::WriteId,
    },
    /// Describes all aspects of buckets. Returns [`Reply::States`]. Only older members send the next four reads.
    States {
        /// The bucket, which need not exist.
        bucket: BucketName,
        /// Whether to describe all buckets of its group instead, except those that have nothing but keys.
        is_of_group: bool,
    },
    /// Lists the importing buckets of a group. Returns [`Reply::Entries`], each with the name of a bucket and its
    /// [`ImportInfo`](super::replication::ImportInfo).
    Imports {
        /// The only bucket whose progress is returned.
        bucket: BucketName,
    },
    /// Lists the policies of a group's buckets. Returns [`Reply::Entries`], with their names as keys.
    Policies {
        /// Any bucket of the group.
        bucket: BucketName,
    },
    /// Lists the protected buckets of a group. Returns [`Reply::Buckets`], without counts.
    Protected {
        /// Any bucket of the group. It need not exist.
        bucket: BucketName,
    },
    /// Lists the buckets of a group that have a maximum size or a history. Returns [`Reply::Buckets`], without
    /// reading a key: only a bucket with a maximum has its size.
    Growing {
        /// Any bucket name.
        bucket: BucketName,
    },
    /// A read of a keyspace. Returns [`Reply::Keyspace`].
    Keyspace {
        /// The bucket.
        bucket: BucketName,
        /// The read.
        read: Box<KeyspaceRead>,
        /// With a larger reply, it returns [`Reply::TooLarge`].
        bytes_max: usize,
    },
}

crate::codec::variants! {
    ReadOp {
        Get, GetMany, Outlines, Count, Scan, ScanNext, ScanEnd, ListBuckets, DescribeBucket, Members, ReadIndex,
        Changes, ChangesEnd, StoredChanges, GetAt, ScanAt, KeyHistory, Histories, Export, Elements, Functions,
        KeptReply, States, Imports, Policies, Protected, Growing, Keyspace
    }
}

impl ReadOp {
    /// Returns a read of one key, without a limit for its reply.
    pub fn get(bucket: BucketName, key: Key) -> ReadOp {
        ReadOp::Get { bucket, key, bytes_max: usize::MAX }
    }

    /// Returns a read of several keys, without a limit for its reply.
    pub fn get_many(bucket: BucketName, keys: Vec<Key>) -> ReadOp {
        ReadOp::GetMany { bucket, keys, bytes_max: usize::MAX }
    }

    /// Returns a read of changes, for which the limit of its reply is only a hint.
    pub fn changes(read: Box<ChangesRead>) -> ReadOp {
        ReadOp::Changes { read, is_bounded: false, since_ms: 0 }
    }

    /// Returns a read of a keyspace, without a limit for its reply.
    pub fn of_keyspace(bucket: BucketName, read: KeyspaceRead) -> ReadOp {
        ReadOp::Keyspace { bucket, read: Box::new(read), bytes_max: usize::MAX }
    }

    /// Returns the read of all versions that takes the place of [`ReadOp::Outlines`] or [`ReadOp::Count`] outside of
    /// its node. Its reply has at least as much.
    pub fn substitute(&self) -> Option<ReadOp> {
        match self {
            ReadOp::Outlines { bucket, keys, bytes_max } => {
                Some(ReadOp::GetMany { bucket: bucket.clone(), keys: keys.clone(), bytes_max: *bytes_max })
            }
            ReadOp::Count { bucket, with_sizes } => Some(ReadOp::Scan {
                bucket: bucket.clone(),
                range: KeyRange::default(),
                limit: 0,
                reverse: false,
                keys_only: !with_sizes,
            }),
            _ => None,
        }
    }

    /// Returns this read with a limit for the size of its reply, if it can have one.
    #[must_use]
    pub fn up_to(mut self, bytes: usize) -> ReadOp {
        if let ReadOp::Get { ref mut bytes_max, .. }
        | ReadOp::GetMany { ref mut bytes_max, .. }
        | ReadOp::Outlines { ref mut bytes_max, .. }
        | ReadOp::GetAt { ref mut bytes_max, .. }
        | ReadOp::KeyHistory { ref mut bytes_max, .. }
        | ReadOp::Histories { ref mut bytes_max, .. }
        | ReadOp::Keyspace { ref mut bytes_max, .. } = self
        {
            *bytes_max = bytes;
        }
        self
    }

    /// Returns the limit for the size of its reply, if it has one.
    pub fn bytes_max(&self) -> Option<usize> {
        match self {
            ReadOp::Get { bytes_max, .. }
            | ReadOp::GetMany { bytes_max, .. }
            | ReadOp::Outlines { bytes_max, .. }
            | ReadOp::GetAt { bytes_max, .. }
            | ReadOp::KeyHistory { bytes_max, .. }
            | ReadOp::Histories { bytes_max, .. }
            | ReadOp::Keyspace { bytes_max, .. } => (*bytes_max < usize::MAX).then_some(*bytes_max),
            _ => None,
        }
    }

    /// Returns `reply`, or [`Reply::TooLarge`] if it exceeds this read's limit.
    pub fn bound(&self, reply: Reply) -> Reply {
        let Some(bytes_max) = self.bytes_max() else { return reply };
        let bytes = match &reply {
            Reply::Entries(entries) => entries.iter().flatten().map(Entry::size).sum(),
            reply => reply.single_bytes(),
        };
        if bytes > bytes_max { Reply::TooLarge { bytes, read: Box::new(self.clone()) } } else { reply }
    }

    /// Returns about the memory that its list of keys or queries takes.
    pub fn list_bytes(&self) -> usize {
        match self {
            ReadOp::GetMany { keys, .. } | ReadOp::Outlines { keys, .. } | ReadOp::GetAt { keys, .. } => {
                keys.iter().map(|key| size_of::<Key>() + key.as_bytes().len()).sum()
            }
            ReadOp::Keyspace { read, .. } if !read.is_small() => read.encoded_len(),
            _ => 0,
        }
    }

    /// Returns whether only the storage thread can answer this
    /// read, in the order of its jobs. A view has no recent changes.
    pub fn needs_worker(&self) -> bool {
        match self {
            ReadOp::Keyspace { read, .. } => matches!(**read, KeyspaceRead::Events(_) | KeyspaceRead::Wake(_)),
            read => matches!(read, ReadOp::Changes { .. } | ReadOp::ChangesEnd),
        }
    }

    /// Refuses what a released read has carried in vain.
    pub fn validate(&self) -> Result<(), Error> {
        match self {
            ReadOp::GetMany { keys, .. } if keys.iter().any(|key| key.as_bytes().is_empty()) => {
                Err(Error::invalid("the request cannot be read"))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether this read can wait for a change.
    pub fn is_watch(&self) -> bool {
        match self {
            ReadOp::Keyspace { read, .. } => matches!(**read, KeyspaceRead::Events(_)),
            read => matches!(read, ReadOp::Changes { .. }),
        }
    }
}

/// A read that has met something that has expired.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AwaitedExpiry {
    /// The read.
    pub read: ReadOp,
    /// The last entry of the state that it has read.
    pub applied: crate::types::LogIndex,
    /// The time of the read. It keeps that time, so that later expiries cannot hold it up.
    pub clock_ms: u64,
    /// The first time at which something in its bucket had expired.
    pub due_ms: u64,
}

impl ReadOp {
    /// Returns the bucket whose present keys or leases it shows.
    pub fn bucket_at_present(&self) -> Option<&BucketName> {
        match self {
            ReadOp::GetAt { at: Moment::Version(_), .. } | ReadOp::ScanAt { at: Moment::Version(_), .. } => None,
            ReadOp::Keyspace { read, .. }
                if matches!(**read, KeyspaceRead::Describe | KeyspaceRead::StoredEvents(_)) =>
            {
                None
            }
            ReadOp::Get { bucket, .. }
            | ReadOp::GetMany { bucket, .. }
            | ReadOp::Outlines { bucket, .. }
            | ReadOp::GetAt { bucket, .. }
            | ReadOp::Scan { bucket, .. }
            | ReadOp::ScanAt { bucket, .. }
            | ReadOp::Count { bucket, .. }
            | ReadOp::Export { bucket }
            | ReadOp::Elements { bucket, .. }
            | ReadOp::Keyspace { bucket, .. } => Some(bucket),
            ReadOp::ScanNext { .. }
            | ReadOp::ScanEnd { .. }
            | ReadOp::ListBuckets { .. }
            | ReadOp::DescribeBucket { .. }
            | ReadOp::Functions { .. }
            | ReadOp::Protected { .. }
            | ReadOp::Imports { .. }
            | ReadOp::Policies { .. }
            | ReadOp::Growing { .. }
            | ReadOp::States { .. }
            | ReadOp::KeptReply { .. }
            | ReadOp::Members
            | ReadOp::ReadIndex
            | ReadOp::KeyHistory { .. }
            | ReadOp::Histories { .. }
            | ReadOp::StoredChanges(_)
            | ReadOp::Changes { .. }
            | ReadOp::ChangesEnd => None,
        }
    }

    /// Returns a read of no keys that ends once nothing in a bucket has outlived its time to live.
    pub fn after_expiries(bucket: BucketName) -> ReadOp {
        ReadOp::Outlines { bucket, keys: Vec::new(), bytes_max: usize::MAX }
    }
}

impl ReadOp {
    /// The peer that has the view of this scan.
    pub fn view_at(&self) -> Option<NodeId> {
        match self {
            ReadOp::ScanNext { view } | ReadOp::ScanEnd { view } => view.at,
            _ => None,
        }
    }

    /// Returns whether this read continues a scan. Its view does not change, so it needs no read
    /// index.
    pub fn continues_scan(&self) -> bool {
        matches!(self, ReadOp::ScanNext { .. } | ReadOp::ScanEnd { .. })
    }
}

/// The most keys of a read that [`Reader::begin`] looks up. More would hold up the shard.
pub(super) const KEYS_AT_START_MAX: usize = 256;

impl ReadOp {
    /// Returns whether it reads few single keys, so that a shard may answer it from memory.
    pub fn is_small(&self) -> bool {
        match self {
            ReadOp::Keyspace { read, .. } => read.is_small(),
            ReadOp::Get { .. } | ReadOp::Members | ReadOp::States { .. } | ReadOp::KeptReply { .. } => true,
            ReadOp::Protected { .. } | ReadOp::Growing { .. } | ReadOp::Imports { .. } | ReadOp::Policies { .. } => {
                true
            }
            ReadOp::ReadIndex => true,
            ReadOp::GetMany { keys, .. } | ReadOp::Outlines { keys, .. } => keys.len() <= KEYS_AT_START_MAX,
            _ => false,
        }
    }
}
