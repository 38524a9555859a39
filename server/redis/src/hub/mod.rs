//! The subscribers of a node, by their identities.
//!
//! Channels belong to no bucket, as in Redis. But a message has the bucket that its publisher has
//! selected, and only reaches subscribers who may read that bucket. The subscriptions of others cost
//! it nothing.
//!
//! [`patterns`](mod@patterns) finds the patterns that a message matches, and [`queue`] keeps it for a client.

mod patterns;
mod queue;
mod subscription;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use drey_core::limits::VALUE_BYTES_MAX;
use drey_core::name::BucketName;
use drey_core::operation::Owner;
use drey_core::small_limits::REPLY_BYTES_MAX;
use drey_core::system::access::Privileges;
use drey_node::mailbox::{Mailbox, mailbox};
use drey_service::budgets::Held;
use drey_service::pattern::{CompiledPattern, Pattern};

use crate::refusal::Refusal;
use patterns::Patterns;
pub(crate) use queue::Delivery;
use queue::{Message, Queue};
pub(crate) use subscription::{Space, Subscription};

/// The maximum length of a channel that gets messages.
pub(crate) const CHANNEL_BYTES_MAX: usize = 4 << 10;

/// The channels on which the nodes announce that clients must use another one.
pub(crate) const SENTINEL_CHANNELS: [&str; 2] = ["+switch-master", "+sdown"];

/// The most work that the patterns of one identity may cause for a message, and for a changed key. It
/// runs on the threads of the shards. A step of [`CompiledPattern::steps`] takes about a nanosecond.
const MESSAGE_STEPS_MAX: usize = 2 << 20;
const CHANGE_STEPS_MAX: usize = 4 << 20;
/// The most work of a search for channels, and what each channel adds to that of its pattern.
const SEARCH_STEPS_MAX: usize = 16 << 20;
const CHANNEL_STEPS: usize = 16;

const TOO_SLOW: Refusal = Refusal::new(
    "BUSY the patterns of this identity would take too long to match: subscribe to channels, or to patterns that \
     begin differently or have only one `*`",
);

#[derive(Clone, Default)]
pub(crate) struct Hub(Arc<Mutex<BTreeMap<Owner, Audience>>>);

/// The subscribers with one identity.
struct Audience {
    privileges: Option<Arc<Privileges>>,
    /// Counts the messages that wait for them.
    message_memory: Held,
    /// By their [`Space`].
    channels: [BTreeMap<Bytes, (Subscription, Listeners)>; 2],
    patterns: Patterns,
    /// The work that a changed key causes for their connections together.
    change_steps: usize,
}

/// A subscriber's queue, with a number that tells it from the others.
#[derive(Clone)]
struct Listener {
    number: u64,
    queue: Arc<Queue>,
}

/// The subscribers of a channel or pattern.
#[derive(Default)]
struct Listeners(BTreeMap<u64, Arc<Queue>>);

/// What a subscription needs from the hub.
pub(crate) struct Entry {
    pub gets_messages: bool,
    /// Some for a pattern.
    pub pattern: Option<Arc<CompiledPattern>>,
    /// The work of searching a changed key for the pattern.
    pub change_steps: usize,
    pub _memory: Held,
}

/// A connection's side of the hub.
pub(crate) struct Subscriber {
    hub: Hub,
    listener: Listener,
    /// Each with the identity that the connection had when it subscribed.
    entries: BTreeMap<Subscription, (Owner, Entry)>,
    bell: Mailbox<()>,
}

impl Listeners {
    fn insert(&mut self, Listener { number, queue }: Listener) {
        self.0.insert(number, queue);
    }

    fn remove(&mut self, listener: &Listener) {
        self.0.remove(&listener.number);
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Subscriber {
    pub(crate) fn new(hub: Hub) -> Subscriber {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let (sender, bell) = mailbox(1);
        let listener = Listener { number: COUNT.fetch_add(1, Ordering::Relaxed), queue: Arc::new(Queue::new(sender)) };
        Subscriber { hub, listener, entries: BTreeMap::new(), bell }
    }

    /// Adds all these subscriptions, which must be new, or none.
    pub(crate) fn add(
        &mut self,
        entries: Vec<(Subscription, Entry)>,
        owner: Owner,
        privileges: Option<Arc<Privileges>>,
        message_memory: Held,
    ) -> Result<(), Refusal> {
        let mut hub = self.hub.audiences();
        let mut audience = match hub.remove(&owner) {
            Some(known) => Audience { privileges, message_memory, ..known },
            None => Audience {
                privileges,
                message_memory,
                channels: Default::default(),
                patterns: Patterns::default(),
                change_steps: 0,
            },
        };
        entries.iter().for_each(|(name, entry)| audience.insert(name, entry, &self.listener));
        let fits = audience.patterns.steps_max() <= MESSAGE_STEPS_MAX && audience.change_steps <= CHANGE_STEPS_MAX;
        if fits {
            self.entries.extend(entries.into_iter().map(|(name, entry)| (name, (owner, entry))));
        } else {
            entries.iter().for_each(|(name, entry)| audience.remove(name, entry, &self.listener));
        }
        if !audience.is_empty() {
            hub.insert(owner, audience);
        }
        if fits { Ok(()) } else { Err(TOO_SLOW) }
    }

    pub(crate) fn remove(&mut self, name: &Subscription) {
        let Some((owner, entry)) = self.entries.remove(name) else { return };
        let mut hub = self.hub.audiences();
        let Some(audience) = hub.get_mut(&owner) else { return };
        audience.remove(name, &entry, &self.listener);
        if audience.is_empty() {
            hub.remove(&owner);
        }
    }

    pub(crate) fn has(&self, name: &Subscription) -> bool {
        self.entries.contains_key(name)
    }

    pub(crate) fn queue(&self) -> &Queue {
        &self.listener.queue
    }

    /// Waits until the queue may have got its first message, or has overflowed.
    pub(crate) async fn changed(&mut self) {
        self.bell.receive().await;
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        while let Some(name) = self.entries.keys().next().cloned() {
            self.remove(&name);
        }
    }
}

impl Audience {
    fn is_empty(&self) -> bool {
        self.channels.iter().all(BTreeMap::is_empty) && self.patterns.is_empty() && self.change_steps == 0
    }

    fn insert(&mut self, name: &Subscription, entry: &Entry, listener: &Listener) {
        self.change_steps += entry.change_steps;
        match &entry.pattern {
            _ if !entry.gets_messages => {}
            Some(pattern) => self.patterns.insert(name, pattern, listener.clone()),
            None => {
                let unknown = || (name.clone(), Listeners::default());
                self.channels[name.space() as usize]
                    .entry(name.name().clone())
                    .or_insert_with(unknown)
                    .1
                    .insert(listener.clone());
            }
        }
    }

    fn remove(&mut self, name: &Subscription, entry: &Entry, listener: &Listener) {
        self.change_steps -= entry.change_steps;
        match &entry.pattern {
            _ if !entry.gets_messages => {}
            Some(_) => self.patterns.remove(name, listener),
            None => {
                let channels = &mut self.channels[name.space() as usize];
                let Some((_, listeners)) = channels.get_mut(name.name()) else { return };
                listeners.remove(listener);
                if listeners.is_empty() {
                    channels.remove(name.name());
                }
            }
        }
    }

    fn receivers<'a>(
        &'a self,
        space: Space,
        channel: &'a Bytes,
    ) -> impl Iterator<Item = (&'a Subscription, &'a Queue)> {
        let exact = self.channels[space as usize].get(channel).map(|(name, listeners)| (name, listeners));
        let matching = (space == Space::Plain).then(|| self.patterns.matching(channel));
        let all = exact.into_iter().chain(matching.into_iter().flatten());
        all.flat_map(|(name, listeners)| listeners.0.values().map(move |queue| (name, &**queue)))
    }
}

/// Returns the audiences that may read a bucket.
fn reading<'a>(hub: &'a BTreeMap<Owner, Audience>, bucket: &'a BucketName) -> impl Iterator<Item = &'a Audience> {
    let allows = |privileges: &Privileges| match &privileges.user.channels {
        Some(channels) => channels.buckets.contains(bucket.as_str()),
        None => privileges.uses(bucket.as_str()),
    };
    hub.values().filter(move |audience| audience.privileges.as_deref().is_none_or(allows))
}

pub(crate) fn check_channel(channel: &[u8]) -> Result<(), Refusal> {
    match channel.len() {
        0..=CHANNEL_BYTES_MAX => Ok(()),
        bytes => Err(Refusal::limit(format_args!("the channel has {bytes} bytes; the maximum is {CHANNEL_BYTES_MAX}"))),
    }
}

/// Fails if clients cannot publish on a channel. A message on a Sentinel's would send others anywhere.
pub(crate) fn check_published(channel: &[u8], message: &[u8]) -> Result<(), Refusal> {
    let bytes = message.len();
    if bytes > VALUE_BYTES_MAX {
        return Err(Refusal::limit(format_args!("the message has {bytes} bytes; the maximum is {VALUE_BYTES_MAX}")));
    }
    match SENTINEL_CHANNELS.iter().find(|own| own.as_bytes() == channel) {
        Some(own) => Err(Refusal::limit(format_args!("only the nodes publish on {own}"))),
        None => check_channel(channel),
    }
}

impl Hub {
    /// Queues a message for its receivers on this node. Returns their number.
    pub(crate) fn deliver(&self, bucket: &BucketName, space: Space, pair: &[Bytes; 2]) -> u32 {
        let mut count = 0;
        for audience in reading(&self.audiences(), bucket) {
            let mut message = None;
            for (subscription, queue) in audience.receivers(space, &pair[0]) {
                let message = message.get_or_insert_with(|| Message::new(bucket, pair, &audience.message_memory));
                queue.push(subscription, message.as_ref());
                count += 1;
            }
        }
        count
    }

    /// Returns the number that [`Hub::deliver`] would return.
    pub(crate) fn receivers(&self, bucket: &BucketName, space: Space, channel: &Bytes) -> usize {
        reading(&self.audiences(), bucket).map(|audience| audience.receivers(space, channel).count()).sum()
    }

    /// Returns the number of a channel's subscribers, without patterns.
    pub(crate) fn subscribers(&self, bucket: &BucketName, space: Space, channel: &Bytes) -> u32 {
        let hub = self.audiences();
        let known = reading(&hub, bucket).filter_map(|audience| audience.channels[space as usize].get(channel));
        known.map(|(_, listeners)| listeners.0.len() as u32).sum()
    }

    /// Returns the channels with subscribers, or `None` if the search would take too long.
    pub(crate) fn channels(&self, bucket: &BucketName, space: Space, pattern: Option<&Bytes>) -> Option<Vec<Bytes>> {
        let pattern = Pattern::new(pattern.cloned().unwrap_or(Bytes::from_static(b"*")));
        let prefix = pattern.prefix();
        let compiled = pattern.compile(CHANNEL_BYTES_MAX);
        let hub = self.audiences();
        let mut steps = 0;
        let candidates = reading(&hub, bucket).flat_map(|audience| {
            let from_prefix = audience.channels[space as usize].range(prefix.clone()..);
            from_prefix.map(|(name, _)| name).take_while(|name| name.starts_with(&prefix))
        });
        let affordable = candidates.take_while(|name| {
            steps += CHANNEL_STEPS + compiled.steps(name.len());
            steps <= SEARCH_STEPS_MAX
        });
        let found = names(affordable.filter(|name| compiled.matches(name)));
        (steps <= SEARCH_STEPS_MAX).then_some(found)
    }

    /// Returns the patterns with subscribers.
    pub(crate) fn patterns(&self, bucket: &BucketName) -> Vec<Bytes> {
        names(reading(&self.audiences(), bucket).flat_map(|audience| audience.patterns.names()))
    }

    fn audiences(&self) -> MutexGuard<'_, BTreeMap<Owner, Audience>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns each name once. Stops after the first one that is too much for a reply.
fn names<'a>(all: impl Iterator<Item = &'a Bytes>) -> Vec<Bytes> {
    let (mut names, mut bytes) = (BTreeSet::new(), 0);
    for name in all {
        if names.insert(name) {
            bytes += name.len() + size_of::<Bytes>();
        }
        if bytes > REPLY_BYTES_MAX {
            break;
        }
    }
    names.into_iter().cloned().collect()
}
