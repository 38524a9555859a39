//! A scan of one bucket, page by page. The caller provides what the pages are read from: the store,
//! or a view of it.

use std::ops::ControlFlow;

use bytes::Bytes;
use drey_types::collection::Summary;
use drey_types::error::Error;
use drey_types::knobs::Knob;
use drey_types::limits::{SCAN_PAGE_BYTES_MAX, SCAN_PAGE_ENTRIES_MAX, SCAN_PAGE_READ_BYTES_MAX};
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::{BucketName, KeyRange};
use drey_types::operation::{Content, Entry};
use drey_types::store::{Detail, Read, StoreError};
use drey_types::{GroupId, Version};

use crate::keys::{StoreRange, group_range};
use crate::keyspace::LeaseTimes;
use crate::outlines::visit_keys;
use crate::read::Catalog;
use crate::record::ValueHeader;
use crate::state::Machine;

/// The most entries for which a page has room from the start.
const ENTRIES_EXPECTED_MAX: usize = 128;
/// The least that a record adds to its value.
const HEADER_BYTES: usize = 9;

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
    values: Values,
    /// The times of leases, if the entries show them as their TTLs.
    leases: Option<Box<LeaseTimes>>,
    /// The number of records that were read, including those that have expired.
    stored_keys: u64,
    /// How many more entries to return. None: all.
    wanted: Option<u64>,
    version: Version,
    /// The group's clock at the start of the scan, which decides what has expired.
    clock_ms: u64,
}

/// What a scan returns in the place of values. For a collection, that is always its summary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Values {
    Whole,
    Empty,
    Lengths,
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

/// A page that is being read. Its keys and values share one buffer, so an entry costs no
/// allocation.
#[derive(Default)]
struct Page {
    /// The key and the value of each entry, one after the other.
    bytes: Vec<u8>,
    entries: Vec<PageEntry>,
    /// The size of all records that were read for it.
    read_bytes: usize,
    /// The last key of the store that was read.
    last: Vec<u8>,
}

struct PageEntry {
    header: ValueHeader,
    key_bytes: usize,
    value_bytes: usize,
}

impl Page {
    fn push(&mut self, header: ValueHeader, key: &[u8], value: &[u8], entries_max: usize) {
        if self.entries.is_empty() {
            // Most entries of a range are of about the same size.
            let expected = entries_max.min(ENTRIES_EXPECTED_MAX);
            self.entries.reserve(expected);
            self.bytes.reserve((expected * (key.len() + value.len())).min(SCAN_PAGE_BYTES_MAX));
        }
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        self.entries.push(PageEntry { header, key_bytes: key.len(), value_bytes: value.len() });
    }

    fn into_entries(mut self, values: Values, clock_ms: u64) -> Vec<Entry> {
        // Each entry keeps the whole buffer.
        if self.bytes.capacity() > 2 * self.bytes.len() {
            self.bytes.shrink_to_fit();
        }
        let mut rest = Bytes::from(self.bytes);
        let entry = |PageEntry { header, key_bytes, value_bytes }| {
            let entry = header.entry(rest.split_to(key_bytes), rest.split_to(value_bytes), clock_ms);
            if values == Values::Lengths && !header.is_head {
                Entry { content: Content::Length, ..entry }
            } else {
                entry
            }
        };
        self.entries.into_iter().map(entry).collect()
    }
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
        self.catalog().scan(bucket, range, limit, reverse, keys_only)
    }
}

impl Catalog {
    pub fn scan(
        &self,
        bucket: &BucketName,
        range: &KeyRange,
        limit: u64,
        reverse: bool,
        keys_only: bool,
    ) -> Result<Scan, Error> {
        let data = self.data_of(bucket)?;
        let (start, end) = data.range(range);
        let wanted = (limit > 0).then_some(limit);
        let version = self.buckets.histories.get(bucket).map_or(self.version, |history| history.version());
        let (group, clock_ms) = (self.group, self.hidden_ms(bucket));
        let values = if keys_only { Values::Empty } else { Values::Whole };
        Ok(Scan {
            group,
            start,
            end,
            prefix_len: data.len(),
            reverse,
            values,
            leases: None,
            stored_keys: 0,
            wanted,
            version,
            clock_ms,
        })
    }

    /// Fails if the first copy of an import has brought only a part of a bucket's keys.
    pub fn check_has_all_keys(&self, bucket: &BucketName) -> Result<(), Error> {
        self.buckets.histories.get(bucket).map_or(Ok(()), |history| history.check_complete())
    }

    /// Starts a scan of all keys of a bucket that loads no values.
    pub fn scan_to_count(&self, bucket: &BucketName, with_sizes: bool) -> Result<Scan, Error> {
        let values = if with_sizes { Values::Lengths } else { Values::Empty };
        let history = if with_sizes { self.buckets.histories.get(bucket) } else { None };
        let leases = history.map(|history| Box::new(LeaseTimes::of(history, self.generation)));
        Ok(Scan { values, leases, ..self.scan(bucket, &KeyRange::default(), 0, false, true)? })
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

    /// Returns the range of the store that later pages read.
    pub fn rest(&self) -> StoreRange {
        if self.leases.is_some() { group_range(self.group) } else { (self.start.clone(), self.end.clone()) }
    }

    /// Returns the number of records that were read, including those that have expired.
    pub fn stored_keys(&self) -> u64 {
        self.stored_keys
    }

    /// See [`Scan::page`].
    pub fn next_page(&mut self, reader: &dyn Read, clock_ms: u64) -> Result<(Vec<Entry>, ScanEnd), StoreError> {
        self.page_of(reader, clock_ms, SCAN_PAGE_ENTRIES_MAX)
    }

    /// Like [`Scan::page`], for a page that no client sees.
    pub fn inner_page(&mut self, reader: &dyn Read, clock_ms: u64) -> Result<(Vec<Entry>, ScanEnd), StoreError> {
        self.page_of(reader, clock_ms, Knob::InnerScanKeys.or(SCAN_PAGE_ENTRIES_MAX))
    }

    fn page_of(
        &mut self,
        reader: &dyn Read,
        clock_ms: u64,
        entries_max: usize,
    ) -> Result<(Vec<Entry>, ScanEnd), StoreError> {
        if self.start >= self.end {
            return Ok((Vec::new(), ScanEnd::Exhausted));
        }
        let entries_max = self.wanted.unwrap_or(u64::MAX).min(entries_max as u64) as usize;
        let mut page = Page::default();
        let mut cut = false;
        let order = (self.reverse, Detail::values_if(self.values == Values::Whole));
        visit_keys(reader, (&self.start, &self.end), order, |store_key, outline, loaded| {
            let header = outline.header;
            let length = outline.size.to_le_bytes();
            let key = &store_key[self.prefix_len..];
            let value = match self.values {
                Values::Whole => loaded,
                _ if header.is_head => &loaded[..loaded.len().min(Summary::HEAD_BYTES)],
                Values::Empty => &[],
                Values::Lengths => &length,
            };
            let lives = header.lives_at(self.clock_ms);
            let size = store_key.len() + HEADER_BYTES + loaded.len();
            let bytes = page.bytes.len() + key.len() + value.len();
            let full = lives && (page.entries.len() >= entries_max || bytes > SCAN_PAGE_BYTES_MAX);
            if (full || page.read_bytes + size > SCAN_PAGE_READ_BYTES_MAX) && !page.last.is_empty() {
                cut = true;
                return Ok(ControlFlow::Break(()));
            }
            page.read_bytes += size;
            self.stored_keys += 1;
            if lives {
                page.push(header, key, value, entries_max);
            }
            store_key.clone_into(&mut page.last);
            Ok(ControlFlow::Continue(()))
        })?;
        self.advance(&page.last, page.entries.len() as u64);
        let clock_ms = clock_ms.max(self.clock_ms);
        if let Some(leases) = &self.leases {
            for PageEntry { header, .. } in page.entries.iter_mut().filter(|it| it.header.lineage.deleting_lease() != 0)
            {
                header.expiry_ms = Some(clock_ms + leases.ttl_ms(reader, header.lineage.lease, clock_ms)?);
            }
        }
        Ok((page.into_entries(self.values, clock_ms), self.end_of_page(cut)))
    }

    fn advance(&mut self, last: &[u8], entries: u64) {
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
