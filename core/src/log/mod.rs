//! The write-ahead log of a shard: the Raft logs and hard states of all its replicas, in one
//! sequence of segments. This folder has the formats and the rules, and touches no files.
//! `docs/design/log-format.md` shows the bytes.
//!
//! [`LogWriter`] writes the log. [`LogScan`] reads it at the start of a node. [`retention`] decides
//! what must happen before a segment is deleted.
//!
//! These invariants hold:
//! - Each chain has at most one write and one sync in flight. So the existence of a batch proves
//!   that all batches before it were synced.
//! - A block that holds synced bytes is never written again, and a restarted node appends to no
//!   existing segment.
//! - Nothing is deleted before a synced batch says that it is not needed
//!   ([`LogWriter::release_oldest`], [`LogWriter::earlier_epochs_carried`]). So recovery knows for
//!   each missing file whether it may be missing.
//! - A group's [`Record::Checkpoint`], with the entries carried behind it, describes the group
//!   completely, whatever older files still exist.

use bytes::Bytes;
use drey_types::{ClusterId, GroupId, LogIndex, NodeId, Term};

use crate::storage_jobs::SnapshotMeta;

mod batch;
mod correction;
mod damage;
mod dump;
mod group_log;
mod output;
mod ranges;
mod read_back;
mod record;
mod recovery;
pub mod retention;
mod rewrite;
mod scan;
mod segment;
pub(crate) mod spool_block;
mod writer;

pub use damage::{Damage, DamageKind};
pub use dump::{DumpLine, dump};
pub use group_log::GroupLog;
pub use output::{LogOutput, LogWrite};
pub use ranges::Ranges;
pub use read_back::{IntactBatches, read_back};
pub use recovery::{LogScan, RecoveredLog, SealWrite, Tail, TailKind};
pub use rewrite::rewrite;
pub use segment::{SegmentHeader, SegmentId};
pub use writer::{LogWriter, OldestSegment, UnknownCompletion, segments_at_start};

/// The unit of writes. A block that holds synced bytes is never written again.
pub const BLOCK_BYTES: usize = 4096;
/// The maximum size of a batch, unless a single entry is larger. Further records wait for the next
/// write.
pub const LOG_BATCH_BYTES_MAX: usize = 4 << 20;
/// The default size of a segment.
pub const SEGMENT_BYTES_DEFAULT: u64 = 16 << 20;
/// The minimum size of a segment: a header, some data, and the block that is reserved for the seal.
pub const SEGMENT_BYTES_MIN: u64 = 4 * BLOCK_BYTES as u64;
/// The maximum size of a segment.
pub const SEGMENT_BYTES_MAX: u64 = 1 << 30;

/// The owner of a log, and the size of its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// Files of another cluster are refused.
    pub cluster: ClusterId,
    /// Files of another node are refused.
    pub node: NodeId,
    /// The number of shards since this start of the node. Recovery must know when all of them have
    /// carried their groups over.
    pub shards: u32,
    /// The size of each segment, a multiple of [`BLOCK_BYTES`] within [`SEGMENT_BYTES_MIN`] and
    /// [`SEGMENT_BYTES_MAX`].
    pub segment_bytes: u64,
}

impl LogConfig {
    /// Checks the numbers. The error is for the operator.
    pub fn check(&self) -> Result<(), String> {
        if self.shards == 0 {
            return Err("a node has at least one shard".into());
        }
        if !(SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&self.segment_bytes)
            || !self.segment_bytes.is_multiple_of(BLOCK_BYTES as u64)
        {
            return Err(format!(
                "a log segment must be a multiple of {BLOCK_BYTES} bytes, from {SEGMENT_BYTES_MIN} to {SEGMENT_BYTES_MAX}, \
                 not {}",
                self.segment_bytes
            ));
        }
        Ok(())
    }

    /// Returns the maximum size of an entry's payload and context together.
    pub fn entry_bytes_max(&self) -> usize {
        segment::payload_room(self.segment_bytes, BLOCK_BYTES as u64) - record::ENTRY_RECORD_OVERHEAD_BYTES
    }

    /// Returns the first block of a segment.
    pub fn header(&self, segment: SegmentId) -> SegmentHeader {
        SegmentHeader { cluster: self.cluster, node: self.node, segment, segment_bytes: self.segment_bytes }
    }
}

/// An entry of a group's Raft log, as this log stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// Its index.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// Raft's entry type: 0 commands, 1 and 2 a configuration change.
    pub kind: u8,
    /// The payload.
    pub data: Bytes,
    /// Raft's context, mostly empty.
    pub context: Bytes,
}

impl LogEntry {
    /// Whether it is an entry for commands. It may be empty.
    pub fn is_normal(&self) -> bool {
        self.kind == 0
    }
}

/// The state that a replica must never forget, besides its entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The latest term seen.
    pub term: Term,
    /// The node that it voted for in that term.
    pub vote: Option<NodeId>,
    /// The last entry that is known to be committed.
    pub commit: LogIndex,
    /// The last of the entries that the replica has acknowledged, but is known to have lost since.
    pub lost: Option<(LogIndex, Term)>,
}

/// A statement about one group. The entries of a record follow each other without gaps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// Replaces the previous hard state.
    HardState(GroupId, HardState),
    /// Adds entries. Removes the existing entries from the first one's index on.
    Append(GroupId, Vec<LogEntry>),
    /// Repeats entries that were appended earlier, so that an old segment can be released. Removes
    /// nothing.
    Carried(GroupId, Vec<LogEntry>),
    /// Removes the entries up to this one, which has this term. The store holds their effects
    /// durably.
    Truncated(GroupId, LogIndex, Term),
    /// The installation of a snapshot begins.
    SnapshotIntent(GroupId, SnapshotMeta),
    /// The snapshot was installed. It replaces all entries, and the log continues behind it.
    SnapshotDone(GroupId, SnapshotMeta),
    /// The state of the group, except for the entries themselves. Entries that only older segments
    /// hold follow as [`Record::Carried`]. Written before a segment or an epoch is released.
    Checkpoint(GroupId, GroupCheckpoint),
}

/// The state of a group's log at one point, without its entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupCheckpoint {
    /// The hard state.
    pub hard_state: HardState,
    /// The last truncated entry and its term.
    pub truncated: (LogIndex, Term),
    /// The last entry; the index of [`GroupCheckpoint::truncated`] if there is none. Entries behind
    /// it are removed.
    pub last: LogIndex,
    /// The snapshot that is being installed, if any.
    pub intent: Option<SnapshotMeta>,
}
