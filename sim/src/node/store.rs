//! The store of a node, which all its shards share. A crash can take each shard back to its own last persist,
//! whatever the others have persisted. It can report an error, and some persists continue in the background.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use drey_core::ShardId;
use drey_core::machine::outlines::header_len;
use drey_core::store::outline::{Outline, VisitOutline};
use drey_core::store::{MemoryStore, MemoryView, Read, Store, StoreError, WriteSet};

use crate::faults::{Fault, Faults};
use crate::rng::Rng;

/// The most checks that find a persist in progress.
const CHECKS_MAX: u64 = 3;

thread_local! {
    /// The number of calls that succeed before one fails, within [`failing_after`].
    static CALLS_LEFT: Cell<Option<u64>> = const { Cell::new(None) };
    /// The error of that call, until it is returned.
    static ERROR: Cell<Option<StoreError>> = const { Cell::new(None) };
    /// The store was read within [`noting_reads`].
    static WAS_READ: Cell<bool> = const { Cell::new(false) };
    /// The keys that the job has found in memory, within [`noting_reads`].
    static IN_MEMORY: RefCell<Option<Vec<Vec<u8>>>> = const { RefCell::new(None) };
}

/// Runs a job. Returns its result, and whether it has read in a way that can need the disk.
pub fn noting_reads<T>(job: impl FnOnce() -> T) -> (T, bool) {
    WAS_READ.set(false);
    IN_MEMORY.set(Some(Vec::new()));
    let done = job();
    IN_MEMORY.set(None);
    (done, WAS_READ.get())
}

/// Runs a job. The store and its views answer `calls` calls, fail the next one without an effect,
/// and then work again. Returns the job's result, and the error if it occurred.
pub fn failing_after<T>(calls: u64, is_damage: bool, job: impl FnOnce() -> T) -> (T, Option<StoreError>) {
    let error = match is_damage {
        true => StoreError::Damaged("a checksum is wrong".to_owned()),
        false => StoreError::Failed("the disk says so".to_owned()),
    };
    CALLS_LEFT.set(Some(calls));
    ERROR.set(Some(error.clone()));
    // After a panic, the thread goes on with another run, which must not inherit the failure.
    let done = catch_unwind(AssertUnwindSafe(job));
    let has_failed = CALLS_LEFT.take().is_none();
    (done.unwrap_or_else(|panic| resume_unwind(panic)), has_failed.then_some(error))
}

/// Runs a job in which the process may end. After [`stop_job`], the job changes nothing more.
pub(super) fn stoppable<T>(job: impl FnOnce() -> T) -> T {
    failing_after(u64::MAX, false, job).0
}

pub(super) fn stop_job() {
    CALLS_LEFT.set(Some(0));
    ERROR.set(Some(StoreError::Failed("the process has ended".to_owned())));
}

fn count_read() -> Result<(), StoreError> {
    WAS_READ.set(true);
    count_call()
}

fn count_call() -> Result<(), StoreError> {
    match CALLS_LEFT.replace(CALLS_LEFT.get().and_then(|left| left.checked_sub(1))) {
        Some(0) => ERROR.take().map_or(Ok(()), Err),
        _ => Ok(()),
    }
}

/// A handle to the store.
#[derive(Clone)]
pub struct SharedStore {
    store: Arc<Mutex<MemoryStore>>,
    batches: Arc<AtomicU64>,
    /// None for a tool that has the whole store to itself.
    shard: Option<ShardId>,
    volatile: Arc<Mutex<Volatile>>,
    persist: Option<BackgroundPersist>,
    is_congested: bool,
}

/// The batches of each shard that a crash can lose: their numbers, and the writes that undo them.
type Volatile = BTreeMap<Option<ShardId>, Vec<(u64, WriteSet)>>;

/// A persist that one handle has begun.
#[derive(Clone, Copy)]
struct BackgroundPersist {
    /// The number of batches when it began. It covers only these.
    batches: u64,
    /// How many more checks find it in progress.
    checks_left: u64,
}

impl Default for SharedStore {
    fn default() -> SharedStore {
        SharedStore::of(MemoryStore::new())
    }
}

impl SharedStore {
    fn of(store: MemoryStore) -> SharedStore {
        SharedStore {
            store: Arc::new(Mutex::new(store)),
            batches: Arc::default(),
            shard: None,
            volatile: Arc::default(),
            persist: None,
            is_congested: false,
        }
    }

    pub(crate) fn of_shard(&self, shard: ShardId) -> SharedStore {
        SharedStore { shard: Some(shard), ..self.clone() }
    }

    /// Makes all batches durable, because other shards will write their keys from now on.
    pub(crate) fn reshard(&self) {
        self.volatile().clear();
    }

    fn volatile(&self) -> MutexGuard<'_, Volatile> {
        self.volatile.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// Makes the batches of this handle durable that have a lower number.
    fn persist_before(&self, end: u64) {
        for (_, batches) in
            self.volatile().iter_mut().filter(|(shard, _)| self.shard.is_none() || self.shard == **shard)
        {
            batches.retain(|(number, _)| *number >= end);
        }
    }

    /// Takes each shard back. `kept` tells how many of its volatile batches survive.
    fn roll_back(&self, mut kept: impl FnMut(usize) -> usize) {
        for mut batches in std::mem::take(&mut *self.volatile()).into_values().rev() {
            for (_, undo) in batches.split_off(kept(batches.len())).into_iter().rev() {
                self.lock().write(undo).expect("memory does not fail");
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, MemoryStore> {
        // A worker that panics ends the run, so the poison can be ignored.
        self.store.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// Returns an independent copy.
    pub fn copy(&self) -> SharedStore {
        let volatile = Arc::new(Mutex::new(self.volatile().clone()));
        SharedStore { volatile, batches: Arc::new(self.batches().into()), ..SharedStore::of(self.lock().clone()) }
    }

    /// Returns an independent copy without the batches since it was last persisted.
    pub fn copy_of_persisted(&self) -> SharedStore {
        let copy = self.copy();
        copy.roll_back(|_| 0);
        copy
    }

    /// Returns all keys and values.
    pub fn pairs(&self) -> Vec<(Bytes, Bytes)> {
        self.lock().pairs()
    }

    /// Returns the number of batches so far. While a process runs, nothing else changes the data.
    pub fn batches(&self) -> u64 {
        self.batches.load(Ordering::Relaxed)
    }

    /// Takes each shard back to its last persisted batch or to a later one.
    pub fn crash(&self, rng: &mut Rng, faults: &mut Faults) {
        self.roll_back(|all| {
            let kept = match rng.below(3) {
                0 => all,
                1 => 0,
                _ => rng.between(0, all as u64) as usize,
            };
            faults.record_times(Fault::StoreRolledBack, u64::from(kept < all));
            kept
        });
    }
}

impl Read for SharedStore {
    /// Half of the keys are in memory, for a job that must not wait for the disk.
    fn get_from_memory(&self, key: &[u8]) -> Option<Option<Bytes>> {
        key.last().filter(|last| last.is_multiple_of(2))?;
        IN_MEMORY.with_borrow_mut(|keys| keys.as_mut().map(|keys| keys.push(key.to_vec())))?;
        self.lock().get_from_memory(key)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let is_in_memory = IN_MEMORY.with_borrow(|keys| keys.iter().flatten().any(|known| known == key));
        if is_in_memory {
            count_call()?
        } else {
            count_read()?
        }
        self.lock().get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        // Scans a view, so that the visitor can use the store.
        self.view().scan(start, end, reverse, visit)
    }

    fn get_outline(&self, key: &[u8]) -> Result<Option<Outline>, StoreError> {
        Ok(self.get(key)?.map(|value| Outline { start: value.slice(..outlined_len(key, &value)), len: value.len() }))
    }

    fn scan_outlines(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: VisitOutline<'_>,
    ) -> Result<(), StoreError> {
        self.scan_borrowed(start, end, reverse, &mut |key, value| {
            visit(key, Outline { start: &value[..outlined_len(key, value)], len: value.len() })
        })
    }
}

/// Returns how much of a value its outline has. A real engine has the least for large values, and all of small ones.
fn outlined_len(key: &[u8], value: &[u8]) -> usize {
    if value.len().is_multiple_of(3) { value.len() } else { header_len(key, value) }
}

/// A view of the store, which can fail like the store itself.
pub struct View(MemoryView);

impl Read for View {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        count_read()?;
        self.0.get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        count_read()?;
        self.0.scan(start, end, reverse, visit)
    }

    fn get_outline(&self, key: &[u8]) -> Result<Option<Outline>, StoreError> {
        Ok(self.get(key)?.map(|value| Outline { start: value.slice(..outlined_len(key, &value)), len: value.len() }))
    }

    fn scan_outlines(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: VisitOutline<'_>,
    ) -> Result<(), StoreError> {
        self.scan_borrowed(start, end, reverse, &mut |key, value| {
            visit(key, Outline { start: &value[..outlined_len(key, value)], len: value.len() })
        })
    }

    /// Half of the keys are in memory.
    fn get_from_memory(&self, key: &[u8]) -> Option<Option<Bytes>> {
        key.last().filter(|last| last.is_multiple_of(2)).and_then(|_| self.0.get_from_memory(key))
    }
}

impl Store for SharedStore {
    type View = View;

    fn view(&self) -> View {
        View(self.lock().view())
    }

    fn write(&mut self, batch: WriteSet) -> Result<(), StoreError> {
        count_call()?;
        let number = self.batches.fetch_add(1, Ordering::Relaxed);
        self.is_congested = number.is_multiple_of(3);
        let mut store = self.lock();
        let changes = batch.changes.keys().map(|key| Ok((key.clone(), store.get(key)?))).collect::<Result<_, _>>()?;
        self.volatile().entry(self.shard).or_default().push((number, WriteSet { changes }));
        store.write(batch)
    }

    fn is_congested_for(&mut self, _: &WriteSet) -> Result<bool, StoreError> {
        Ok(std::mem::take(&mut self.is_congested))
    }

    fn writes_at_once(&self) -> bool {
        true
    }

    fn persist(&mut self) -> Result<(), StoreError> {
        count_call()?;
        self.persist = None;
        self.persist_before(u64::MAX);
        Ok(())
    }

    fn begin_persist(&mut self) -> Result<(), StoreError> {
        count_call()?;
        let batches = self.batches();
        self.persist = Some(BackgroundPersist { batches, checks_left: batches % (CHECKS_MAX + 1) });
        Ok(())
    }

    fn is_persisting(&mut self) -> Result<bool, StoreError> {
        count_call()?;
        let Some(persist) = self.persist.take() else { return Ok(false) };
        match persist.checks_left.checked_sub(1) {
            Some(checks_left) => self.persist = Some(BackgroundPersist { checks_left, ..persist }),
            None => self.persist_before(persist.batches),
        }
        Ok(self.persist.is_some())
    }
}
