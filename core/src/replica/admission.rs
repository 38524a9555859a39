//! Which writes a leader accepts.

use std::borrow::Cow;
use std::sync::Arc;

use drey_machine::BucketBounds;
use drey_machine::quotas::bounds::{check_bound, check_room_for_waiters};
use drey_machine::rounds::receipts::NO_RECEIPTS;
use drey_types::disk_space::Verdict;
use drey_types::error::Error;
use drey_types::format::{FORMAT_WITH_BOUNDS, FORMAT_WITH_FORKS};
use drey_types::limits::UNAPPLIED_BYTES_MAX;
use drey_types::name::BucketName;
use drey_types::operation::cost::Cost;
use drey_types::operation::replay::steps_with_walls_ahead;
use drey_types::operation::{Command, Write};

use crate::replica::proposals::{Accepted, Waiter, can_be_split};
use crate::replica::{Replica, Turn};

/// A leader proposes an eviction again if it has not taken effect in this time.
const EVICTION_RETRY_MS: u64 = 500;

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

    /// Returns whether a write must wait, because the window of expensive ones or the pace has no room for it.
    pub(crate) fn holds_back(&self, cost: Cost, now_ms: u64) -> bool {
        let uncommitted_bytes = || self.raft.uncommitted_bytes() as usize + self.proposals.gathered_bytes();
        (cost.is_expensive() && !self.window.has_room(now_ms))
            || (cost.is_bulky() && !self.pace.has_room(uncommitted_bytes()))
    }

    /// Returns whether the store has so much to apply that the leader admits no write.
    pub(crate) fn is_store_behind(&self) -> bool {
        self.store.unapplied_bytes() + self.proposals.gathered_bytes() > UNAPPLIED_BYTES_MAX
    }

    /// Returns whether a write would be refused because its bucket is full.
    pub(crate) fn exceeds_bound(&self, command: &Command) -> bool {
        !self.bounds.is_empty() && check_bound(command, &self.bounds).is_err()
    }

    /// Accepts or refuses a write, as leader. An accepted write is proposed at the end of the turn.
    pub(crate) fn write(&mut self, command: Command, cost: Cost, waiter: Waiter, turn: &mut Turn) {
        let mut write = Accepted { command, cost, receipts: Cow::Borrowed(NO_RECEIPTS), waiter };
        match self.date_replay(&mut write, turn).and_then(|()| self.admit(&write, turn)) {
            Ok(()) if cost.is_expensive() => {
                self.window.accept(waiter, turn.now.mono_ms);
                self.proposals.push(write, None, turn.cluster_format);
            }
            Ok(()) => self.write_admitted(write, None, turn),
            Err(error) => turn.answers.push((waiter, Err(error))),
        }
    }

    /// Tells the restore of a history how to convert its wall times.
    fn date_replay(&self, write: &mut Accepted, turn: &Turn) -> Result<(), Error> {
        if let (Write::Replay { steps, .. }, FORMAT_WITH_BOUNDS..) = (&mut write.command.write, turn.cluster_format) {
            *steps = steps_with_walls_ahead(steps, self.clock.least_walls_ahead_ms().ok_or(Error::NoLeader)?);
            write.cost = Cost::of(&write.command);
        }
        Ok(())
    }

    /// Accepts a write that [`Replica::admit`] has just allowed. With `stamp_ms`, it takes effect at that time
    /// since the last turn.
    pub(crate) fn write_admitted(&mut self, write: Accepted, stamp_ms: Option<u64>, turn: &Turn) {
        self.window.other_ms = Some(turn.now.mono_ms);
        self.proposals.push(write, stamp_ms, turn.cluster_format);
    }

    /// Fails if the leader must refuse a write.
    pub(crate) fn admit(&mut self, write: &Accepted, turn: &mut Turn) -> Result<(), Error> {
        let Accepted { command, cost: Cost { bytes, .. }, .. } = write;
        if !self.raft.is_leader() || self.reachability.leads_alone() || self.health.is_wrong() {
            return Err(Error::NoLeader);
        }
        if !can_be_split(command, turn.cluster_format) && !self.proposals.fits(write) {
            return Err(Error::invalid(format!("the write has {bytes} bytes, more than fit into a log segment")));
        }
        if self.proposals.has_no_room_for(write) {
            return Err(Error::Overloaded(format!("too many large writes are waiting in group {}", self.group)));
        }
        if self.is_store_behind() {
            self.refused.unapplied += 1;
            return Err(Error::Overloaded(format!(
                "group {} has {} bytes of committed writes that are not applied yet",
                self.group,
                self.store.unapplied_bytes()
            )));
        }
        if turn.backlog.refuses_write(self.backlog_bytes(), *bytes) {
            return Err(Error::Overloaded("the leader's memory is full of writes that are not applied yet".into()));
        }
        check_bound(command, &self.bounds)?;
        check_room_for_waiters(command, &self.nearly_full)?;
        match turn.disk_spaces.judge(command, self.node, || self.raft.voters()) {
            Verdict::Accept => Ok(()),
            Verdict::WaitForOtherLeader => Err(Error::NoLeader),
            Verdict::Refuse(error) => {
                turn.disk_spaces.count_refusal();
                Err(error)
            }
        }
    }

    /// Takes the current bounds of the buckets, if they have changed, and the evictions that are due.
    pub(crate) fn bounds_changed(
        &mut self,
        bounds: Option<Arc<BucketBounds>>,
        evictions: Vec<Command>,
        nearly_full: Vec<BucketName>,
    ) {
        self.nearly_full = nearly_full;
        if let Some(bounds) = bounds {
            self.bounds = bounds;
        }
        let step = |command: &Command| if let Write::Evict { step, .. } = command.write { Some(step) } else { None };
        let with_time = |new: Command| {
            let same = self.evictions.iter().find(|(known, _)| known.bucket == new.bucket && step(known) == step(&new));
            let due_ms = same.map_or(0, |(_, due_ms)| *due_ms);
            (new, due_ms)
        };
        self.evictions = evictions.into_iter().map(with_time).collect();
    }

    /// Proposes the evictions that are due. One that is proposed twice takes effect once.
    pub(super) fn propose_evictions(&mut self, turn: &mut Turn) {
        while let Some(at) = self.evictions.iter().position(|(_, due_ms)| *due_ms <= turn.now.mono_ms)
            && self.takes_writes()
            && turn.cluster_format >= FORMAT_WITH_FORKS
        {
            self.evictions[at].1 = turn.now.mono_ms + EVICTION_RETRY_MS;
            let command = self.evictions[at].0.clone();
            let write = Accepted {
                cost: Cost::of(&command),
                command,
                receipts: Cow::Borrowed(NO_RECEIPTS),
                waiter: Waiter::Nobody,
            };
            if self.admit(&write, turn).is_ok() {
                self.write_admitted(write, None, turn);
            }
        }
    }
}
