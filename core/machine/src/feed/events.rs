//! The feed as the watchers of a keyspace see it.

use bytes::Bytes;
use drey_types::Version;
use drey_types::error::Error;
use drey_types::knobs::Knob;
use drey_types::limits::{EVENT_BYTES_PER_VERSION_MAX, EVENTS_PER_VERSION_MAX};
use drey_types::name::BucketName;
use drey_types::operation::keyspace::{Event, Events, EventsEnd, EventsRead, FIRST_VERSION, Header, Outcome};
use drey_types::operation::{Entry, KeyValue};
use drey_types::store::StoreError;

use super::page::{End, Item, Limits, Page, Size};
use super::{FeedRead, Polled, RecentChange, RecentKind};
use crate::Machine;
use crate::history::{History, Past};
use crate::record::Lineage;

/// After so many events, a reply takes no further version.
const EVENTS_MAX: usize = 1_024;

impl Item for Event {
    const NEEDS_HISTORY: bool = true;
    const OVERHEAD_BYTES: usize = 0;

    fn of(change: &RecentChange, read: &FeedRead) -> Event {
        let key_value = |value: Bytes, version: Version, lineage: Lineage| {
            let entry = Entry::plain(change.key().cloned().unwrap_or_default(), value, version, None);
            KeyValue::new(entry, lineage.created, lineage.puts, lineage.lease)
        };
        let [old, new] = change.lineages.as_deref().copied().unwrap_or_default();
        let value = if let RecentKind::Put { value, .. } = &change.kind { value.clone() } else { Bytes::new() };
        let previous = change.previous_for(read).map(|record| key_value(record.value.clone(), record.version, old));
        Event { new: key_value(value, change.version, new), previous }
    }

    fn bytes(&self) -> usize {
        self.size()
    }
}

impl<'a> FeedRead<'a> {
    fn of_events(read: &'a EventsRead, bucket: &'a BucketName) -> FeedRead<'a> {
        FeedRead {
            bucket,
            range: &read.range,
            from: read.from,
            origin: read.origin,
            with_previous: read.with_previous,
            limits: Limits {
                enough: Size { items: Knob::EventsPerReply.or(EVENTS_MAX), ..Size::UNLIMITED },
                held_bytes_max: read.bytes_max,
                measured_bytes_max: usize::MAX,
                version_max: Size { items: EVENTS_PER_VERSION_MAX, bytes: EVENT_BYTES_PER_VERSION_MAX },
            },
            // Events have no times to live.
            clock_ms: 0,
            since_ms: 0,
        }
    }
}

fn events_of(Page { items, next, end }: Page<Event>, origin: Option<u64>) -> Events {
    let end = match end {
        End::Current => EventsEnd::Current,
        End::More => EventsEnd::More,
        End::Stored => EventsEnd::Stored,
        End::Needs(bytes) => EventsEnd::Needs(bytes),
        End::Forgotten(first) => EventsEnd::Compacted(first),
    };
    Events { events: items, next, origin, end }
}

impl Machine {
    pub fn keyspace_header(&self, name: &BucketName) -> Header {
        Header {
            version: self.buckets.histories.get(name).map_or(FIRST_VERSION, History::version),
            term: self.meta.term,
        }
    }

    pub(super) fn poll_events(&self, name: &BucketName, read: &EventsRead) -> Result<Polled, Error> {
        read.range.check()?;
        let origin = self.buckets.histories.get(name).map(|history| history.origin);
        let page = match origin {
            Some(_) => self.read_feed(FeedRead::of_events(read, name))?,
            None if self.buckets.records.contains_key(name) => return Err(Error::no_history(name)),
            // A keyspace is empty until its first write.
            None => {
                let first = FIRST_VERSION.next();
                Page::empty(read.from.max(first), read.origin.map_or(End::Current, |_| End::Forgotten(first)))
            }
        };
        // A watcher must learn the origin before it waits.
        let awaits = if origin == read.origin { page.awaits() } else { None };
        Ok(Polled { reply: self.keyspace_header(name).reply(Outcome::Events(events_of(page, origin))), awaits })
    }
}

impl Past<'_> {
    pub(crate) fn stored_events(&self, name: &BucketName, read: &EventsRead) -> Result<Events, StoreError> {
        // An empty history with the id 0 stands in for a keyspace that this replica does not have yet.
        let origin = (self.history.id != Version(0)).then_some(self.history.origin);
        Ok(events_of(self.read_feed(FeedRead::of_events(read, name))?, origin))
    }
}
