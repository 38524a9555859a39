//! A connection's side of the feed of one bucket.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use drey_core::name::BucketName;
use drey_core::system::Permission;
use drey_core::system::access::BucketRights;
use drey_core::{Error, Version};
use drey_node::metrics::Watching;
use drey_service::Call;
use drey_service::budgets::budget::Permit;

use super::{Event, Feed, Inbox, Start, Topic};

/// The size of the events that a listener takes at a time. It may keep them as long as its client does not read.
const TAKEN_BYTES: usize = 16 << 10;

pub(crate) enum Followed {
    Events(Vec<Event>),
    /// Events are missing, or the node cannot read them now.
    Gap,
}

pub(crate) struct Listener {
    pub bucket: BucketName,
    feed: Rc<RefCell<Feed>>,
    number: u64,
    /// Each with the first version that is news for the client.
    topics: BTreeMap<Topic, Version>,
    /// The rights by which its events were last filtered.
    rights: Option<Arc<BucketRights>>,
    watching: Watching,
    _permit: Permit,
}

impl Listener {
    /// Creates a listener without topics, which counts as a watch of its client.
    pub(crate) fn new(call: &Call, bucket: BucketName, start: Start) -> Result<Listener, Error> {
        let permit = call.client().begin_watch()?;
        let feed = Feed::of(call.backend(), &bucket, start);
        feed.borrow_mut().last_listener += 1;
        let number = feed.borrow().last_listener;
        feed.borrow_mut().inboxes.insert(number, Inbox::default());
        let watching = call.backend().metrics().watch();
        Ok(Listener {
            rights: call.restrictions(&bucket),
            bucket,
            feed,
            number,
            topics: BTreeMap::new(),
            watching,
            _permit: permit,
        })
    }

    /// Adds a topic. One that it has keeps its earlier version.
    pub(crate) fn add(&mut self, topic: Topic, first: Version) {
        if let Entry::Vacant(entry) = self.topics.entry(topic.clone()) {
            entry.insert(first);
            self.feed.borrow_mut().topics.insert(topic, self.number);
        }
    }

    /// Returns the version with which a topic was added.
    pub(crate) fn first_version(&self, topic: &Topic) -> Option<Version> {
        self.topics.get(topic).copied()
    }

    /// Returns whether it had the topic.
    pub(crate) fn remove(&mut self, topic: Topic) -> bool {
        self.topics.remove(&topic).map(|_| self.feed.borrow_mut().topics.remove(topic, self.number)).is_some()
    }

    pub(crate) fn retain(&mut self, is_kept: impl Fn(&Topic) -> bool) {
        for (topic, _) in self.topics.extract_if(.., |topic, _| !is_kept(topic)) {
            self.feed.borrow_mut().topics.remove(topic, self.number);
        }
    }

    /// Sets whether its events must tell a new value from a new TTL. Each write then reads the previous value.
    pub(crate) fn want_previous(&mut self, is_wanted: bool) {
        let listeners = &mut self.feed.borrow_mut().want_previous;
        _ = if is_wanted { listeners.insert(self.number) } else { listeners.remove(&self.number) };
    }

    /// Fails if the client may no longer read the bucket, or the node has stopped applying changes.
    pub(crate) fn poll_next(&mut self, call: &Call, context: &Context<'_>) -> Poll<Result<Followed, Error>> {
        let Feed { shared, inboxes, failure, .. } = &mut *self.feed.borrow_mut();
        failure.clone().map_or(Ok(()), Err)?;
        let inbox = inboxes.get_mut(&self.number).expect("each listener has an inbox");
        let mut backlog = shared.backlog.borrow_mut();
        if std::mem::take(&mut inbox.must_authorize) || !inbox.batches.is_empty() {
            call.require_or(Permission::Read, &self.bucket, "watch", |rights| !rights.read.is_empty())?;
            // A client must forget the keys whose changes it no longer hears of.
            inbox.has_gap |= std::mem::replace(&mut self.rights, call.restrictions(&self.bucket)) != self.rights;
        }
        inbox.skip_lost(&backlog);
        if std::mem::take(&mut inbox.has_gap) {
            return Poll::Ready(Ok(Followed::Gap));
        }
        let Some(all) = inbox.batches.front().and_then(|batch| backlog.events(*batch)) else {
            inbox.batches.shrink_to(16);
            inbox.waker = Some(context.waker().clone());
            return Poll::Pending;
        };
        let mut bytes = 0;
        let fits = |event: &&Event| {
            bytes += event.bytes();
            bytes - event.bytes() < TAKEN_BYTES
        };
        let mut events: Vec<Event> = all[inbox.taken..].iter().take_while(fits).cloned().collect();
        inbox.taken += events.len();
        if inbox.taken == all.len() {
            inbox.taken = 0;
            inbox.batches.pop_front().into_iter().for_each(|batch| backlog.release(batch));
        }
        if let Some(rights) = &self.rights {
            // An event without a key concerns all keys.
            events.retain(|event| event.key.is_empty() || rights.read.contains(&event.key));
        }
        self.watching.changed(events.len());
        Poll::Ready(Ok(Followed::Events(events)))
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.retain(|_| false);
        self.want_previous(false);
        let mut feed = self.feed.borrow_mut();
        for batch in feed.inboxes.remove(&self.number).unwrap_or_default().batches {
            feed.shared.backlog.borrow_mut().release(batch);
        }
    }
}
