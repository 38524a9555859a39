//! A scan of one bucket, page by page. The caller provides what the pages are read from: the store,
//! or a view of it.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::error::Error;
use crate::limits::{SCAN_PAGE_BYTES_MAX, SCAN_PAGE_ENTRIES_MAX, SCAN_PAGE_READ_BYTES_MAX};
use crate::machine::record::{ValueRecord, damaged};
use crate::machine::state::Machine;
use crate::mutation::{Mutation, is_on};
use crate::name::{BucketName, KeyRange};
use crate::operation::Entry;
use crate::store::{Read, StoreError};
use crate::types::{GroupId, Version};

/// A scan in progress.
#[derive(Clone, Debug)]
pub struct Scan {
    group: GroupId,
    /// The range of the store that is not read yet.
    start: Vec<u8>,
    end: Vec<u8>,
    /// The length of the prefix that the store has in front of the user's keys.
    prefix_len: usize,
    reverse: bool,
    keys_only: bool,
    /// How many more entries to return. None: all.
    wanted: Option<u64>,
    version: Version,
    /// The group's clock at the start of the scan, which decides what has expired.
    clock_ms: u64,
}

/// What follows a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanEnd {
    /// There is another page.
    More,
    /// The range has no more keys.
    Exhausted,
    /// The limit is reached, and the range has more keys.
    Limited,
}

/// A page that is being read.
struct Page {
    entries: Vec<Entry>,
    /// The size of its keys and values.
    bytes: usize,
    /// The size of all records that were read for it.
    read_bytes: usize,
    /// The last key of the store that was read.
    last: Bytes,
}

impl Machine {
    /// Starts a scan. With `limit` 0, it returns all entries.
    pub fn scan(
        &self,
        bucket: &BucketName,
        range: &KeyRange,
        limit: u64,
        reverse: bool,
        keys_only: bool,
    ) -> Result<Scan, Error> {
        let data = self.generation().data(self.bucket(bucket)?.data_version());
        let (start, end) = data.range(range);
        let wanted = (limit > 0).then_some(limit);
        let (group, version, clock_ms) = (self.group(), self.version(), self.clock_ms());
        Ok(Scan { group, start, end, prefix_len: data.len(), reverse, keys_only, wanted, version, clock_ms })
    }
}

impl Scan {
    /// Returns the group that is read.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Returns the group's version at the start of the scan.
    pub fn version(&self) -> Version {
        self.version
    }

    /// Reads the next page. `reader` must show the same state for all pages. If all keys that one
    /// page may read have expired, the page is empty and another one follows. `clock_ms` is an
    /// estimate of the group's clock, used to compute the remaining times to live.
    pub fn page(&mut self, reader: &dyn Read, clock_ms: u64) -> Result<(Vec<Entry>, ScanEnd), StoreError> {
        let mut page = Page { entries: Vec::new(), bytes: 0, read_bytes: 0, last: Bytes::new() };
        if self.start >= self.end {
            return Ok((page.entries, ScanEnd::Exhausted));
        }
        let entries_max = self.wanted.unwrap_or(u64::MAX).min(SCAN_PAGE_ENTRIES_MAX as u64) as usize;
        let mut cut = false;
        let mut failed = None;
        reader.scan(&self.start, &self.end, self.reverse, &mut |key, value| {
            let size = key.len() + value.len();
            let record = match ValueRecord::decode(value) {
                Ok(record) => record,
                Err(error) => {
                    failed = Some(damaged(&key, error));
                    return ControlFlow::Break(());
                }
            };
            let lives = record.lives_at(self.clock_ms);
            let bytes = key.len() - self.prefix_len + if self.keys_only { 0 } else { record.value.len() };
            let full = lives && (page.entries.len() >= entries_max || page.bytes + bytes > SCAN_PAGE_BYTES_MAX);
            if (full || page.read_bytes + size > SCAN_PAGE_READ_BYTES_MAX) && !page.last.is_empty() {
                cut = true;
                return ControlFlow::Break(());
            }
            page.read_bytes += size;
            if lives {
                page.bytes += bytes;
                let mut entry = record.entry(&key.slice(self.prefix_len..), clock_ms);
                if self.keys_only {
                    entry.value = Bytes::new();
                }
                page.entries.push(entry);
            }
            page.last = key;
            ControlFlow::Continue(())
        })?;
        if let Some(error) = failed {
            return Err(error);
        }
        self.advance(&page.last, page.entries.len() as u64);
        Ok((page.entries, self.end_of_page(cut)))
    }

    fn advance(&mut self, last: &Bytes, entries: u64) {
        if let Some(wanted) = &mut self.wanted {
            *wanted -= entries;
        }
        if last.is_empty() {
            return;
        }
        if self.reverse {
            self.end = last.to_vec();
        } else {
            self.start = last.to_vec();
            self.start.push(if is_on(Mutation::PageSkipsLonger) { u8::MAX } else { 0 });
        }
    }

    fn end_of_page(&self, cut: bool) -> ScanEnd {
        match (cut, self.wanted) {
            (false, _) => ScanEnd::Exhausted,
            (true, Some(0)) => ScanEnd::Limited,
            (true, _) => ScanEnd::More,
        }
    }
}
