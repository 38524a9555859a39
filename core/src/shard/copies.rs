//! A shard's side of [copies](crate::copies): the results of the spool, the share of the rate, and
//! the status.

use crate::copies::{CopyStatus, SpoolDone, SpoolJob};
use crate::output::{Effects, Output};
use crate::shard::Shard;
use crate::types::Tick;

impl Shard {
    /// Declares that the caller performs [`Effects::spool`] and [`Effects::rewind_snapshot`].
    #[doc(hidden)]
    pub fn enable_spool(&mut self) {
        self.transfers.outputs.has_spool = true;
    }

    /// Returns whether this shard sends snapshots, and needs a share of the node's rate.
    #[doc(hidden)]
    pub fn sends_snapshots(&self) -> bool {
        !self.transfers.is_idle()
    }

    /// Divides the rate of snapshots by the number of shards that send some.
    #[doc(hidden)]
    pub fn share_snapshot_rate(&mut self, senders: u32) {
        self.transfers.share_rate(senders);
    }

    /// The copies that this shard sends or receives.
    #[doc(hidden)]
    pub fn copies(&self) -> Vec<CopyStatus> {
        self.replicas.values().flat_map(|replica| replica.copies(self.last_tick_ms)).collect()
    }

    /// Passes the result of a job on to the replica whose spool has the block.
    pub(super) fn spool_done(&mut self, now: Tick, done: SpoolDone, out: &mut Vec<Output>) {
        match done {
            _ if self.failed.is_some() => {}
            SpoolDone::Written(ticket) => {
                if !self.replicas.values_mut().any(|replica| replica.spool_written(ticket)) {
                    self.transfers.outputs.jobs.push(SpoolJob::Delete(ticket));
                }
            }
            SpoolDone::Read(ticket, block) => {
                self.replicas.values_mut().for_each(|replica| replica.spool_read(ticket, &block));
            }
            SpoolDone::Failed(ticket, why) => {
                self.for_each_replica(now, out, |replica, turn| replica.spool_failed(ticket, &why, turn));
            }
        }
    }

    /// Has the outputs of the copies performed, before the storage jobs of the same turn.
    pub(super) fn perform_copy_outputs(&mut self, effects: &mut impl Effects) {
        self.transfers.outputs.rewinds.drain(..).for_each(|(ticket, chunk)| effects.rewind_snapshot(ticket, chunk));
        self.transfers.outputs.jobs.drain(..).for_each(|job| effects.spool(job));
        self.transfers.outputs.warnings.drain(..).for_each(|warning| effects.warn_of_copy(warning));
    }
}
