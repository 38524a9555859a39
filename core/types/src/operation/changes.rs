//! The changes of a bucket, which watchers read.

use bytes::Bytes;

use super::Entry;
use crate::name::{BucketName, KeyRange};
use crate::operation::Reply;
use crate::types::Version;

/// A read of the changes of a bucket, from a version on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ChangesRead {
    /// The bucket.
    pub bucket: BucketName,
    /// The keys whose changes to return.
    pub range: KeyRange,
    /// The first version. None: returns no changes, but [`Changes::next`], from which a watch can
    /// begin.
    pub from: Option<Version>,
    /// Whether to wait for a change if there is none yet.
    pub waits: bool,
    /// Whether to return previous entries. The node begins to keep them with the first such read.
    pub with_previous: bool,
    /// The approximate maximum size of the keys and values. The changes of one version are never
    /// divided, so there can be more.
    pub bytes_max: usize,
}

/// Changes of a bucket, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Changes {
    /// The changes. It may be empty.
    pub changes: Vec<Change>,
    /// The version from which to continue. There are no other changes before it.
    pub next: Version,
}

/// A change of a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Change {
    /// The version of the write. All changes by one write have the same version.
    pub version: Version,
    /// What happened.
    pub kind: ChangeKind,
    /// The entry before the change, if it was requested, existed, and was kept.
    pub previous: Option<Entry>,
    /// What a put has written. The stored changes of a history do not have that.
    pub written: Option<Written>,
}

/// The parts of a key that a put has written, even if they are the same as before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Written {
    /// The value. The key has kept its time to live.
    Value,
    /// The time to live. The key has kept its value.
    Ttl,
    /// The value and the time to live.
    Both,
}

/// The kinds of changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ChangeKind {
    /// A key has a new value or another time to live.
    Put(Entry),
    /// A key was deleted.
    Delete(Bytes),
    /// The time to live of a key has ended.
    Expire(Bytes),
    /// All keys were deleted at once.
    Clear,
    /// The bucket was dropped, with all its keys.
    Drop,
}

impl Change {
    /// About the memory that a change takes in a reply, besides its [size](Change::size).
    pub const OVERHEAD_BYTES: usize = 256;

    /// Returns the approximate size of the change, for the limits of a reply.
    pub fn size(&self) -> usize {
        let new = match &self.kind {
            ChangeKind::Put(entry) => entry.size(),
            _ => self.key().map_or(0, Bytes::len),
        };
        16 + new + self.previous.as_ref().map_or(0, Entry::size)
    }

    /// Returns the changed key. None: the change is of the whole bucket.
    pub fn key(&self) -> Option<&Bytes> {
        match &self.kind {
            ChangeKind::Put(entry) => Some(&entry.key),
            ChangeKind::Delete(key) | ChangeKind::Expire(key) => Some(key),
            ChangeKind::Clear | ChangeKind::Drop => None,
        }
    }
}

impl Reply {
    /// Returns the reply that lets a watcher continue at `next`.
    pub fn no_changes(next: Version) -> Reply {
        Reply::Changes(Changes { changes: Vec::new(), next })
    }
}
