//! Does the storage jobs of one shard. The worker owns the shard's handle of the store, the state
//! machines of its groups, the open views, and the snapshots that are being received.
//!
//! Invariants:
//! - A group's data and its applied index change in one batch, also when a snapshot is installed.
//!   What a large entry writes before that batch is in no view, and a start takes it back.
//! - All entries that [`StorageDone::Persisted`] reports were written before the persist began.
//! - A failure of the store is final: every job after [`StorageDone::Failed`] fails, too.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use drey_machine::apply::Committed;
use drey_machine::{BucketBounds, Machine, MemoryBounds, apply::Replies, keys};
use drey_types::budget::Budget;
use drey_types::knobs::Knob;
use drey_types::mutation::{Mutation, is_on};
use drey_types::placement::SYSTEM_GROUP;
use drey_types::store::{Store, StoreError, StoreMemory};
use drey_types::{GroupId, LogIndex, Ticket};

use crate::recovery::lost_store::Positions;
use crate::storage_jobs::Reader;
use crate::storage_jobs::changes_budget::ChangesBudget;
use crate::storage_jobs::divergent_data::DivergentDataSearch;
use crate::storage_jobs::job::{StorageDone, StorageJob, TicketedRead};
use crate::storage_jobs::long_jobs::PausedGroup;
use crate::storage_jobs::progress::Progress;
use crate::storage_jobs::snapshot_reader::SnapshotReader;
use crate::storage_jobs::staging::Staging;
use crate::storage_jobs::waiting::Watches;
use crate::storage_jobs::watches::Before;

/// The approximate number of bytes that one job counts. Other jobs wait meanwhile.
const COUNTED_BYTES_PER_JOB: usize = 256 << 10;

/// The storage side of a shard.
pub struct StorageWorker<S: Store> {
    pub(super) store: S,
    pub(super) machines: BTreeMap<GroupId, Machine>,
    pub(super) watches: Watches,
    pub(super) changes_budget: ChangesBudget,
    /// The group of the long job in progress. `machines` lacks it.
    pub(super) paused: Option<PausedGroup>,
    pub(super) memory: MemoryBounds,
    /// For a caller that has no reader of its own.
    pub(super) reader: Reader,
    pub(super) epoch: u32,
    /// The snapshots that are being sent.
    pub(super) snapshots: BTreeMap<Ticket, Arc<Mutex<SnapshotReader<S::View>>>>,
    /// The snapshots that are being received.
    pub(super) staging: BTreeMap<GroupId, Staging>,
    pub(super) divergent_searches: BTreeMap<GroupId, DivergentDataSearch>,
    /// The bounds of buckets that were reported last.
    pub(super) bounds: BTreeMap<GroupId, Arc<BucketBounds>>,
    /// The applied indexes at the beginning of the persist in progress.
    pub(super) persisting: Option<Vec<(GroupId, LogIndex)>>,
    /// A job has failed or panicked, so a machine may be ahead of the store. A later batch would
    /// store an applied index without the data before it.
    pub(super) is_broken: bool,
}

impl<S: Store> StorageWorker<S> {
    /// Returns a worker for the groups of `machines`, which [`Machine::recover`] returned for `store`.
    /// `epoch` is the log's, which is another one after each start.
    pub fn new(store: S, machines: impl IntoIterator<Item = Machine>, epoch: u32) -> StorageWorker<S> {
        StorageWorker {
            store,
            machines: machines.into_iter().map(|machine| (machine.group(), machine)).collect(),
            watches: Watches::default(),
            changes_budget: ChangesBudget::default(),
            paused: None,
            memory: MemoryBounds::default(),
            reader: Reader::new(epoch),
            epoch,
            snapshots: BTreeMap::new(),
            staging: BTreeMap::new(),
            divergent_searches: BTreeMap::new(),
            bounds: BTreeMap::new(),
            persisting: None,
            is_broken: false,
        }
    }

    /// Limits the memory for recent changes, which watchers read.
    #[must_use]
    pub fn with_changes_bytes_max(self, bytes: usize) -> StorageWorker<S> {
        self.with_changes_budget(Budget::of_one(bytes))
    }

    /// Lets the recent changes use memory that the shards share.
    #[must_use]
    pub fn with_changes_budget(self, budget: Budget) -> StorageWorker<S> {
        StorageWorker { changes_budget: ChangesBudget::of(budget), ..self }
    }

    /// Lets the worker hold `lock` while it applies an entry that reads much. If the workers of a
    /// node share it, the node needs the memory for only one such entry.
    #[must_use]
    pub fn with_lock_for_large_entries(mut self, lock: Arc<Mutex<()>>) -> StorageWorker<S> {
        self.memory.large_entries = lock;
        self
    }

    /// Returns a reader for this worker's [views](StorageWorker::view). A shard has at most one.
    /// The worker must then only get the reads that [need it](drey_types::operation::ReadOp::needs_worker).
    pub fn new_reader(&self) -> Reader {
        Reader::new(self.epoch)
    }

    /// Does one job. Returns the job's own result or [`StorageDone::Failed`].
    pub fn perform(&mut self, job: StorageJob) -> StorageDone {
        // Such a job meets a long one only if that has panicked.
        self.is_broken |= self.paused.is_some() && !job.can_run_in_pause();
        self.guarded(|worker| worker.dispatch(job)).unwrap_or_else(StorageDone::Failed)
    }

    /// Like the job [`StorageJob::Persist`], but waits until all changes so far are durable.
    pub fn persist_all(&mut self) -> StorageDone {
        // Only a panic leaves a long job unfinished.
        self.is_broken |= self.paused.is_some();
        let persisted = self.guarded(StorageWorker::persist_now);
        persisted.map_or_else(StorageDone::Failed, |()| StorageDone::Persisted { applied: self.applied() })
    }

    /// Calls [`Store::maintain`].
    pub fn maintain(&mut self) -> Result<(), StoreError> {
        // Their entries may never be committed.
        self.machines.values_mut().for_each(Machine::forget_prepared);
        self.changes_budget.grow_older();
        self.changes_budget.shrink(&mut self.machines);
        self.guarded(|worker| {
            worker.tell_format();
            worker.store.maintain()
        })
    }

    /// Returns whether it keeps large writes that no watcher has read lately. Only maintenance makes this true.
    pub fn has_unused_changes(&self) -> bool {
        self.changes_budget.has_unused_writes()
    }

    /// Forgets those writes, because the node is short of memory.
    pub fn release_unused_changes(&mut self) {
        self.changes_budget.release_unused_writes();
        self.changes_budget.shrink(&mut self.machines);
    }

    /// Returns the memory of the store, and that of the changes which are kept for watchers.
    pub fn memory(&mut self) -> (StoreMemory, usize) {
        let changes = self.machines.values_mut().flat_map(Machine::all_recent_changes);
        (self.store.memory(), changes.map(|recent| recent.bytes()).sum())
    }

    /// Tells the store the format of the cluster, if this shard has the system group.
    pub(crate) fn tell_format(&mut self) {
        if let Some(members) = self.machines.get(&SYSTEM_GROUP).and_then(Machine::members) {
            self.store.note_format(members.format());
        }
    }

    /// Closes the views of abandoned scans, which keep the space of old data. A read does so, too.
    pub fn close_idle_views(&mut self, now_ms: u64) {
        drop(self.reader.close_idle_views(now_ms));
    }

    /// Does work unless earlier work has failed or panicked.
    pub(super) fn guarded<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        if std::mem::replace(&mut self.is_broken, true) {
            return Err(StoreError::Failed("an earlier job has failed".to_owned()));
        }
        let done = work(self);
        self.is_broken = done.is_err();
        done
    }

    fn dispatch(&mut self, job: StorageJob) -> Result<StorageDone, StoreError> {
        match job {
            StorageJob::Apply { group, entries } => self.apply(group, &entries),
            StorageJob::Read { group, reads, now_ms, clock_ms } => self.read(group, reads, now_ms, clock_ms),
            StorageJob::Persist => self.persist(),
            StorageJob::Purge { group, limit } => self.purge(group, limit),
            StorageJob::SnapshotOpen { group, ticket } => self.snapshot_open(group, ticket),
            StorageJob::SnapshotRead { ticket, bytes_max } => self.snapshot_read(ticket, bytes_max)?.try_run(),
            StorageJob::SnapshotClose { ticket } => {
                self.snapshots.remove(&ticket);
                Ok(StorageDone::SnapshotClosed)
            }
            StorageJob::Scrub { group, index, position, bytes_max } => {
                self.scrub(group, index, position, bytes_max)?.try_run()
            }
            StorageJob::SnapshotStage { group, origin, chunk, data } => {
                let refused = self.snapshot_stage(group, &origin, chunk, data);
                refused.map(|refused| StorageDone::SnapshotStaged { group, chunk, refused: refused.err() })
            }
            StorageJob::SnapshotForget { group } => self.snapshot_forget(group),
            StorageJob::KeepDivergentData { group, tail, writes } => self.keep_divergent_data(group, tail, writes),
            StorageJob::SnapshotInstall { group, meta } => self.snapshot_install(group, meta),
        }
    }

    /// Resets a group to an empty state, durably. For a start after an interrupted installation of
    /// a snapshot.
    pub fn wipe(&mut self, group: GroupId) -> Result<(), StoreError> {
        self.staging.remove(&group);
        self.reader.close_group(group);
        let generation = self.machine(group)?.free_generation(&self.store)?;
        let mut writes = self.machine_mut(group)?.wipe(generation);
        writes.changes.insert(keys::staged(group), None);
        self.store.write(writes)?;
        self.persist_now()
    }

    /// Returns the positions of this shard's groups, which a member needs if it loses its store.
    pub fn positions(&self) -> Positions {
        let mut positions = Positions::default();
        for Progress { group, position, members, .. } in self.progress() {
            // A new member has no state until it has received one.
            positions.groups.extend((position.index > LogIndex(0)).then_some((group, position)));
            positions.members = positions.members.or(members);
        }
        positions
    }

    fn progress(&self) -> impl Iterator<Item = Progress> {
        self.machines.values().map(Progress::of).chain(self.paused.as_ref().map(|paused| paused.progress.clone()))
    }

    /// Returns a group's state machine, if the group is on this shard.
    pub fn group(&self, group: GroupId) -> Option<&Machine> {
        self.machines.get(&group)
    }

    /// Returns a hash of a group's state: see [`Machine::state_hash`].
    pub fn state_hash(&self, group: GroupId) -> Result<u64, StoreError> {
        self.machine(group)?.state_hash(&self.store)
    }

    /// Returns an unreachable key that no purge will remove. There must be none.
    pub fn stray_key(&self, group: GroupId) -> Result<Option<Bytes>, StoreError> {
        let staging = self.staging.get(&group).map(Staging::generation);
        self.machine(group)?.stray_key(&self.store, staging)
    }

    /// Returns a difference between a group's state machine and its store. There must be none.
    pub fn differs_from_store(&self, group: GroupId) -> Result<Option<String>, StoreError> {
        self.machine(group)?.differs_from_store(&self.store)
    }

    /// Returns whether a view is open for a snapshot. It keeps the engine from freeing old data.
    pub fn has_open_snapshot(&self) -> bool {
        !self.snapshots.is_empty()
    }

    /// Returns the store.
    pub fn store(&self) -> &S {
        &self.store
    }

    /// Ends the worker and returns the store.
    pub fn into_store(self) -> S {
        self.store
    }

    pub(super) fn machine(&self, group: GroupId) -> Result<&Machine, StoreError> {
        self.machines.get(&group).ok_or_else(|| StoreError::Failed(format!("group {group} is not on this shard")))
    }

    pub(super) fn machine_mut(&mut self, group: GroupId) -> Result<&mut Machine, StoreError> {
        self.machines.get_mut(&group).ok_or_else(|| StoreError::Failed(format!("group {group} is not on this shard")))
    }

    fn apply(&mut self, group: GroupId, entries: &[Committed]) -> Result<StorageDone, StoreError> {
        let Some(machine) = self.machines.get_mut(&group) else {
            return Err(StoreError::Failed(format!("group {group} is not on this shard")));
        };
        let before = Before::of(machine);
        let replies = machine.apply_to(&mut self.store, entries, &self.memory)?;
        self.report_applied(group, &before, replies)
    }

    pub(super) fn report_applied(
        &mut self,
        group: GroupId,
        before: &Before,
        replies: Replies,
    ) -> Result<StorageDone, StoreError> {
        let Some(machine) = self.machines.get_mut(&group) else {
            return Err(StoreError::Failed(format!("group {group} is not on this shard")));
        };
        let (index, purge, clock) =
            (machine.applied(), machine.needs_purge() || machine.needs_count(), machine.clock());
        let long_work = std::mem::take(&mut machine.long_work);
        let bounds = changed_bounds(machine, &mut self.bounds);
        let nearly_full = machine.nearly_full_buckets();
        let evictions = machine.due_evictions();
        let members = machine.members().cloned().filter(|members| before.members.as_ref() != Some(members));
        let is_watched = self.watches.has(group) || self.changes_budget.was_read_lately(group);
        let watched = self.watches.answer_changed(machine, before);
        if is_watched {
            self.changes_budget
                .make_room_for(group, machine.recent_changes().bytes().saturating_sub(before.changes_bytes));
        }
        self.changes_budget.shrink(&mut self.machines);
        if members.is_some() {
            self.tell_format();
        }
        Ok(StorageDone::Applied {
            group,
            index,
            replies,
            watched,
            purge,
            bounds,
            evictions,
            nearly_full,
            clock,
            members,
            long_work,
        })
    }

    fn read(
        &mut self,
        group: GroupId,
        reads: Vec<TicketedRead>,
        now_ms: u64,
        clock_ms: u64,
    ) -> Result<StorageDone, StoreError> {
        self.close_idle_views(now_ms);
        let (mut results, mut view) = (Vec::with_capacity(reads.len()), None);
        for (ticket, read) in reads {
            match read {
                read if read.needs_worker() => match self.machines.get_mut(&group) {
                    Some(machine) => {
                        self.changes_budget.note_read(group, &read);
                        self.watches.read(machine, ticket, read, clock_ms, &mut results);
                    }
                    None => return Err(StoreError::Failed(format!("group {group} is not on this shard"))),
                },
                read => {
                    let view = view.get_or_insert_with(|| Arc::new(self.own_view()));
                    let started = self.reader.begin(view, group, vec![(ticket, read)], (now_ms, clock_ms))?;
                    results.extend(started.results);
                    for slow in started.slow {
                        results.push(self.reader.complete(slow.run(view), now_ms)?);
                    }
                }
            }
        }
        self.close_idle_views(now_ms);
        Ok(self.reader.report(results))
    }

    fn persist(&mut self) -> Result<StorageDone, StoreError> {
        let applied = match self.persisting.take() {
            Some(applied) => applied,
            None => {
                if !is_on(Mutation::TruncatedBeforeDurable) {
                    self.store.begin_persist()?;
                }
                self.applied()
            }
        };
        if self.store.is_persisting()? {
            self.persisting = Some(applied);
            return Ok(StorageDone::Persisting);
        }
        Ok(StorageDone::Persisted { applied })
    }

    /// Persists the store and waits. The indexes of a persist in progress are forgotten, because
    /// they may belong to a state that was replaced.
    pub(super) fn persist_now(&mut self) -> Result<(), StoreError> {
        self.persisting = None;
        self.store.persist()
    }

    /// Returns the indexes up to which the logs may be truncated after a persist.
    fn applied(&self) -> Vec<(GroupId, LogIndex)> {
        // The log of a lost state must not be truncated, since another member may need it.
        self.progress().map(|it| (it.group, if it.is_lost { LogIndex(0) } else { it.position.index })).collect()
    }

    fn purge(&mut self, group: GroupId, limit: usize) -> Result<StorageDone, StoreError> {
        let staging = self.staging.get(&group).map(Staging::generation);
        let Some(machine) = self.machines.get_mut(&group) else {
            return Err(StoreError::Failed(format!("group {group} is not on this shard")));
        };
        machine.count_some(&self.store, Knob::CountedBytes.or(COUNTED_BYTES_PER_JOB) as u64)?;
        let writes = machine.purge(&self.store, limit, staging)?;
        let more = machine.needs_purge() || machine.needs_count();
        let bounds = changed_bounds(machine, &mut self.bounds);
        let nearly_full = machine.nearly_full_buckets();
        let evictions = machine.due_evictions();
        self.store.write(writes)?;
        Ok(StorageDone::Purged { group, more, bounds, evictions, nearly_full })
    }

    fn snapshot_open(&mut self, group: GroupId, ticket: Ticket) -> Result<StorageDone, StoreError> {
        let snapshot = SnapshotReader::new(self.machine(group)?, self.store.view());
        let meta = snapshot.meta();
        self.snapshots.insert(ticket, Arc::new(Mutex::new(snapshot)));
        Ok(StorageDone::SnapshotOpened { group, ticket, meta })
    }
}

/// Returns the buckets of a group that have a bound, if one of them has changed since they were
/// last reported.
fn changed_bounds(machine: &Machine, reported: &mut BTreeMap<GroupId, Arc<BucketBounds>>) -> Option<Arc<BucketBounds>> {
    let bounds = machine.bucket_bounds();
    let before = reported.entry(machine.group()).or_default();
    (**before != bounds).then(|| {
        *before = Arc::new(bounds);
        Arc::clone(before)
    })
}
