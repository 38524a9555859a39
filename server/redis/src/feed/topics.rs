//! The index that finds the listeners of an event.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::Event;

/// The events that a listener asks for. It may get others with them, and always gets the changes of all keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    Key(Bytes),
    Prefix(Bytes),
    /// The events with this name.
    Event(Bytes),
}

impl Topic {
    pub(crate) const ALL: Topic = Topic::Prefix(Bytes::new());
}

#[derive(Default)]
pub(super) struct Topics {
    listeners: BTreeSet<(Topic, u64)>,
    /// The number of prefixes of each length.
    prefix_lengths: BTreeMap<usize, usize>,
}

/// The listeners of some events.
#[derive(Default)]
pub(super) struct Audience {
    pub listeners: BTreeSet<u64>,
    /// The topics whose listeners are included.
    topics: BTreeSet<Topic>,
}

impl Topics {
    pub(super) fn insert(&mut self, topic: Topic, listener: u64) {
        if let Topic::Prefix(prefix) = &topic {
            *self.prefix_lengths.entry(prefix.len()).or_default() += 1;
        }
        assert!(self.listeners.insert((topic, listener)), "a listener has a topic once");
    }

    pub(super) fn remove(&mut self, topic: Topic, listener: u64) {
        if let Topic::Prefix(prefix) = &topic
            && let Some(count @ 2..) = self.prefix_lengths.remove(&prefix.len())
        {
            self.prefix_lengths.insert(prefix.len(), count - 1);
        }
        assert!(self.listeners.remove(&(topic, listener)), "the listener has the topic");
    }

    /// Adds the listeners of an event. Returns whether it has any.
    pub(super) fn find(&self, Event { name, key, .. }: &Event, audience: &mut Audience) -> bool {
        let prefixes = self.prefix_lengths.range(..=key.len()).map(|(len, _)| Topic::Prefix(key.slice(..len)));
        let mut is_wanted = false;
        for topic in prefixes.chain([Topic::Key(key.clone()), Topic::Event(name.clone())]) {
            let listeners = self.listeners.range((topic.clone(), 0)..=(topic.clone(), u64::MAX));
            if listeners.clone().next().is_some() {
                is_wanted = true;
                if audience.topics.insert(topic) {
                    audience.listeners.extend(listeners.map(|(_, listener)| listener));
                }
            }
        }
        is_wanted
    }
}

#[cfg(test)]
mod tests {
    use drey_core::Version;

    use super::*;

    #[test]
    fn an_event_finds_only_its_listeners() {
        let prefix = |prefix: &'static str| Topic::Prefix(prefix.into());
        let mut topics = Topics::default();
        let all =
            [Topic::Key("job:1".into()), prefix("job:"), prefix("user"), Topic::Event("del".into()), prefix("job:")];
        (1..).zip(all).for_each(|(listener, topic)| topics.insert(topic, listener));
        topics.remove(prefix("job:"), 5);
        let listeners = |name: &'static str, key: &'static str| {
            let mut audience = Audience::default();
            topics.find(&Event { version: Version(1), name: name.into(), key: key.into() }, &mut audience);
            Vec::from_iter(audience.listeners)
        };
        assert_eq!(listeners("set", "job:1"), [1, 2]);
        assert_eq!(listeners("del", "job:10"), [2, 4]);
        assert_eq!(listeners("set", "job"), [0; 0]);
    }
}
