//! The requests that a shard accepts, and its replies. All protocols translate to these types.
//!
//! [`Write`] has the writes, [`ReadOp`] the reads, and [`Reply`] the replies to both. The bytes and
//! the effect of each write are in `machine::writes`. [`ExtendedWrite`] and [`ExtendedRead`] have
//! those of buckets with history. In such a bucket, "the group's version" means the bucket's own.

mod changes;
pub(crate) mod codec;
mod extended;
mod history;
pub mod keyspace;
mod owner;
mod reply;
mod transaction;
mod write;
mod write_text;

pub use changes::{Change, ChangeKind, Changes, ChangesRead};
pub(crate) use extended::WatchStep;
pub use extended::{ExtendedRead, ExtendedReply, ExtendedWrite};
pub use history::{HistoryInfo, KeyHistory, KeyValue, KeyVersion, Moment};
pub use owner::Owner;
pub use reply::{BucketInfo, Entry, GroupStatus, LimitStatus, OpResult, Page, Reply, ScrubStatus, ShardStatus};
pub use transaction::{
    Branch, Comparison, Operand, RangeRead, Relation, Transaction, TransactionOp, TransactionResult,
};
pub use write::{BatchOp, Command, Condition, Write, WriteId};

use crate::name::{BucketName, Key, KeyRange};
use crate::types::{GroupId, NodeId, ViewId};

/// A request with its deadline.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Request {
    /// When the request fails with `deadline_exceeded`, on the clock of [`crate::Tick::mono_ms`].
    pub deadline_ms: u64,
    /// The operation.
    pub operation: Operation,
}

/// An operation. The caller must send it to the shard that [`crate::placement`] names.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    /// A write, which goes through the log of the bucket's group.
    Write(Command),
    /// A read from this node's store. A linearizable read goes to the leader's store if this node's
    /// state is behind or wrong.
    Read(GroupId, ReadMode, ReadOp),
    /// Transfers the leadership of a group to a member, which must be a voter and up to date. This
    /// is best effort: a later status shows the result. Returns [`Reply::Done`].
    Transfer(GroupId, NodeId),
    /// Returns this shard's view of its groups, without waiting.
    Status,
    /// Makes this shard refuse all writes as `not_ready`, or accept them again. Returns the same as
    /// [`Operation::Status`]. The only node of a cluster pauses the writes on all its shards before
    /// it leaves that cluster for another one, so that [`ShardStatus::is_written_to`] does not
    /// change any more.
    PauseWrites(bool),
}

/// How fresh a read must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ReadMode {
    /// The read sees every write that was acknowledged before it began.
    #[default]
    Linearizable,
    /// The read sees this node's state, which may be stale.
    Local,
}

impl Operation {
    /// Returns the group that the operation is for, if there are `groups` groups. None: any shard
    /// can do it.
    pub fn group(&self, groups: u32) -> Option<GroupId> {
        match self {
            Operation::Write(command) => Some(command.group(groups)),
            Operation::Read(group, ..) | Operation::Transfer(group, _) => Some(*group),
            Operation::Status | Operation::PauseWrites(_) => None,
        }
    }
}

/// The kinds of reads.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ReadOp {
    /// Reads one key. Returns [`Reply::Entry`].
    Get {
        /// The bucket.
        bucket: BucketName,
        /// The key.
        key: Key,
    },
    /// Reads one key, if its entry has at most `bytes_max` bytes. Returns [`Reply::Entry`] or
    /// [`Reply::TooLarge`], so that a caller can limit its memory without knowing the size of the
    /// value.
    GetUpTo {
        /// The bucket.
        bucket: BucketName,
        /// The key.
        key: Key,
        /// The maximum size of the key and its value.
        bytes_max: usize,
    },
    /// Reads several keys from one state. Returns [`Reply::Entries`].
    GetMany {
        /// The bucket.
        bucket: BucketName,
        /// The keys, at most [`crate::limits::GET_MANY_KEYS_MAX`].
        keys: Vec<Key>,
    },
    /// Reads several keys from one state, if their entries have at most `bytes_max` bytes. Returns
    /// [`Reply::Entries`] or [`Reply::TooLarge`].
    GetManyUpTo {
        /// The bucket.
        bucket: BucketName,
        /// The keys, at most [`crate::limits::GET_MANY_KEYS_MAX`].
        keys: Vec<Key>,
        /// The maximum size of all keys and values.
        bytes_max: usize,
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
    /// Reads changes, or waits for one until its deadline. Returns [`Reply::Changes`] or
    /// [`Reply::ChangesForgotten`].
    ///
    /// The mode must be [`ReadMode::Local`], except to find out where a watch begins: without
    /// [`ChangesRead::from`], a linearizable read returns a version after all acknowledged writes.
    Changes(Box<ChangesRead>),
    /// Ends the wait of the [`ReadOp::Changes`] with the same ticket. Only for the shard itself.
    ChangesEnd,
}

impl ReadOp {
    /// Returns `reply`, or [`Reply::TooLarge`] if it exceeds this read's `bytes_max`.
    pub fn bound(&self, reply: Reply) -> Reply {
        let size = |entry: &Entry| entry.key.len() + entry.value.len();
        let (bytes, bytes_max) = match (self, &reply) {
            (ReadOp::GetUpTo { bytes_max, .. } | ReadOp::GetManyUpTo { bytes_max, .. }, Reply::Entry(Some(entry))) => {
                (size(entry), *bytes_max)
            }
            (ReadOp::GetManyUpTo { bytes_max, .. }, Reply::Entries(entries)) => {
                (entries.iter().flatten().map(size).sum(), *bytes_max)
            }
            _ => return reply,
        };
        if bytes > bytes_max { Reply::TooLarge { bytes, read: self.clone() } } else { reply }
    }
}
