//! The direct reads of a round, from one view of the store.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fmt, mem};

use bytes::Bytes;

use super::overlay::Unread;
use crate::collection::Pages;
use crate::collection::head::Head;
use crate::error::Error;
use crate::limits::{SCAN_PAGE_ENTRIES_MAX, SCAN_PAGE_READ_BYTES_MAX, TASK_PAGE_BYTES_MAX, TASK_READ_BYTES_MAX};
use crate::machine::keys::DataPrefix;
use crate::machine::{Failure, ScanEnd, StoredPages};
use crate::name::{BucketName, Key, KeyRange};
use crate::operation::Entry;
use crate::storage_jobs::StateView;
use crate::store::StoreError;
use crate::types::GroupId;

/// About the memory of an entry in addition to its key and value.
const ENTRY_OVERHEAD_BYTES: usize = 200;

/// A bucket in a view.
pub(super) struct Source {
    view: Arc<StateView>,
    group: GroupId,
    pub bucket: BucketName,
    clock_ms: u64,
    /// The reads of the current task.
    pub reads: Reads,
    pages: Arc<Mutex<ReadPages>>,
}

/// The pages of a bucket in the view of a round.
#[derive(Clone)]
pub struct ViewPages {
    view: Arc<StateView>,
    heap: DataPrefix,
    read: Arc<Mutex<ReadPages>>,
}

/// The pages that a round has read. Each counts once.
#[derive(Default)]
struct ReadPages {
    by_id: BTreeMap<u64, Bytes>,
    bytes_of_task: usize,
}

fn locked(pages: &Mutex<ReadPages>) -> MutexGuard<'_, ReadPages> {
    pages.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Pages for ViewPages {
    fn read(&self, id: u64) -> Result<Bytes, Failure> {
        let mut read = locked(&self.read);
        if let Some(page) = read.by_id.get(&id) {
            return Ok(page.clone());
        }
        if read.bytes_of_task > TASK_PAGE_BYTES_MAX {
            let max = TASK_PAGE_BYTES_MAX >> 20;
            return Err(Error::invalid(format!(
                "more than {max} MiB of elements were read: use HSCAN or a smaller range"
            ))
            .into());
        }
        let page = StoredPages { reader: &*self.view.store, heap: self.heap }.read(id)?;
        read.bytes_of_task += page.len() + ENTRY_OVERHEAD_BYTES;
        read.by_id.insert(id, page.clone());
        Ok(page)
    }

    fn are_drafts(&self) -> bool {
        true
    }
}

/// The reads of a task.
#[derive(Default)]
pub(super) struct Reads {
    pub bytes: usize,
    pub has_scanned: bool,
    /// Why a read has failed. After an error of the store, the shard must stop.
    pub failure: Option<Result<Error, StoreError>>,
}

impl Source {
    pub fn new(view: Arc<StateView>, group: GroupId, bucket: BucketName, clock_ms: u64) -> Source {
        Source { view, group, bucket, clock_ms, reads: Reads::default(), pages: Arc::default() }
    }

    pub fn take_reads(&mut self) -> Reads {
        self.reads.bytes += mem::take(&mut locked(&self.pages).bytes_of_task);
        mem::take(&mut self.reads)
    }

    pub fn pages(&self) -> Result<ViewPages, Error> {
        let catalog = self.view.catalog(self.group).map_err(|error| Error::NotReady(error.to_string()))?;
        if catalog.has_history(&self.bucket) {
            return Err(Error::no_collections(&self.bucket));
        }
        Ok(ViewPages {
            view: Arc::clone(&self.view),
            heap: catalog.heap_of(&self.bucket)?,
            read: Arc::clone(&self.pages),
        })
    }

    pub fn default_ttl_ms(&self) -> Option<u64> {
        self.view.catalog(self.group).ok()?.bucket(&self.bucket).ok()?.default_ttl_ms
    }

    /// Returns the entry of a key, and the head of its collection.
    pub fn get(&mut self, key: &Key) -> Result<Option<(Entry, Option<Head>)>, Unread> {
        let Source { view, bucket, reads, .. } = self;
        let key = key.as_bytes();
        let catalog = reads.check(view.catalog(self.group).map(Ok))?;
        let record = reads.check(Failure::split(catalog.find_record(&*view.store, bucket, key)))?;
        reads.count(key.len() + record.as_ref().map_or(0, |record| record.value.len()))?;
        let Some(record) = record else { return Ok(None) };
        let head = reads.check(record.head(key).map(Ok))?;
        Ok(Some((record.entry(key, self.clock_ms.max(catalog.clock_ms)), head)))
    }

    /// Returns the first `limit` entries of a range. 0 means all.
    pub fn scan(&mut self, range: &KeyRange, limit: usize, keys_only: bool) -> Result<Vec<Entry>, Unread> {
        let Source { view, bucket, reads, .. } = self;
        reads.has_scanned = true;
        let scan = view.catalog(self.group).map(|catalog| catalog.scan(bucket, range, limit as u64, false, keys_only));
        let (mut scan, mut entries) = (reads.check(scan)?, Vec::new());
        loop {
            let (page, end) = reads.check(scan.page(&*view.store, self.clock_ms).map(Ok))?;
            page.iter().try_for_each(|entry| reads.count(entry.key.len() + entry.value.len()))?;
            if end == ScanEnd::More && page.len() < SCAN_PAGE_ENTRIES_MAX {
                // The page has walked over large values or expired keys, which takes time.
                reads.count(SCAN_PAGE_READ_BYTES_MAX / 4)?;
            }
            entries.extend(page);
            if end != ScanEnd::More {
                return Ok(entries);
            }
        }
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
