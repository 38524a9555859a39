//! Answers the reads that a shard has admitted: at once from memory, and otherwise in the node's
//! [`ReadPool`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use drey_core::limits::REQUESTS_PENDING_MAX;
use drey_core::operation::ReadOp;
use drey_core::storage_jobs::{FinishedRead, Reader, SlowRead, StorageDone, TicketedRead};
use drey_core::store::StoreError;
use drey_core::store::outline::Detail;
use drey_core::{Error, GroupId, Input, RequestId};

use super::handle::ShardHandle;
use super::mail::Mail;
use super::published::Latest;
use super::storage_jobs::Stored;
use crate::memory::MemoryPlan;
use crate::read_pool::{ClientId, Job, Lane, ReadPool};
use crate::store::without_panic;
use crate::threads::mailbox::Sender;

/// The most keys of a shard that are being fetched for writes. The applier reads any others itself.
const PREFETCHES_MAX: usize = 1_024;
/// The most that is fetched for one entry. More would leave the cache before it is used.
const PREFETCHED_BYTES_MAX: usize = 8 << 20;
/// Entries above this size take too long to examine.
const PREFETCHED_ENTRY_BYTES_MAX: usize = 256 << 10;
/// The least size of keys for which a read takes a further place in a queue.
const PLACE_BYTES_MIN: usize = 4 << 10;
/// How often the views of scans that have ended are dropped, and abandoned reads are cancelled.
const CLOSE_EVERY_MS: u64 = 50;

/// The reads of a group that one turn has admitted.
pub(crate) struct Admitted {
    pub group: GroupId,
    pub reads: Vec<TicketedRead>,
    pub clock_ms: u64,
}

/// Returns how many places a read takes in a queue. It keeps them, and its keys, even after its request has timed out.
fn places(list_bytes: usize) -> usize {
    if list_bytes < PLACE_BYTES_MIN {
        return 1;
    }
    1 + list_bytes / PLACE_BYTES_MIN.max(MemoryPlan::current().backlog_bytes() / REQUESTS_PENDING_MAX)
}

impl Admitted {
    /// Takes out the reads that need more than one place.
    pub(crate) fn take_large(&mut self) -> Admitted {
        Admitted { reads: self.reads.extract_if(.., |(_, read)| places(read.list_bytes()) > 1).collect(), ..*self }
    }

    /// Returns how many places they take in a queue.
    pub(crate) fn places(&self) -> usize {
        self.reads.iter().map(|(_, read)| places(read.list_bytes())).sum()
    }

    /// Returns whether all are of the kinds that the search for findings makes. Clients seldom do.
    pub(crate) fn is_for_findings(&self) -> bool {
        self.reads.iter().all(|(_, read)| matches!(read, ReadOp::States { is_of_group: true, .. }))
    }
}

/// The reading side of a shard.
pub(crate) struct Reads {
    reader: Reader,
    pool: Arc<ReadPool>,
    mailbox: Sender<Mail>,
    /// The places of the reads in the pool. Their requests may have timed out.
    in_pool: usize,
    prefetches: Arc<AtomicUsize>,
    /// The long reads in the pool that this node's clients wait for, each with the flag that cancels it.
    cancellable: Vec<(RequestId, Arc<AtomicBool>)>,
    close_at_ms: u64,
}

impl Reads {
    pub(crate) fn new(reader: Reader, pool: Arc<ReadPool>, mailbox: Sender<Mail>) -> Reads {
        Reads { reader, pool, mailbox, in_pool: 0, prefetches: Arc::default(), cancellable: Vec::new(), close_at_ms: 0 }
    }

    /// Starts reads on a view that was published after their admission, or was current at it.
    pub(crate) fn start(&mut self, latest: &Arc<Latest>, admitted: Admitted, now_ms: u64, handle: &ShardHandle) {
        let Admitted { group, reads, clock_ms } = admitted;
        let started = without_panic(|| self.reader.begin(&latest.view(), group, reads, (now_ms, clock_ms)));
        let started = match started.flatten() {
            Ok(started) => started,
            Err(error) => return handle.push(Input::Storage(StorageDone::Failed(error))),
        };
        if !started.results.is_empty() {
            handle.push(Input::Storage(self.reader.report(started.results)));
        }
        let mut jobs = Vec::with_capacity(started.slow.len());
        for read in started.slow {
            // Large reads leave room for the small ones of other clients.
            if self.in_pool >= REQUESTS_PENDING_MAX * if read.is_small() { 2 } else { 1 } {
                self.finish(Ok(read.refuse(too_many())), 0, now_ms, handle);
                continue;
            }
            let id = RequestId(read.ticket().0);
            let client = handle.note_slow_read(id);
            let lane = if read.is_small() { Lane::Keys } else { Lane::Ranges };
            // A caller may have left already.
            let is_awaited = if read.is_small() { None } else { handle.is_awaited(id) };
            let is_cancelled = is_awaited.map(|is_awaited| Arc::new(AtomicBool::new(!is_awaited)));
            self.cancellable.extend(is_cancelled.clone().map(|flag| (id, flag)));
            jobs.push((lane, client, self.job_of(read, Arc::clone(latest), is_cancelled)));
        }
        if !jobs.is_empty() {
            self.pool.submit(jobs);
        }
    }

    /// Ends reads without starting them.
    pub(crate) fn refuse(&self, admitted: Admitted, handle: &ShardHandle) {
        let results = admitted.reads.into_iter().map(|(ticket, _)| (ticket, Err(too_many()))).collect();
        handle.push(Input::Storage(self.reader.report(results)));
    }

    fn job_of(&mut self, read: SlowRead, latest: Arc<Latest>, is_cancelled: Option<Arc<AtomicBool>>) -> Job {
        let places = places(read.list_bytes());
        self.in_pool += places;
        let mailbox = self.mailbox.clone();
        Box::new(move || {
            let read = match is_cancelled.is_some_and(|flag| flag.load(Ordering::Relaxed)) {
                true => Ok(read.refuse(Error::DeadlineExceeded)),
                false => without_panic(|| read.run(&latest.view())),
            };
            // A closed mailbox means that the node is stopping.
            let _ = mailbox.send_blocking(Mail::Stored(Stored::Read(read, places)));
        })
    }

    /// Takes the result of a read in the pool.
    pub(crate) fn finish(
        &mut self,
        read: Result<FinishedRead, StoreError>,
        places: usize,
        now_ms: u64,
        handle: &ShardHandle,
    ) {
        self.in_pool -= places;
        let result = read.and_then(|read| self.reader.complete(read, now_ms));
        handle.push(Input::Storage(result.map_or_else(StorageDone::Failed, |result| self.reader.report(vec![result]))));
    }

    /// See [`Reader::observe`].
    pub(crate) fn follow(&mut self, done: &mut StorageDone) {
        self.reader.observe(done);
    }

    /// Fetches the keys that the commands of an entry will read, many at once.
    pub(crate) fn prefetch(&self, latest: &Arc<Latest>, group: GroupId, commands: Bytes) {
        let room = PREFETCHES_MAX.saturating_sub(self.prefetches.load(Ordering::Relaxed));
        if room == 0 || commands.len() > PREFETCHED_ENTRY_BYTES_MAX {
            return;
        }
        let mut keys = latest.view().reads_to_fetch(group, commands);
        keys.truncate(room);
        self.prefetches.fetch_add(keys.len(), Ordering::Relaxed);
        let fetched_bytes = Arc::new(AtomicUsize::new(0));
        let job = |(key, detail): (Bytes, Detail)| {
            let fetched_bytes = Arc::clone(&fetched_bytes);
            let (latest, prefetches) = (Arc::clone(latest), Arc::clone(&self.prefetches));
            let fetch = move || {
                if fetched_bytes.load(Ordering::Relaxed) < PREFETCHED_BYTES_MAX {
                    // The applier meets the same error, and reports it.
                    let bytes = without_panic(|| latest.view().fetch_in(&key, detail)).flatten().unwrap_or(0);
                    fetched_bytes.fetch_add(bytes, Ordering::Relaxed);
                }
                prefetches.fetch_sub(1, Ordering::Relaxed);
            };
            (Lane::Prefetch, ClientId::default(), Box::new(fetch) as Job)
        };
        if !keys.is_empty() {
            self.pool.submit(keys.into_iter().map(job));
        }
    }

    /// Ends a turn.
    pub(crate) fn flush(&mut self, now_ms: u64, handle: &ShardHandle) {
        if handle.take_has_bystander() {
            self.pool.give_way();
        }
        if now_ms < self.close_at_ms {
            return;
        }
        self.close_at_ms = now_ms + CLOSE_EVERY_MS;
        for (_, is_cancelled) in self.cancellable.extract_if(.., |(id, _)| handle.is_awaited(*id) != Some(true)) {
            is_cancelled.store(true, Ordering::Relaxed);
        }
        let views = self.reader.close_idle_views(now_ms);
        handle.metrics().memory.report_scans(self.reader.pinned_bytes());
        if !views.is_empty() {
            handle.push(Input::Storage(self.reader.report(Vec::new())));
            // The last view of a write buffer frees it. That must not wait for a turn behind the scans of all clients,
            // whose views would pile up meanwhile.
            self.pool.submit([(Lane::Prefetch, ClientId::default(), Box::new(move || drop(views)) as Job)]);
        }
    }
}

fn too_many() -> Error {
    Error::Overloaded("too many reads are waiting for the disk".to_owned())
}
