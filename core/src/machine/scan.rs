//! A scan of one bucket, page by page. The caller provides what the pages are read from: the store,
//! or a view of it.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::error::Error;
use crate::knobs::Knob;
use crate::limits::{SCAN_PAGE_BYTES_MAX, SCAN_PAGE_ENTRIES_MAX, SCAN_PAGE_READ_BYTES_MAX};
use crate::machine::read::Catalog;
use crate::machine::record::{ValueHeader, damaged};
use crate::machine::state::Machine;
use crate::mutation::{Mutation, is_on};
use crate::name::{BucketName, KeyRange};
use crate::operation::typed::Entry;
use crate::store::{Read, StoreError};
use crate::types::{GroupId, Version};

/// The most entries for which a page has room from the start.
const ENTRIES_EXPECTED_MAX: usize = 128;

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

    fn into_entries(mut self, clock_ms: u64) -> Vec<Entry> {
        // Each entry keeps the whole buffer.
        if self.bytes.capacity() > 2 * self.bytes.len() {
            self.bytes.shrink_to_fit();
        }
        let mut rest = Bytes::from(self.bytes);
        let entry = |PageEntry { header, key_bytes, value_bytes }| {
            header.entry(rest.split_to(key_bytes), rest.split_to(value_bytes), clock_ms)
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
    pub(crate) fn scan(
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

    /// See [`Scan::page`].
    pub(crate) fn next_page(&mut self, reader: &dyn Read, clock_ms: u64) -> Result<(Vec<Entry>, ScanEnd), StoreError> {
        self.page_of(reader, clock_ms, SCAN_PAGE_ENTRIES_MAX)
    }

    /// Like [`Scan::page`], for a page that no client sees.
    pub(crate) fn inner_page(&mut self, reader: &dyn Read, clock_ms: u64) -> Result<(Vec<Entry>, ScanEnd), StoreError> {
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
        let (mut page, mut cut, mut failed) = (Page::default(), false, None);
        reader.scan_borrowed(&self.start, &self.end, self.reverse, &mut |store_key, record| {
            let (header, value) = match ValueHeader::decode(record) {
                Ok(decoded) => decoded,
                Err(error) => {
                    failed = Some(damaged(store_key, error));
                    return ControlFlow::Break(());
                }
            };
            let (key, value) =
                (&store_key[self.prefix_len..], if self.keys_only && !header.is_head { &[] } else { value });
            let (lives, size) = (header.lives_at(self.clock_ms), store_key.len() + record.len());
            let bytes = page.bytes.len() + key.len() + value.len();
            let full = lives && (page.entries.len() >= entries_max || bytes > SCAN_PAGE_BYTES_MAX);
            if (full || page.read_bytes + size > SCAN_PAGE_READ_BYTES_MAX) && !page.last.is_empty() {
                cut = true;
                return ControlFlow::Break(());
            }
            page.read_bytes += size;
            if lives {
                page.push(header, key, value, entries_max);
            }
            store_key.clone_into(&mut page.last);
            ControlFlow::Continue(())
        })?;
        if let Some(error) = failed {
            return Err(error);
        }
        self.advance(&page.last, page.entries.len() as u64);
        Ok((page.into_entries(clock_ms.max(self.clock_ms)), self.end_of_page(cut)))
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
