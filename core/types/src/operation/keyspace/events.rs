//! The changes of a keyspace, with all that a history knows about their keys.

use crate::codec::codec;
use crate::name::KeyRange;
use crate::operation::KeyValue;
use crate::types::Version;

/// A read of events, from a version on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct EventsRead {
    /// A number that no other watcher of this node has.
    pub watcher: u64,
    /// The keys.
    pub range: KeyRange,
    /// The first version.
    pub from: Version,
    /// [`Events::origin`] of the watcher's last read.
    pub origin: Option<u64>,
    /// Whether to wait for an event if there is none yet.
    pub waits: bool,
    /// Whether to return [`Event::previous`].
    pub with_previous: bool,
    /// The maximum size of the events.
    pub bytes_max: usize,
}

/// A change of a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Event {
    /// The key after the change. A removal has only the key and the version.
    pub new: KeyValue,
    /// The key before the change.
    pub previous: Option<KeyValue>,
}

/// The events of whole versions, in order.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Events {
    /// The events.
    pub events: Vec<Event>,
    /// The version from which to continue.
    pub next: Version,
    /// Tells this history from others under the same name. None: the bucket does not exist yet.
    pub origin: Option<u64>,
    /// How to continue.
    pub end: EventsEnd,
}

/// Why a read has returned no further events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EventsEnd {
    /// There are none.
    Current,
    /// There may be more.
    More,
    /// They are not in memory.
    Stored,
    /// The next version needs this [`EventsRead::bytes_max`].
    Needs(usize),
    /// A watch can only start at this version.
    Compacted(Version),
}

impl Event {
    /// Returns whether it removed the key.
    pub fn is_removal(&self) -> bool {
        self.new.puts == 0
    }

    /// Returns its approximate size in a reply.
    pub fn size(&self) -> usize {
        self.new.size() + self.previous.as_ref().map_or(0, KeyValue::size)
    }
}

codec! { struct EventsRead { watcher, range, from, origin, waits, with_previous, bytes_max } }
codec! { struct Event { new, previous } }
codec! { struct Events { events, next, origin, end } }
codec! { enum EventsEnd { 0: Current, 1: More, 2: Stored, 3: Needs(bytes), 4: Compacted(first) } }
