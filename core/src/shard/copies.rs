//! A shard's side of [copies](crate::copies): the results of the spool, the share of the rate, and
//! the status.

use drey_types::{NodeId, Tick};

use crate::copies::{CopyMessage, CopyStatus, SpoolDone, SpoolJob};
use crate::output::{Effects, Output};
use crate::shard::Shard;
use crate::wire::Notice;

impl Shard {
    /// Declares that the caller performs [`Effects::spool`] and [`Effects::seek_snapshot`].
    pub fn enable_spool(&mut self) {
        self.transfers.outputs.has_spool = true;
    }

    /// Returns whether this shard sends snapshots, and needs a share of the node's rate.
    pub fn sends_snapshots(&self) -> bool {
        !self.transfers.is_idle()
    }

    /// Divides the rate of snapshots by the number of shards that send some.
    pub fn share_snapshot_rate(&mut self, senders: u32) {
        self.transfers.share_rate(senders);
    }

    /// The copies that this shard sends or receives.
    pub fn copies(&self) -> Vec<CopyStatus> {
        self.replicas.values().flat_map(|replica| replica.copies(self.last_tick_ms)).collect()
    }

    /// Passes the result of a job on to the replica whose spool has the block.
    pub(super) fn spool_done(&mut self, now: Tick, done: SpoolDone, out: &mut Vec<Output>) {
        if let SpoolDone::Written(ticket) | SpoolDone::Failed(ticket, _) = done {
            self.transfers.unwritten.remove(ticket);
        }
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

    pub(super) fn copy_message(&mut self, now: Tick, from: NodeId, message: CopyMessage, out: &mut Vec<Output>) {
        if self.failed.is_some() {
            return;
        }
        let (replicas, mut turn) = self.replicas_and_turn(now, out);
        if let Some(replica) = replicas.get_mut(&message.group) {
            replica.receive_about_copies(from, message.body, &mut turn);
        }
    }

    /// Has the outputs of the copies performed, before the storage jobs of the same turn.
    pub(super) fn perform_copy_outputs(&mut self, effects: &mut impl Effects) {
        self.transfers.outputs.seeks.drain(..).for_each(|(ticket, start)| effects.seek_snapshot(ticket, start));
        for (peer, message) in self.transfers.outputs.messages.drain(..) {
            effects.send_notice(peer, Notice::Copy(message));
        }
        self.transfers.outputs.jobs.drain(..).for_each(|job| effects.spool(job));
        self.transfers.outputs.warnings.drain(..).for_each(|warning| effects.warn_of_copy(warning));
    }
}
