//! The replies to all operations.

use std::sync::Arc;

use bytes::Bytes;

use super::bucket_state::BucketState;
use super::keyspace::{Header, Outcome};
use super::{Branch, ChangesRead, HistoryInfo, KeyHistory};
use super::{Changes, Entry, ReadOp};
#[cfg(doc)]
use super::{Operation, Write};
use crate::codec::Tagged;
use crate::disk_space::{DiskSpace, DiskSpaceLevel};
use crate::error::Error;
use crate::name::BucketName;
use crate::system::Members;
use crate::types::{GroupId, LogIndex, NodeId, ShardId, Term, Version, ViewId};

/// All replies.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Reply {
    /// The reply to [`Write::Put`].
    Put {
        /// Whether the condition held.
        applied: bool,
        /// The version of the write. If it was not applied, the version of the existing entry, or
        /// 0.
        version: Version,
        /// The previous entry, if it was requested and existed.
        previous: Option<Entry>,
    },
    /// The reply to [`Write::Delete`].
    Delete {
        /// Whether the condition held.
        applied: bool,
        /// Whether the key existed.
        existed: bool,
        /// The group's version after the write.
        version: Version,
        /// The previous entry, if it was requested and existed.
        previous: Option<Entry>,
    },
    /// The reply to [`Write::Batch`].
    Batch {
        /// The group's version after the write: that of all changes of the batch, if it made any.
        version: Version,
        /// The result of each operation.
        results: Vec<OpResult>,
    },
    /// The reply to [`Write::Txn`].
    Txn {
        /// Whether all comparisons held.
        succeeded: bool,
        /// The group's version after the write.
        version: Version,
        /// The result of each operation of the list that was applied.
        results: Vec<OpResult>,
    },
    /// The reply to [`Write::Expire`].
    Expire {
        /// Whether the condition held.
        applied: bool,
        /// Whether the key existed.
        existed: bool,
        /// The group's version after the write. If the write changed the key, this is the key's
        /// version.
        version: Version,
    },
    /// The reply to [`Write::DeleteRange`].
    DeleteRange {
        /// The number of removed keys. None: the whole bucket was emptied without counting its
        /// keys.
        deleted: Option<u64>,
        /// The removed keys, if they were requested.
        keys: Vec<Bytes>,
        /// Whether the range has more keys, for another step.
        more: bool,
        /// The group's version after the write.
        version: Version,
    },
    /// The reply to [`Write::CreateBucket`].
    Created {
        /// The bucket, whether it is new or existed before.
        bucket: BucketInfo,
        /// Whether the bucket is new.
        created: bool,
    },
    /// The reply to [`Write::DropBucket`].
    Dropped {
        /// Whether the bucket existed.
        existed: bool,
    },
    /// The reply to [`Write::OpenSession`].
    SessionOpened {
        /// The id of the session, which is the version of the write.
        session: u64,
    },
    /// The reply to [`Write::System`] and [`ReadOp::Members`].
    Members {
        /// The member that the write changed. 0 for a read, or if the write changed no single
        /// member.
        id: NodeId,
        /// All members, after the write.
        members: Arc<Members>,
    },
    /// The reply to [`ReadOp::Get`]. None: the key does not exist.
    Entry(Option<Entry>),
    /// The reply to a read whose result exceeds its `bytes_max`.
    TooLarge {
        /// The size of the keys and values.
        bytes: usize,
        /// The read, so that the caller can repeat it with a higher maximum.
        read: Box<ReadOp>,
    },
    /// The reply to [`ReadOp::GetMany`], in the order of the requested keys.
    Entries(Vec<Option<Entry>>),
    /// The reply to [`ReadOp::Scan`] and [`ReadOp::ScanNext`].
    Page(Page),
    /// The reply to [`ReadOp::ListBuckets`] and [`ReadOp::DescribeBucket`].
    Buckets(Vec<BucketInfo>),
    /// The reply to [`Operation::Status`] and [`Operation::PauseWrites`].
    Status(ShardStatus),
    /// The reply to [`ReadOp::Changes`].
    Changes(Changes),
    /// The reply to [`ReadOp::Changes`] if this node no longer has all of them.
    ChangesForgotten {
        /// The first version from which it has all changes.
        first: Version,
    },
    /// The store's reply to [`ReadOp::Changes`] if there are none yet. It never leaves the shard.
    ChangesAwaited {
        /// The version from which the read waits.
        next: Version,
    },
    /// The reply to [`ReadOp::ScanEnd`] and [`Operation::Transfer`].
    Done,
    /// The reply to [`ReadOp::GetAt`].
    EntriesAt {
        /// The version of the state.
        version: Version,
        /// The entries, in the order of the requested keys.
        entries: Vec<Option<Entry>>,
    },
    /// The reply to [`ReadOp::KeyHistory`].
    KeyHistory(KeyHistory),
    /// The history of each bucket. None: it has none.
    Histories(Vec<Option<HistoryInfo>>),
    /// The reply to [`Write::Transaction`].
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
    /// The reply to a [task](crate::executor).
    Task(Bytes),
    /// Like [`Reply::ChangesAwaited`], with a version of a bucket with history.
    HistoryAwaited {
        /// The version from which the read waits.
        next: Version,
    },
    /// The changes are not in memory, so this read must go to the store. It never leaves the shard.
    ChangesOnDisk(Box<ChangesRead>),
    /// The read has met something that has expired, and must run again. It never leaves the shard.
    ExpiryAwaited(Box<crate::operation::AwaitedExpiry>),
    /// The reply to [`ReadOp::ReadIndex`]. It never leaves its node.
    ReadIndex {
        /// An applied index that is at least the read index.
        index: crate::types::LogIndex,
        /// The time from which reads count the remaining times to live.
        clock_ms: u64,
    },
    /// The reply to a settlement, if the write that it settles has failed with this error.
    KeptError(Error),
    /// The reply to [`ReadOp::States`].
    States(Vec<BucketState>),
}

crate::codec::variants! {
    Reply {
        Put, Delete, Batch, Txn, Expire, DeleteRange, Created, Dropped, SessionOpened, Members, Entry, TooLarge,
        Entries, Page, Buckets, Status, Changes, ChangesForgotten, ChangesAwaited, Done, EntriesAt, KeyHistory,
        Histories, Transaction, Keyspace, Task, HistoryAwaited, ChangesOnDisk, ExpiryAwaited, ReadIndex, KeptError,
        States
    }
}

impl Reply {
    /// Returns the size of a reply that is one entry, or that nodes exchange as one. Other replies have 0.
    pub fn single_bytes(&self) -> usize {
        match self {
            Reply::Entry(entry) => entry.as_ref().map_or(0, Entry::size),
            Reply::Task(reply) => crate::encoding::reply::TASK_KEY.len() + reply.len(),
            reply => reply.tagged_len(),
        }
    }
}

/// The result of one operation of a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct OpResult {
    /// The number of keys that were set or removed.
    pub affected: u64,
    /// The entry that a get found, or that an increment set. It is never a collection.
    pub entry: Option<super::Entry>,
    /// The keys that a range delete removed, if they were requested.
    pub keys: Vec<Bytes>,
}

/// A page of a scan.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Page {
    /// The entries, in the scan's order.
    pub entries: Vec<Entry>,
    /// The group's version at the start of the scan.
    pub version: Version,
    /// The view for the next page. None: this is the last page.
    pub next: Option<ViewId>,
    /// On the last page, whether the limit ended the scan before the end of the range.
    pub more: bool,
}

/// The description of a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BucketInfo {
    /// Its name.
    pub name: BucketName,
    /// Its group.
    pub group: GroupId,
    /// The number of keys. This is exact for small buckets, and a lower bound for others.
    pub keys_estimate: u64,
    /// The size of the keys and values that `keys_estimate` counts. For a bucket with `max_bytes`,
    /// the size of all keys and values, once they are counted.
    pub bytes_estimate: u64,
    /// The time to live of keys that are written without one.
    pub default_ttl_ms: Option<u64>,
    /// The maximum size of all keys and values.
    pub max_bytes: Option<u64>,
    /// When the bucket was created, in Unix time.
    pub created_ms: u64,
    /// The version of the write that created it.
    pub created_version: Version,
}

/// The status of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ShardStatus {
    /// The shard.
    pub shard: ShardId,
    /// The status of its groups, in order.
    pub groups: Vec<GroupStatus>,
    /// The peers that can be reached now.
    pub reachable: Vec<NodeId>,
    /// How often a group changed its leader since the start.
    pub leader_changes: u64,
    /// The use of the shard's limits.
    pub limits: Vec<LimitStatus>,
    /// The free disk space of the node, and its level.
    pub disk_space: (DiskSpace, DiskSpaceLevel),
    /// Whether anything was ever written to its groups. None: this is unknown at the moment,
    /// because a write is in progress or another node leads.
    pub is_written_to: Option<bool>,
}

/// The use of a limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct LimitStatus {
    /// The name of the limit.
    pub name: &'static str,
    /// The current use. If each shard has its own limit, the highest use of all shards.
    pub used: u64,
    /// The maximum.
    pub max: u64,
    /// How often something was refused or delayed because of the limit, since the start.
    pub refused: u64,
}

/// The status of a group's replica on this node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct GroupStatus {
    /// The group.
    pub group: GroupId,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// The term.
    pub term: Term,
    /// The commit index, as far as this node knows.
    pub committed: LogIndex,
    /// The applied index of this node's store.
    pub applied: LogIndex,
    /// The voters. During a change of the configuration, only the nodes that vote in both the old
    /// and the new one.
    pub voters: Vec<NodeId>,
    /// The learners.
    pub learners: Vec<NodeId>,
    /// The index up to which each member's log matches the leader's. Only the leader knows it.
    pub matched: Vec<(NodeId, LogIndex)>,
    /// The progress of the scrub. Only the leader knows it.
    pub scrub: Option<ScrubStatus>,
}

/// The progress of a leader that scrubs its group's replicas, since it became leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ScrubStatus {
    /// The number of completed passes through the state.
    pub passes: u64,
    /// Whether a pass is running.
    pub is_running: bool,
    /// The bytes that were read in the running pass, or else in the last one.
    pub bytes: u64,
    /// The bytes that were read in the last completed pass: an estimate for the running one.
    pub previous_bytes: u64,
    /// The time since the end of the last completed pass, in milliseconds.
    pub finished_ms_ago: Option<u64>,
    /// The number of parts in which replicas differed.
    pub differences: u64,
    /// The number of replicas that did not respond in the running pass, or else in the last one,
    /// and were skipped from then on.
    pub skipped: u64,
}
