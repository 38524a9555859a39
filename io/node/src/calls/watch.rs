//! A watch: the changes of a range of keys, read after each other.
//!
//! Nothing is queued for a watcher. It reads the recent changes of its node when it is ready for
//! them, so a slow one costs no memory.

use std::time::Duration;

use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::{Change, ChangeKind, Changes, ChangesRead, Operation, ReadMode, ReadOp, Reply};
use drey_core::placement::group_of;
use drey_core::{Error, GroupId, Version};

use super::wrong_reply;

/// How long a read waits for a change. After that, the watcher learns that it has missed nothing.
pub const WAIT: Duration = Duration::from_secs(20);

/// The size of the changes that a read returns, if there are few. They need no reservation.
const SMALL_BYTES_MAX: usize = 16 << 10;

/// The size of the changes that a read returns while there are more.
const LARGE_BYTES_MAX: usize = 256 << 10;

/// What a client wants to watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Watch {
    /// The keys.
    pub range: KeyRange,
    /// The first version whose changes to return. None: the changes after all writes that were
    /// acknowledged before the watch.
    pub from: Option<Version>,
    /// Whether to return previous entries, as far as the node has kept them.
    pub with_previous: bool,
    /// Whether the watch ends instead of waiting for a change.
    pub ends: bool,
}

/// The position of a watcher.
#[derive(Clone, Debug)]
pub struct Watcher {
    group: GroupId,
    read: ChangesRead,
    /// See [`Watch::ends`].
    ends: bool,
    /// Whether the watch has ended.
    has_ended: bool,
    /// Whether the bucket was dropped. A later bucket with the same name is another one.
    is_dropped: bool,
}

impl Watcher {
    /// Creates a watcher, which has read nothing yet. The cluster has `groups` groups.
    pub fn new(bucket: BucketName, watch: Watch, groups: u32) -> Watcher {
        let group = group_of(&bucket, groups);
        let Watch { range, from, with_previous, ends } = watch;
        // The first read does not wait, so that an error is reported at once.
        let read = ChangesRead { bucket, range, from, waits: false, with_previous, bytes_max: SMALL_BYTES_MAX };
        Watcher { group, read, ends, has_ended: false, is_dropped: false }
    }

    /// Returns the next read. Fails after the bucket was dropped.
    pub fn next_read(&self) -> Result<Operation, Error> {
        if self.is_dropped {
            return Err(Error::BucketNotFound(self.read.bucket.to_string()));
        }
        let mode = if self.read.from.is_none() { ReadMode::Linearizable } else { ReadMode::Local };
        Ok(Operation::Read(self.group, mode, ReadOp::changes(Box::new(self.read.clone()))))
    }

    /// Returns the size of the changes that the next read returns.
    pub fn bytes_max(&self) -> usize {
        self.read.bytes_max
    }

    /// Returns whether the watch has ended.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Returns no changes, from the same position.
    pub fn no_changes(&self) -> Changes {
        Changes { changes: Vec::new(), next: self.read.from.unwrap_or_default() }
    }

    /// Takes the reply to a read, and returns its changes.
    pub fn take_reply(&mut self, reply: Reply) -> Result<Changes, Error> {
        match reply {
            Reply::Changes(mut changes) => {
                if let Some(place) = changes.changes.iter().position(|change| change.kind == ChangeKind::Drop) {
                    changes.next = Version(changes.changes[place].version.0 + 1);
                    changes.changes.truncate(place + 1);
                    self.is_dropped = true;
                }
                self.read.from = Some(changes.next);
                self.read.waits = !self.ends;
                self.has_ended = self.ends && changes.changes.is_empty();
                let is_full = size(&changes) >= self.read.bytes_max / 2;
                self.read.bytes_max = if is_full { LARGE_BYTES_MAX } else { SMALL_BYTES_MAX };
                Ok(changes)
            }
            Reply::TooLarge { bytes, read } => {
                let ReadOp::Changes { read, .. } = *read else {
                    return Err(wrong_reply(&Reply::TooLarge { bytes, read }));
                };
                self.read = ChangesRead { bytes_max: bytes, ..*read };
                Ok(self.no_changes())
            }
            Reply::ChangesForgotten { first } => Err(Error::Compacted(format!(
                "this node no longer has the changes before version {first}, or they are older than the caller's \
                 rights: read the keys again, and watch from the version after that of the read"
            ))),
            other => Err(wrong_reply(&other)),
        }
    }
}

/// Returns the memory that these changes take.
fn size(changes: &Changes) -> usize {
    changes.changes.iter().map(|change| change.size() + Change::OVERHEAD_BYTES).sum()
}
