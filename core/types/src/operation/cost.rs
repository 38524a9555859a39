//! The cost of a command, and the classes of writes that follow from it.

use crate::encoding::writes::extent::Extent;
use crate::knobs::Knob;
use crate::operation::keyspace::KeyspaceWrite;
use crate::operation::replication::ReplicationStep;
use crate::operation::{Command, Write};
use crate::small_limits::{BATCH_BYTES_MAX, BATCH_OPS_MAX};

const BULKY_BYTES_MIN: usize = 32 << 10;

/// What is known about the work and the memory of a command before it is applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// Its size in the log.
    pub bytes: usize,
    /// The number of its comparisons and operations.
    pub items: usize,
    /// Whether the stored data determines how many keys or pages it touches.
    pub depends_on_data: bool,
}

impl Cost {
    /// Up to this size, the number of a tenant's calls limits its writes enough.
    pub const SMALL_BYTES_MAX: usize = 2 << 10;
    /// A larger request or reply is *oversized*: it may exceed its budgets, so a node has few at a time.
    pub const USUAL_BYTES_MAX: usize = 4 << 20;
    /// The memory and the work of an operation or a key, in bytes.
    pub const ITEM_BYTES: usize = 256;

    /// Measures a command. The match has no default arm, so that no new write counts as cheap by accident.
    pub fn of(command: &Command) -> Cost {
        use KeyspaceWrite::{Compact, Create, Grant, GrantSession, Import, Renew, Revoke, RevokeWithin, Transaction};
        let cost = Cost { bytes: command.encoded_len(), items: 0, depends_on_data: false };
        match &command.write {
            Write::Replicate { step: ReplicationStep::Load { .. }, .. } => Cost { depends_on_data: true, ..cost },
            Write::Batch { .. }
            | Write::Replicate { .. }
            | Write::Txn { .. }
            | Write::Transaction(_)
            | Write::Edits(_)
            | Write::LoggedRound(_)
            | Write::Keyspace(Transaction { .. }) => {
                let Extent { items, removes_range, .. } = Extent::of(&command.write);
                Cost { items, depends_on_data: removes_range, ..cost }
            }
            Write::DeleteRange { .. }
            | Write::Load { .. }
            | Write::Evict { .. }
            | Write::Keyspace(Revoke { .. } | RevokeWithin { .. }) => Cost { depends_on_data: true, ..cost },
            Write::Put { .. } | Write::Delete { .. } | Write::Expire { .. } | Write::Replay { .. } => cost,
            Write::Keyspace(
                Create { .. }
                | KeyspaceWrite::CreateYielding { .. }
                | Import { .. }
                | Grant { .. }
                | GrantSession { .. }
                | Renew { .. },
            ) => cost,
            // Later entries and purges remove the data, in bounded steps.
            Write::DropBucket { .. } | Write::RenameBucket { .. } | Write::SetHistory { .. } => cost,
            Write::Compact { .. } | Write::Keyspace(Compact { .. }) => cost,
            // These change a few records.
            Write::CreateBucket { .. } | Write::CreateWithHistory { .. } | Write::SkipVersions { .. } => cost,
            Write::OpenSession | Write::SetFunctions { .. } | Write::Protect { .. } | Write::SetLimits(_) => cost,
            Write::System(_)
            | Write::SetBackup { .. }
            | Write::ChangeBackup(_)
            | Write::ChangeRegions(_)
            | Write::ChangeAccess(_) => cost,
        }
    }

    /// Returns whether it may take long to replicate or to apply. Such a write waits for its turn at the leader,
    /// and the other groups of its shard continue while it is applied.
    pub fn is_expensive(self) -> bool {
        self.depends_on_data || self.items > BATCH_OPS_MAX || self.is_large()
    }

    /// Returns whether a slow link needs noticeable time for it. Such a write follows the [pace](super::pace).
    pub fn is_bulky(self) -> bool {
        self.bytes > Knob::LinkWindowBytes.or(BULKY_BYTES_MIN)
    }

    /// Returns whether it takes turns with the writes of other buckets, if it has to wait at the leader.
    pub fn takes_turns(self) -> bool {
        self.is_expensive() || self.is_bulky()
    }

    /// Returns whether a copy of it would hold up a shard.
    pub fn is_large(self) -> bool {
        self.bytes > Knob::ExpensiveBytes.or(BATCH_BYTES_MAX)
    }

    /// Returns about the memory that it takes while it is decoded and applied.
    pub fn memory_bytes(self) -> usize {
        self.bytes.max(self.items.saturating_mul(Cost::ITEM_BYTES))
    }
}
