//! The watch of a bucket for all subscriptions of a connection, and the messages for each of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use drey_core::name::BucketName;
use drey_core::{Error, Version};
use drey_service::Call;
use drey_service::pattern::CompiledPattern;

use super::channels::{Kind, Source};
use crate::commands::collections::SILENT_EVENTS;
use crate::feed::{Event, Listener, Start, Topic};
use crate::hub::Subscription;
use crate::value::Value;

/// The watch of a bucket, for one or several subscriptions.
pub(super) struct BucketWatch {
    /// In the order in which they get messages.
    pub interests: BTreeMap<Subscription, Interest>,
    pub listener: Listener,
}

/// What a subscription needs of a bucket.
pub(super) struct Interest {
    source: Source,
    /// Some for a pattern.
    pattern: Option<Arc<CompiledPattern>>,
    /// Where its messages begin.
    pub start: Start,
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
    /// Watches a bucket, without subscriptions yet.
    pub(super) fn new(call: &Call, bucket: BucketName, start: Start) -> Result<BucketWatch, Error> {
        Ok(BucketWatch { interests: BTreeMap::new(), listener: Listener::new(call, bucket, start)? })
    }

    /// Asks the feed for what the subscriptions need now.
    pub(super) fn adapt(&mut self) {
        let needed: BTreeSet<&Topic> = self.interests.values().map(|interest| &interest.source.topic).collect();
        self.listener.retain(|topic| needed.contains(topic));
        // Each subscription has its own start.
        needed.into_iter().for_each(|topic| self.listener.add(topic.clone(), Version(0)));
        self.listener.want_previous(self.interests.values().any(|interest| interest.source.with_previous));
    }

    /// Adds the messages about a change.
    pub(super) fn add_messages(&self, event: &Event, messages: &mut Vec<Value>) {
        if SILENT_EVENTS.iter().any(|silent| event.name == *silent) {
            return;
        }
        for kind in Kind::ALL {
            // Nearly all subscriptions call the bucket by the same name.
            let mut last: Option<(&str, (Bytes, Bytes))> = None;
            for (subscription, Interest { source, pattern, start }) in &self.interests {
                if event.version < start.first_version() {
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
