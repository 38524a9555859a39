//! Divides the storage jobs of a turn between the shard, its storage thread, and its [`Reads`].
//!
//! A handover wakes two threads, which takes longer than a few puts. So the shard applies the
//! entries of a turn if they are small and need no disk, and if the thread has no jobs that come
//! first. Under a high load, the thread gets all entries, and works on another core.

use std::collections::VecDeque;
use std::mem;
use std::sync::{Arc, Weak, mpsc};

use bytes::Bytes;
use drey_core::copies::ChunkStart;
use drey_core::executor::Round;
use drey_core::limits::{REQUESTS_PENDING_MAX, WATCHES_WAITING_MAX};
use drey_core::operation::ReadOp;
use drey_core::scheduler::storage::{StorageRequest, StorageSchedule};
use drey_core::shipping::Base;
use drey_core::storage_jobs::{FinishedRead, Preparation, StorageDone, StorageJob, TicketedRead};
use drey_core::store::StoreError;
use drey_core::{GroupId, Input, Ticket};

use super::copies::Copies;
use super::handle::ShardHandle;
use super::published::{Latest, Published, User};
use super::reads::{Admitted, Reads};
use super::rounds::{WaitingRound, WaitingRounds};

/// A shard never waits for more reads than this, if the end of each counts as another one.
const WORKER_READS_MAX: usize = 2 * WATCHES_WAITING_MAX + REQUESTS_PENDING_MAX;
/// The places of the large reads that are admitted, of the last ones among them, and of all small ones.
const ADMITTED_PLACES_MAX: usize = 3 * REQUESTS_PENDING_MAX;

/// A storage worker of any engine, which its thread may be using.
pub(crate) trait InlineWorker: Send + Sync {
    /// Does a job if that needs neither the disk nor a wait for the thread. Otherwise, returns it.
    fn run_inline(&self, job: StorageJob) -> Result<StorageDone, StorageJob>;

    /// Returns the place of the worker's view.
    fn published(&self) -> &Published;

    /// Returns whether writes have had to wait for the disk lately.
    fn wants_prefetch(&self, now_ms: u64) -> bool;

    /// Opens a view of a group for a continuous backup. This waits for the thread, so no shard calls it.
    fn base(&self, group: GroupId) -> Option<Base>;
}

/// A result from another thread.
pub(crate) enum Stored {
    /// The results of jobs, and the number of jobs that the storage thread is done with. It
    /// finishes some in the pool, and a failure can come without a job.
    Jobs(Vec<StorageDone>, usize),
    /// The view that was asked for.
    View(Arc<Latest>),
    /// The result of a read in the pool, and the places that it took there.
    Read(Result<FinishedRead, StoreError>, usize),
}

/// The shard's side of its store.
pub(crate) struct StorageJobs {
    pub copies: Copies,
    reads: Reads,
    /// The reads that wait for a view.
    admitted: VecDeque<Admitted>,
    admitted_places: usize,
    refused: Vec<Admitted>,
    /// The rounds of tasks that wait for a view.
    rounds: Vec<WaitingRound>,
    waiting_rounds: WaitingRounds,
    preparations: Vec<Preparation>,
    view_asked_by: Option<User>,
    ordered: OrderedJobs,
}

/// The jobs that run one after the other.
struct OrderedJobs {
    /// This is dropped before `thread`, so that the thread closes the store.
    worker: Arc<dyn InlineWorker>,
    thread: mpsc::Sender<StorageRequest>,
    of_turn: Vec<StorageJob>,
    /// The number of requests that the thread got, and whose results are not in the inbox yet.
    in_thread: usize,
    /// The number of reads since the worker last finished a job.
    unanswered_reads: usize,
    /// The highest ticket that the worker got. Later requests have higher ones.
    last_ticket: Ticket,
}

impl StorageJobs {
    pub(crate) fn new(
        worker: Arc<dyn InlineWorker>,
        thread: mpsc::Sender<StorageRequest>,
        reads: Reads,
        copies: Copies,
    ) -> StorageJobs {
        let ordered = OrderedJobs::new(worker, thread);
        StorageJobs {
            copies,
            reads,
            admitted: VecDeque::new(),
            admitted_places: 0,
            refused: Vec::new(),
            rounds: Vec::new(),
            waiting_rounds: WaitingRounds::default(),
            preparations: Vec::new(),
            view_asked_by: None,
            ordered,
        }
    }

    pub(crate) fn worker(&self) -> Weak<dyn InlineWorker> {
        Arc::downgrade(&self.ordered.worker)
    }

    /// Adds a job of this turn.
    pub(crate) fn push(&mut self, job: StorageJob) {
        let StorageJob::Read { group, mut reads, now_ms, clock_ms } = job else {
            return self.ordered.of_turn.push(job);
        };
        let mut of_worker: Vec<_> = reads.extract_if(.., |(_, read)| read.needs_worker()).collect();
        let excess = self.ordered.take_excess(&mut of_worker);
        self.refuse(Admitted { group, reads: excess, clock_ms });
        if !of_worker.is_empty() {
            self.ordered.of_turn.push(StorageJob::Read { group, reads: of_worker, now_ms, clock_ms });
        }
        let mut admitted = Admitted { group, reads, clock_ms };
        if self.admitted_places > REQUESTS_PENDING_MAX {
            self.refuse(admitted.take_large());
        }
        if !admitted.reads.is_empty() {
            self.admitted_places += admitted.places();
            self.admitted.push_back(admitted);
        }
    }

    fn refuse(&mut self, admitted: Admitted) {
        if !admitted.reads.is_empty() {
            self.refused.push(admitted);
        }
    }

    /// Adds a round of this turn.
    pub(crate) fn push_round(&mut self, round: Round) {
        self.rounds.push(self.waiting_rounds.add(round));
    }

    /// Lets an open snapshot continue at another chunk, before the jobs of this turn.
    pub(crate) fn seek_snapshot(&mut self, ticket: Ticket, start: ChunkStart) {
        self.ordered.send(StorageRequest::Seek(ticket, start));
    }

    /// Prepares an entry, or fetches the keys that it will read, if that is likely to help.
    pub(crate) fn prefetch(&mut self, group: GroupId, commands: Bytes, now_ms: u64) {
        if let Some(preparation) = Preparation::of(group, &commands) {
            // A busy thread gains nothing, and may lack the entries before this one.
            self.preparations.extend((self.ordered.in_thread == 0).then_some(preparation));
        } else if self.ordered.worker.wants_prefetch(now_ms)
            && let Some(latest) = self.view(User::Read)
        {
            self.reads.prefetch(&latest, group, commands);
        }
    }

    /// Starts the jobs of the turn that has ended.
    pub(crate) fn flush(&mut self, now_ms: u64, handle: &ShardHandle) {
        if let Some(latest) = self.waiting_user().and_then(|user| self.view(user)) {
            self.start_reads(&latest, now_ms, handle);
        }
        // The storage thread does not answer. The oldest reads have timed out by now.
        while let Some(oldest) = self.admitted.pop_front_if(|_| self.admitted_places > ADMITTED_PLACES_MAX) {
            self.admitted_places = self.admitted_places.saturating_sub(oldest.places());
            self.refused.push(oldest);
        }
        self.refused.drain(..).for_each(|reads| self.reads.refuse(reads, handle));
        self.reads.flush(now_ms, handle);
        self.waiting_rounds.sweep(now_ms);
        self.ordered.flush(|done| handle.push(Input::Storage(done)));
        self.preparations.drain(..).for_each(|entry| self.ordered.send(StorageRequest::Prepare(entry)));
    }

    /// Passes a result from another thread on to the shard.
    pub(crate) fn take(&mut self, stored: Stored, now_ms: u64, handle: &ShardHandle) {
        match stored {
            Stored::Jobs(finished, count) => {
                self.ordered.in_thread -= count;
                self.ordered.unanswered_reads = 0;
                for mut done in finished {
                    self.reads.follow(&mut done);
                    handle.push(Input::Storage(done));
                }
            }
            // The shard has learned of no later batch: those of the thread are reported after this,
            // and it has applied none itself while the thread had this request.
            Stored::View(latest) => {
                self.ordered.in_thread -= 1;
                // Their reads may have found the view before this message arrived.
                let is_for_findings = |user: Option<User>| user.is_none_or(|user| user == User::Findings);
                if is_for_findings(self.view_asked_by.take()) && is_for_findings(self.waiting_user()) {
                    self.ordered.worker.published().withdraw();
                }
                self.start_reads(&latest, now_ms, handle);
            }
            Stored::Read(read, places) => self.reads.finish(read, places, now_ms, handle),
        }
    }

    /// Returns who waits for a view. Of several, it is the one that keeps it longest.
    fn waiting_user(&self) -> Option<User> {
        if !self.admitted.iter().all(Admitted::is_for_findings) {
            Some(User::Read)
        } else if !self.rounds.is_empty() {
            Some(User::Round)
        } else {
            (!self.admitted.is_empty()).then_some(User::Findings)
        }
    }

    fn start_reads(&mut self, latest: &Arc<Latest>, now_ms: u64, handle: &ShardHandle) {
        self.rounds.drain(..).for_each(|round| handle.start_round(round, Arc::clone(latest)));
        self.admitted_places = 0;
        for admitted in self.admitted.drain(..) {
            self.reads.start(latest, admitted, now_ms, handle);
        }
    }

    /// Returns the published view. If there is none, asks for one.
    fn view(&mut self, user: User) -> Option<Arc<Latest>> {
        let latest = self.ordered.worker.published().use_latest(user);
        if latest.is_none() && self.view_asked_by.is_none() {
            self.view_asked_by = Some(user);
            self.ordered.send(StorageRequest::Publish);
        }
        latest
    }
}

impl OrderedJobs {
    fn new(worker: Arc<dyn InlineWorker>, thread: mpsc::Sender<StorageRequest>) -> OrderedJobs {
        OrderedJobs { worker, thread, of_turn: Vec::new(), in_thread: 0, unanswered_reads: 0, last_ticket: Ticket(0) }
    }

    /// Takes out the reads that must be refused. While the thread hangs, watches time out and begin again, and its
    /// queue would keep all their reads.
    fn take_excess(&mut self, reads: &mut Vec<TicketedRead>) -> Vec<TicketedRead> {
        if self.in_thread == 0 {
            self.unanswered_reads = 0;
        }
        let is_excess = |(ticket, read): &mut TicketedRead| {
            self.unanswered_reads += 1;
            if self.unanswered_reads <= WORKER_READS_MAX {
                self.last_ticket = self.last_ticket.max(*ticket);
                return false;
            }
            // The worker would otherwise keep this watch.
            !(matches!(read, ReadOp::ChangesEnd) && *ticket <= self.last_ticket)
        };
        reads.extract_if(.., is_excess).collect()
    }

    /// Starts the jobs of the turn that has ended. Reports those that are done inline.
    fn flush(&mut self, mut report: impl FnMut(StorageDone)) {
        let are_small = self.in_thread == 0 && StorageSchedule::fit_inline(&self.of_turn);
        for job in mem::take(&mut self.of_turn) {
            let done = if are_small && self.in_thread == 0 { self.worker.run_inline(job) } else { Err(job) };
            match done {
                Ok(done) => report(done),
                Err(job) => self.send(StorageRequest::Job(job)),
            }
        }
    }

    fn send(&mut self, request: StorageRequest) {
        self.in_thread += usize::from(!matches!(request, StorageRequest::Prepare(_) | StorageRequest::Seek(..)));
        // The storage thread ends before the executor only when the node stops.
        let _ = self.thread.send(request);
    }
}

#[cfg(test)]
mod tests {
    use drey_core::machine::apply::Committed;
    use drey_core::{LogIndex, Term};

    use super::*;

    /// Does all jobs except those of this group.
    struct Refusing(GroupId, Published);

    impl InlineWorker for Refusing {
        fn run_inline(&self, job: StorageJob) -> Result<StorageDone, StorageJob> {
            match job {
                StorageJob::Apply { group, .. } if group == self.0 => Err(job),
                _ => Ok(StorageDone::SnapshotClosed),
            }
        }

        fn published(&self) -> &Published {
            &self.1
        }

        fn wants_prefetch(&self, _: u64) -> bool {
            false
        }

        fn base(&self, _: GroupId) -> Option<Base> {
            None
        }
    }

    fn apply(group: u32, count: usize) -> StorageJob {
        let (index, term, commands) = (LogIndex(1), Term(1), Bytes::new());
        let entry = Committed { index, term, commands, wants_replies: false, configuration: None };
        StorageJob::Apply { group: GroupId(group), entries: vec![entry; count] }
    }

    /// Returns how many jobs of a turn are done inline. The thread must get the rest, in order.
    fn done_inline(earlier: usize, turn: &[StorageJob]) -> usize {
        let (sender, thread) = mpsc::channel();
        let worker = Arc::new(Refusing(GroupId(2), Published::default()));
        let mut jobs = OrderedJobs { of_turn: turn.to_vec(), in_thread: earlier, ..OrderedJobs::new(worker, sender) };
        let mut done = 0;
        jobs.flush(|_| done += 1);
        assert!(thread.try_iter().eq(turn[done..].iter().cloned().map(StorageRequest::Job)));
        assert_eq!(jobs.in_thread, earlier + turn.len() - done);
        done
    }

    #[test]
    fn a_hanging_thread_gets_a_bounded_number_of_reads_and_all_their_ends() {
        let worker = Arc::new(Refusing(GroupId(2), Published::default()));
        let mut jobs = OrderedJobs { in_thread: 1, ..OrderedJobs::new(worker, mpsc::channel().0) };
        let attempt = |ticket| vec![(Ticket(ticket), ReadOp::Members), (Ticket(ticket), ReadOp::ChangesEnd)];
        let next = WORKER_READS_MAX as u64 / 2;
        assert!((0..next).all(|ticket| jobs.take_excess(&mut attempt(ticket)).is_empty()));
        assert_eq!(jobs.take_excess(&mut attempt(next)), attempt(next));
        assert_eq!(jobs.take_excess(&mut vec![(Ticket(next - 1), ReadOp::ChangesEnd)]), []);
        jobs.in_thread = 0;
        assert_eq!(jobs.take_excess(&mut attempt(next)), []);
    }

    #[test]
    fn no_job_overtakes_one_of_the_thread() {
        assert_eq!(done_inline(0, &[apply(1, 1), apply(2, 1), apply(1, 1)]), 1);
        assert_eq!(done_inline(1, &[apply(1, 1)]), 0);
    }

    #[test]
    fn the_thread_gets_all_jobs_of_a_large_turn() {
        let fitting = 300 / apply(1, 1).cost_us().unwrap();
        assert_eq!(done_inline(0, &[apply(1, fitting - 1), apply(1, 1)]), 2);
        assert_eq!(done_inline(0, &[apply(1, fitting), apply(1, 1)]), 0);
        assert_eq!(done_inline(0, &[apply(1, 1), StorageJob::Persist]), 0);
    }
}
