//! A scan of a bucket with history. It needs no view of its own: any later view has its version.

use drey_types::Version;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::limits::SCAN_PAGE_ENTRIES_MAX;
use drey_types::name::{BucketName, KeyRange};
use drey_types::operation::{Entry, Moment};
use drey_types::store::Read;

use super::state::{Order, Span};
use crate::keyspace::LeaseTimes;
use crate::{Catalog, ScanEnd};

/// A scan in progress.
#[derive(Clone, Debug)]
pub struct PastScan {
    bucket: BucketName,
    /// The id of the history, from the first page on.
    history: Option<Version>,
    /// A version, from the first page on.
    at: Moment,
    /// The keys that are not read yet.
    range: KeyRange,
    order: Order,
    /// How many more entries to return.
    wanted: u64,
    /// Whether a key with a lease has its time to live.
    shows_leases: bool,
}

impl PastScan {
    /// With `limit` 0, the scan returns all entries.
    pub fn new(bucket: &BucketName, range: KeyRange, limit: u64, reverse: bool, keys_only: bool, at: Moment) -> Self {
        let (order, wanted) = (Order { reverse, keys_only }, if limit == 0 { u64::MAX } else { limit });
        PastScan { bucket: bucket.unshared(), history: None, at, range, order, wanted, shows_leases: true }
    }

    /// Returns the keys as they are stored, for a backup, which has the leases themselves.
    pub(super) fn without_lease_times(self) -> Self {
        PastScan { shows_leases: false, ..self }
    }

    /// Returns the version that it reads, once it has read a page.
    pub fn version(&self) -> Version {
        if let Moment::Version(version) = self.at { version } else { Version(0) }
    }

    /// Reads the next page, which may be empty.
    pub fn page(
        &mut self,
        catalog: &Catalog,
        reader: &dyn Read,
        clock_ms: u64,
    ) -> Result<(Vec<Entry>, ScanEnd), Failure> {
        self.range.check()?;
        let past = catalog.past(reader, &self.bucket, clock_ms);
        if self.history.is_some() && self.history != past.as_ref().ok().map(|past| past.history.id) {
            return Err(Error::Compacted("the bucket or its history was removed during the scan".to_owned()).into());
        }
        let past = past?;
        (self.history, self.at) = (Some(past.history.id), Moment::Version(past.resolve(self.at)?));
        // One more entry shows whether the limit ends the scan.
        let wanted = self.wanted.saturating_add(1).min(SCAN_PAGE_ENTRIES_MAX as u64) as usize;
        let Span { mut records, rest, .. } = past.state(self.version()).span(&self.range, self.order, wanted)?;
        let end = match rest {
            _ if records.len() as u64 > self.wanted => {
                records.pop();
                ScanEnd::Limited
            }
            Some(rest) => {
                self.range = rest;
                ScanEnd::More
            }
            None => ScanEnd::Exhausted,
        };
        self.wanted -= records.len() as u64;
        let (times, mut entries) = (LeaseTimes::of(past.history, past.generation), Vec::with_capacity(records.len()));
        for (key, record) in records {
            let (lease, mut entry) = (record.header.lineage.deleting_lease(), record.entry(key, past.clock_ms));
            if lease != 0 && self.shows_leases {
                entry.ttl_ms = Some(times.ttl_ms(reader, lease, past.clock_ms)?);
            }
            entries.push(entry);
        }
        Ok((entries, end))
    }
}
