//! The subscribers of this process, and the published messages that wait for them.
//!
//! Channels belong to no bucket, as in Redis. But a message has the bucket that its publisher has
//! selected, and only reaches subscribers who may read that bucket.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use drey_core::limits::REPLY_BYTES_MAX;
use drey_core::name::BucketName;
use drey_core::system::{Grant, Permission};
use drey_io::mailbox::{Mailbox, Sender, mailbox};
use drey_service::pattern::{Matcher, Pattern};

use super::channels::Subscription;
use crate::refusal::Refusal;

/// The maximum length of a channel that gets messages.
pub(super) const CHANNEL_BYTES_MAX: usize = 4 << 10;
/// A subscriber for which more waits is disconnected.
const WAITING_BYTES_MAX: usize = 32 << 20;
/// While all waiting messages take more memory than the first, the second is that limit.
const ALL_BYTES_MAX: usize = 128 << 20;
const TIGHT_WAITING_BYTES_MAX: usize = 64 << 10;
/// The maximum size of all patterns. Each message is compared with each one.
const PATTERN_BYTES_MAX: usize = 1 << 20;
/// About the memory of a pattern or a waiting message, without its bytes.
const OVERHEAD_BYTES: usize = 64;

static HUB: Mutex<Hub> = Mutex::new(Hub { listeners: BTreeMap::new(), pattern_bytes: 0 });
static ALL_BYTES: AtomicUsize = AtomicUsize::new(0);

struct Hub {
    listeners: BTreeMap<Subscription, Listeners>,
    pattern_bytes: usize,
}

/// The subscribers of a channel or pattern.
struct Listeners {
    by_number: BTreeMap<u64, (Arc<Queue>, Arc<[Grant]>)>,
    /// The beginning of a pattern's channels, and the prepared pattern.
    pattern: Option<(Bytes, Matcher)>,
}

struct Queue {
    waiting: Mutex<Waiting>,
    bell: Sender<()>,
}

#[derive(Default)]
struct Waiting {
    deliveries: VecDeque<Delivery>,
    bytes: usize,
    has_overflowed: bool,
}

/// A message for one subscription.
pub(super) struct Delivery {
    pub subscription: Subscription,
    pub message: Arc<Message>,
    _memory: Counted,
}

pub(super) struct Message {
    pub bucket: BucketName,
    pub channel: Bytes,
    pub text: Bytes,
    memory: Counted,
}

/// A part of [`ALL_BYTES`].
struct Counted(usize);

impl Counted {
    fn new(bytes: usize) -> Counted {
        ALL_BYTES.fetch_add(bytes, Ordering::Relaxed);
        Counted(bytes)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        ALL_BYTES.fetch_sub(self.0, Ordering::Relaxed);
    }
}

/// A connection's side of the hub.
pub(super) struct Subscriber {
    number: u64,
    names: BTreeSet<Subscription>,
    queue: Arc<Queue>,
    bell: Mailbox<()>,
}

impl Subscriber {
    pub(super) fn new() -> Subscriber {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let (sender, bell) = mailbox(1);
        let queue = Arc::new(Queue { waiting: Mutex::default(), bell: sender });
        Subscriber { number: COUNT.fetch_add(1, Ordering::Relaxed), names: BTreeSet::new(), queue, bell }
    }

    /// Adds all these subscriptions, or none.
    pub(super) fn add(&mut self, names: &[&Subscription], grants: &Arc<[Grant]>) -> Result<(), Refusal> {
        let mut hub = locked(&HUB);
        let bytes: usize =
            names.iter().filter(|name| !hub.listeners.contains_key(name)).map(|name| pattern_bytes(name)).sum();
        if hub.pattern_bytes + bytes > PATTERN_BYTES_MAX {
            return Err(Refusal::new("BUSY this node has too many different patterns: subscribe to channels"));
        }
        hub.pattern_bytes += bytes;
        for &name in names {
            let listener = (Arc::clone(&self.queue), Arc::clone(grants));
            hub.listeners.entry(name.clone()).or_insert_with_key(Listeners::of).by_number.insert(self.number, listener);
            self.names.insert(name.clone());
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, name: &Subscription) {
        let mut hub = locked(&HUB);
        self.names.remove(name);
        let Some(Listeners { by_number: listeners, .. }) = hub.listeners.get_mut(name) else { return };
        listeners.remove(&self.number);
        if listeners.is_empty() {
            hub.listeners.remove(name);
            hub.pattern_bytes -= pattern_bytes(name);
        }
    }

    /// Takes the oldest message.
    pub(super) fn pop(&self) -> Option<Delivery> {
        let mut waiting = locked(&self.queue.waiting);
        let Some(delivery) = waiting.deliveries.pop_front() else {
            waiting.deliveries.shrink_to(16);
            return None;
        };
        waiting.bytes -= delivery.message.memory.0;
        Some(delivery)
    }

    pub(super) fn waiting(&self) -> usize {
        locked(&self.queue.waiting).deliveries.len()
    }

    pub(super) fn has_overflowed(&self) -> bool {
        locked(&self.queue.waiting).has_overflowed
    }

    /// Waits until the queue may have got its first message, or has overflowed.
    pub(super) async fn changed(&mut self) {
        self.bell.receive().await;
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        std::mem::take(&mut self.names).iter().for_each(|name| self.remove(name));
    }
}

impl Queue {
    fn push(&self, subscription: &Subscription, message: &Arc<Message>) {
        let is_tight = ALL_BYTES.load(Ordering::Relaxed) > ALL_BYTES_MAX;
        let mut waiting = locked(&self.waiting);
        if waiting.has_overflowed || waiting.bytes > if is_tight { TIGHT_WAITING_BYTES_MAX } else { WAITING_BYTES_MAX }
        {
            *waiting = Waiting { has_overflowed: true, ..Waiting::default() };
        } else {
            waiting.bytes += message.memory.0;
            let (subscription, message) = (subscription.clone(), Arc::clone(message));
            waiting.deliveries.push_back(Delivery { subscription, message, _memory: Counted::new(OVERHEAD_BYTES) });
        }
        if waiting.deliveries.len() <= 1 {
            // If the mailbox is full, the bell has rung already.
            let _ = self.bell.send(());
        }
    }
}

impl Listeners {
    fn of(name: &Subscription) -> Listeners {
        let pattern = match name {
            Subscription::Pattern(pattern) => Some((pattern.prefix(), pattern.matcher(CHANNEL_BYTES_MAX))),
            Subscription::Channel(_) => None,
        };
        Listeners { by_number: BTreeMap::new(), pattern }
    }

    fn matches(&self, channel: &[u8]) -> bool {
        self.pattern.as_ref().is_some_and(|(prefix, matcher)| channel.starts_with(prefix) && matcher.matches(channel))
    }

    fn reading<'a>(&'a self, bucket: &'a BucketName) -> impl Iterator<Item = &'a Queue> {
        let may_read = |grants: &[Grant]| grants.iter().any(|grant| grant.allows(Permission::Read, bucket.as_str()));
        self.by_number.values().filter(move |(_, grants)| may_read(grants)).map(|(queue, _)| &**queue)
    }
}

impl Hub {
    fn receivers<'a>(
        &'a self,
        bucket: &'a BucketName,
        channel: &'a Bytes,
    ) -> impl Iterator<Item = (&'a Subscription, &'a Queue)> {
        let exact = self.listeners.get_key_value(&Subscription::Channel(channel.clone()));
        let matching = self.listeners.range(first_pattern()..).filter(|(_, all)| all.matches(channel));
        exact.into_iter().chain(matching).flat_map(|(name, all)| all.reading(bucket).map(move |queue| (name, queue)))
    }
}

/// Queues a message for its receivers on this node. Returns their number.
pub(crate) fn deliver(bucket: &BucketName, [channel, text]: &[Bytes; 2]) -> u32 {
    // The buffer in which they arrived may be much larger.
    let copy = || Message {
        bucket: bucket.clone(),
        channel: Bytes::copy_from_slice(channel),
        text: Bytes::copy_from_slice(text),
        memory: Counted::new(channel.len() + text.len() + OVERHEAD_BYTES),
    };
    let (mut message, mut count) = (None, 0);
    for (subscription, queue) in locked(&HUB).receivers(bucket, channel) {
        queue.push(subscription, message.get_or_insert_with(|| Arc::new(copy())));
        count += 1;
    }
    count
}

/// Returns the number that [`deliver`] would return.
pub(crate) fn receivers(bucket: &BucketName, channel: &Bytes) -> usize {
    locked(&HUB).receivers(bucket, channel).count()
}

/// Returns the number of a channel's subscribers, without patterns.
pub(crate) fn subscribers(bucket: &BucketName, channel: &Bytes) -> u32 {
    let name = Subscription::Channel(channel.clone());
    locked(&HUB).listeners.get(&name).map_or(0, |listeners| listeners.reading(bucket).count() as u32)
}

/// Returns the channels with subscribers.
pub(crate) fn channels(bucket: &BucketName, pattern: Option<&Bytes>) -> Vec<Bytes> {
    let matcher = pattern.map(|pattern| Pattern::new(pattern.clone()).matcher(CHANNEL_BYTES_MAX));
    let matches = |name: &Subscription| matcher.as_ref().is_none_or(|matcher| matcher.matches(name.name()));
    names(bucket, locked(&HUB).listeners.range(..first_pattern()).filter(|(name, _)| matches(name)))
}

/// Returns the patterns with subscribers.
pub(crate) fn patterns(bucket: &BucketName) -> Vec<Bytes> {
    names(bucket, locked(&HUB).listeners.range(first_pattern()..))
}

/// Stops after the first name that is too much for a reply.
fn names<'a>(bucket: &BucketName, all: impl Iterator<Item = (&'a Subscription, &'a Listeners)>) -> Vec<Bytes> {
    let (mut names, mut bytes) = (Vec::new(), 0);
    for (name, _) in all.filter(|(_, listeners)| listeners.reading(bucket).next().is_some()) {
        names.push(name.name().clone());
        bytes += name.name().len() + size_of::<Bytes>();
        if bytes > REPLY_BYTES_MAX {
            break;
        }
    }
    names
}

/// All patterns sort behind all channels.
fn first_pattern() -> Subscription {
    Subscription::Pattern(Pattern::new(Bytes::new()))
}

fn pattern_bytes(name: &Subscription) -> usize {
    if matches!(name, Subscription::Pattern(_)) { name.name().len() + OVERHEAD_BYTES } else { 0 }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
