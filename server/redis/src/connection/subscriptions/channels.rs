//! The channels of notifications, as in Redis: `__keyspace@0__:KEY` has the events of a key, and
//! `__keyevent@0__:EVENT` the keys of an event.

use bytes::Bytes;
use drey_core::internal::{Change, ChangeKind};
use drey_core::name::{BucketName, Key, KeyRange};

use crate::databases::{DATABASES, bucket_named};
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
    pub keys: KeyRange,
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

/// Returns the event of a change as Redis names it, and its key. A change of all keys has an empty
/// key.
pub(super) fn event_of(change: &Change) -> (Bytes, Bytes) {
    let collection = if let ChangeKind::Put(new) = &change.kind { new.collection() } else { None };
    let event = match (&change.kind, &change.previous) {
        (ChangeKind::Put(new), _) if collection.is_some() => new.ttl_ms.map_or("persist", |_| "expire"),
        (ChangeKind::Put(new), Some(old)) if new.value == old.value && new.ttl_ms != old.ttl_ms => match new.ttl_ms {
            Some(_) => "expire",
            None => "persist",
        },
        (ChangeKind::Put(_), _) => "set",
        (ChangeKind::Delete(_), _) => "del",
        (ChangeKind::Expire(_), _) => "expired",
        (ChangeKind::Clear | ChangeKind::Drop, _) => "flushdb",
    };
    let of_elements = collection.map(|summary| summary.event).filter(|event| !event.is_empty());
    (of_elements.unwrap_or(event.into()), change.key().cloned().unwrap_or_default())
}

impl Subscription {
    /// Returns the changes that this subscription needs.
    pub(super) fn sources(&self) -> Result<Vec<Source>, Refusal> {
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
                bucket: bucket_named(&Bytes::copy_from_slice(database.as_bytes()))?,
                keys: if has_events { KeyRange::default() } else { self.keys(&database)? },
                with_previous: has_keys || EVENTS_OF_PUTS.into_iter().any(is_put),
                database,
            });
        }
        Ok(sources)
    }

    /// Returns the range of the keys whose own channels belong to this subscription.
    fn keys(&self, database: &str) -> Result<KeyRange, Refusal> {
        let channels = self.common_prefix();
        let prefix = Kind::Keyspace.prefix(database);
        if !channels.starts_with(prefix.as_bytes()) {
            return Ok(KeyRange::default());
        }
        let beginning = channels.slice(prefix.len()..);
        match self {
            Subscription::Pattern(_) => Ok(KeyRange::prefix(beginning)?),
            // This is the channel for changes of all keys, which every range has.
            Subscription::Channel(_) if beginning.is_empty() => Ok(KeyRange::default()),
            Subscription::Channel(_) | Subscription::Shard(_) => {
                let key = Key::new(beginning)?;
                let next = Bytes::from([key.as_bytes(), &[0][..]].concat());
                Ok(KeyRange::new(Some(key.as_bytes().clone()), Some(next))?)
            }
        }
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

    /// Returns the databases of a subscription, with the range of keys and whether previous values
    /// are needed, which must be the same for all.
    fn sources(subscription: Subscription) -> (String, KeyRange, bool) {
        let sources = subscription.sources().unwrap();
        let databases: Vec<_> = sources.iter().map(|source| source.database.as_str()).collect();
        let Source { keys, with_previous, .. } = &sources[0];
        assert!(sources.iter().all(|source| source.keys == *keys && source.with_previous == *with_previous));
        (databases.join(" "), keys.clone(), *with_previous)
    }

    #[test]
    fn a_subscription_only_needs_the_keys_that_it_names() {
        let range =
            |start: &'static str, end: &'static str| KeyRange::new(Some(start.into()), Some(end.into())).unwrap();
        let one = sources(Subscription::Channel("__keyspace@1__:a:1".into()));
        assert_eq!(one, ("1".into(), range("a:1", "a:1\0"), true));
        assert_eq!(sources(pattern("__keyspace@my__x__:user:*")), ("my__x".into(), range("user:", "user;"), true));
        assert_eq!(sources(pattern("__keyevent@0__:*")), ("0".into(), KeyRange::default(), true));
        assert_eq!(sources(pattern("__keyevent@0__:expired")), ("0".into(), KeyRange::default(), false));
    }

    #[test]
    fn a_pattern_can_name_several_databases() {
        let all = (0..16).map(|number| number.to_string()).collect::<Vec<_>>().join(" ");
        assert_eq!(sources(pattern("__keyevent@*__:expired")), (all.clone(), KeyRange::default(), false));
        for everything in ["*", "__key*__:*", "__key*@*"] {
            assert_eq!(sources(pattern(everything)), (all.clone(), KeyRange::default(), true), "{everything}");
        }
        assert_eq!(sources(pattern("__keyspace@[12]__:a*")).0, "1 2");
        assert_eq!(sources(pattern("__keyspace@1?__:a*")).0, "10 11 12 13 14 15");
    }

    #[test]
    fn other_channels_need_no_changes() {
        for name in ["news", "__keyspace@0__", "__keyspace@0:a", "__other@0__:a", ""] {
            assert_eq!(Subscription::Channel(name.into()).sources(), Ok(Vec::new()), "{name}");
        }
        for name in ["news.*", "__keyspace@user*__:a", ""] {
            assert_eq!(pattern(name).sources(), Ok(Vec::new()), "{name}");
        }
        assert!(Subscription::Channel("__keyspace@16__:a".into()).sources().is_err());
    }
}
