//! The watch of a bucket for all subscriptions of a connection, and the messages for each of them.

use std::collections::BTreeMap;

use bytes::Bytes;
use drey_core::Version;
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::Change;
use drey_io::calls::watch::Watch;
use drey_service::Call;

use super::changes::{EndlessChanges, Start, follow};
use super::channels::{Kind, Source, Subscription, event_of};
use crate::commands::collections::SILENT_EVENTS;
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
    /// The first version that it gets.
    first: Version,
}

impl Interest {
    fn new(source: Source, start: Start) -> Interest {
        Interest { source, first: if let Start::At(version) = start { version } else { Version(0) } }
    }
}

impl BucketWatch {
    /// Watches a bucket for a first subscription.
    pub(super) fn new(call: &Call, subscription: Subscription, source: Source, start: Start) -> BucketWatch {
        let bucket = source.bucket.clone();
        let interests = BTreeMap::from([(subscription, Interest::new(source, start))]);
        let watch = BucketWatch::needed(&interests);
        let changes = follow(call, bucket.clone(), watch.clone(), start);
        BucketWatch { bucket, interests, watch, position: start, changes }
    }

    /// Adds a subscription. [`BucketWatch::adapt`] must follow.
    pub(super) fn add(&mut self, subscription: Subscription, source: Source, start: Start) {
        self.interests.insert(subscription, Interest::new(source, start));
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

    /// Returns the messages about a change.
    pub(super) fn messages(&self, change: &Change) -> Vec<Value> {
        let (event, key) = event_of(change);
        let mut messages = Vec::new();
        if SILENT_EVENTS.iter().any(|silent| event == *silent) {
            return messages;
        }
        for kind in Kind::ALL {
            // Nearly all subscriptions call the bucket by the same name.
            let mut last: Option<(&str, (Bytes, Bytes))> = None;
            for (subscription, Interest { source, first }) in &self.interests {
                if change.version < *first {
                    continue;
                }
                let (database, (channel, text)) = match last.take() {
                    Some(last) if last.0 == source.database => last,
                    _ => (source.database.as_str(), kind.message(&source.database, &event, &key)),
                };
                if subscription.matches(&channel) {
                    messages.push(subscription.message(&channel, &text));
                }
                last = Some((database, (channel, text)));
            }
        }
        messages
    }
}
