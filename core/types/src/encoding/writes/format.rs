//! The format of the cluster that each write needs.

use bytes::Bytes;

use crate::codec::Codec;
use crate::collection::write::Step as EditStep;
use crate::encoding::writes::batch_op::came_with_ranges;
use crate::encoding::writes::extent::Extent;
use crate::format::{
    FORMAT_OLDEST, FORMAT_WITH_BOUNDS, FORMAT_WITH_COLLECTIONS, FORMAT_WITH_FORKS, FORMAT_WITH_HISTORY,
    FORMAT_WITH_IDENTITIES, FORMAT_WITH_KEYSPACES, FORMAT_WITH_MOVES, FORMAT_WITH_OWNERS, FORMAT_WITH_RANGES,
    FORMAT_WITH_READ_REPLICAS, FORMAT_WITH_RENAMES, corrections,
};
use crate::limits::FORMER_VALUE_BYTES_MAX;
use crate::operation::keyspace::KeyspaceWrite;
use crate::operation::replay::Step;
use crate::operation::ttl_flags::carries_ttl;
use crate::operation::{Command, TransactionOp, Write, WriteId};
use crate::system::SystemWrite;

impl Command {
    /// Returns the format of the cluster that brought this command. Until the cluster is raised to
    /// it, no node may write the command.
    pub fn format(&self) -> u16 {
        let of_id = match self.id {
            None => return self.write.format(),
            Some(id) if self.session_owner().or(WriteId::key_owner(id)).is_some() => FORMAT_WITH_OWNERS,
            Some(id) if id.is_keyed() => FORMAT_WITH_RANGES,
            Some(_) => FORMAT_OLDEST,
        };
        self.write.format().max(of_id)
    }
}

impl Write {
    /// Returns whether it has a carried time to live or a guarded operation.
    fn has_op_of_format_18(&self) -> bool {
        match self {
            Write::Transaction(transaction) | Write::Keyspace(KeyspaceWrite::Transaction { transaction, .. }) => {
                let mut is_found = false;
                transaction.visit_ops(&mut |op| match op {
                    TransactionOp::Op(op) => is_found |= carries_ttl(op),
                    op => is_found |= matches!(op, TransactionOp::Guarded(_)),
                });
                is_found
            }
            Write::Edits(edits) => edits.steps.iter().any(|step| matches!(step, EditStep::Op(op) if carries_ttl(op))),
            Write::Batch { ops } => ops.iter().any(carries_ttl),
            Write::Txn { success, failure, .. } => success.iter().chain(failure).any(carries_ttl),
            _ => false,
        }
    }

    fn format(&self) -> u16 {
        let of_size = match Extent::of(self) {
            extent if extent.is_large(self) => FORMAT_WITH_BOUNDS,
            extent if extent.largest_value > FORMER_VALUE_BYTES_MAX => FORMAT_WITH_KEYSPACES,
            _ => FORMAT_OLDEST,
        };
        self.format_of_kind().max(of_size)
    }

    /// A new write needs a new format: members of the former version cannot read it. So this has no
    /// default arm.
    fn format_of_kind(&self) -> u16 {
        match self {
            _ if self.has_op_of_format_18() => FORMAT_WITH_FORKS,
            Write::System(write) => write.format_needed(),
            Write::Keyspace(KeyspaceWrite::CreateYielding { .. }) => corrections::CONSUL_HISTORY_YIELDS,
            Write::ChangeAccess(change) => change.format(),
            Write::ChangeRegions(change) => change.format(),
            Write::SetLimits(_)
            | Write::Evict { .. }
            | Write::Keyspace(KeyspaceWrite::RevokeWithin { .. } | KeyspaceWrite::GrantSession { .. })
            | Write::ChangeBackup(_)
            | Write::Replicate { .. }
            | Write::LoggedRound(_) => FORMAT_WITH_FORKS,
            Write::SetFunctions { .. } | Write::Protect { .. } | Write::SetBackup { .. } => FORMAT_WITH_BOUNDS,
            Write::Edits(_) | Write::Load { .. } => FORMAT_WITH_COLLECTIONS,
            Write::Keyspace(
                KeyspaceWrite::Create { .. }
                | KeyspaceWrite::Compact { .. }
                | KeyspaceWrite::Import { .. }
                | KeyspaceWrite::Transaction { .. }
                | KeyspaceWrite::Grant { .. }
                | KeyspaceWrite::Revoke { .. }
                | KeyspaceWrite::Renew { .. },
            ) => FORMAT_WITH_KEYSPACES,
            Write::Replay { steps, .. } => format_of_steps(steps),
            Write::CreateWithHistory { .. }
            | Write::SetHistory { .. }
            | Write::Compact { .. }
            | Write::Transaction(_) => FORMAT_WITH_HISTORY,
            Write::RenameBucket { .. } | Write::SkipVersions { .. } => FORMAT_WITH_RENAMES,
            Write::DeleteRange { .. } | Write::Expire { condition: Some(_), .. } => FORMAT_WITH_RANGES,
            // Older programs refuse a bucket with a bound, and their state would lack it.
            Write::CreateBucket { max_bytes: Some(_), .. } => FORMAT_WITH_RANGES,
            Write::Batch { ops } if ops.iter().any(came_with_ranges) => FORMAT_WITH_RANGES,
            Write::Txn { success, failure, .. } if success.iter().chain(failure).any(came_with_ranges) => {
                FORMAT_WITH_RANGES
            }
            Write::CreateBucket { .. }
            | Write::DropBucket { .. }
            | Write::Put { .. }
            | Write::Delete { .. }
            | Write::Expire { .. }
            | Write::OpenSession
            | Write::Batch { .. }
            | Write::Txn { .. } => FORMAT_OLDEST,
        }
    }
}

impl SystemWrite {
    fn format_needed(&self) -> u16 {
        match self {
            SystemWrite::RaiseFormat { format, .. } => *format,
            SystemWrite::CreateIdentity { .. } | SystemWrite::RevokeIdentity { .. } => FORMAT_WITH_IDENTITIES,
            SystemWrite::Move { .. } => FORMAT_WITH_MOVES,
            SystemWrite::GiveVote { .. } | SystemWrite::Join { never_votes: true, .. } => FORMAT_WITH_READ_REPLICAS,
            SystemWrite::Join { .. } | SystemWrite::Leave { .. } | SystemWrite::Left { .. } => FORMAT_OLDEST,
        }
    }
}

fn format_of_steps(steps: &Bytes) -> u16 {
    Vec::<Step>::from_bytes(steps.clone()).iter().flatten().map(Step::format).max().unwrap_or(FORMAT_WITH_HISTORY)
}
