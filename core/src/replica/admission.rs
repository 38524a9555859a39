//! Which writes a leader accepts.

use std::sync::Arc;

use crate::disk_space::{Verdict, check_bound};
use crate::error::Error;
use crate::limits::UNAPPLIED_BYTES_MAX;
use crate::machine::rounds::receipts::{NO_RECEIPTS, Receipts};
use crate::machine::{BucketBounds, steps_with_walls_ahead};
use crate::operation::typed::{Command, Write};
use crate::replica::large_writes::Accepted;
use crate::replica::proposals::{Waiter, can_be_split};
use crate::replica::{Replica, Turn};
use crate::wire::format::FORMAT_WITH_BOUNDS;

/// The conditions for accepting a write, and the numbers of refusals.
#[derive(Default)]
pub(super) struct Admission {
    /// The buckets with a maximum size.
    bounds: Arc<BucketBounds>,
    pub(super) refused: RefusedCounts,
}

/// How often a replica refused something since the start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RefusedCounts {
    /// Writes and appends that were refused because too many committed bytes are not applied yet.
    pub unapplied: u64,
    /// Entries that were refused because too many bytes are not committed yet.
    pub uncommitted: u64,
}

impl Replica {
    /// Returns whether it leads, and neither transfers its leadership nor is cut off.
    pub(crate) fn takes_writes(&self) -> bool {
        self.raft.is_leader() && !self.raft.is_handing_over() && !self.reachability.leads_alone()
    }

    /// Accepts or refuses a write, as leader. An accepted write is proposed at the end of the turn.
    pub(crate) fn write(&mut self, mut command: Command, waiter: Waiter, turn: &mut Turn) {
        match self.date_replay(&mut command.write, turn).and_then(|()| self.admit(&command, NO_RECEIPTS, turn)) {
            Ok(()) if command.may_take_long() && !self.needs_pieces(&command, turn.cluster_format) => {
                self.long_writes.accept(waiter, turn.now.mono_ms);
                self.proposals.push((command, NO_RECEIPTS, waiter), None, turn.cluster_format);
            }
            Ok(()) => self.write_admitted((command, NO_RECEIPTS, waiter), None, turn),
            Err(error) => turn.answers.push((waiter, Err(error))),
        }
    }

    /// Tells the restore of a history how to convert its wall times.
    fn date_replay(&self, write: &mut Write, turn: &Turn) -> Result<(), Error> {
        if let (Write::Replay { steps, .. }, FORMAT_WITH_BOUNDS..) = (write, turn.cluster_format) {
            *steps = steps_with_walls_ahead(steps, self.clock.least_walls_ahead_ms().ok_or(Error::NoLeader)?);
        }
        Ok(())
    }

    /// Accepts a write that [`Replica::admit`] has just allowed. With `stamp_ms`, it takes effect at that time
    /// since the last turn.
    pub(crate) fn write_admitted(&mut self, write: Accepted, stamp_ms: Option<u64>, turn: &Turn) {
        self.long_writes.note_other_write(turn.now.mono_ms);
        self.proposals.push(write, stamp_ms, turn.cluster_format);
    }

    /// Fails if the leader must refuse a write.
    pub(crate) fn admit(&mut self, command: &Command, receipts: &Receipts, turn: &mut Turn) -> Result<(), Error> {
        if !self.raft.is_leader() || self.reachability.leads_alone() || self.health.is_wrong() {
            return Err(Error::NoLeader);
        }
        if !can_be_split(command, turn.cluster_format) && !self.proposals.fits(command, receipts) {
            let bytes = command.encoded_len();
            return Err(Error::invalid(format!("the write has {bytes} bytes, more than fit into a log segment")));
        }
        if self.proposals.has_no_room_for(command, receipts) {
            return Err(Error::Overloaded(format!("too many large writes are waiting in group {}", self.group)));
        }
        let unapplied_bytes = self.store.unapplied_bytes();
        if unapplied_bytes + self.proposals.gathered_bytes() > UNAPPLIED_BYTES_MAX {
            self.admission.refused.unapplied += 1;
            return Err(Error::Overloaded(format!(
                "group {} has {unapplied_bytes} bytes of committed writes that are not applied yet",
                self.group
            )));
        }
        if turn.backlog.refuses_write(self.backlog_bytes(), || command.encoded_len()) {
            return Err(Error::Overloaded("the leader's memory is full of writes that are not applied yet".into()));
        }
        check_bound(command, &self.admission.bounds)?;
        match turn.disk_spaces.judge(command, self.node, || self.raft.voters()) {
            Verdict::Accept => Ok(()),
            Verdict::WaitForOtherLeader => Err(Error::NoLeader),
            Verdict::Refuse(error) => {
                turn.disk_spaces.refused += 1;
                Err(error)
            }
        }
    }

    /// Takes the current bounds of the buckets, if they have changed.
    pub(crate) fn bounds_changed(&mut self, bounds: Option<Arc<BucketBounds>>) {
        if let Some(bounds) = bounds {
            self.admission.bounds = bounds;
        }
    }

    pub(crate) fn refused_counts(&self) -> RefusedCounts {
        self.admission.refused
    }
}
