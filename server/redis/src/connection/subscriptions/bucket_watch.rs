//! The watch of a bucket for all subscriptions of a connection, and the messages for each of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use drey_core::Version;
use drey_core::internal::Change;
use drey_core::name::{BucketName, KeyRange};
use drey_io::calls::watch::Watch;
use drey_service::Call;
use drey_service::pattern::CompiledPattern;

use super::changes::{EndlessChanges, Start, follow};
use super::channels::{Kind, Source, event_of};
use crate::commands::collections::SILENT_EVENTS;
use crate::hub::Subscription;
use crate::value::Value;

/// The watch of a bucket, for one or several subscriptions.
pub(super) struct BucketWatch {
    pub bucket: BucketName,
    /// In the order in which they get messages.
    pub interests: BTreeMap<Subscription, Interest>,
    /// What is watched, as [`BucketWatch::needed`] returned it.
    watch: Watch,
    /// Where the watch continues.
    pub position: Start,
    pub changes: EndlessChanges,
}

/// What a subscription needs of a bucket.
pub(super) struct Interest {
    source: Source,
    /// Some for a pattern.
    pattern: Option<Arc<CompiledPattern>>,
    /// Where its messages begin.
    start: Start,
}

/// A change, as far as its notifications tell of it.
pub(super) struct Event {
    version: Version,
    name: Bytes,
    key: Bytes,
}

impl Event {
    /// Returns `None` for a change that Redis does not report.
    pub(super) fn of(change: &Change) -> Option<Event> {
        let (name, key) = event_of(change);
        SILENT_EVENTS.iter().all(|silent| name != *silent).then_some(Event { version: change.version, name, key })
    }
}

impl Interest {
    pub(super) fn new(source: Source, pattern: Option<Arc<CompiledPattern>>, start: Start) -> Interest {
        Interest { source, pattern, start }
    }

    pub(super) fn bucket(&self) -> &BucketName {
        &self.source.bucket
    }
}

impl BucketWatch {
    /// Watches a bucket for a first subscription. After further ones, [`BucketWatch::adapt`] must follow.
    pub(super) fn new(call: &Call, subscription: Subscription, interest: Interest) -> BucketWatch {
        let (bucket, start) = (interest.bucket().clone(), interest.start);
        let interests = BTreeMap::from([(subscription, interest)]);
        let watch = BucketWatch::needed(&interests);
        let changes = follow(call, bucket.clone(), watch.clone(), start);
        BucketWatch { bucket, interests, watch, position: start, changes }
    }

    /// Returns the smallest watch that has the changes for all of these subscriptions.
    fn needed(interests: &BTreeMap<Subscription, Interest>) -> Watch {
        let keys = interests.values().map(|interest| &interest.source.keys);
        let start = keys.clone().map(|keys| keys.start.clone()).min().flatten();
        let has_end = keys.clone().all(|keys| keys.end.is_some());
        let end = keys.map(|keys| keys.end.clone()).max().flatten().filter(|_| has_end);
        let with_previous = interests.values().any(|interest| interest.source.with_previous);
        Watch { range: KeyRange { start, end }, with_previous, ..Watch::default() }
    }

    /// Begins another watch at the same position, if the subscriptions need other changes than
    /// before.
    pub(super) fn adapt(&mut self, call: &Call) {
        let needed = BucketWatch::needed(&self.interests);
        if needed != self.watch {
            self.changes = follow(call, self.bucket.clone(), needed.clone(), self.position);
            self.watch = needed;
        }
    }

    /// Adds the messages about a change.
    pub(super) fn add_messages(&self, event: &Event, messages: &mut Vec<Value>) {
        for kind in Kind::ALL {
            // Nearly all subscriptions call the bucket by the same name.
            let mut last: Option<(&str, (Bytes, Bytes))> = None;
            for (subscription, Interest { source, pattern, start }) in &self.interests {
                if matches!(start, Start::At(first) if event.version < *first) {
                    continue;
                }
                let (database, (channel, text)) = match last.take() {
                    Some(last) if last.0 == source.database => last,
                    _ => (source.database.as_str(), kind.message(&source.database, &event.name, &event.key)),
                };
                if pattern.as_ref().map_or_else(|| *subscription.name() == channel, |pattern| pattern.matches(&channel))
                {
                    messages.push(subscription.message(&channel, &text));
                }
                last = Some((database, (channel, text)));
            }
        }
    }
}
