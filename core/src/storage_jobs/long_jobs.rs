//! Lets the other groups of a shard go on while it applies a large write.
//!
//! The job reads from views, and locks the worker only to write a batch. So another thread can do other
//! jobs meanwhile. Groups share no key, so that changes no result. Until the job ends, views show its
//! group as it was before.

use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use drey_machine::apply::Committed;
use drey_machine::entry::is_long;
use drey_machine::keys::{StoreRange, group_range};
use drey_machine::view::SharedView;
use drey_machine::{Catalog, Writable};
use drey_types::GroupId;
use drey_types::mutation::{Mutation, is_on};
use drey_types::store::{Outline, Pinned, Read, Store, StoreError, Visit, VisitOutline, WriteSet};

use crate::storage_jobs::StorageWorker;
use crate::storage_jobs::job::{StorageDone, StorageJob};
use crate::storage_jobs::progress::Progress;
use crate::storage_jobs::watches::Before;

/// Why a job has given up the worker's lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    /// It has written a batch.
    Step,
    /// The store is busy with earlier batches. So the caller should take its time.
    Wait,
    /// It is about to end. Other jobs must be reported by then, or wait for its result, because theirs could include it.
    Last,
}

/// A group as it was before its long job.
#[derive(Clone)]
pub(super) struct PausedGroup {
    pub catalog: Catalog,
    pub progress: Progress,
    store: Arc<dyn Read + Send + Sync>,
}

impl StorageJob {
    /// Returns its group, if it must keep its order with that group's other jobs.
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

    /// Returns whether the worker can do it during the long job of another group.
    pub(crate) fn can_run_in_pause(&self) -> bool {
        matches!(self, StorageJob::Apply { .. } | StorageJob::Read { .. } | StorageJob::Persist)
    }
}

impl<S: Store<View: Sync>> StorageWorker<S> {
    /// Like [`StorageWorker::perform`]. Meanwhile, others can take views, and do the jobs of other groups
    /// that the schedule lets overtake it.
    pub fn perform_long(worker: &Mutex<Self>, job: StorageJob, pause: &mut dyn FnMut(Pause)) -> StorageDone {
        let StorageJob::Apply { group, entries } = job else { return locked(worker).perform(job) };
        Self::apply_long(worker, group, entries, pause).unwrap_or_else(StorageDone::Failed)
    }

    fn apply_long(
        worker: &Mutex<Self>,
        group: GroupId,
        entries: Vec<Committed>,
        pause: &mut dyn FnMut(Pause),
    ) -> Result<StorageDone, StoreError> {
        let (mut machine, view, lock, mut bounds) = locked(worker).guarded(|worker| {
            let catalog = worker.machine(group)?.catalog();
            let machine = worker.machines.remove(&group).expect("it has a catalog");
            let progress = Progress::of(&machine);
            worker.paused = Some(PausedGroup { catalog, progress, store: Arc::new(worker.store.view()) });
            // The jobs that overtake this one must not wait for the lock, because it needs the worker.
            let bounds = worker.memory.clone();
            let lock = std::mem::take(&mut worker.memory.large_entries);
            Ok((machine, Some(worker.store.view()), lock, bounds))
        })?;
        let _turn = entries.iter().any(|entry| is_long(&entry.commands)).then(|| {
            bounds.large_entries = Arc::default();
            locked(&lock)
        });
        let before = Before::of(&machine);
        let replies = machine.apply_to(&mut Routed(SharedStore { worker, view, pause }), &entries, &bounds);
        drop(entries);
        pause(Pause::Last);
        locked(worker).guarded(|worker| {
            worker.machines.insert(group, machine);
            (worker.paused, worker.memory.large_entries) = (None, Arc::clone(&lock));
            worker.report_applied(group, &before, replies?)
        })
    }
}

/// After a panic in the middle of a change, the worker itself refuses all jobs.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The worker's store, for a long job.
struct SharedStore<'a, S: Store> {
    worker: &'a Mutex<StorageWorker<S>>,
    /// Has all batches of the job. None after one has failed.
    view: Option<S::View>,
    pause: &'a mut dyn FnMut(Pause),
}

impl<S: Store> Route for SharedStore<'_, S> {
    fn of(&self, _: &[u8]) -> Result<&dyn Read, StoreError> {
        Ok(self.view.as_ref().ok_or_else(|| StoreError::Failed("an earlier batch has failed".to_owned()))?)
    }
}

impl<S: Store> Writable for Routed<SharedStore<'_, S>> {
    fn write_batch(&mut self, batch: WriteSet) -> Result<(), StoreError> {
        let SharedStore { worker: shared, view, pause } = &mut self.0;
        *view = None;
        let mut worker = locked(shared);
        while worker.guarded(|worker| worker.store.is_congested_for(&batch))? {
            drop(worker);
            pause(Pause::Wait);
            worker = locked(shared);
        }
        *view = Some(worker.guarded(|worker| worker.store.write(batch).map(|()| worker.store.view()))?);
        drop(worker);
        pause(Pause::Step);
        Ok(())
    }
}

impl PausedGroup {
    /// Returns a view of the store in which this group has its former state.
    pub(super) fn beside(&self, others: Box<dyn SharedView>) -> Box<dyn SharedView> {
        Box::new(Routed(SplitView { range: group_range(self.catalog.group), paused: Arc::clone(&self.store), others }))
    }
}

/// No read spans several groups.
struct SplitView {
    range: StoreRange,
    paused: Arc<dyn Read + Send + Sync>,
    others: Box<dyn SharedView>,
}

impl Route for SplitView {
    fn of(&self, key: &[u8]) -> Result<&dyn Read, StoreError> {
        let is_paused = (&self.range.0[..]..&self.range.1[..]).contains(&key);
        Ok(if is_paused && !is_on(Mutation::ViewShowsLongJob) { &*self.paused } else { &*self.others })
    }

    fn pinned(&self) -> Pinned {
        Pinned { bytes: self.paused.pinned().bytes + self.others.pinned().bytes, churn_bytes: None }
    }
}

/// Selects the view that has a key.
trait Route {
    fn of(&self, key: &[u8]) -> Result<&dyn Read, StoreError>;

    /// See [`Read::pinned`].
    fn pinned(&self) -> Pinned {
        Pinned::default()
    }
}

struct Routed<R>(R);

impl<R: Route> Read for Routed<R> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.0.of(key)?.get(key)
    }

    fn get_up_to(&self, key: &[u8], bytes_max: usize) -> Result<Result<Option<Bytes>, usize>, StoreError> {
        self.0.of(key)?.get_up_to(key, bytes_max)
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.0.of(start)?.scan(start, end, reverse, visit)
    }

    fn scan_borrowed(&self, start: &[u8], end: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), StoreError> {
        self.0.of(start)?.scan_borrowed(start, end, reverse, visit)
    }

    fn get_outline(&self, key: &[u8]) -> Result<Option<Outline>, StoreError> {
        self.0.of(key)?.get_outline(key)
    }

    fn scan_outlines(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: VisitOutline<'_>,
    ) -> Result<(), StoreError> {
        self.0.of(start)?.scan_outlines(start, end, reverse, visit)
    }

    fn pinned(&self) -> Pinned {
        self.0.pinned()
    }

    fn get_from_memory(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.0.of(key).ok()?.get_from_memory(key)
    }
}
