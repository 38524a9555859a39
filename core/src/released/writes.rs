//! Writes.

#![allow(missing_docs, reason = "the types to which these convert describe each variant")]

use std::fmt;

use bytes::Bytes;

use super::convert::{Convert, mirror};
use crate::codec::{DecodeError, Tagged, variants};
use crate::collection::{Edits, Part};
use crate::error::Error;
use crate::internal as typed;
use crate::name::{BucketName, Key, KeyRange};
use crate::operation::keyspace::KeyspaceWrite;
use crate::operation::{BatchOp, Condition, Moment, Owner, Transaction, WriteId};
use crate::system::{Permission, SystemWrite};
use crate::types::{GroupId, Version};

/// A write with its bucket and its id, as it is in the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[deprecated(
    note = "it stays as released, and lacks newer operations: use the calls of `drey_io::Bucket` or `drey_client`"
)]
pub struct Command {
    pub bucket: BucketName,
    pub id: Option<WriteId>,
    pub write: Write,
}

/// The kinds of writes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[deprecated(
    note = "it stays as released, and lacks newer operations: use the calls of `drey_io::Bucket` or `drey_client`"
)]
pub enum Write {
    CreateBucket { default_ttl_ms: Option<u64>, max_bytes: Option<u64>, if_not_exists: bool, created_ms: u64 },
    DropBucket { created_version: Option<Version> },
    RenameBucket { to: BucketName, created_version: Version, replace: bool },
    SkipVersions { last: Version },
    Put { key: Key, value: Bytes, ttl_ms: Option<u64>, condition: Option<Condition>, return_previous: bool },
    Delete { key: Key, condition: Option<Condition>, return_previous: bool },
    Expire { key: Key, ttl_ms: Option<u64>, condition: Option<Condition> },
    DeleteRange { range: KeyRange, return_keys: bool, in_steps: bool },
    Txn { compare: Vec<(Key, Condition)>, success: Vec<BatchOp>, failure: Vec<BatchOp> },
    OpenSession,
    Batch { ops: Vec<BatchOp> },
    System(SystemWrite),
}

/// Further kinds of writes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ExtendedWrite {
    CreateBucket {
        default_ttl_ms: Option<u64>,
        max_bytes: Option<u64>,
        if_not_exists: bool,
        created_ms: u64,
        keep_ms: u64,
    },
    SetHistory {
        keep_ms: Option<u64>,
    },
    Compact {
        to: Moment,
    },
    Replay {
        part: u64,
        steps: Bytes,
        is_copy: bool,
    },
    Transaction(Transaction),
    Keyspace(KeyspaceWrite),
    Edits(Edits),
    Load {
        parts: Vec<Part>,
        is_restore: bool,
    },
    #[doc(hidden)]
    SetFunctions {
        former: Version,
        functions: Bytes,
    },
    #[doc(hidden)]
    Protect {
        is_protected: bool,
    },
}

variants! {
    ExtendedWrite {
        CreateBucket, SetHistory, Compact, Replay, Transaction, Keyspace, Edits, Load, SetFunctions, Protect
    }
}

mirror! { struct Command { bucket, id, write.convert() } }
mirror! {
    enum Write {
        CreateBucket { default_ttl_ms, max_bytes, if_not_exists, created_ms },
        DropBucket { created_version },
        RenameBucket { to, created_version, replace },
        SkipVersions { last },
        Put { key, value, ttl_ms, condition, return_previous },
        Delete { key, condition, return_previous },
        Expire { key, ttl_ms, condition },
        DeleteRange { range, return_keys, in_steps },
        Txn { compare, success, failure },
        OpenSession,
        Batch { ops },
        System(write),
    }
    adopt |write: &Write| write.carried()?.ok();
    release {
        write @ (typed::Write::CreateWithHistory { .. }
        | typed::Write::SetHistory { .. }
        | typed::Write::Compact { .. }
        | typed::Write::Replay { .. }
        | typed::Write::Transaction(_)
        | typed::Write::Keyspace(_)
        | typed::Write::Edits(_)
        | typed::Write::LoggedRound(_)
        | typed::Write::Load { .. }
        | typed::Write::SetFunctions { .. }
        | typed::Write::Protect { .. }
        | typed::Write::SetLimits(_)
        | typed::Write::Evict { .. }
        | typed::Write::ChangeAccess(_)
        | typed::Write::Replicate { .. }
        | typed::Write::SetBackup { .. } | typed::Write::ChangeBackup(_)
        | typed::Write::ChangeRegions(_)) => {
            let (key, value) = (Key::unchecked(Bytes::new()), write.to_tagged());
            Write::Put { key, value, ttl_ms: None, condition: None, return_previous: false }
        }
    }
}

impl From<ExtendedWrite> for typed::Write {
    fn from(write: ExtendedWrite) -> typed::Write {
        match write {
            ExtendedWrite::CreateBucket { default_ttl_ms, max_bytes, if_not_exists, created_ms, keep_ms } => {
                typed::Write::CreateWithHistory { default_ttl_ms, max_bytes, if_not_exists, created_ms, keep_ms }
            }
            ExtendedWrite::SetHistory { keep_ms } => typed::Write::SetHistory { keep_ms },
            ExtendedWrite::Compact { to } => typed::Write::Compact { to },
            ExtendedWrite::Replay { part, steps, is_copy } => typed::Write::Replay { part, steps, is_copy },
            ExtendedWrite::Transaction(transaction) => typed::Write::Transaction(transaction),
            ExtendedWrite::Keyspace(write) => typed::Write::Keyspace(write),
            ExtendedWrite::Edits(edits) => typed::Write::Edits(edits),
            ExtendedWrite::Load { parts, is_restore } => typed::Write::Load { parts: parts.into(), is_restore },
            ExtendedWrite::SetFunctions { former, functions } => typed::Write::SetFunctions { former, functions },
            ExtendedWrite::Protect { is_protected } => typed::Write::Protect { is_protected },
        }
    }
}

impl ExtendedWrite {
    /// Returns the write that carries this one.
    ///
    /// # Errors
    /// If it exceeds a limit.
    pub fn into_write(self) -> Result<Write, Error> {
        typed::Write::from(self).checked().convert()
    }

    fn of(write: typed::Write) -> Result<ExtendedWrite, Error> {
        Ok(match write {
            typed::Write::CreateWithHistory { default_ttl_ms, max_bytes, if_not_exists, created_ms, keep_ms } => {
                ExtendedWrite::CreateBucket { default_ttl_ms, max_bytes, if_not_exists, created_ms, keep_ms }
            }
            typed::Write::SetHistory { keep_ms } => ExtendedWrite::SetHistory { keep_ms },
            typed::Write::Compact { to } => ExtendedWrite::Compact { to },
            typed::Write::Replay { part, steps, is_copy } => ExtendedWrite::Replay { part, steps, is_copy },
            typed::Write::Transaction(transaction) => ExtendedWrite::Transaction(transaction),
            typed::Write::Keyspace(write) => ExtendedWrite::Keyspace(write),
            typed::Write::Edits(edits) => ExtendedWrite::Edits(edits),
            typed::Write::Load { parts, is_restore } => ExtendedWrite::Load { parts: parts.decode()?, is_restore },
            typed::Write::SetFunctions { former, functions } => ExtendedWrite::SetFunctions { former, functions },
            typed::Write::Protect { is_protected } => ExtendedWrite::Protect { is_protected },
            write => return Err(Error::invalid(format!("the write `{}` has no released form", write.name()))),
        })
    }
}

impl KeyspaceWrite {
    /// See [`ExtendedWrite::into_write`].
    pub fn into_write(self) -> Result<Write, Error> {
        ExtendedWrite::Keyspace(self).into_write()
    }
}

impl Write {
    /// The names of all writes, the most frequent first.
    pub const NAMES: [&str; 12] = [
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

    /// Returns the name of the write for metrics and logs.
    pub fn name(&self) -> &'static str {
        typed::Write::from(self.clone()).name()
    }

    /// Returns the extended write that this one carries.
    pub fn extended(&self) -> Option<Result<ExtendedWrite, Error>> {
        self.carried().map(|write| write.and_then(ExtendedWrite::of))
    }

    /// Returns whether this write carries one that changes a bucket itself, and not just its keys.
    pub fn administers_history(&self) -> bool {
        matches!(self.carried(), Some(Ok(write)) if write.permission() == Some(Permission::Admin))
    }

    /// Returns whether this write carries an [`ExtendedWrite::Transaction`].
    pub fn is_transaction(&self) -> bool {
        matches!(self.carried(), Some(Ok(typed::Write::Transaction(_))))
    }

    /// A put whose value cannot be read stays a put, and is refused for its empty key.
    fn carried(&self) -> Option<Result<typed::Write, Error>> {
        match self {
            Write::Put { key, value, .. } if key.as_bytes().is_empty() => {
                Some(typed::Write::from_tagged(value.clone()).map_err(super::reads::unreadable))
            }
            _ => None,
        }
    }
}

impl Command {
    /// Returns a write to the system group.
    pub fn system(write: SystemWrite) -> Command {
        typed::Command::system(write).into()
    }

    /// Returns a write that opens a session for an owner. Only ids that went through
    /// [`WriteId::owned_by`] with this owner reach the session.
    pub fn open_session_for(owner: Owner, bucket: BucketName) -> Command {
        typed::Command::open_session_for(owner, bucket).into()
    }

    /// Reads a command. The buffer must hold nothing else. Keys and values share the buffer.
    pub fn decode(bytes: Bytes) -> Result<Command, DecodeError> {
        typed::Command::decode(bytes).map(Command::from)
    }

    /// Returns the group of the command, if there are `groups` groups.
    pub fn group(&self, groups: u32) -> GroupId {
        match self.write {
            Write::System(_) => crate::placement::SYSTEM_GROUP,
            _ => crate::placement::group_of(&self.bucket, groups),
        }
    }

    /// Appends the command's bytes.
    ///
    /// # Panics
    /// [`Command::validate`] must accept the command.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.typed().encode(out);
    }

    /// Returns how many bytes [`Command::encode`] appends.
    pub fn encoded_len(&self) -> usize {
        self.typed().encoded_len()
    }

    /// Returns an error for a command that the types allow but drey does not.
    pub fn validate(&self) -> Result<(), Error> {
        self.typed().validate()
    }

    /// Returns the format of the cluster that brought this command.
    pub fn format(&self) -> u16 {
        self.typed().format()
    }

    pub(super) fn typed(&self) -> typed::Command {
        self.clone().into()
    }
}

/// The text has escaped keys, but only the sizes of values.
impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.typed().fmt(f)
    }
}

/// The names of the kinds of writes in metrics.
pub const WRITE_NAMES: [&str; Write::NAMES.len()] = Write::NAMES;
