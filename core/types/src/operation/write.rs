//! Writes. Their bytes and their effects are in `machine::writes`.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::keyspace::KeyspaceWrite;
use super::{Moment, Transaction};
#[cfg(doc)]
use super::{ReadOp, Reply};
use crate::collection::Edits;
use crate::collection::logged_round::LoggedRound;
use crate::collection::parts::Parts;
use crate::name::{BucketName, Key, KeyRange};
use crate::operation::policy::LimitsChange;
use crate::operation::replication::{ReplicationStep, Token};
use crate::placement::{SYSTEM_GROUP, group_of};
use crate::system::access::AccessChange;
use crate::system::regions::RegionChange;
use crate::system::{BackupChange, BackupSetting, SystemWrite};
use crate::types::{GroupId, Version};

/// A write with its bucket and its id, as it is in the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Command {
    /// The bucket.
    pub bucket: BucketName,
    /// The id of the write. A write with an id can be sent again: it is applied once, and each
    /// attempt gets the same reply.
    pub id: Option<WriteId>,
    /// The write.
    pub write: Write,
}

impl Command {
    /// Returns the group of the command, if there are `groups` groups.
    pub fn group(&self, groups: u32) -> GroupId {
        if self.write.is_of_system_group() { SYSTEM_GROUP } else { group_of(&self.bucket, groups) }
    }

    /// Returns a write to the system group.
    pub fn system(write: SystemWrite) -> Command {
        Command { bucket: BucketName::DEFAULT, id: None, write: Write::System(write) }
    }
}

/// The id of a write: a number within a session that [`Write::OpenSession`] opened in the bucket's
/// group, or an idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct WriteId {
    /// The id of the session.
    pub session: u64,
    /// The number of the write in its session: 1, 2, 3, ….
    pub sequence: u64,
    /// The first write whose reply the client has not received yet. The replies to all earlier
    /// writes can be removed. An idempotency key has its owner here: see [`WriteId::owned_by`].
    pub first_unacked: u64,
}

impl WriteId {
    /// The bit of `session` that marks an idempotency key.
    const KEYED: u64 = 1 << 63;

    /// Lets the node that receives a write of keys choose its id, and repeat it if the leader is
    /// lost. No client can name this id: an idempotency key never has the sequence 0.
    pub const AUTOMATIC: WriteId = WriteId { session: Self::KEYED, sequence: 0, first_unacked: u64::MAX };

    /// Returns the id for an idempotency key, which a client chooses for a write without a session.
    /// `request` is the whole request: if the same key comes with another request, that is refused.
    /// [`crate::limits::IDEMPOTENCY_KEY_MS_MAX`] says how long the key is known.
    pub fn from_idempotency_key(key: &[u8], request: &[u8]) -> WriteId {
        let sequence = xxh3_64(request).max(1);
        WriteId { session: xxh3_64(key) | Self::KEYED, sequence, first_unacked: 1 }
    }

    /// Returns the id of a write in a session. Whatever number a client sends, the id is not an
    /// idempotency key.
    pub fn in_session(session: u64, sequence: u64, first_unacked: u64) -> WriteId {
        WriteId { session: session & !Self::KEYED, sequence, first_unacked }
    }

    /// Returns the id of the idempotency key with this number.
    pub fn keyed(self) -> WriteId {
        WriteId { session: self.session | Self::KEYED, ..self }
    }

    /// Returns whether this is an idempotency key.
    pub fn is_keyed(&self) -> bool {
        self.session & Self::KEYED != 0
    }
}

/// All writes. `needs.rs` says what each needs.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Write {
    /// Creates a bucket. Returns [`Reply::Created`].
    CreateBucket {
        /// The time to live of keys that are written without one, and of keys that an increment or
        /// an append creates. The limits are those of [`Write::Put`].
        default_ttl_ms: Option<u64>,
        /// The maximum size of all keys and values.
        max_bytes: Option<u64>,
        /// Whether to return an existing bucket instead of an error.
        if_not_exists: bool,
        /// The wall clock of the node that received the request. It is for people only; no decision
        /// depends on it.
        created_ms: u64,
    },
    /// Removes a bucket with all its keys. Returns [`Reply::Dropped`].
    DropBucket {
        /// If given, the bucket is only removed if it was created by the write with this version.
        created_version: Option<Version>,
    },
    /// Gives a bucket another name, which must belong to the same group. So a bucket that was filled
    /// under another name appears at once and complete. Watchers of the new name must read the bucket
    /// again. Returns [`Reply::Created`].
    RenameBucket {
        /// The new name.
        to: BucketName,
        /// The version of the write that created the bucket. If that bucket already has the new
        /// name, nothing changes, so the write can be repeated.
        created_version: Version,
        /// Whether to replace a bucket that has the new name. Without it, such a bucket is an error,
        /// except an empty bucket `default`.
        replace: bool,
    },
    /// Lets the bucket's group continue with higher versions than another cluster has used. The
    /// bucket need not exist. Can be repeated. Returns [`Reply::Done`].
    SkipVersions {
        /// All later writes get higher versions than this.
        last: Version,
    },
    /// Sets a key. Returns [`Reply::Put`].
    Put {
        /// The key.
        key: Key,
        /// The value. It may be empty.
        value: Bytes,
        /// The time to live, from 1 to [`crate::limits::TTL_MS_MAX`]. It starts at the write, on
        /// the group's clock. None: the bucket's default. Without a default, the key does not
        /// expire.
        ttl_ms: Option<u64>,
        /// The write is only applied if this condition holds.
        condition: Option<Condition>,
        /// Whether to return the previous entry.
        return_previous: bool,
    },
    /// Removes a key. Returns [`Reply::Delete`].
    Delete {
        /// The key.
        key: Key,
        /// The write is only applied if this condition holds.
        condition: Option<Condition>,
        /// Whether to return the previous entry.
        return_previous: bool,
    },
    /// Replaces the time to live of an existing key, and keeps its value. Returns
    /// [`Reply::Expire`].
    Expire {
        /// The key.
        key: Key,
        /// The time to live, as in [`Write::Put`]. None: the key does not expire, even if the
        /// bucket has a default.
        ttl_ms: Option<u64>,
        /// The write is only applied if this condition holds.
        condition: Option<Condition>,
    },
    /// Removes all keys of a range, or none, under one version. Returns [`Reply::DeleteRange`].
    ///
    /// A range with more than [`crate::limits::DELETE_RANGE_KEYS_MAX`] keys is refused, unless it
    /// is the whole bucket. A whole bucket is emptied at once, whatever its size, without counting
    /// the keys.
    DeleteRange {
        /// The keys to remove.
        range: KeyRange,
        /// Whether to return the removed keys. The limits then also apply to a whole bucket.
        return_keys: bool,
        /// Whether to remove the first keys of a range that has too many. The reply says that there
        /// are more.
        in_steps: bool,
    },
    /// Applies one of two lists of operations, as a [`Write::Batch`] does. Returns [`Reply::Txn`].
    Txn {
        /// The comparisons that select the list.
        compare: Vec<(Key, Condition)>,
        /// The operations if all comparisons hold.
        success: Vec<BatchOp>,
        /// The operations otherwise.
        failure: Vec<BatchOp>,
    },
    /// Opens a session in the bucket's group, whether the bucket exists or not. Returns
    /// [`Reply::SessionOpened`].
    OpenSession,
    /// Applies all operations in order, or none, under one version. Returns [`Reply::Batch`].
    Batch {
        /// The operations, at most [`crate::limits::BATCH_OPS_MAX`].
        ops: Vec<BatchOp>,
    },
    /// Changes the members of the cluster. It goes to the system group, and its bucket has no
    /// meaning. Returns [`Reply::Members`].
    System(SystemWrite),
    /// Like [`Write::CreateBucket`], for a bucket with history. An existing bucket does not change.
    CreateWithHistory {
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
    /// Begins, changes or ends a history. Returns [`Reply::Histories`] with one element.
    SetHistory {
        /// How long to keep changes. None: the bucket loses its history.
        keep_ms: Option<u64>,
    },
    /// Removes the states before a moment. Returns the same as [`Write::SetHistory`].
    Compact {
        /// The first state to keep. If it is a version, watches can still start from it.
        to: Moment,
    },
    /// Rebuilds a history in a new bucket. Can be repeated. Returns [`Reply::Created`]: the last
    /// part can change the version of the bucket's creation.
    Replay {
        /// The number of the part, from 0.
        part: u64,
        /// The part, from [`ReadOp::Export`].
        steps: Bytes,
        /// Whether the bucket gets another name than it had. Watchers of that name have followed
        /// another bucket, so they must not get these changes.
        is_copy: bool,
    },
    /// Applies a transaction under one version. Returns [`Reply::Transaction`].
    Transaction(Transaction),
    /// A write of a keyspace. Returns [`Reply::Keyspace`].
    Keyspace(KeyspaceWrite),
    /// The write of a round that uses collections. Returns [`Reply::Txn`] without results.
    Edits(Edits),
    /// The write of a round whose operations each replica runs. Returns [`Reply::Task`] with all their replies.
    LoggedRound(LoggedRound),
    /// Builds collections from their parts, in order. Can be repeated. Returns [`Reply::Batch`] without results.
    Load {
        /// The parts.
        parts: Parts,
        /// Otherwise, a first part replaces the value of its key, and the bucket's default time to live applies.
        is_restore: bool,
    },
    /// Replaces all functions of the bucket. Returns [`Reply::Put`].
    SetFunctions {
        /// The version that they must have, from [`ReadOp::Functions`]. 0: the bucket must have none.
        former: Version,
        /// Only the interpreter of tasks knows their meaning. Empty: the bucket has none afterwards.
        functions: Bytes,
    },
    /// A step of an import from a running Redis. Returns [`Reply::Txn`].
    Replicate {
        /// The step is refused if its import has another one.
        token: Token,
        /// The step.
        step: ReplicationStep,
    },
    /// Protects the bucket from being dropped, replaced or emptied, or lifts that. Returns [`Reply::Put`].
    Protect {
        /// Whether it is protected afterwards.
        is_protected: bool,
    },
    /// Says where the cluster backs itself up. It is a write to the system group, and returns [`Reply::Members`].
    SetBackup {
        /// It replaces the present one.
        setting: Box<BackupSetting>,
    },
    /// Changes the rest of the backup's state. It is a write to the system group, and returns [`Reply::Members`].
    ChangeBackup(Box<BackupChange>),
    /// Changes the region of a member, or the region that votes. Returns [`Reply::Members`].
    ChangeRegions(Box<RegionChange>),
    /// Changes users and roles. It is a write to the system group, and returns [`Reply::Put`] with the number of
    /// changes of the members.
    ChangeAccess(Box<AccessChange>),
    /// Changes the limits of the bucket. Returns [`Reply::Created`].
    SetLimits(LimitsChange),
    /// Deletes the keys that expire soonest. Only a leader proposes it.
    Evict {
        /// It has no effect after another eviction, or after a change of the limits.
        step: u64,
        /// How much room to make.
        bytes: u64,
    },
}

crate::codec::variants! {
    Write {
        CreateBucket, DropBucket, RenameBucket, SkipVersions, Put, Delete, Expire, DeleteRange, Txn, OpenSession,
        Batch, System, CreateWithHistory, SetHistory, Compact, Replay, Transaction, Keyspace, Edits, LoggedRound,
        Load, SetFunctions, Replicate, Protect, SetBackup, ChangeBackup, ChangeRegions, ChangeAccess, SetLimits, Evict
    }
}

impl Write {
    /// The write without an effect with which a node learns the outcome of another write that had the same id. It
    /// returns the reply of that write, [`Reply::KeptError`], or [`Reply::Done`] if the id was unused.
    pub const SETTLEMENT: Write = Write::SkipVersions { last: Version(0) };

    /// Returns whether it concerns the cluster, and no bucket.
    pub fn is_of_system_group(&self) -> bool {
        matches!(
            self,
            Write::System(_)
                | Write::SetBackup { .. }
                | Write::ChangeBackup(_)
                | Write::ChangeRegions(_)
                | Write::ChangeAccess(_)
        )
    }
}

/// An operation of a batch. It sees the changes of the operations before it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum BatchOp {
    /// Sets a key.
    Put {
        /// The key.
        key: Key,
        /// The value.
        value: Bytes,
        /// The time to live, as in [`Write::Put`].
        ttl_ms: Option<u64>,
    },
    /// Removes a key.
    Delete {
        /// The key.
        key: Key,
    },
    /// Reads a key.
    Get {
        /// The key.
        key: Key,
    },
    /// Adds a number to a value that is a decimal number. A missing key counts as 0. The result has
    /// the new entry. An existing key keeps its time to live.
    Increment {
        /// The key.
        key: Key,
        /// The number to add.
        by: i64,
    },
    /// Appends bytes to a value. A missing key counts as an empty value. An existing key keeps its
    /// time to live.
    Append {
        /// The key.
        key: Key,
        /// The bytes to append.
        value: Bytes,
    },
    /// Sets a key. An existing key keeps its time to live.
    Replace {
        /// The key.
        key: Key,
        /// The value.
        value: Bytes,
    },
    /// Replaces the time to live of an existing key, as [`Write::Expire`] does.
    Expire {
        /// The key.
        key: Key,
        /// The time to live, as in [`Write::Expire`].
        ttl_ms: Option<u64>,
    },
    /// Removes the keys of a range, at most [`crate::limits::DELETE_RANGE_KEYS_MAX`].
    DeleteRange {
        /// The keys to remove.
        range: KeyRange,
        /// Whether to return the removed keys.
        return_keys: bool,
    },
}

/// A condition on the present state of a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Condition {
    /// The key has this version. 0: it does not exist.
    VersionIs(Version),
    /// The key exists with this value.
    ValueIs(Bytes),
    /// The key exists (true), or does not exist (false).
    Exists(bool),
}

/// The names of the kinds of writes in metrics, the most frequent first.
pub const WRITE_NAMES: [&str; 12] = [
    "put",
    "delete",
    "expire",
    "batch",
    "txn",
    "delete_range",
    "open_session",
    "create_bucket",
    "drop_bucket",
    "rename_bucket",
    "skip_versions",
    "change_members",
];
