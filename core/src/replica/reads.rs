//! The steps of reads at a replica: it asks Raft for a read index, and has its store answer the
//! reads that this index allows. It leaves reads that would wait for too long to its leader.

use std::collections::BTreeMap;

use drey_types::error::Error;
use drey_types::mutation::{Mutation, is_on};
use drey_types::operation::ReadOp;
use drey_types::placement::SYSTEM_GROUP;
use drey_types::{LogIndex, RequestId, Ticket};

use crate::output::{Output, ReadRound};
use crate::replica::lag::Lag;
use crate::replica::proposals::Waiter;
use crate::replica::read_index::{ExpiringRead, Impatience, ReadForLeader, WaitingRead};
use crate::replica::{Replica, Turn};
use crate::storage_jobs::job::{StorageJob, TicketedRead};

impl Replica {
    /// Returns the time from which reads count the remaining times to live.
    pub(crate) fn clock_estimate_ms(&self, now: crate::Tick) -> u64 {
        self.clock.estimate_ms(now)
    }

    /// Answers a read from the current state of the store, which may be stale.
    pub(crate) fn read_stale(&mut self, id: RequestId, op: ReadOp) {
        self.reads.push_stale(id, op);
    }

    /// Answers a read once the store has everything that is committed now.
    pub(crate) fn read_linearizable(&mut self, read: WaitingRead) {
        self.reads.push(read);
    }

    /// Forgets reads that were answered at their deadline. `late` is sorted.
    pub(crate) fn forget_reads(&mut self, late: &[RequestId]) {
        self.reads.forget(late);
    }

    /// Takes the reads that wait for a leader.
    pub(crate) fn take_leaderless_reads(&mut self) -> Vec<WaitingRead> {
        self.reads.take_leaderless(self.raft.committed())
    }

    /// Asks Raft for a read index if there are new reads, or if it has not answered for long.
    pub(super) fn ask_read_index(&mut self, turn: &mut Turn) {
        let is_asking = self.reads.is_asking();
        if self.raft.leader().is_some()
            && let Some(context) = self.reads.ask(turn.now.mono_ms, self.raft.term(), turn.config.timing.read_retry_ms)
        {
            if !is_asking {
                turn.read_rounds.push(ReadRound::Began(self.group));
            }
            self.raft.read_index(context);
        }
    }

    /// Has the store answer the reads that it can answer now.
    pub(super) fn serve_reads(&mut self, turn: &mut Turn) {
        if self.reads.is_empty() {
            return;
        }
        self.repeat_expiring_reads(turn);
        self.leave_reads_to_leader(turn);
        if let Some(error) = self.refuses_reads() {
            let refused = self.reads.take_stale();
            return turn.answers.extend(refused.into_iter().map(|(id, _)| (Waiter::Local(id), Err(error.clone()))));
        }
        if self.waits_for_space(turn) {
            let why = "the disk of this node is full, so it cannot begin to lead: free some space, or read stale data";
            let refused = self.take_leaderless_reads().into_iter();
            turn.answers.extend(refused.map(|read| (Waiter::Local(read.id), Err(Error::NotReady(why.to_owned())))));
        }
        let mut reads = self.reads.take_stale();
        if self.knows_clock() && !self.is_stamp_overdue(turn.now) {
            reads.extend(self.reads.ready(self.applied_index()).into_iter().map(|read| (read.id, read.op)));
        }
        if reads.is_empty() {
            return;
        }
        let reads = reads.into_iter().map(|(id, op)| (Ticket(id.0), op)).collect();
        let (now_ms, mut clock_ms) = (turn.now.mono_ms, self.clock.estimate_ms(turn.now));
        if is_on(Mutation::ExpiryByOwnClock) {
            clock_ms = turn.now.wall_ms;
        }
        turn.out.push(Output::Storage(StorageJob::Read { group: self.group, reads, now_ms, clock_ms }));
    }

    /// Repeats a read once a further entry is applied.
    pub(crate) fn await_expiry(&mut self, read: ExpiringRead) {
        self.reads.expiring.push(read);
    }

    /// Has the store repeat the reads that have waited for an entry, if that has come or is not to be expected.
    fn repeat_expiring_reads(&mut self, turn: &mut Turn) {
        let applied = self.applied_index();
        let has_leader = self.raft.leader().is_some();
        let late_ms = turn.now.mono_ms.saturating_sub(turn.config.timing.election_ms());
        let can_read = self.refuses_reads().is_none();
        let has_advanced = |read: &ExpiringRead| can_read && read.awaited.applied < applied;
        let is_over = |read: &mut ExpiringRead| has_advanced(read) || !has_leader || read.since_ms <= late_ms;
        let mut by_time: BTreeMap<u64, Vec<TicketedRead>> = BTreeMap::new();
        for read in self.reads.expiring.extract_if(.., is_over).collect::<Vec<_>>() {
            let clock_ms = match read.impatience {
                _ if has_advanced(&read) => read.awaited.clock_ms,
                Impatience::ReadsAnyway if can_read => read.awaited.due_ms.saturating_sub(1),
                Impatience::ReadsAnyway => {
                    self.reads.push_stale(read.id, read.awaited.read);
                    continue;
                }
                Impatience::AsksAgain { stays } => {
                    self.reads.push(WaitingRead { id: read.id, op: read.awaited.read, stays });
                    continue;
                }
            };
            by_time.entry(clock_ms).or_default().push((Ticket(read.id.0), read.awaited.read));
        }
        for (clock_ms, reads) in by_time {
            let now_ms = turn.now.mono_ms;
            turn.out.push(Output::Storage(StorageJob::Read { group: self.group, reads, now_ms, clock_ms }));
        }
    }

    /// Returns whether this replica has elected itself, and its log has no room for its vote.
    fn waits_for_space(&self, turn: &Turn) -> bool {
        turn.disk_spaces.is_exhausted() && turn.is_log_stalled() && self.raft.is_leader() && !self.leads_durably()
    }

    /// Leaves reads to the leader that would wait for long here, or that this replica must not
    /// answer.
    fn leave_reads_to_leader(&mut self, turn: &mut Turn) {
        if self.raft.is_leader() {
            return;
        }
        // This replica may expect a stamp for a key that no longer expires. Its leader can know
        // better, and then writes none.
        let is_stamp_missing = self.is_stamp_overdue(turn.now);
        // The store may be on the same disk as a stalled log.
        let left = if self.lacks_state() || turn.is_log_stalled() || is_stamp_missing {
            self.reads.take_behind(LogIndex(0))
        } else {
            // A node must learn of a revoked token within a second.
            let is_urgent = self.group == SYSTEM_GROUP && self.lag.lag != Lag::None;
            let patience_ms = if is_urgent { 0 } else { turn.config.timing.election_ms() };
            let mut left = self.reads.take_late(turn.now.mono_ms.saturating_sub(patience_ms));
            if turn.disk_spaces.is_exhausted() {
                left.append(&mut self.reads.take_behind(self.raft.last_index()));
            }
            if self.reachability.relay(&turn.config.timing).is_some() {
                left.append(&mut self.take_leaderless_reads());
            }
            left
        };
        let group = self.group;
        turn.reads_for_leaders.extend(left.into_iter().map(|read| ReadForLeader { group, read }));
    }
}
