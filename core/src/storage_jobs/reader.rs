//! Answers the reads that a shard has admitted, from views.
//!
//! [`Reader::begin`] answers a read if all its keys are in memory. Any other read becomes a
//! [`SlowRead`], which can run on any thread, at any later time, and in any order with others.
//! [`Reader::complete`] takes its result.
//!
//! A read may use any view that has the applied index at which it was admitted.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use drey_machine::in_memory::{InMemory, NOT_IN_MEMORY};
use drey_machine::view::StateView;
use drey_machine::view::UNRESERVED_BYTES_MAX;
use drey_machine::{Catalog, ElementScan, Export, PastScan};
use drey_types::budget::Budget;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::name::KeyRange;
use drey_types::operation::{Moment, ReadOp, Reply};
use drey_types::store::{Outline, Read, StoreError, Visit, VisitOutline};
use drey_types::{GroupId, Ticket, ViewId};

use crate::storage_jobs::job::{StorageDone, TicketedRead};
use crate::storage_jobs::scans::{Cursor, Position, ReadPage, Scans};

/// More than a record adds to its value.
const RECORD_HEADER_BYTES_MAX: usize = 64;

/// The reply to a read. The outer error means that the shard must stop.
type Answer = Result<Result<Reply, Error>, StoreError>;

/// The reading side of a shard. It has the scans in progress.
pub struct Reader {
    scans: Scans,
}

/// The result of [`Reader::begin`].
#[derive(Default)]
pub struct Started {
    /// The reads that are answered.
    pub results: Vec<(Ticket, Result<Reply, Error>)>,
    /// The reads that need the disk, or take long.
    pub slow: Vec<SlowRead>,
}

/// A read that needs the disk, or takes long.
pub struct SlowRead {
    ticket: Ticket,
    group: GroupId,
    clock_ms: u64,
    work: Work,
}

enum Work {
    Read(ReadOp),
    NextPage(ViewId, Cursor),
}

/// The result of a [`SlowRead`].
pub struct FinishedRead {
    ticket: Ticket,
    outcome: Result<Outcome, StoreError>,
}

enum Outcome {
    Answer(Result<Reply, Error>),
    FirstPage(ReadPage),
    NextPage(ViewId, ReadPage),
}

impl Reader {
    /// `epoch` is the log's, which is another one after each start.
    pub(super) fn new(epoch: u32) -> Reader {
        Reader { scans: Scans::new(epoch) }
    }

    /// Limits the memory that the views of scans keep from being freed. Beyond it, new scans are refused.
    #[must_use]
    pub fn with_budget_for_views(mut self, budget: Budget) -> Reader {
        self.scans.budget = budget;
        self
    }

    /// Returns the memory that the views of scans keep from being freed.
    pub fn pinned_bytes(&self) -> usize {
        self.scans.pinned_bytes(None)
    }

    /// Starts the reads of a [`StorageJob::Read`](super::job::StorageJob::Read), of which none may
    /// [need the worker](ReadOp::needs_worker). Never waits for a disk.
    pub fn begin(
        &mut self,
        view: &StateView,
        group: GroupId,
        reads: Vec<TicketedRead>,
        (now_ms, clock_ms): (u64, u64),
    ) -> Result<Started, StoreError> {
        view.catalog(group)?;
        let mut started = Started { results: Vec::with_capacity(reads.len()), slow: Vec::new() };
        for (ticket, read) in reads {
            let answer = match &read {
                ReadOp::ScanNext { view } => match self.scans.next(*view, now_ms) {
                    Ok(cursor) => {
                        started.slow.push(SlowRead { ticket, group, clock_ms, work: Work::NextPage(*view, cursor) });
                        continue;
                    }
                    Err(error) => Some(Err(error)),
                },
                ReadOp::ScanEnd { view } => {
                    self.scans.end(*view);
                    Some(Ok(Reply::Done))
                }
                read if read.is_small() => answer_from_memory(view, group, read, clock_ms),
                _ => None,
            };
            match answer {
                Some(answer) => started.results.push((ticket, answer)),
                None => started.slow.push(SlowRead { ticket, group, clock_ms, work: Work::Read(read) }),
            }
        }
        Ok(started)
    }

    /// Returns the reply to a slow read.
    pub fn complete(&mut self, read: FinishedRead, now_ms: u64) -> Result<(Ticket, Result<Reply, Error>), StoreError> {
        let answer = match read.outcome? {
            Outcome::Answer(answer) => answer,
            Outcome::FirstPage(page) => self.scans.open(page, now_ms),
            Outcome::NextPage(id, page) => Ok(self.scans.advance(id, page, now_ms)),
        };
        Ok((read.ticket, answer))
    }

    /// Returns the shard's input for these replies.
    pub fn report(&self, results: Vec<(Ticket, Result<Reply, Error>)>) -> StorageDone {
        StorageDone::Read { results, views: self.scans.counts() }
    }

    /// Must see each result of the worker before the shard does. Ends the scans of a state that
    /// was replaced.
    pub fn observe(&mut self, done: &mut StorageDone) {
        match done {
            StorageDone::Read { views, .. } => *views = self.scans.counts(),
            StorageDone::SnapshotInstalled { group, .. } => self.close_group(*group),
            _ => {}
        }
    }

    pub(super) fn close_group(&mut self, group: GroupId) {
        self.scans.close_group(group);
    }

    /// Ends the scans that were idle for too long. Returns the views of all scans that have ended
    /// since the last call. Dropping them can take milliseconds.
    pub fn close_idle_views(&mut self, now_ms: u64) -> Vec<Arc<StateView>> {
        self.scans.close_idle(now_ms);
        let unused = self.scans.take_unused_views();
        if !unused.is_empty() {
            self.scans.budget.announce(self.pinned_bytes());
        }
        unused
    }
}

impl SlowRead {
    /// Returns the ticket of the read.
    pub fn ticket(&self) -> Ticket {
        self.ticket
    }

    /// See [`ReadOp::list_bytes`].
    pub fn list_bytes(&self) -> usize {
        if let Work::Read(read) = &self.work { read.list_bytes() } else { 0 }
    }

    /// Returns whether it reads few single keys, so that it mostly waits for the disk.
    pub fn is_small(&self) -> bool {
        matches!(&self.work, Work::Read(read) if read.is_small())
    }

    /// Reads from the view that the read was started with, or from a later one. A scan continues on
    /// the view of its first page.
    pub fn run(self, view: &Arc<StateView>) -> FinishedRead {
        let SlowRead { ticket, group, clock_ms, work } = self;
        let outcome = match work {
            Work::NextPage(id, cursor) => cursor.page(view, clock_ms).map(|page| Outcome::NextPage(id, page)),
            Work::Read(read) => run_first(view, group, &read, clock_ms),
        };
        let outcome =
            Failure::split(outcome).map(|outcome| outcome.unwrap_or_else(|error| Outcome::Answer(Err(error))));
        FinishedRead { ticket, outcome }
    }

    /// Ends the read with an error, without running it.
    pub fn refuse(self, error: Error) -> FinishedRead {
        FinishedRead { ticket: self.ticket, outcome: Ok(Outcome::Answer(Err(error))) }
    }
}

/// Answers a read, or reads the first page of a scan.
fn run_first(view: &Arc<StateView>, group: GroupId, read: &ReadOp, clock_ms: u64) -> Result<Outcome, Failure> {
    let catalog = view.catalog(group)?;
    let position = match read {
        ReadOp::Scan { bucket, range, limit, reverse, keys_only } if catalog.has_history(bucket) => {
            Position::Past(PastScan::new(bucket, range.clone(), *limit, *reverse, *keys_only, Moment::Now).into())
        }
        ReadOp::Scan { bucket, range, limit, reverse, keys_only } => {
            Position::Keys(Arc::clone(view), catalog.scan(bucket, range, *limit, *reverse, *keys_only)?)
        }
        ReadOp::Count { bucket, with_sizes } => {
            catalog.check_has_all_keys(bucket)?;
            if let Some(awaited) = catalog.await_expiry(read, None, clock_ms) {
                return Ok(Outcome::Answer(Ok(awaited)));
            }
            if !with_sizes && let Some(info) = catalog.known_count(&*view.store, bucket)? {
                return Ok(Outcome::Answer(Ok(Reply::Buckets(vec![info]))));
            }
            let tallied = (!with_sizes).then(|| bucket.clone());
            Position::Count(Arc::clone(view), catalog.scan_to_count(bucket, *with_sizes)?.into(), tallied)
        }
        ReadOp::ScanAt { bucket, range, limit, reverse, keys_only, at } => {
            Position::Past(PastScan::new(bucket, range.clone(), *limit, *reverse, *keys_only, *at).into())
        }
        ReadOp::Export { bucket } if catalog.has_history(bucket) => {
            Position::Export(Arc::clone(view), Export::new(bucket.clone()).into())
        }
        ReadOp::Export { bucket } => {
            Position::Elements(Arc::clone(view), ElementScan::new(catalog, bucket, &KeyRange::default(), 0)?.into())
        }
        ReadOp::Elements { bucket, range, .. } if catalog.has_history(bucket) => {
            Position::Past(PastScan::new(bucket, range.clone(), 0, false, false, Moment::Now).into())
        }
        ReadOp::Elements { bucket, range, position } => {
            range.check()?;
            Position::Elements(Arc::clone(view), ElementScan::new(catalog, bucket, range, *position)?.into())
        }
        _ => return Ok(Outcome::Answer(answer_within_limit(catalog, &*view.store, read, clock_ms)?)),
    };
    let page = Cursor { group, position }.page(view, clock_ms)?;
    if catalog.has_expiries_by(clock_ms)
        && let Some(awaited) = catalog.await_expiry(read, page.if_last().as_ref(), clock_ms)
    {
        return Ok(Outcome::Answer(Ok(awaited)));
    }
    Ok(Outcome::FirstPage(page.with_narrow_view()))
}

/// Answers a small read if all its keys are in memory. The slow read finds a damaged record again, and reports it.
pub(super) fn answer_from_memory(
    view: &StateView,
    group: GroupId,
    read: &ReadOp,
    clock_ms: u64,
) -> Option<Result<Reply, Error>> {
    answer(view.catalog(group).ok()?, &InMemory(&*view.store), read, clock_ms).ok()
}

/// Like [`answer`]. A large value is loaded only for a caller that has reserved its memory.
fn answer_within_limit(catalog: &Catalog, store: &dyn Read, read: &ReadOp, clock_ms: u64) -> Answer {
    let bytes_max = read.bytes_max().unwrap_or(usize::MAX).saturating_add(RECORD_HEADER_BYTES_MAX);
    let store = WithinLimit { store, bytes_max: bytes_max.max(UNRESERVED_BYTES_MAX), refused_bytes: Cell::new(None) };
    let answer = answer(catalog, &store, read, clock_ms);
    store.refused_bytes.get().map_or(answer, |bytes| Ok(Ok(Reply::TooLarge { bytes, read: Box::new(read.clone()) })))
}

/// Answers a read that has a single reply.
fn answer(catalog: &Catalog, store: &dyn Read, read: &ReadOp, read_ms: u64) -> Answer {
    let clock_ms = read_ms.max(catalog.clock_ms);
    let answer = match read {
        ReadOp::Get { bucket, key, .. } => catalog.get(store, bucket, key, clock_ms)?,
        ReadOp::GetMany { bucket, keys, .. } => catalog.get_many(store, bucket, (keys, read.bytes_max()), clock_ms)?,
        ReadOp::Outlines { bucket, keys, .. } => catalog.outlines(store, bucket, keys, clock_ms)?,
        ReadOp::ListBuckets { prefix } => catalog.list_buckets(store, prefix)?,
        ReadOp::DescribeBucket { bucket } => catalog.describe_bucket(store, bucket)?,
        ReadOp::Functions { bucket } => Failure::split(catalog.functions(store, bucket).map(Reply::Entry))?,
        ReadOp::Protected { .. } => Ok(catalog.protected_buckets()),
        ReadOp::Imports { bucket } => Ok(catalog.list_imports(bucket, clock_ms)),
        ReadOp::Policies { .. } => Ok(catalog.list_policies()),
        ReadOp::Growing { .. } => Ok(catalog.growing_buckets()),
        ReadOp::States { is_of_group: true, .. } => {
            Failure::split(catalog.notable_states(store, clock_ms).map(Reply::States))?
        }
        ReadOp::States { bucket, .. } if catalog.bucket(bucket).is_err() => Ok(Reply::States(Vec::new())),
        ReadOp::States { bucket, .. } => {
            Failure::split(catalog.state_of(store, bucket, clock_ms))?.map(|state| Reply::States(vec![state]))
        }
        ReadOp::KeptReply { id, .. } => Ok(catalog.kept_reply(store, *id, clock_ms)?.unwrap_or(Reply::Done)),
        ReadOp::Members => catalog.read_members(),
        ReadOp::ReadIndex => Ok(Reply::ReadIndex { index: catalog.applied, clock_ms }),
        ReadOp::GetAt { bucket, keys, at, .. } => {
            Failure::split(catalog.get_at(store, bucket, (keys, read.bytes_max()), *at, clock_ms))?
        }
        ReadOp::KeyHistory { bucket, key, before, limit, .. } => {
            Failure::split(catalog.key_history(store, bucket, key, (*before, *limit), clock_ms))?
        }
        ReadOp::Histories { buckets, .. } => Failure::split(catalog.describe_histories(buckets))?,
        ReadOp::StoredChanges(read) => Failure::split(catalog.stored_changes(store, read, clock_ms))?,
        ReadOp::Keyspace { bucket, read, .. } => Failure::split(catalog.read_keyspace(store, bucket, read, clock_ms))?,
        ReadOp::Scan { .. }
        | ReadOp::ScanAt { .. }
        | ReadOp::Count { .. }
        | ReadOp::Export { .. }
        | ReadOp::Elements { .. }
        | ReadOp::ScanNext { .. }
        | ReadOp::ScanEnd { .. }
        | ReadOp::Changes { .. }
        | ReadOp::ChangesEnd => unreachable!("scans have cursors, and the worker reads changes"),
    };
    Ok(answer.map(|reply| catalog.await_expiry(read, Some(&reply), read_ms).unwrap_or_else(|| read.bound(reply))))
}

/// Ends a read at the first key whose record is too large, with an error that nobody sees.
struct WithinLimit<'a> {
    store: &'a dyn Read,
    bytes_max: usize,
    refused_bytes: Cell<Option<usize>>,
}

impl Read for WithinLimit<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.store.get_up_to(key, self.bytes_max)?.map_err(|bytes| {
            self.refused_bytes.set(Some(bytes));
            NOT_IN_MEMORY
        })
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.store.scan(start, end, reverse, visit)
    }

    fn scan_borrowed(&self, start: &[u8], end: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), StoreError> {
        self.store.scan_borrowed(start, end, reverse, visit)
    }

    fn get_outline(&self, key: &[u8]) -> Result<Option<Outline>, StoreError> {
        self.store.get_outline(key)
    }

    fn scan_outlines(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: VisitOutline<'_>,
    ) -> Result<(), StoreError> {
        self.store.scan_outlines(start, end, reverse, visit)
    }
}
