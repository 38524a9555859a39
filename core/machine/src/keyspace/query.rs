//! Reads a page of the result of a [`Query`], or of a scan in a transaction that only reads.

use bytes::Bytes;
use drey_types::Version;
use drey_types::error::failure::Failure;
use drey_types::limits::SCAN_PAGE_ENTRIES_MAX;
use drey_types::operation::keyspace::{Found, Query};
use drey_types::operation::{KeyValue, RangeRead, TransactionResult};

use crate::history::{Order, Past};
use crate::keyspace::KeyCounts;

/// The keys that are read at once if the filters may refuse most of them.
const FILTERED_KEYS: u64 = 256;

/// What is left of the limits of a reply.
pub(crate) struct Allowance {
    pub reply_bytes: usize,
    /// The effort, as spans count it.
    pub cost: usize,
}

impl Past<'_> {
    /// Reads until the allowance is used up. Without `counts`, all replicas stop at the same key.
    pub(crate) fn query(
        &self,
        query: &Query,
        counts: Option<&KeyCounts>,
        left: &mut Allowance,
    ) -> Result<Found, Failure> {
        let version = query.read.at.unwrap_or(self.history.version());
        self.history.check_visible(version)?;
        self.read_page(query, version, counts, left)
    }

    /// Reads a range until the allowance is used up. Unlike a query, a scan also reads the versions that the
    /// compaction of a client has only hidden.
    pub(super) fn scan(
        &self,
        read: &RangeRead,
        counts: &KeyCounts,
        left: &mut Allowance,
    ) -> Result<TransactionResult, Failure> {
        let version = read.at.unwrap_or(self.history.version());
        self.history.check_readable(version)?;
        let query = Query { read: read.clone(), ..Query::new(read.range.clone()) };
        let found = self.read_page(&query, version, Some(counts), left)?;
        Ok(TransactionResult::Scan { more: found.more || found.rest.is_some(), entries: found.entries })
    }

    fn read_page(
        &self,
        query: &Query,
        version: Version,
        counts: Option<&KeyCounts>,
        left: &mut Allowance,
    ) -> Result<Found, Failure> {
        query.read.range.check()?;
        let (mut found, mut bytes) = (Found { rest: Some(query.read.range.clone()), ..Found::default() }, 0);
        while let Some(range) = found.rest.as_ref().filter(|_| left.cost > 0 && bytes < left.reply_bytes) {
            let needs_entries = query.needs_entries(&found);
            let (page, cost) = match counts.filter(|_| !needs_entries && range.only_key().is_none()) {
                Some(counts) => counts.count(self, version, range, left.cost)?,
                None => {
                    let reverse = query.read.reverse && query.sort.is_none();
                    let order = Order { reverse, keys_only: !(needs_entries && query.needs_values()) };
                    let span = self.state(version).span_or_key(range, order, wanted(query, &found))?;
                    let count = span.records.len() as u64;
                    let entries = span.records.into_iter().map(|(key, record)| record.key_value(key, self.clock_ms));
                    let mut entries: Vec<_> = entries.filter(|entry| needs_entries && query.admits(entry)).collect();
                    if (entries.len() as u64) < count || query.sort.is_some() {
                        entries.iter_mut().for_each(unshare);
                    }
                    (Found { entries, count, more: false, rest: span.rest }, span.cost)
                }
            };
            query.join(&mut found, page);
            (left.cost, bytes) = (left.cost.saturating_sub(cost), found.size());
        }
        left.reply_bytes = left.reply_bytes.saturating_sub(bytes);
        Ok(found)
    }
}

/// Copies an entry out of its block of memory, whose other entries are left out of the result.
fn unshare(KeyValue { entry, .. }: &mut KeyValue) {
    (entry.key, entry.value) = (Bytes::copy_from_slice(&entry.key), Bytes::copy_from_slice(&entry.value));
}

/// Returns how many keys to read next.
fn wanted(query: &Query, found: &Found) -> usize {
    if query.read.limit == 0 || query.sort.is_some() || !query.needs_entries(found) {
        return SCAN_PAGE_ENTRIES_MAX;
    }
    // One more shows whether the limit ends the result.
    let missing = (query.read.limit - found.entries.len() as u64).saturating_add(1);
    let at_least = if found.count > found.entries.len() as u64 { FILTERED_KEYS } else { 1 };
    missing.clamp(at_least, SCAN_PAGE_ENTRIES_MAX as u64) as usize
}
