//! Applies committed entries: passes them on to the store, and follows how far the store is.

use std::collections::VecDeque;

use drey_machine::apply::{AppliedClock, Committed};
use drey_machine::entry::Stamp;
use drey_types::error::Error;
use drey_types::operation::Reply;
use drey_types::{LogIndex, Version};

use crate::output::Output;
use crate::replica::{Replica, Turn};
use crate::storage_jobs::job::StorageJob;

/// About what an unapplied entry takes beside its commands: in Raft's log, in its allocation and in its storage job.
const ENTRY_OVERHEAD_BYTES: usize = 512;
/// The groups of a shard take turns at the store between two jobs. The size of an entry does not tell how long it
/// takes to apply, so a replica that catches up must not put its whole backlog into one job.
const ENTRIES_PER_JOB_MAX: usize = 8;

/// How far the store is with the committed entries.
pub(super) struct StoreProgress {
    /// The index of the last applied entry.
    applied: LogIndex,
    /// The group's clock at that entry.
    clock: AppliedClock,
    /// Committed entries that the store gets at the end of the turn.
    to_apply: Vec<Committed>,
    /// The index and size of each committed entry that is not applied yet.
    unapplied: VecDeque<(LogIndex, usize)>,
    unapplied_bytes: usize,
}

impl StoreProgress {
    pub(super) fn recovered(applied: LogIndex, clock: AppliedClock) -> StoreProgress {
        StoreProgress { applied, clock, to_apply: Vec::new(), unapplied: VecDeque::new(), unapplied_bytes: 0 }
    }

    pub(super) fn clock(&self) -> AppliedClock {
        self.clock
    }

    /// The size of the committed entries that are not applied yet.
    pub(super) fn unapplied_bytes(&self) -> usize {
        self.unapplied_bytes
    }

    /// Returns whether all committed entries are applied.
    pub(super) fn is_idle(&self) -> bool {
        self.unapplied.is_empty() && self.to_apply.is_empty() && self.unapplied_bytes == 0
    }

    /// Adds a committed entry.
    pub(super) fn committed(&mut self, entry: Committed) {
        let bytes = entry.commands.len();
        self.unapplied_bytes += bytes;
        self.unapplied.push_back((entry.index, bytes));
        self.to_apply.push(entry);
    }

    /// Notes that the store has applied all entries up to `index`.
    fn applied(&mut self, index: LogIndex, clock: AppliedClock) {
        while let Some((_, bytes)) = self.unapplied.pop_front_if(|(unapplied, _)| *unapplied <= index) {
            self.unapplied_bytes -= bytes;
        }
        (self.applied, self.clock) = (index, clock);
    }

    /// Notes the clock of a snapshot that the store has installed.
    pub(super) fn snapshot_stored(&mut self, clock: AppliedClock) {
        self.clock = clock;
    }

    /// Notes that the installation of a snapshot up to `index` is complete.
    pub(super) fn snapshot_installed(&mut self, index: LogIndex) {
        self.applied = index;
    }
}

impl Replica {
    /// Passes the committed entries of this turn on to the store.
    pub(super) fn apply(&mut self, turn: &mut Turn) {
        let mut part = self.scrub.take_part_due_among(&self.store.to_apply);
        let mut left = VecDeque::from(std::mem::take(&mut self.store.to_apply));
        while !left.is_empty() {
            // A scrub and a snapshot read the state as of one entry, so they begin between two jobs.
            let stop = part.iter().map(|part| part.index).chain(self.next_awaited_view()).min();
            let until_stop = stop.map_or(left.len(), |stop| left.partition_point(|entry| entry.index <= stop));
            let count = until_stop.clamp(1, ENTRIES_PER_JOB_MAX);
            let handed = left[count - 1].index;
            // Most turns have only one job, which then needs no allocation.
            let entries =
                if count == left.len() { std::mem::take(&mut left).into() } else { left.drain(..count).collect() };
            turn.out.push(Output::Storage(StorageJob::Apply { group: self.group, entries }));
            if let Some(part) = part.take_if(|part| part.index == handed) {
                self.read_scrubbed_part(part, turn);
            }
            self.open_awaited_views(handed, turn);
        }
    }

    /// The store has applied all entries up to `index`: answers the writes in them.
    pub(crate) fn applied(
        &mut self,
        index: LogIndex,
        clock: AppliedClock,
        replies: Vec<(LogIndex, Vec<Result<Reply, Error>>)>,
        long_work: usize,
        turn: &mut Turn,
    ) {
        for (index, replies) in replies {
            turn.answers.extend(self.proposals.applied(index).into_iter().zip(replies));
        }
        self.store.applied(index, clock);
        self.raft.applied(index);
        self.window.applied(index, long_work, !self.reads.is_empty(), turn.now.mono_ms);
    }

    /// The index of the last entry that the store has, or was given.
    pub(super) fn handed_to_store(&self) -> LogIndex {
        self.store.unapplied.back().map_or(self.store.applied, |(index, _)| *index)
    }

    /// The index of the last applied entry.
    pub(crate) fn applied_index(&self) -> LogIndex {
        self.store.applied
    }

    /// The highest stamp of an applied entry.
    pub(crate) fn applied_stamp(&self) -> Stamp {
        self.store.clock.stamp
    }

    /// The version of the last applied write. 0 if there was none.
    pub(crate) fn version(&self) -> Version {
        self.store.clock.version
    }

    /// The size of the committed entries that are not applied yet.
    pub(crate) fn unapplied_bytes(&self) -> usize {
        self.store.unapplied_bytes
    }

    /// The size of the entries that are not applied yet. Of the uncommitted ones, a follower counts only those that
    /// wait for its disk: the others may need a further append to be committed.
    pub(crate) fn backlog_bytes(&self) -> usize {
        let waiting =
            if self.raft.is_leader() { self.raft.uncommitted_bytes() as usize } else { self.log.unsynced_bytes() };
        self.store.unapplied_bytes + self.store.unapplied.len() * ENTRY_OVERHEAD_BYTES + waiting
    }

    /// Returns whether this member has a leader that sends it new entries.
    pub(crate) fn is_led(&self) -> bool {
        let has_leader = self.raft.leader().is_some() && self.raft.last_term() == self.raft.term();
        has_leader && self.raft.configuration().has(self.node)
    }

    /// Returns whether the store has all committed entries, as far as this replica can know.
    pub(crate) fn is_up_to_date(&self) -> bool {
        self.is_led() && self.store.applied == self.raft.committed()
    }

    /// Returns whether this member leads, and has applied all entries of its log.
    pub(crate) fn has_applied_all(&self) -> bool {
        self.leads_since().is_some()
            && self.store.applied == self.raft.last_index()
            && self.proposals.gathered_bytes() == 0
    }
}
