//! A scan that returns the parts of collections in place of their summaries.

use std::collections::VecDeque;

use drey_types::Version;
use drey_types::collection::field_expiry::{Clock, FieldExpiry};
use drey_types::collection::{Collection, Pages, Part};
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::knobs::Knob;
use drey_types::limits::SCAN_PAGE_BYTES_MAX;
use drey_types::name::{BucketName, Key, KeyRange};
use drey_types::operation::Entry;
use drey_types::store::Read;

use super::StoredPages;
use crate::record::ValueRecord;
use crate::{Catalog, Scan, ScanEnd};

/// A scan in progress. All its pages must come from the same view.
#[derive(Clone, Debug)]
pub struct ElementScan {
    bucket: BucketName,
    keys: Scan,
    end: ScanEnd,
    /// The rest of the last page of keys, and the clock at which it was read.
    waiting: VecDeque<Entry>,
    read_ms: u64,
    /// The next element of the next collection.
    place: Place,
}

/// Where a part begins.
#[derive(Clone, Copy, Debug, Default)]
struct Place {
    /// See [`Part::position`].
    position: u64,
    /// Unlike the position, it counts the expired fields.
    rank: u64,
}

impl ElementScan {
    pub fn new(catalog: &Catalog, bucket: &BucketName, range: &KeyRange, position: u64) -> Result<ElementScan, Error> {
        let keys = catalog.scan(bucket, range, 0, false, false)?;
        Ok(ElementScan {
            bucket: bucket.clone(),
            keys,
            end: ScanEnd::More,
            waiting: VecDeque::new(),
            read_ms: 0,
            place: Place { position, rank: position },
        })
    }

    pub fn version(&self) -> Version {
        self.keys.version()
    }

    pub fn page(
        &mut self,
        catalog: &Catalog,
        reader: &dyn Read,
        clock_ms: u64,
    ) -> Result<(Vec<Entry>, ScanEnd), Failure> {
        if self.waiting.is_empty() {
            let (entries, end) = self.keys.inner_page(reader, clock_ms)?;
            (self.waiting, self.end, self.read_ms) = (entries.into(), end, clock_ms);
        }
        let pages = StoredPages { reader, heap: catalog.heap_of(&self.bucket)? };
        let (mut entries, mut room, waited_ms) =
            (Vec::new(), Knob::ElementPageBytes.or(SCAN_PAGE_BYTES_MAX), clock_ms.saturating_sub(self.read_ms));
        while room > 0
            && let Some(entry) = self.waiting.pop_front()
        {
            let ttl_ms = entry.ttl_ms.map(|ttl_ms| ttl_ms.saturating_sub(waited_ms).max(1));
            let record =
                entry.collection().map(|_| catalog.find_record(reader, &self.bucket, &entry.key)).transpose()?;
            let entry = match record.flatten().filter(|record| record.is_head) {
                Some(record) => {
                    let (key, clock) = (
                        Key::unchecked(entry.key.clone()),
                        Clock { now_ms: clock_ms, hidden_ms: catalog.hidden_ms(&self.bucket) },
                    );
                    let part = Part { ttl_ms, ..read_part(pages, key, &record, &mut self.place, room, clock)? };
                    if part.more {
                        self.waiting.push_front(entry);
                        room = 0;
                    }
                    Entry::of_elements(&part)
                }
                None => Entry { ttl_ms, ..entry },
            };
            room = room.saturating_sub(entry.size());
            entries.push(entry);
        }
        Ok((entries, if self.waiting.is_empty() { self.end } else { ScanEnd::More }))
    }
}

/// Moves on to the next part, or to the beginning of another collection. Each part opens its collection again,
/// so that the pages of earlier parts leave the memory.
fn read_part(
    pages: impl Pages,
    key: Key,
    record: &ValueRecord,
    place: &mut Place,
    bytes_max: usize,
    clock: Clock,
) -> Result<Part, Failure> {
    let head = record.head(key.as_bytes())?.expect("the caller has checked the record");
    let (summary, position) = (head.summary(), place.position);
    let mut collection = Collection::open(head, pages);
    collection.clock = clock;
    let (elements, next) = collection.live_elements(place.rank, bytes_max)?;
    let part = Part { key, summary, version: record.version, ttl_ms: None, position, elements, more: next.is_some() };
    *place = part.next().zip(next).map(|(position, rank)| Place { position, rank }).unwrap_or_default();
    Ok(part)
}

/// Visits all parts of the collection whose head this record is. Only their fields have times to live, which
/// count from `clock_ms`.
pub fn visit_parts(
    pages: impl Pages + Copy,
    key: &Key,
    record: &ValueRecord,
    clock_ms: u64,
    mut visit: impl FnMut(Part),
) -> Result<(), Failure> {
    let (mut place, mut has_more) = (Place::default(), true);
    while has_more {
        let part = read_part(pages, key.clone(), record, &mut place, SCAN_PAGE_BYTES_MAX, Clock::at(clock_ms))?;
        has_more = part.more;
        visit(part);
    }
    Ok(())
}
