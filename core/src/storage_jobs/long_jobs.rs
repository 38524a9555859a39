//! Lets the other groups of a shard go on while it applies a large write.
//!
//! The job *pauses* between its reads and writes of the store, and its caller can do other jobs
//! meanwhile. Groups share no key, so that changes no result. Until the job ends, views show its
//! group as it was before.

use std::cell::{Cell, RefCell};
use std::ops::ControlFlow;
use std::sync::{Arc, TryLockError};

use bytes::Bytes;

use crate::machine::entry::is_long;
use crate::machine::keys::{StoreRange, group_range};
use crate::machine::{Catalog, MemoryBounds, Writable};
use crate::storage_jobs::job::{StorageDone, StorageJob};
use crate::storage_jobs::watches::Before;
use crate::storage_jobs::{Committed, StorageWorker};
use crate::store::{Read, Store, StoreError, Visit, WriteSet};
use crate::types::GroupId;

/// A job pauses after it has read so many records.
const READS_PER_PAUSE: usize = 256;
/// A record counts once more for so many bytes.
const BYTES_PER_READ: usize = 4 << 10;

/// Why a job pauses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    /// It has done some of its work.
    Step,
    /// It waits for the store, or for the large entry of another shard. So the caller should take its time.
    Wait,
}

/// A group as it was before the job that has paused.
#[derive(Clone)]
pub(super) struct PausedGroup {
    pub catalog: Catalog,
    store: Arc<dyn Read + Send + Sync>,
}

impl StorageJob {
    /// Returns whether it is a job for [`StorageWorker::perform_with_pauses`].
    #[doc(hidden)]
    pub fn is_long(&self) -> bool {
        matches!(self, StorageJob::Apply { entries, .. } if entries.iter().any(|entry| is_long(&entry.commands)))
    }

    /// Returns its group, if it must keep its order with that group's other jobs.
    #[doc(hidden)]
    pub fn group(&self) -> Option<GroupId> {
        match self {
            StorageJob::Apply { group, .. }
            | StorageJob::Read { group, .. }
            | StorageJob::Purge { group, .. }
            | StorageJob::SnapshotOpen { group, .. }
            | StorageJob::Scrub { group, .. }
            | StorageJob::SnapshotStage { group, .. }
            | StorageJob::SnapshotForget { group }
            | StorageJob::KeepDivergentData { group, .. }
            | StorageJob::SnapshotInstall { group, .. } => Some(*group),
            StorageJob::Persist | StorageJob::SnapshotRead { .. } | StorageJob::SnapshotClose { .. } => None,
        }
    }

    /// Returns whether it can be done in the pause of another group's job.
    #[doc(hidden)]
    pub fn fits_into_pause(&self) -> bool {
        matches!(self, StorageJob::Apply { .. } | StorageJob::Read { .. }) && !self.is_long()
    }
}

impl<S: Store<View: Sync>> StorageWorker<S> {
    /// Like [`StorageWorker::perform`]. In a pause, the caller can take views, and do the jobs of other
    /// groups that [fit](StorageJob::fits_into_pause).
    #[doc(hidden)]
    pub fn perform_with_pauses(&mut self, job: StorageJob, pause: &mut dyn FnMut(&mut Self, Pause)) -> StorageDone {
        let StorageJob::Apply { group, entries } = job else { return self.perform(job) };
        self.guarded(|worker| worker.apply_with_pauses(group, &entries, pause)).unwrap_or_else(StorageDone::Failed)
    }

    fn apply_with_pauses(
        &mut self,
        group: GroupId,
        entries: &[Committed],
        pause: &mut dyn FnMut(&mut Self, Pause),
    ) -> Result<StorageDone, StoreError> {
        let catalog = self.machine(group)?.catalog();
        let mut machine = self.machines.remove(&group).expect("it has a catalog");
        self.paused = Some(PausedGroup { catalog, store: Arc::new(self.store.view()) });
        // This thread holds the lock for all jobs until this one ends.
        let lock = std::mem::take(&mut self.memory.large_entries);
        let bounds = MemoryBounds { large_entries: Arc::default(), ..self.memory.clone() };
        let mut store = PausingStore { parts: RefCell::new((self, pause)), reads: Cell::new(0) };
        let _guard = loop {
            match lock.try_lock() {
                Err(TryLockError::WouldBlock) => store.pause(Pause::Wait)?,
                guard => break guard,
            }
        };
        let before = Before::of(&machine);
        let replies = machine.apply_to(&mut store, entries, &bounds);
        self.machines.insert(group, machine);
        (self.paused, self.memory.large_entries) = (None, Arc::clone(&lock));
        self.report_applied(group, &before, replies?)
    }
}

/// The worker's store, for a job that pauses.
struct PausingStore<'a, S: Store> {
    parts: RefCell<(&'a mut StorageWorker<S>, Between<'a, S>)>,
    /// The reads since the last pause.
    reads: Cell<usize>,
}

type Between<'a, S> = &'a mut dyn FnMut(&mut StorageWorker<S>, Pause);

impl<S: Store> PausingStore<'_, S> {
    /// Does nothing in the middle of a scan.
    fn pause(&self, why: Pause) -> Result<(), StoreError> {
        let Ok(mut parts) = self.parts.try_borrow_mut() else { return Ok(()) };
        let (worker, between) = &mut *parts;
        self.reads.set(0);
        worker.is_broken = false;
        between(worker, why);
        match std::mem::replace(&mut worker.is_broken, true) {
            true => Err(StoreError::Failed("an earlier job has failed".to_owned())),
            false => Ok(()),
        }
    }

    /// Counts a record of this size. Returns whether it is time for a pause.
    fn count(&self, bytes: usize) -> bool {
        self.reads.update(|reads| reads + 1 + bytes / BYTES_PER_READ);
        self.reads.get() >= READS_PER_PAUSE
    }
}

impl<S: Store> Read for PausingStore<'_, S> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let value = self.parts.borrow().0.store.get(key)?;
        if self.count(value.as_ref().map_or(0, Bytes::len)) {
            self.pause(Pause::Step)?;
        }
        Ok(value)
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let (mut start, mut end) = (start.to_vec(), end.to_vec());
        loop {
            let mut paused_after = None;
            self.parts.borrow().0.store.scan(&start, &end, reverse, &mut |key, value| {
                let last = self.count(value.len()).then(|| key.to_vec());
                visit(key, value)?;
                paused_after = last;
                if paused_after.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
            match paused_after {
                None => return Ok(()),
                Some(key) if reverse => end = key,
                Some(key) => start = [&key[..], &[0]].concat(),
            }
            self.pause(Pause::Step)?;
            self.reads.set(0);
        }
    }
}

impl<S: Store> Writable for PausingStore<'_, S> {
    fn write_batch(&mut self, batch: WriteSet) -> Result<(), StoreError> {
        while self.parts.get_mut().0.store.is_congested()? {
            self.pause(Pause::Wait)?;
        }
        self.parts.get_mut().0.store.write(batch)?;
        self.pause(Pause::Step)
    }
}

impl PausedGroup {
    /// Returns a view of the store in which this group has its former state.
    pub(super) fn beside(&self, others: Box<dyn Read + Send + Sync>) -> Box<dyn Read + Send + Sync> {
        Box::new(SplitView { range: group_range(self.catalog.group), paused: Arc::clone(&self.store), others })
    }
}

/// No read spans several groups.
struct SplitView {
    range: StoreRange,
    paused: Arc<dyn Read + Send + Sync>,
    others: Box<dyn Read + Send + Sync>,
}

impl SplitView {
    fn of(&self, key: &[u8]) -> &dyn Read {
        if (&self.range.0[..]..&self.range.1[..]).contains(&key) { &*self.paused } else { &*self.others }
    }
}

impl Read for SplitView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.of(key).get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.of(start).scan(start, end, reverse, visit)
    }

    fn scan_borrowed(&self, start: &[u8], end: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), StoreError> {
        self.of(start).scan_borrowed(start, end, reverse, visit)
    }

    fn get_from_memory(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.of(key).get_from_memory(key)
    }
}
