//! `CLIENT TRACKING`: tells a client which of its copies of keys are out of date.
//!
//! The connection watches each bucket that it has read, so it learns of changes on any node and
//! through any protocol. Whenever it cannot know what has changed, it invalidates all keys.
//!
//! It reads changes only between commands. So an invalidation follows the reply that it concerns.

mod options;

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::future::poll_fn;
use std::task::Poll;

use bytes::Bytes;
use drey_core::name::BucketName;
use drey_core::{Error, Version};
use drey_service::budgets::{Held, Resource};
use drey_service::{Call, TimeSlice};

use super::clients;
use super::output::Connection;
use crate::commands::{Action, Invocation};
use crate::feed::{Event, Followed, Listener, Topic, present};
use crate::notices::Notice;
use crate::refusal::Refusal;
use crate::value::{Protocol, Value};
pub(crate) use options::Options;

/// About the memory of a tracked key, without its bytes.
const KEY_OVERHEAD_BYTES: usize = 192;
/// The most memory for the keys of one connection and bucket.
const TRACKED_BYTES_MAX: usize = 32 << 20;
/// A message takes no further key from this size on.
const MESSAGE_BYTES: usize = 4 << 10;

/// The tracking of a connection.
pub(crate) struct Tracking {
    pub options: Options,
    /// Whether `CLIENT CACHING` has made an exception for the next command.
    has_exception: bool,
    /// The one that waits longest for its turn is the first.
    buckets: VecDeque<TrackedBucket>,
    unsent: Unsent,
    /// Whether the client of [`Options::redirect`] is gone.
    is_redirect_broken: bool,
    /// While scripts run whose replies the client caches: the keys that they have read.
    pub script_reads: Option<RefCell<Vec<Bytes>>>,
}

struct TrackedBucket {
    /// Has the prefixes, or the keys that were read, each with the first version that the read may not have seen.
    listener: Listener,
    /// The memory of the keys.
    bytes: usize,
    memory: Held,
}

/// What the client has not been told yet.
#[derive(Default)]
struct Unsent {
    keys: BTreeSet<Bytes>,
    is_all: bool,
}

/// Returns the message with these keys, or for all keys.
pub(crate) fn invalidation(keys: Option<Vec<Bytes>>, protocol: Protocol) -> Value {
    let keys = keys.map_or(Value::Null, |keys| Value::Array(keys.into_iter().map(Value::Bytes).collect()));
    Value::Push(match protocol {
        Protocol::Resp2 => vec![Value::text("message"), Value::text("__redis__:invalidate"), keys],
        Protocol::Resp3 => vec![Value::text("invalidate"), keys],
    })
}

impl Tracking {
    /// Begins to track, or continues with other options.
    pub(crate) fn with(options: Options, before: Option<Box<Tracking>>) -> Tracking {
        let (buckets, unsent) = before.map(|before| (before.buckets, before.unsent)).unwrap_or_default();
        Tracking { options, has_exception: false, buckets, unsent, is_redirect_broken: false, script_reads: None }
    }

    /// Watches a bucket for all its keys with the prefixes, if the client wants those.
    pub(crate) async fn select(&mut self, call: &Call, bucket: &BucketName) -> Result<(), Error> {
        if !self.options.broadcasts {
            return Ok(());
        }
        let (_, unseen) = self.watch(call, bucket).await?;
        for TrackedBucket { listener, memory, .. } in &mut self.buckets {
            // New prefixes also count for the buckets that were selected before, whose versions may be lower.
            let first = if listener.bucket == *bucket { unseen } else { Version(0) };
            for topic in self.options.prefixes.iter().cloned().map(Topic::Prefix) {
                if listener.first_version(&topic).is_none() {
                    memory.grow(KEY_OVERHEAD_BYTES)?;
                    listener.add(topic, first);
                }
            }
        }
        Ok(())
    }

    /// Returns a bucket, and the first version that a read from now on may not see.
    async fn watch(&mut self, call: &Call, name: &BucketName) -> Result<(&mut TrackedBucket, Version), Error> {
        let start = present(call, name, false).await?;
        let place =
            self.buckets.iter().position(|bucket| bucket.listener.bucket == *name).unwrap_or(self.buckets.len());
        if place == self.buckets.len() {
            let limit = &call.client().limits().client_watches;
            if place as u64 >= limit.max() {
                limit.refuse();
                return Err(Error::Overloaded(format!("the connection tracks {place} buckets ({})", limit.flag)));
            }
            let listener = Listener::new(call, name.clone(), start)?;
            let memory = call.client().hold_nothing(Resource::HeldBytes);
            self.buckets.push_back(TrackedBucket { listener, bytes: 0, memory });
        }
        Ok((&mut self.buckets[place], start.first_version()))
    }

    /// `CLIENT CACHING`.
    pub(crate) fn make_exception(&mut self, caches: bool) -> Result<(), Refusal> {
        match caches {
            true if !self.options.opts_in => {
                Err(Refusal::new("ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."))
            }
            false if !self.options.opts_out => {
                Err(Refusal::new("ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."))
            }
            _ => {
                self.has_exception = true;
                Ok(())
            }
        }
    }

    pub(crate) fn end_exception(&mut self) {
        self.has_exception = false;
    }

    /// Tracks the keys that commands are about to read. An exception counts for a whole transaction.
    pub(crate) async fn before(&mut self, call: &Call, bucket: &BucketName, commands: &[Invocation<'_>], is_one: bool) {
        let has_exception = std::mem::take(&mut self.has_exception);
        let opts_in = self.options.opts_in;
        let is_cached = |place: usize| opts_in == (has_exception && (place == 0 || is_one));
        let reads =
            |one: &Invocation| matches!(one.command.action, Action::Read(_) | Action::Query(_) | Action::Script);
        let reading = commands.iter().enumerate().filter(|(place, one)| is_cached(*place) && reads(one));
        let has_script = reading.clone().any(|(_, one)| matches!(one.command.action, Action::Script));
        self.script_reads = (has_script && !self.options.broadcasts).then(RefCell::default);
        let mut keys = reading.flat_map(|(_, one)| one.command.keys(one.arguments)).peekable();
        if self.options.broadcasts || keys.peek().is_none() {
            return;
        }
        let is_tracked = self.watch(call, bucket).await.is_ok_and(|(bucket, unseen)| bucket.add(keys, unseen));
        if !is_tracked {
            self.lose_all();
        }
    }

    /// Invalidates what commands have written, so that the client need not wait for the watch.
    pub(crate) fn after(&mut self, name: &BucketName, commands: &[Invocation<'_>]) {
        self.invalidate_undeclared_reads(name);
        let Some(bucket) = self.buckets.iter_mut().find(|bucket| bucket.listener.bucket == *name) else { return };
        let writes = |one: &&Invocation| matches!(one.command.action, Action::Plan(_) | Action::Update(_));
        for key in commands.iter().filter(writes).flat_map(|one| one.command.keys(one.arguments)) {
            // With NOLOOP, the client knows what it has written. But the write may have failed, or
            // another one may follow, so the key stays tracked.
            if !self.options.skips_own && bucket.remove(key) {
                self.unsent.keys.insert(Bytes::copy_from_slice(key));
            }
        }
    }

    /// Invalidates the keys that scripts have read without declaring them. Nothing has watched them since that read.
    fn invalidate_undeclared_reads(&mut self, name: &BucketName) {
        for key in self.script_reads.take().into_iter().flat_map(RefCell::into_inner) {
            let topic = Topic::Key(key.clone());
            let mut listeners = self.buckets.iter().map(|bucket| &bucket.listener);
            if key.is_empty() {
                self.lose_all();
            } else if !listeners.any(|listener| listener.bucket == *name && listener.first_version(&topic).is_some()) {
                self.unsent.keys.insert(key);
            }
        }
    }

    pub(crate) fn lose_all(&mut self) {
        self.unsent = Unsent { keys: BTreeSet::new(), is_all: true };
        for bucket in &mut self.buckets {
            // A new bucket with this name may have lower versions.
            bucket.listener.retain(|_| false);
            for prefix in &self.options.prefixes {
                bucket.listener.add(Topic::Prefix(prefix.clone()), Version(0));
            }
            bucket.memory.shrink(std::mem::take(&mut bucket.bytes));
        }
    }

    /// Sends what is known now, unless another client gets it.
    pub(crate) fn flush(&mut self, call: &Call, connection: &Connection, protocol: Protocol) {
        while self.options.redirect.is_none()
            && let Some(keys) = self.unsent.next()
        {
            self.unsent.remove(keys.as_deref());
            // In RESP2, the client could not tell it from a reply.
            if protocol == Protocol::Resp3 {
                connection.push(call, protocol, [&invalidation(keys, protocol)]);
            }
        }
    }

    /// Sends invalidations. Returns only if the connection must end. Continues where it was
    /// if it is called again.
    pub(crate) async fn send(&mut self, call: &Call, connection: &Connection, protocol: Protocol) {
        let mut slice = TimeSlice::begin();
        loop {
            self.flush(call, connection, protocol);
            connection.wait_until_sent().await;
            while let Some(keys) = self.unsent.next() {
                if !self.is_redirect_broken && !self.redirect(call, keys.clone()).await {
                    self.is_redirect_broken = true;
                    if protocol == Protocol::Resp3 {
                        let id = Options::redirect_of(Some(&self.options));
                        connection.push(call, protocol, [&Value::Push(vec![Value::text("tracking-redir-broken"), id])]);
                    }
                }
                self.unsent.remove(keys.as_deref());
            }
            slice.yield_if_used().await;
            if self.read_changes(call).await.is_err() {
                return;
            }
        }
    }

    /// Returns whether the other client is still there. It may have logged in as somebody else.
    async fn redirect(&self, call: &Call, keys: Option<Vec<Bytes>>) -> bool {
        match self.options.redirect.and_then(|id| clients::recipient(call, id)) {
            Some(recipient) => recipient.send(Notice::Invalidation(keys)).await,
            None => false,
        }
    }

    /// Waits for the next changes of any bucket.
    async fn read_changes(&mut self, call: &Call) -> Result<(), Error> {
        let (place, followed) = poll_fn(|context| {
            let mut polled = self.buckets.iter_mut().map(|bucket| bucket.listener.poll_next(call, context)).enumerate();
            let ready =
                polled.find_map(|(place, next)| if let Poll::Ready(next) = next { Some((place, next)) } else { None });
            ready.map_or(Poll::Pending, Poll::Ready)
        })
        .await;
        match followed? {
            Followed::Events(events) => events.into_iter().for_each(|event| self.take(place, event)),
            Followed::Gap => self.lose_all(),
        }
        // The others come first in the next turn.
        self.buckets.rotate_left(place + 1);
        Ok(())
    }

    fn take(&mut self, place: usize, Event { key, version, .. }: Event) {
        let bucket = &mut self.buckets[place];
        let topic = self.options.prefix_of(&key).map_or_else(|| Topic::Key(key.clone()), Topic::Prefix);
        if key.is_empty() {
            self.lose_all();
        } else if bucket.listener.first_version(&topic).is_some_and(|unseen| unseen <= version) {
            bucket.remove(&key);
            self.unsent.keys.insert(key);
        }
    }

    /// Returns the reply to `CLIENT TRACKINGINFO`.
    pub(crate) fn describe(tracking: Option<&Tracking>) -> Value {
        let options = tracking.map(|tracking| &tracking.options);
        let flags =
            tracking.map_or(vec![("off", true)], |Tracking { options, has_exception, is_redirect_broken, .. }| {
                vec![
                    ("on", true),
                    ("bcast", options.broadcasts),
                    ("optin", options.opts_in),
                    ("caching-yes", options.opts_in && *has_exception),
                    ("optout", options.opts_out),
                    ("caching-no", options.opts_out && *has_exception),
                    ("noloop", options.skips_own),
                    ("broken_redirect", *is_redirect_broken),
                ]
            });
        let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| Value::text(flag));
        let prefixes = options.into_iter().flat_map(|options| options.prefixes.clone()).map(Value::Bytes);
        Value::fields([
            ("flags", Value::Set(flags.collect())),
            ("redirect", Options::redirect_of(options)),
            ("prefixes", Value::Array(prefixes.collect())),
        ])
    }
}

impl TrackedBucket {
    /// Returns whether there was memory for all keys. One that is tracked keeps its earlier version.
    fn add<'a>(&mut self, keys: impl Iterator<Item = &'a Bytes>, unseen: Version) -> bool {
        for key in keys {
            let bytes = key.len() + KEY_OVERHEAD_BYTES;
            if self.listener.first_version(&Topic::Key(key.clone())).is_some() {
                continue;
            }
            if self.bytes + bytes > TRACKED_BYTES_MAX || self.memory.grow(bytes).is_err() {
                return false;
            }
            self.bytes += bytes;
            self.listener.add(Topic::Key(Bytes::copy_from_slice(key)), unseen);
        }
        true
    }

    /// Returns whether the key was tracked.
    fn remove(&mut self, key: &Bytes) -> bool {
        let was_tracked = self.listener.remove(Topic::Key(key.clone()));
        if was_tracked {
            self.bytes -= key.len() + KEY_OVERHEAD_BYTES;
            self.memory.shrink(key.len() + KEY_OVERHEAD_BYTES);
        }
        was_tracked
    }
}

impl Unsent {
    /// Returns the keys of the next message, which are None for all keys.
    fn next(&self) -> Option<Option<Vec<Bytes>>> {
        if self.is_all {
            return Some(None);
        }
        let mut bytes = 0;
        let fitting = self.keys.iter().take_while(|key| {
            let has_room = bytes < MESSAGE_BYTES;
            bytes += key.len() + Value::FRAME_BYTES;
            has_room
        });
        (!self.keys.is_empty()).then(|| Some(fitting.cloned().collect()))
    }

    fn remove(&mut self, sent: Option<&[Bytes]>) {
        match sent {
            Some(keys) => keys.iter().for_each(|key| _ = self.keys.remove(key)),
            None => *self = Unsent::default(),
        }
    }
}
