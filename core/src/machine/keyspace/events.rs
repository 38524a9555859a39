//! Reads the events of a keyspace: the latest from memory, and all others from the store.

use bytes::Bytes;

use crate::error::Error;
use crate::knobs::Knob;
use crate::limits::{CHANGES_EXAMINED_MAX, EVENT_BYTES_PER_VERSION_MAX, EVENTS_PER_VERSION_MAX, SCAN_PAGE_ENTRIES_MAX};
use crate::machine::history::{History, Kind, Order, Past, Position};
use crate::machine::recent_changes::RecentKind;
use crate::machine::record::{Lineage, StoredRecord};
use crate::machine::{Machine, RecentChange};
use crate::mutation::{Mutation, is_on};
use crate::name::BucketName;
use crate::operation::keyspace::{Event, Events, EventsEnd, EventsRead, FIRST_VERSION, Header};
use crate::operation::{Entry, KeyValue};
use crate::store::StoreError;
use crate::types::Version;

/// After so many events, a reply takes no further version.
const EVENTS_MAX: usize = 1_024;

/// Gathers the events of whole versions, within the limits of a reply.
struct Collector<'a> {
    read: &'a EventsRead,
    history: &'a History,
    events: Vec<Event>,
    /// The size and the number of the events, with those that did not fit.
    bytes: usize,
    count: usize,
    examined: usize,
    /// The version that is being gathered, and the number of events before it.
    version: Version,
    complete: usize,
}

impl<'a> Collector<'a> {
    fn new(read: &'a EventsRead, history: &'a History) -> Collector<'a> {
        Collector {
            read,
            history,
            events: Vec::new(),
            bytes: 0,
            count: 0,
            examined: 0,
            version: read.from,
            complete: 0,
        }
    }

    /// Returns whether to examine the next change, which has this version.
    fn enter(&mut self, version: Version) -> bool {
        self.examined += 1;
        if version == self.version {
            return !self.is_hopeless() && (self.fits() || self.complete == 0);
        }
        if self.fits() {
            (self.version, self.complete) = (version, self.count);
        }
        self.fits()
            && self.count < Knob::EventsPerReply.or(EVENTS_MAX)
            && self.examined < Knob::ExaminedChanges.or(CHANGES_EXAMINED_MAX)
    }

    fn add(&mut self, event: Event) {
        (self.bytes, self.count) = (self.bytes + event.size(), self.count + 1);
        if self.fits() {
            self.events.push(event);
        }
    }

    fn fits(&self) -> bool {
        self.bytes <= self.read.bytes_max && !self.is_hopeless()
    }

    fn is_hopeless(&self) -> bool {
        self.count > EVENTS_PER_VERSION_MAX || self.bytes > EVENT_BYTES_PER_VERSION_MAX
    }

    /// Returns the events. Unless `end` says that there are no more, they end before `self.version`.
    fn finish(mut self, mut end: EventsEnd) -> Events {
        if !self.fits() {
            self.events.truncate(self.complete);
            end = match self.complete {
                // The watcher must read the keys again, as after a compaction.
                0 if self.is_hopeless() => EventsEnd::Compacted(self.version.next()),
                0 => EventsEnd::Needs(self.bytes),
                _ => EventsEnd::More,
            };
        }
        let is_current = end == EventsEnd::Current;
        let next = if is_current { self.read.from.max(self.history.version().next()) } else { self.version };
        // An empty history with the id 0 stands in for a keyspace that this replica does not have yet.
        let origin = (self.history.id != Version(0)).then_some(self.history.origin);
        Events { events: self.events, next, origin, end }
    }

    /// Returns why the watcher cannot get the stored changes.
    fn obstacle(&self) -> Option<EventsEnd> {
        if self.read.origin.is_some_and(|origin| origin != self.history.origin) {
            return Some(EventsEnd::Compacted(self.history.version().next()));
        }
        let first = self.history.first_watchable(self.read.from);
        (first > self.read.from).then_some(EventsEnd::Compacted(first))
    }
}

fn key_value(key: &Bytes, value: Bytes, version: Version, lineage: Lineage) -> KeyValue {
    KeyValue::new(
        Entry { key: key.clone(), value, version, ttl_ms: None },
        lineage.created,
        lineage.puts,
        lineage.lease,
    )
}

fn stored_event(key: &Bytes, version: Version, new: Option<StoredRecord>, old: Option<StoredRecord>) -> Event {
    let (value, lineage) = new.map(|new| (new.value, new.header.lineage)).unwrap_or_default();
    let previous = old.map(|old| key_value(key, old.value, old.header.version, old.header.lineage));
    Event { new: key_value(key, value, version, lineage), previous }
}

fn recent_event(key: &Bytes, change: &RecentChange, with_previous: bool) -> Event {
    let [old, new] = change.lineages.as_deref().copied().unwrap_or_default();
    let value = if let RecentKind::Put { value, .. } = &change.kind { value.clone() } else { Bytes::new() };
    let previous = change.previous.as_ref().filter(|_| with_previous);
    let previous = previous.map(|record| key_value(key, record.value.clone(), record.version, old));
    Event { new: key_value(key, value, change.version, new), previous }
}

impl Machine {
    pub(crate) fn keyspace_header(&self, name: &BucketName) -> Header {
        Header { version: self.histories.get(name).map_or(FIRST_VERSION, History::version), term: self.meta.term }
    }

    /// Reads the events that are in memory.
    pub(crate) fn recent_events(&self, name: &BucketName, read: &EventsRead) -> Result<Events, Error> {
        let Some(history) = self.histories.get(name) else {
            let first = FIRST_VERSION.next();
            let end = read.origin.map_or(EventsEnd::Current, |_| EventsEnd::Compacted(first));
            let none = Events { events: Vec::new(), next: read.from.max(first), origin: None, end };
            return if self.buckets.contains_key(name) { Err(Error::no_history(name)) } else { Ok(none) };
        };
        history.check_complete()?;
        let mut collector = Collector::new(read, history);
        let recent = self.watched_history(name).filter(|recent| recent.first_known(name) <= read.from);
        // A compaction must not end a watcher that is between two reads.
        let continues = recent.is_some() && read.origin == Some(history.origin);
        if let Some(end) = collector.obstacle().filter(|_| !continues) {
            return Ok(collector.finish(end));
        }
        let Some(recent) = recent else { return Ok(collector.finish(EventsEnd::Stored)) };
        for change in recent.starting_at(read.from) {
            match (collector.enter(change.version), change.key()) {
                (false, _) => return Ok(collector.finish(EventsEnd::More)),
                (_, None) => return Ok(collector.finish(EventsEnd::Stored)),
                (_, Some(key)) if read.range.contains(key) => {
                    collector.add(recent_event(key, change, read.with_previous))
                }
                _ => {}
            }
        }
        Ok(collector.finish(EventsEnd::Current))
    }
}

impl Past<'_> {
    pub(super) fn stored_events(&self, read: &EventsRead) -> Result<Events, StoreError> {
        let mut collector = Collector::new(read, self.history);
        if let Some(end) = collector.obstacle() {
            return Ok(collector.finish(end));
        }
        let mut fetched = self.fetch_changes(Position::first_of(read.from))?;
        while let Some(last) = fetched.last() {
            for listed in &fetched {
                if !collector.enter(listed.mark.position.version) {
                    return Ok(collector.finish(EventsEnd::More));
                }
                if listed.kind == Kind::Clear {
                    self.add_emptying(&mut collector)?;
                } else if read.range.contains(&listed.key) {
                    let new = (listed.kind == Kind::Put).then(|| self.written_by(listed)).transpose()?;
                    let with_previous = read.with_previous && !is_on(Mutation::StoredEventsLackPrevious);
                    let old = if with_previous { self.replaced_by(listed)? } else { None };
                    collector.add(stored_event(&listed.key, collector.version, new, old));
                }
            }
            fetched = self.fetch_changes(last.mark.position.next())?;
        }
        Ok(collector.finish(EventsEnd::Current))
    }

    /// Adds a removal for each key that the bucket has lost at once.
    fn add_emptying(&self, collector: &mut Collector) -> Result<(), StoreError> {
        let (version, with_previous) = (collector.version, collector.read.with_previous);
        let (order, mut rest) =
            (Order { reverse: false, keys_only: !with_previous }, Some(collector.read.range.clone()));
        while let Some(range) = rest.filter(|_| collector.enter(version)) {
            let span = self.state(version.previous()).span(&range, order, SCAN_PAGE_ENTRIES_MAX)?;
            for (key, old) in span.records {
                collector.add(stored_event(&key, version, None, with_previous.then_some(old)));
            }
            rest = span.rest;
        }
        Ok(())
    }
}
