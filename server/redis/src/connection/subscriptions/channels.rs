//! The channels of notifications, as in Redis: `__keyspace@0__:KEY` has the events of a key, and
//! `__keyevent@0__:EVENT` the keys of an event.

use bytes::Bytes;
use drey_core::name::{BucketName, Key};

use crate::databases::{DATABASES, bucket_named};
use crate::feed::Topic;
use crate::hub::{Space, Subscription};
use crate::refusal::Refusal;

/// The events that a node can only distinguish if it knows the previous value of the key.
const EVENTS_OF_PUTS: [&str; 3] = ["set", "expire", "persist"];

/// The changes of a bucket that a subscription needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Source {
    pub bucket: BucketName,
    /// The number or name of the bucket in the channels.
    pub database: String,
    pub topic: Topic,
    /// Whether the previous values are needed.
    pub with_previous: bool,
}

/// The kinds of channels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Keyspace,
    Keyevent,
}

impl Kind {
    /// The kinds in the order in which Redis sends their messages.
    pub(super) const ALL: [Kind; 2] = [Kind::Keyspace, Kind::Keyevent];

    /// Returns the beginning of the channels of a bucket.
    pub(super) fn prefix(self, database: &str) -> String {
        let kind = if self == Kind::Keyspace { "keyspace" } else { "keyevent" };
        format!("__{kind}@{database}__:")
    }

    /// Returns the channel and the text of the message about an event.
    pub(super) fn message(self, database: &str, event: &Bytes, key: &Bytes) -> (Bytes, Bytes) {
        let prefix = self.prefix(database);

        let (last, text) = if self == Kind::Keyspace { (key, event) } else { (event, key) };
        ([prefix.as_bytes(), last].concat().into(), text.clone())
    }
}

impl Subscription {
    /// Returns the changes that this subscription needs, for a client with this database 0.
    pub(super) fn sources(&self, first: &BucketName) -> Result<Vec<Source>, Refusal> {
        if self.space() == Space::Sharded {
            return Ok(Vec::new());
        }
        // A pattern can match several databases. As in Redis, these are the numbered ones.
        let databases = match database_in(&self.common_prefix()) {
            Some(database) => vec![database],
            None => (0..DATABASES).map(|number| number.to_string()).collect(),
        };
        let mut sources = Vec::new();
        for database in databases {
            let [has_keys, has_events] = Kind::ALL.map(|kind| self.may_begin_with(&kind.prefix(&database)));
            if !has_keys && !has_events {
                continue;
            }
            let is_put = |event: &str| self.matches(&(Kind::Keyevent.prefix(&database) + event).into());
            sources.push(Source {
                bucket: bucket_named(database.as_bytes(), first)?,
                topic: match (has_keys, has_events) {
                    (true, true) => Topic::ALL,
                    (true, false) => self.keys(&database)?,
                    (false, _) => self.events(),
                },
                with_previous: has_keys || EVENTS_OF_PUTS.into_iter().any(is_put),
                database,
            });
        }
        Ok(sources)
    }

    /// Returns the keys whose own channels belong to this subscription.
    fn keys(&self, database: &str) -> Result<Topic, Refusal> {
        let channels = self.common_prefix();
        let prefix = Kind::Keyspace.prefix(database);
        if !channels.starts_with(prefix.as_bytes()) {
            return Ok(Topic::ALL);
        }
        let beginning = channels.slice(prefix.len()..);
        // Only the channel for changes of all keys has an empty key.
        if !beginning.is_empty() {
            Key::new(beginning.clone())?;
        }
        Ok(if matches!(self, Subscription::Pattern(_)) { Topic::Prefix(beginning) } else { Topic::Key(beginning) })
    }

    /// Returns the events whose channels belong to this subscription. The name of an event has no colon.
    fn events(&self) -> Topic {
        let name = memchr::memrchr(b':', self.name()).map(|colon| self.name().slice(colon + 1..));
        name.filter(|name| !name.iter().any(|byte| b"*?[]\\".contains(byte))).map_or(Topic::ALL, Topic::Event)
    }
}

/// Returns the number or name of the bucket in the beginning of a channel. A bucket's name has no
/// colon.
fn database_in(channel: &Bytes) -> Option<String> {
    let kind_and_database = channel.split(|byte| *byte == b':').next().filter(|first| first.len() < channel.len())?;
    let text = std::str::from_utf8(kind_and_database).ok()?;
    let database = text.strip_prefix("__keyspace@").or_else(|| text.strip_prefix("__keyevent@"))?;
    database.strip_suffix("__").map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use drey_service::pattern::Pattern;

    use super::*;

    fn pattern(text: &'static str) -> Subscription {
        Subscription::Pattern(Pattern::new(text.into()))
    }

    /// Returns the databases of a subscription, with the topic and whether previous values
    /// are needed, which must be the same for all.
    fn sources(subscription: Subscription) -> (String, Topic, bool) {
        let sources = subscription.sources(&BucketName::DEFAULT).unwrap();
        let databases: Vec<_> = sources.iter().map(|source| source.database.as_str()).collect();
        let Source { topic, with_previous, .. } = &sources[0];
        assert!(sources.iter().all(|source| source.topic == *topic && source.with_previous == *with_previous));
        (databases.join(" "), topic.clone(), *with_previous)
    }

    #[test]
    fn a_subscription_only_needs_the_keys_that_it_names() {
        let one = sources(Subscription::Channel("__keyspace@1__:a:1".into()));
        assert_eq!(one, ("1".into(), Topic::Key("a:1".into()), true));
        assert_eq!(
            sources(pattern("__keyspace@my__x__:user:*")),
            ("my__x".into(), Topic::Prefix("user:".into()), true)
        );
        assert_eq!(sources(pattern("__keyevent@0__:*")), ("0".into(), Topic::ALL, true));
        assert_eq!(sources(pattern("__keyevent@0__:expired")), ("0".into(), Topic::Event("expired".into()), false));
    }

    #[test]
    fn a_pattern_can_name_several_databases() {
        let all = (0..16).map(|number| number.to_string()).collect::<Vec<_>>().join(" ");
        assert_eq!(sources(pattern("__keyevent@*__:expired")), (all.clone(), Topic::Event("expired".into()), false));
        for everything in ["*", "__key*__:*", "__key*@*"] {
            assert_eq!(sources(pattern(everything)), (all.clone(), Topic::ALL, true), "{everything}");
        }
        assert_eq!(sources(pattern("__keyspace@[12]__:a*")).0, "1 2");
        assert_eq!(sources(pattern("__keyspace@1?__:a*")).0, "10 11 12 13 14 15");
    }

    #[test]
    fn other_channels_need_no_changes() {
        for name in ["news", "__keyspace@0__", "__keyspace@0:a", "__other@0__:a", ""] {
            assert_eq!(Subscription::Channel(name.into()).sources(&BucketName::DEFAULT), Ok(Vec::new()), "{name}");
        }
        for name in ["news.*", "__keyspace@user*__:a", ""] {
            assert_eq!(pattern(name).sources(&BucketName::DEFAULT), Ok(Vec::new()), "{name}");
        }
        assert!(Subscription::Channel("__keyspace@16__:a".into()).sources(&BucketName::DEFAULT).is_err());
    }
}
