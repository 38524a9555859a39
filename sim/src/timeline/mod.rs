//! The timeline of a run, for people: who did what and when, each in a few words. Without a reader
//! there is no timeline, and no event is built: events are closures that are called only if a
//! timeline is recorded.
//!
//! [`table`] shows the last events before a failure side by side. [`html`] shows a whole run in a
//! browser.

pub mod describe;
pub mod html;
pub mod table;

use std::collections::{BTreeMap, VecDeque};

use drey_core::GroupId;

/// What an event is about. Readers can choose by topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// A heartbeat or its reply.
    Heartbeat,
    /// A vote or a vote request.
    Vote,
    /// Another message between replicas.
    Message,
    /// A request of a client, or its reply.
    Client,
    /// A change of leadership.
    Leader,
    /// Committed entries.
    Commit,
    /// Applied entries.
    Apply,
    /// A log write.
    Log,
    /// Other work of a storage thread.
    Store,
    /// A membership change.
    Members,
    /// A link between nodes.
    Link,
    /// The start or the end of a process.
    Process,
    /// A fault.
    Fault,
    /// A broken invariant.
    Broken,
}

impl Topic {
    /// All topics.
    pub const ALL: &'static [Topic] = &[
        Topic::Heartbeat,
        Topic::Vote,
        Topic::Message,
        Topic::Client,
        Topic::Leader,
        Topic::Commit,
        Topic::Apply,
        Topic::Log,
        Topic::Store,
        Topic::Members,
        Topic::Link,
        Topic::Process,
        Topic::Fault,
        Topic::Broken,
    ];

    /// Returns the name of the topic.
    pub fn name(self) -> &'static str {
        match self {
            Topic::Heartbeat => "heartbeats",
            Topic::Vote => "votes",
            Topic::Message => "messages",
            Topic::Client => "clients",
            Topic::Leader => "leaders",
            Topic::Commit => "commits",
            Topic::Apply => "applies",
            Topic::Log => "log writes",
            Topic::Store => "store",
            Topic::Members => "members",
            Topic::Link => "links",
            Topic::Process => "processes",
            Topic::Fault => "faults",
            Topic::Broken => "violations",
        }
    }
}

/// Identifies a message, so that its send event and its receive event can be matched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MessageId {
    /// A message between replicas.
    Envelope {
        /// The sending and the receiving host.
        path: (usize, usize),
        /// The sender's number of the link.
        link: u64,
        /// The sender's shard.
        shard: u32,
        /// The number of the frame.
        sequence: u64,
        /// The position of the message in the frame.
        place: usize,
    },
    /// A request to a node.
    Request(u64),
    /// A reply to a client.
    Answer(u64),
}

/// What an event does, apart from its description.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// Nothing else.
    Other,
    /// The host sent a message to another host.
    Sent(usize, MessageId),
    /// The host received a message from another host.
    Received(usize, MessageId),
    /// A process of the node with this name started.
    Started(String),
    /// The process ended.
    Stopped,
    /// The node became the leader of the event's group.
    BecameLeader,
    /// The node is not the leader of the event's group, or not any more.
    BecameFollower,
    /// These paths were cut.
    Cut(Vec<(usize, usize)>),
    /// These paths were opened again.
    Healed(Vec<(usize, usize)>),
}

/// An event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The simulated time.
    pub at_ms: u64,
    /// The host. `None`: it concerns the whole world.
    pub host: Option<usize>,
    /// The group, if it concerns one.
    pub group: Option<GroupId>,
    /// What it is about.
    pub topic: Topic,
    /// What it does.
    pub kind: EventKind,
    /// A short description.
    pub text: String,
}

impl Event {
    /// Creates an event. The trace adds the time.
    pub fn new(host: impl Into<Option<usize>>, topic: Topic, text: impl Into<String>) -> Event {
        Event { at_ms: 0, host: host.into(), group: None, topic, kind: EventKind::Other, text: text.into() }
    }

    /// Sets the group.
    pub fn in_group(self, group: impl Into<Option<GroupId>>) -> Event {
        Event { group: group.into(), ..self }
    }

    /// Sets what the event does.
    pub fn with_kind(self, kind: EventKind) -> Event {
        Event { kind, ..self }
    }
}

/// Selects the events that are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Filter {
    /// The number of last events to keep.
    pub last: usize,
    /// Drops events after this time.
    pub until_ms: u64,
    /// Drops events of other groups.
    pub group: Option<GroupId>,
    /// Drops events with these topics.
    pub without: &'static [Topic],
}

impl Filter {
    /// Keeps everything.
    pub const ALL: Filter = Filter { last: usize::MAX, until_ms: u64::MAX, group: None, without: &[] };
}

/// Records the timeline of a run.
#[derive(Debug)]
pub struct Recorder {
    filter: Filter,
    events: VecDeque<Event>,
    names: BTreeMap<usize, String>,
}

impl Recorder {
    /// Creates an empty recorder.
    pub fn new(filter: Filter) -> Recorder {
        Recorder { filter, events: VecDeque::new(), names: BTreeMap::new() }
    }

    /// Adds an event, if it passes the filter.
    pub fn add(&mut self, event: Event) {
        let Filter { last, until_ms, group, without } = self.filter;
        if event.at_ms > until_ms {
            return;
        }
        if let (Some(host), EventKind::Started(name)) = (event.host, &event.kind) {
            self.names.insert(host, name.clone());
        }
        let is_of_another = group.is_some() && event.group.is_some() && event.group != group;
        if without.contains(&event.topic) || is_of_another {
            return;
        }
        if self.events.len() == last {
            self.events.pop_front();
        }
        self.events.push_back(event);
    }

    /// Returns the recorded timeline.
    pub fn timeline(&self) -> Timeline {
        Timeline { events: self.events.iter().cloned().collect(), names: self.names.clone() }
    }
}

/// The timeline of a run.
#[derive(Clone, Debug, Default)]
pub struct Timeline {
    /// The recorded events in order.
    pub events: Vec<Event>,
    /// The last name of the node on each host.
    pub names: BTreeMap<usize, String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_filter_keeps_the_last_events_of_a_group() {
        let filter = Filter { last: 2, until_ms: 40, group: Some(GroupId(1)), without: &[Topic::Heartbeat] };
        let mut recorder = Recorder::new(filter);
        let mut add = |at_ms, group: Option<u32>, topic| {
            let text = format!("{at_ms}");
            recorder.add(Event { at_ms, ..Event::new(1, topic, text).in_group(group.map(GroupId)) });
        };
        add(10, Some(1), Topic::Commit);
        add(20, None, Topic::Fault);
        add(25, Some(2), Topic::Commit);
        add(30, Some(1), Topic::Heartbeat);
        add(40, Some(1), Topic::Apply);
        add(45, Some(1), Topic::Apply);
        let texts: Vec<_> = recorder.timeline().events.into_iter().map(|event| event.text).collect();
        assert_eq!(texts, ["20", "40"]);
    }
}
