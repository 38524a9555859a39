//! The direct reads of a round, from one view of the store.

use std::fmt;
use std::sync::Arc;

use super::overlay::Unread;
use crate::error::Error;
use crate::limits::{SCAN_PAGE_ENTRIES_MAX, SCAN_PAGE_READ_BYTES_MAX, TASK_READ_BYTES_MAX};
use crate::machine::ScanEnd;
use crate::name::{BucketName, Key, KeyRange};
use crate::operation::{Entry, Reply};
use crate::storage_jobs::StateView;
use crate::store::StoreError;
use crate::types::GroupId;

/// About the memory of an entry in addition to its key and value.
const ENTRY_OVERHEAD_BYTES: usize = 200;

/// A bucket in a view.
pub(super) struct Source {
    view: Arc<StateView>,
    group: GroupId,
    bucket: BucketName,
    clock_ms: u64,
    /// The reads of the current task.
    pub reads: Reads,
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
        Source { view, group, bucket, clock_ms, reads: Reads::default() }
    }

    pub fn default_ttl_ms(&self) -> Option<u64> {
        self.view.catalog(self.group).ok()?.bucket(&self.bucket).ok()?.default_ttl_ms
    }

    pub fn get(&mut self, key: &Key) -> Result<Option<Entry>, Unread> {
        let catalog = self.view.catalog(self.group);
        let found = catalog.and_then(|catalog| catalog.get(&*self.view.store, &self.bucket, key, self.clock_ms));
        let Reply::Entry(entry) = self.reads.check(found)? else { unreachable!("a get returns an entry") };
        self.reads.count(key.as_bytes().len() + entry.as_ref().map_or(0, |entry| entry.value.len()))?;
        Ok(entry)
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
