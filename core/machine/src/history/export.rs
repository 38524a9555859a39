//! Reads a bucket with its history, for a backup: the leases, the first state, each change, the current keys.
//!
//! A part of a history is a list of [`Step`]s. Archives contain these bytes, so later versions must
//! read them. They describe writes and not records, so that no archive can make a store
//! inconsistent. Times are in milliseconds since 1970.

use drey_types::Version;
use drey_types::codec::Codec;
use drey_types::error::failure::Failure;
use drey_types::limits::{SCAN_PAGE_BYTES_MAX, SCAN_PAGE_ENTRIES_MAX, SCAN_PAGE_READ_BYTES_MAX};
use drey_types::name::{BucketName, KeyRange};
use drey_types::operation::replay::Kind;
use drey_types::operation::replay::{Beginning, Step};
use drey_types::operation::{Entry, Moment};
use drey_types::store::{Read, StoreError};

use super::state::Order;
use super::{History, Past, PastScan, Position};
use crate::record::{Lineage, StoredRecord};
use crate::{Catalog, ScanEnd};

/// An export in progress. All its pages must come from the same view, or compactions would overtake it.
#[derive(Clone, Debug)]
pub struct Export {
    bucket: BucketName,
    version: Version,
    next: Phase,
}

#[derive(Clone, Debug)]
enum Phase {
    Begin,
    Leases(u64),
    Sessions(u64),
    FirstState(KeyRange),
    Changes(Position),
    CurrentState(PastScan),
}

impl Export {
    pub fn new(bucket: BucketName) -> Export {
        Export { bucket, version: Version(0), next: Phase::Begin }
    }

    /// Returns the group's version, once a page was read. Later versions of the bucket can jump to it.
    pub fn version(&self) -> Version {
        self.version
    }

    /// Reads the next page: current entries, or one entry that carries a part of the history.
    pub fn page(
        &mut self,
        catalog: &Catalog,
        reader: &dyn Read,
        clock_ms: u64,
    ) -> Result<(Vec<Entry>, ScanEnd), Failure> {
        let past = catalog.past(reader, &self.bucket, clock_ms)?;
        self.version = catalog.version;
        // An import may have written only a part of the last version.
        let last = past.history.complete_version().unwrap_or(past.history.version());
        past.history.check_complete_at(last)?;
        let (mut steps, mut next) = match &mut self.next {
            Phase::Begin if past.history.has_leases() => (past.beginning(), Phase::Leases(0)),
            Phase::Begin => (past.beginning(), Phase::FirstState(KeyRange::default())),
            Phase::Leases(from) => {
                let (leases, next) = past.leases(*from)?;
                let steps = leases.iter().map(|lease| Step::Lease { id: lease.id, ttl_ms: lease.ttl_ms });
                (steps.collect(), next.map_or(Phase::Sessions(0), Phase::Leases))
            }
            Phase::Sessions(from) => {
                let (sessions, next) = past.sessions(*from)?;
                let steps = sessions.into_iter().map(Step::Session);
                (steps.collect(), next.map_or(Phase::FirstState(KeyRange::default()), Phase::Sessions))
            }
            Phase::FirstState(range) => past.first_state(range)?,
            Phase::Changes(from) => past.changes_from(*from, last)?,
            Phase::CurrentState(scan) => return scan.page(catalog, reader, clock_ms),
        };
        if steps.is_empty() && matches!(self.next, Phase::Changes(_)) {
            steps.push(Step::End(last));
            let at = if last == past.history.version() { Moment::Now } else { Moment::Version(last) };
            let scan = PastScan::new(&self.bucket, KeyRange::default(), 0, false, false, at);
            next = Phase::CurrentState(scan.without_lease_times());
        }
        self.next = next;
        Ok((vec![Entry::of_history(steps.to_bytes())], ScanEnd::More))
    }
}

impl Past<'_> {
    fn beginning(&self) -> Vec<Step> {
        let History { origin, keep_ms, first, first_ms, first_change, named_since, gaps, .. } = self.history.clone();
        let first_ms = self.wall_ms(first_ms);
        let begin = Step::Begin(Beginning { origin, keep_ms, first, first_ms, first_change, named_since, gaps });
        [begin].into_iter().chain(self.history.yields().then_some(Step::Yields)).collect()
    }

    fn first_state(&self, range: &KeyRange) -> Result<(Vec<Step>, Phase), StoreError> {
        let first_change = self.history.first_change;
        let span = self.state(first_change.previous()).span(range, Order::default(), SCAN_PAGE_ENTRIES_MAX)?;
        let step = |(key, StoredRecord { header, value })| {
            let expiry_ms = header.expiry_ms.map(|expiry_ms| self.wall_ms(expiry_ms));
            let Lineage { created, puts, lease, attributes } = header.lineage;
            let key = Step::Key { key, value, expiry_ms, version: header.version, created, puts, lease };
            Step::of_attributes(attributes).into_iter().chain([key])
        };
        let next = span.rest.map_or(Phase::Changes(Position::first_of(first_change)), Phase::FirstState);
        Ok((span.records.into_iter().flat_map(step).collect(), next))
    }

    fn changes_from(&self, mut next: Position, last: Version) -> Result<(Vec<Step>, Phase), StoreError> {
        let (mut steps, mut bytes, mut replaced_bytes) = (Vec::new(), 0, 0);
        for listed in self.fetch_changes(next)?.into_iter().take_while(|it| it.mark.position.version <= last) {
            let written = (listed.kind == Kind::Put).then(|| self.written_by(&listed)).transpose()?;
            let expiry_ms = written.as_ref().and_then(|record| record.header.expiry_ms).map(|ms| self.wall_ms(ms));
            let lease = written.as_ref().map(|record| record.header.lineage.lease).filter(|lease| *lease != 0);
            steps.extend(lease.map(Step::LeaseOfNext));
            steps.extend(written.as_ref().and_then(|record| Step::of_attributes(record.header.lineage.attributes)));
            let value = written.map(|record| record.value).unwrap_or_default();
            bytes += listed.key.len() + value.len();
            // A restore copies the replaced values again.
            replaced_bytes += listed.bytes() as usize;
            let (version, time_ms) = (listed.mark.position.version, self.wall_ms(listed.mark.clock_ms));
            steps.push(Step::Change { key: listed.key, value, expiry_ms, version, time_ms, kind: listed.kind });
            next = listed.mark.position.next();
            if bytes >= SCAN_PAGE_BYTES_MAX || replaced_bytes >= SCAN_PAGE_READ_BYTES_MAX {
                break;
            }
        }
        Ok((steps, Phase::Changes(next)))
    }
}
