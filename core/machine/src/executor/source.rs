//! The direct reads of a round, from one view of the store.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fmt, mem};

use bytes::Bytes;
use drey_types::collection::Pages;
use drey_types::collection::field_expiry::Clock;
use drey_types::collection::head::Head;
use drey_types::collection::lean_reads::steps_for;
use drey_types::collection::operation::TaskPosition;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::knobs::Knob;
use drey_types::limits::{SCAN_PAGE_ENTRIES_MAX, SCAN_PAGE_READ_BYTES_MAX, TASK_PAGE_BYTES_MAX, TASK_READ_BYTES_MAX};
use drey_types::name::{BucketName, Key, KeyRange};
use drey_types::operation::Entry;
use drey_types::store::StoreError;
use drey_types::{GroupId, LogIndex, Term, Version};

use super::meter::{Meter, TimeCheck};
use super::overlay::Unread;
use super::overlay::bound::FullBucket;
use super::predecessor::{Chain, Predecessor};
use crate::absent_keys::{self, AbsentKeys};
use crate::deletions::Deletions;
use crate::keys::DataPrefix;
use crate::view::StateView;
use crate::{Catalog, ScanEnd, StoredPages, ValueRecord};

/// About the memory of an entry in addition to its key and value.
const ENTRY_OVERHEAD_BYTES: usize = 200;

/// A bucket in a view.
pub(super) struct Source {
    view: Arc<StateView>,
    group: GroupId,
    pub bucket: BucketName,
    /// The term of the leader whose executor runs this round. A stand-in and a query have no term.
    pub executor_term: Option<Term>,
    moment: Moment,
    /// How far the Unix time is ahead of the group's clock. A query has none, and needs none.
    pub unix_offset_ms: i64,
    /// The reads of the current task.
    pub reads: Reads,
    shared: Arc<Shared>,
    /// The bucket's functions, once a task has read them.
    functions: Option<Bytes>,
    /// Its writes take the place of the view's keys. It may be empty.
    predecessor: Predecessor,
    /// Whether a task has read a time to live from the predecessor. That rests on an estimate of
    /// the clock, whose error must not add up from round to round.
    has_inherited_ttl: bool,
}

/// The head of a collection, and the view that has its stored pages.
#[derive(Clone)]
pub(super) struct ViewHead {
    pub head: Head,
    view: Arc<StateView>,
}

/// The time of a round, on the clock of its group.
#[derive(Clone, Copy, Debug)]
pub enum Moment {
    /// The time at which it begins. A task that meets a key which has expired by then waits, and runs again.
    Present(u64),
    /// The same for tasks that have waited. Keys exist until the view has seen them expire.
    AfterExpiries(u64),
    /// The same for a round that counts only if its write succeeds. That write is later, so it would lose against a key
    /// that has expired by now. Such a key does not exist, which the write compares.
    BeforeWrite(u64),
    /// The time with which its write will be stamped. Keys that expire until then do not exist.
    Future(u64),
}

impl Moment {
    fn clock_ms(self) -> u64 {
        match self {
            Moment::Present(clock_ms)
            | Moment::AfterExpiries(clock_ms)
            | Moment::BeforeWrite(clock_ms)
            | Moment::Future(clock_ms) => clock_ms,
        }
    }
}

/// What a round shares with its collections.
#[derive(Default)]
struct Shared {
    pages: Mutex<ReadPages>,
    meter: Meter,
}

/// The pages of a bucket in the view of a round.
#[derive(Clone)]
pub struct ViewPages {
    view: Arc<StateView>,
    /// That of the view.
    applied: LogIndex,
    heap: DataPrefix,
    shared: Arc<Shared>,
}

impl ViewPages {
    pub(super) fn with_head(&self, head: Head) -> ViewHead {
        ViewHead { head, view: Arc::clone(&self.view) }
    }
}

/// The pages that a round has read, and the memory of its current task.
#[derive(Default)]
struct ReadPages {
    /// Those that no edit holds.
    by_id: BTreeMap<(LogIndex, u64), Bytes>,
    bytes_of_task: usize,
    /// The size of the task's keys and values, which leave less memory for pages.
    other_bytes_of_task: usize,
    /// A command copies the edited pages that it changes again. The former ones go when it ends.
    copied_bytes_of_command: usize,
    bytes_max: usize,
}

impl ReadPages {
    fn check_memory(&self) -> Result<(), Error> {
        if self.bytes_of_task + self.other_bytes_of_task + self.copied_bytes_of_command <= self.bytes_max {
            return Ok(());
        }
        let max = self.bytes_max >> 20;
        let advice = if self.bytes_max < TASK_PAGE_BYTES_MAX { ", or give the node more --memory" } else { "" };
        Err(Error::invalid(format!(
            "more than {max} MiB of elements and values were read: use HSCAN or a smaller range{advice}"
        )))
    }
}

fn locked(pages: &Mutex<ReadPages>) -> MutexGuard<'_, ReadPages> {
    pages.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Pages for ViewPages {
    fn read(&self, id: u64) -> Result<Bytes, Failure> {
        let mut read = locked(&self.shared.pages);
        if let Some(page) = read.by_id.get(&(self.applied, id)) {
            return Ok(page.clone());
        }
        read.check_memory()?;
        let page = StoredPages { reader: &*self.view.store, heap: self.heap }.read(id)?;
        self.spend(steps_for(page.len()))?;
        read.bytes_of_task += page.len() + ENTRY_OVERHEAD_BYTES;
        read.by_id.insert((self.applied, id), page.clone());
        Ok(page)
    }

    fn spend(&self, steps: u64) -> Result<(), Failure> {
        Ok(self.shared.meter.spend(steps)?)
    }

    fn hand_over(&self, id: u64) {
        locked(&self.shared.pages).by_id.remove(&(self.applied, id));
    }

    fn count_copy(&self, bytes: usize) -> Result<(), Failure> {
        let mut read = locked(&self.shared.pages);
        read.copied_bytes_of_command += bytes + ENTRY_OVERHEAD_BYTES;
        Ok(read.check_memory()?)
    }
}

/// The reads of a task.
#[derive(Default)]
pub(super) struct Reads {
    pub bytes: usize,
    /// Whether it has read what no comparison covers: a range, or the mark of an absent key.
    pub has_scanned: bool,
    /// When the first of the keys that it has found expires.
    pub first_expiry_ms: Option<u64>,
    /// Whether it has met something that has expired, and must wait for the entry that removes it.
    pub awaits_expiry: bool,
    /// Why a read has failed. After an error of the store, the shard must stop.
    pub failure: Option<Result<Error, StoreError>>,
}

impl Source {
    pub(super) fn new(
        view: Arc<StateView>,
        group: GroupId,
        bucket: BucketName,
        executor_term: Option<Term>,
        moment: Moment,
        memory_bytes: usize,
        predecessor: Predecessor,
    ) -> Source {
        let pages = ReadPages { bytes_max: memory_bytes.min(TASK_PAGE_BYTES_MAX), ..ReadPages::default() };
        let shared = Arc::new(Shared { pages: Mutex::new(pages), meter: Meter::default() });
        let (reads, functions, has_inherited_ttl) = Default::default();
        Source {
            view,
            group,
            bucket,
            executor_term,
            moment,
            unix_offset_ms: 0,
            reads,
            shared,
            functions,
            predecessor,
            has_inherited_ttl,
        }
    }

    /// Returns the chain that this round continues, if it may go on.
    pub(super) fn chain(&self) -> Option<Chain> {
        (!self.has_inherited_ttl).then_some(self.predecessor.chain)
    }

    /// Returns whether the predecessor has written a key, so that the view's entry is outdated.
    pub(super) fn is_being_written(&self, key: &Key) -> bool {
        self.predecessor.written.contains_key(key)
    }

    /// Fails if the version of a key is not known yet. The round then runs again, after its predecessor.
    pub(super) fn check_has_version(&mut self, key: &Key) -> Result<(), Unread> {
        let is_known = !self.is_being_written(key);
        let unknown = || Error::NotReady("a watched key is being written".to_owned());
        self.reads.check(Ok(is_known.then_some(()).ok_or_else(unknown)))
    }

    pub(super) fn begin_command(&self, time_check: TimeCheck) {
        locked(&self.shared.pages).copied_bytes_of_command = 0;
        self.shared.meter.begin_command(time_check);
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.reads.bytes + locked(&self.shared.pages).bytes_of_task
    }

    pub(super) fn meter(&self) -> &Meter {
        &self.shared.meter
    }

    /// Returns the size of the bucket and its maximum, if it has one and no history.
    fn size_and_bound(&self) -> Option<(u64, u64)> {
        let catalog = self.view.catalog(self.group).ok()?;
        let max_bytes = catalog.bucket(&self.bucket).ok()?.max_bytes?;
        let bytes = catalog.bounded_size(&self.bucket)?;
        (!catalog.has_history(&self.bucket)).then_some((bytes, max_bytes))
    }

    pub(super) fn full_bucket(&self) -> Option<FullBucket> {
        let (bytes, max_bytes) = self.size_and_bound()?;
        let accepted_bytes = self.view.catalog(self.group).ok()?.accepted_size(&self.bucket)?;
        (bytes >= max_bytes).then_some(FullBucket { max_bytes, accepted_bytes, bytes })
    }

    pub(super) fn is_below_bound(&self) -> bool {
        self.size_and_bound().is_some_and(|(bytes, max_bytes)| bytes < max_bytes)
    }

    pub(super) fn take_reads(&mut self) -> Reads {
        let mut pages = locked(&self.shared.pages);
        self.reads.bytes += mem::take(&mut pages.bytes_of_task);
        pages.other_bytes_of_task = 0;
        pages.copied_bytes_of_command = 0;
        self.shared.meter.restart();
        mem::take(&mut self.reads)
    }

    pub(super) fn pages(&self) -> Result<ViewPages, Error> {
        self.pages_in(&self.view)
    }

    pub(super) fn pages_of(&self, head: &ViewHead) -> Result<ViewPages, Error> {
        self.pages_in(&head.view)
    }

    fn pages_in(&self, view: &Arc<StateView>) -> Result<ViewPages, Error> {
        let catalog = view.catalog(self.group).map_err(|error| Error::NotReady(error.to_string()))?;
        if catalog.has_history(&self.bucket) {
            return Err(Error::no_collections(&self.bucket));
        }
        Ok(ViewPages {
            view: Arc::clone(view),
            applied: catalog.applied,
            heap: catalog.heap_of(&self.bucket)?,
            shared: Arc::clone(&self.shared),
        })
    }

    pub(super) fn clock(&self) -> Clock {
        let applied_ms = self.view.catalog(self.group).map_or(0, |catalog| catalog.clock_ms);
        let now_ms = self.moment.clock_ms().max(applied_ms);
        let hidden_ms = if let Moment::Future(_) = self.moment { now_ms } else { applied_ms };
        let frozen_ms = self.view.catalog(self.group).ok().and_then(|catalog| catalog.frozen_ms(&self.bucket));
        Clock { now_ms, hidden_ms: frozen_ms.unwrap_or(hidden_ms) }
    }

    /// Returns the error for a task that writes, if the bucket is importing.
    pub(super) fn refusal_of_writes(&self) -> Option<Error> {
        Some(self.view.catalog(self.group).ok()?.import(&self.bucket)?.refusal(&self.bucket))
    }

    pub(super) fn functions(&mut self) -> Result<Bytes, Unread> {
        let Source { view, bucket, reads, functions, .. } = self;
        if functions.is_none() {
            let catalog = reads.check(view.catalog(self.group).map(Ok))?;
            let entry = reads.check(Failure::split(catalog.functions(&*view.store, bucket)))?;
            *functions = Some(entry.map(|entry| entry.value).unwrap_or_default());
        }
        Ok(functions.clone().unwrap_or_default())
    }

    /// Returns the data version of the bucket, and the position of the round after so many writes.
    pub(super) fn position(&self, writes: u64) -> Option<(Version, TaskPosition)> {
        let catalog = self.view.catalog(self.group).ok()?;
        let position = TaskPosition { applied: catalog.applied, predecessor: self.predecessor.number, writes };
        Some((catalog.bucket(&self.bucket).ok()?.data_version(), position))
    }

    pub(super) fn deletions(&self) -> Option<&Deletions> {
        Some(&self.view.catalog(self.group).ok()?.deletions)
    }

    pub(super) fn absent_keys(&self) -> Option<&AbsentKeys> {
        Some(&self.view.catalog(self.group).ok()?.absent_keys)
    }

    pub(super) fn fingerprint(&self, key: &Key) -> u64 {
        absent_keys::fingerprint(&self.bucket, key.as_bytes())
    }

    /// Returns None if the bucket does not exist.
    pub(super) fn was_deleted_since(&self, key: &Key, data_version: Version, pop: TaskPosition) -> Option<bool> {
        let (present, _) = self.position(0)?;
        Some(self.deletions()?.has_since(
            &self.bucket,
            [data_version, present],
            key.as_bytes(),
            pop,
            self.executor_term,
        ))
    }

    pub(super) fn has_history(&self) -> bool {
        self.view.catalog(self.group).is_ok_and(|catalog| catalog.has_history(&self.bucket))
    }

    pub(super) fn default_ttl_ms(&self) -> Option<u64> {
        self.view.catalog(self.group).ok()?.bucket(&self.bucket).ok()?.default_ttl_ms
    }

    /// Returns the entry of a key, and the head of its collection.
    pub(super) fn get(&mut self, key: &Key) -> Result<Option<(Entry, Option<ViewHead>)>, Unread> {
        if let Some(entry) = self.predecessor.written.get(key).cloned() {
            self.reads.count(key.as_bytes().len() + entry.as_ref().map_or(0, |entry| entry.value.len()))?;
            let Some(mut entry) = entry else { return Ok(None) };
            let passed_ms = self.clock().now_ms.saturating_sub(self.predecessor.began_ms);
            entry.ttl_ms = entry.ttl_ms.map(|ttl_ms| ttl_ms.saturating_sub(passed_ms).max(1));
            self.has_inherited_ttl |= entry.ttl_ms.is_some();
            // The overlay asks once for each key. As the only owner of the pages, it edits them in place.
            return Ok(Some((entry, self.predecessor.heads.remove(key))));
        }
        let record = self.find(key)?;
        let key = key.as_bytes();
        let bytes = key.len() + record.as_ref().map_or(0, |record| record.value.len());
        self.reads.count(bytes)?;
        self.share_memory_with_pages()?;
        let Some(record) = record else { return Ok(None) };
        let head = self.reads.check(record.head(key).map(Ok))?;
        self.await_expiry_at(head.as_ref().and_then(|head| head.sweep_ms))?;
        let head = head.map(|head| ViewHead { head, view: Arc::clone(&self.view) });
        let now_ms = self.clock().now_ms;
        let catalog = self.reads.check(self.view.catalog(self.group).map(Ok))?;
        let of_lease = catalog.find_lease_ttl_ms(&*self.view.store, &self.bucket, key, now_ms);
        let lease_ttl_ms = self.reads.check(Failure::split(of_lease))?;
        let entry = record.entry(key, now_ms);
        let entry = Entry { ttl_ms: lease_ttl_ms.or(entry.ttl_ms), ..entry };
        self.await_expiry_of(&entry)?;
        Ok(Some((entry, head)))
    }

    /// Returns the entry of a key that is not being written, with the length of its value in place of that.
    pub(super) fn outline(&mut self, key: &Key) -> Result<Option<Entry>, Unread> {
        let now_ms = self.clock().now_ms;
        let Source { view, bucket, reads, .. } = self;
        let catalog = reads.check(view.catalog(self.group).map(Ok))?;
        let (record, entry) =
            reads.check(Failure::split(catalog.find_outline(&*view.store, bucket, key, now_ms)))?.unzip();
        reads.count(key.as_bytes().len())?;
        let entry = self.unless_expired(record)?.and(entry);
        entry.iter().try_for_each(|entry| self.await_expiry_of(entry))?;
        Ok(entry)
    }

    fn find(&mut self, key: &Key) -> Result<Option<ValueRecord>, Unread> {
        let Source { view, bucket, reads, .. } = self;
        let catalog = reads.check(view.catalog(self.group).map(Ok))?;
        let record = reads.check(Failure::split(catalog.find_record(&*view.store, bucket, key.as_bytes())))?;
        self.unless_expired(record)
    }

    /// Counts the lookup of a record, and returns it if its key exists at the moment of the round.
    fn unless_expired(&mut self, record: Option<ValueRecord>) -> Result<Option<ValueRecord>, Unread> {
        let Source { view, bucket, reads, .. } = self;
        let catalog = reads.check(view.catalog(self.group).map(Ok))?;
        self.shared.meter.count(steps_for(record.as_ref().map_or(0, |record| record.value.len())));
        if catalog.frozen_ms(bucket).is_some() {
            return Ok(record);
        }
        let record = match self.moment {
            Moment::Present(_) | Moment::AfterExpiries(_) => record,
            // A history lets its keys expire one after the other.
            Moment::BeforeWrite(_) if catalog.has_history(bucket) => record,
            Moment::BeforeWrite(clock_ms) | Moment::Future(clock_ms) => {
                record.filter(|record| record.lives_at(clock_ms))
            }
        };
        let expiry_ms = record.as_ref().and_then(|record| record.expiry_ms);
        reads.first_expiry_ms = reads.first_expiry_ms.into_iter().chain(expiry_ms).min();
        self.await_expiry_at(expiry_ms)?;
        Ok(record)
    }

    /// Ends the task if it has met something that expires at `expiry_ms`, and that time has passed.
    fn await_expiry_at(&mut self, expiry_ms: Option<u64>) -> Result<(), Unread> {
        let (Moment::Present(clock_ms) | Moment::BeforeWrite(clock_ms)) = self.moment else { return Ok(()) };
        let is_shown = |catalog: &Catalog| catalog.shown_expiry_ms(&self.bucket, clock_ms).is_some();
        if expiry_ms.is_none_or(|expiry_ms| expiry_ms > clock_ms) || !self.view.catalog(self.group).is_ok_and(is_shown)
        {
            return Ok(());
        }
        self.reads.awaits_expiry = true;
        self.reads.check(Ok(Err(Error::NotReady("a key is about to expire".to_owned()))))
    }

    /// Like [`Source::await_expiry_at`], for an entry. That has a millisecond left if its time has passed.
    fn await_expiry_of(&mut self, entry: &Entry) -> Result<(), Unread> {
        self.await_expiry_at((entry.ttl_ms == Some(1)).then_some(0))
    }

    /// Fails if the task's keys, values and pages together are more than it may hold.
    fn share_memory_with_pages(&mut self) -> Result<(), Unread> {
        let mut pages = locked(&self.shared.pages);
        pages.other_bytes_of_task = self.reads.bytes;
        self.reads.check(Ok(pages.check_memory()))
    }

    /// Returns the first `limit` entries of a range. 0 means all.
    pub(super) fn scan(&mut self, range: &KeyRange, limit: usize, keys_only: bool) -> Result<Vec<Entry>, Unread> {
        let Source { view, bucket, reads, .. } = self;
        reads.has_scanned = true;
        let scan = view.catalog(self.group).map(|catalog| catalog.scan(bucket, range, limit as u64, false, keys_only));
        let (mut scan, mut entries) = (reads.check(scan)?, Vec::new());
        loop {
            let (page, end) = reads.check(scan.inner_page(&*view.store, self.moment.clock_ms()).map(Ok))?;
            page.iter().try_for_each(|entry| reads.count(entry.key.len() + entry.value.len()))?;
            self.shared.meter.count(page.len() as u64);
            if end == ScanEnd::More && page.len() < Knob::InnerScanKeys.or(SCAN_PAGE_ENTRIES_MAX) {
                // The page has walked over large values or expired keys, which takes time.
                reads.count(SCAN_PAGE_READ_BYTES_MAX / 4)?;
            }
            let mut pages = locked(&self.shared.pages);
            pages.other_bytes_of_task = reads.bytes;
            reads.check(Ok(pages.check_memory()))?;
            entries.extend(page);
            if end != ScanEnd::More {
                break;
            }
        }
        entries.iter().try_for_each(|entry| self.await_expiry_of(entry))?;
        Ok(entries)
    }
}

impl Reads {
    fn count(&mut self, bytes: usize) -> Result<(), Unread> {
        self.bytes += bytes + ENTRY_OVERHEAD_BYTES;
        if self.bytes <= TASK_READ_BYTES_MAX {
            return Ok(());
        }
        self.check(Ok(Err(Error::invalid(format!(
            "the commands read too much: the maximum is {} MiB, with {ENTRY_OVERHEAD_BYTES} bytes more for each key",
            TASK_READ_BYTES_MAX >> 20
        )))))
    }

    fn check<T>(&mut self, result: Result<Result<T, Error>, StoreError>) -> Result<T, Unread> {
        match result {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => _ = self.failure.get_or_insert(Ok(error)),
            Err(error) => self.failure = Some(Err(error)),
        }
        Err(Unread)
    }
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Source").field("bucket", &self.bucket).finish_non_exhaustive()
    }
}

impl fmt::Debug for ViewHead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.head.fmt(f)
    }
}
