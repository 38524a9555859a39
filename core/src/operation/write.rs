//! Writes, and their text for people who read a log. Their bytes and their effects are in
//! `machine::writes`.

use std::fmt::{self, Display};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::ExtendedWrite;
#[cfg(doc)]
use super::Reply;
use crate::name::{BucketName, Key, KeyRange};
use crate::operation::keyspace::KeyspaceWrite;
use crate::placement::{SYSTEM_GROUP, group_of};
use crate::system::SystemWrite;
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
        match self.write {
            Write::System(_) => SYSTEM_GROUP,
            _ => group_of(&self.bucket, groups),
        }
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
    pub(crate) fn keyed(self) -> WriteId {
        WriteId { session: self.session | Self::KEYED, ..self }
    }

    /// Returns whether this is an idempotency key.
    pub fn is_keyed(&self) -> bool {
        self.session & Self::KEYED != 0
    }
}

/// The kinds of writes.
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
        match self {
            Write::Put { .. } => self.extended_name().unwrap_or("put"),
            Write::Delete { .. } => "delete",
            Write::Expire { .. } => "expire",
            Write::Batch { .. } => "batch",
            Write::Txn { .. } => "txn",
            Write::DeleteRange { .. } => "delete_range",
            Write::OpenSession => "open_session",
            Write::CreateBucket { .. } => "create_bucket",
            Write::DropBucket { .. } => "drop_bucket",
            Write::RenameBucket { .. } => "rename_bucket",
            Write::SkipVersions { .. } => "skip_versions",
            Write::System(_) => "change_members",
        }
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

/// The text has escaped keys, but only the sizes of values.
impl Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bucket = &self.bucket;
        match &self.write {
            Write::CreateBucket { .. } => write!(f, "create bucket {bucket}"),
            Write::DropBucket { .. } => write!(f, "drop bucket {bucket}"),
            Write::RenameBucket { to, .. } => write!(f, "rename bucket {bucket} to {to}"),
            Write::SkipVersions { last } => write!(f, "skip versions of {bucket} up to {last}"),
            write if write.carried().is_some() => match write.extended() {
                Some(Ok(ExtendedWrite::CreateBucket { .. })) => write!(f, "create bucket {bucket} with history"),
                Some(Ok(ExtendedWrite::SetHistory { keep_ms })) => {
                    write!(f, "keep the history of {bucket} for {} ms", keep_ms.unwrap_or_default())
                }
                Some(Ok(ExtendedWrite::Compact { to })) => write!(f, "compact {bucket} to {to:?}"),
                Some(Ok(ExtendedWrite::Edits(edits))) => {
                    write!(f, "{} changes of keys and collections in {bucket}", edits.steps.len())
                }
                Some(Ok(ExtendedWrite::Load { parts, .. })) => {
                    write!(f, "load {} parts of collections into {bucket}", parts.len())
                }
                Some(Ok(ExtendedWrite::Replay { part, .. })) => {
                    write!(f, "restore part {part} of the history of {bucket}")
                }
                Some(Ok(
                    ExtendedWrite::Transaction(transaction)
                    | ExtendedWrite::Keyspace(KeyspaceWrite::Transaction { transaction, .. }),
                )) => {
                    write!(f, "transaction in {bucket} with ")?;
                    list(f, &transaction.batch_ops())
                }
                Some(Ok(ExtendedWrite::Keyspace(KeyspaceWrite::Import { .. }))) => write!(f, "import into {bucket}"),
                Some(Ok(ExtendedWrite::Keyspace(KeyspaceWrite::Renew { ids }))) => {
                    write!(f, "renew {} leases of {bucket}", ids.len())
                }
                Some(Ok(ExtendedWrite::Keyspace(write))) => write!(f, "keyspace {bucket}: {write:?}"),
                _ => write!(f, "an unreadable write to {bucket}"),
            },
            Write::Put { key, value, ttl_ms, condition, .. } => {
                write!(f, "put {bucket}/{}: {} bytes", Escaped(key), value.len())?;
                time_to_live(f, *ttl_ms)?;
                only_if(f, condition.as_ref())
            }
            Write::Delete { key, condition, .. } => {
                write!(f, "delete {bucket}/{}", Escaped(key))?;
                only_if(f, condition.as_ref())
            }
            Write::Expire { key, ttl_ms, condition } => {
                write!(f, "expire {bucket}/{}", Escaped(key))?;
                time_to_live(f, *ttl_ms)?;
                only_if(f, condition.as_ref())
            }
            Write::DeleteRange { range, in_steps, .. } => {
                write!(f, "delete {bucket}/{}{}", Bounds(range), if *in_steps { ", in steps" } else { "" })
            }
            Write::OpenSession => f.write_str("open a session"),
            Write::Batch { ops } => {
                write!(f, "batch in {bucket}: ")?;
                list(f, ops)
            }
            Write::Txn { compare, success, failure } => {
                write!(f, "transaction in {bucket}: if")?;
                for (place, (key, condition)) in compare.iter().enumerate() {
                    write!(f, "{} {}", if place > 0 { " and" } else { "" }, Escaped(key))?;
                    test(f, condition)?;
                }
                f.write_str(" then ")?;
                list(f, success)?;
                f.write_str(" else ")?;
                list(f, failure)
            }
            Write::System(SystemWrite::Join { name, address, .. }) => {
                write!(f, "{} at {} joins", name.escape_debug(), address.escape_debug())
            }
            Write::System(SystemWrite::GiveVote { member, .. }) => write!(f, "member {member} votes from now on"),
            Write::System(SystemWrite::Move { member, address }) => {
                write!(f, "member {member} is at {}", address.escape_debug())
            }
            Write::System(SystemWrite::Leave { member }) => write!(f, "member {member} is to leave"),
            Write::System(SystemWrite::RaiseFormat { format, .. }) => write!(f, "the cluster uses format {format}"),
            Write::System(SystemWrite::CreateIdentity { identity, .. }) => {
                write!(f, "create identity {}", identity.name)
            }
            Write::System(SystemWrite::RevokeIdentity { name }) => write!(f, "revoke identity {}", name.escape_debug()),
            Write::System(SystemWrite::Left { member, group }) => write!(f, "group {group} has let member {member} go"),
        }?;
        match self.id {
            Some(id) => write!(f, " (session {}, write {})", id.session, id.sequence),
            None => Ok(()),
        }
    }
}

impl Display for BatchOp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BatchOp::Put { key, value, ttl_ms } => {
                write!(f, "put {}: {} bytes", Escaped(key), value.len())?;
                time_to_live(f, *ttl_ms)
            }
            BatchOp::Delete { key } => write!(f, "delete {}", Escaped(key)),
            BatchOp::Get { key } => write!(f, "get {}", Escaped(key)),
            BatchOp::Increment { key, by } => write!(f, "add {by} to {}", Escaped(key)),
            BatchOp::Append { key, value } => write!(f, "append {} bytes to {}", value.len(), Escaped(key)),
            BatchOp::Replace { key, value } => write!(f, "replace {}: {} bytes", Escaped(key), value.len()),
            BatchOp::Expire { key, ttl_ms } => {
                write!(f, "expire {}", Escaped(key))?;
                time_to_live(f, *ttl_ms)
            }
            BatchOp::DeleteRange { range, .. } => write!(f, "delete {}", Bounds(range)),
        }
    }
}

/// Displays a key with bytes that are not printable as `\x..`.
struct Escaped<'a>(&'a Key);

impl Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_bytes().escape_ascii().fmt(f)
    }
}

/// Displays a range as `[start..end)`. A missing bound is left out.
struct Bounds<'a>(&'a KeyRange);

impl Display for Bounds<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bound = |bound: &Option<Bytes>| bound.as_deref().unwrap_or_default().escape_ascii().to_string();
        write!(f, "[{}..{})", bound(&self.0.start), bound(&self.0.end))
    }
}

fn list(f: &mut fmt::Formatter<'_>, ops: &[BatchOp]) -> fmt::Result {
    if ops.is_empty() {
        return f.write_str("nothing");
    }
    for (place, op) in ops.iter().enumerate() {
        write!(f, "{}{op}", if place > 0 { ", " } else { "" })?;
    }
    Ok(())
}

fn time_to_live(f: &mut fmt::Formatter<'_>, ttl_ms: Option<u64>) -> fmt::Result {
    ttl_ms.map_or(Ok(()), |ttl_ms| write!(f, ", for {ttl_ms} ms"))
}

fn only_if(f: &mut fmt::Formatter<'_>, condition: Option<&Condition>) -> fmt::Result {
    let Some(condition) = condition else { return Ok(()) };
    f.write_str(", if it")?;
    test(f, condition)
}

fn test(f: &mut fmt::Formatter<'_>, condition: &Condition) -> fmt::Result {
    match condition {
        Condition::VersionIs(version) => write!(f, " has version {version}"),
        Condition::ValueIs(value) => write!(f, " is certain {} bytes", value.len()),
        Condition::Exists(true) => f.write_str(" exists"),
        Condition::Exists(false) => f.write_str(" does not exist"),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_write_has_everything_but_its_values() {
        let key = |key: &'static [u8]| Key::new(Bytes::from_static(key)).unwrap();
        let text = |write| Command { bucket: BucketName::DEFAULT, id: None, write }.to_string();
        let put = Write::Put {
            key: key(b"a\x00b"),
            value: "secret".into(),
            ttl_ms: Some(5),
            condition: Some(Condition::Exists(false)),
            return_previous: false,
        };
        assert_eq!(text(put), r"put default/a\x00b: 6 bytes, for 5 ms, if it does not exist");
        let ops = vec![BatchOp::Increment { key: key(b"n"), by: -2 }, BatchOp::Delete { key: key(b"d") }];
        assert_eq!(text(Write::Batch { ops: ops.clone() }), "batch in default: add -2 to n, delete d");
        let compare = vec![(key(b"x"), Condition::Exists(true)), (key(b"y"), Condition::ValueIs("v".into()))];
        let txn = Write::Txn { compare, success: ops, failure: Vec::new() };
        assert_eq!(
            text(txn),
            "transaction in default: if x exists and y is certain 1 bytes then add -2 to n, delete d else nothing"
        );
        let id = Some(WriteId { session: 7, sequence: 9, first_unacked: 1 });
        let delete = Write::Delete { key: key(b"k"), condition: None, return_previous: false };
        let command = Command { bucket: BucketName::DEFAULT, id, write: delete };
        assert_eq!(command.to_string(), "delete default/k (session 7, write 9)");
    }
}
