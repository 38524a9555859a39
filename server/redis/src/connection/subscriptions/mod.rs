//! `SUBSCRIBE` and `PSUBSCRIBE`: published messages, and notifications of changed keys.
//!
//! A connection listens to the [`feed`](crate::feed) of each bucket once, whatever the number of subscriptions. It
//! takes the next events when the messages about the previous ones were sent.
//!
//! - [`publish`] passes a message to the [`hub`](crate::hub) of each node, and [`messages`] to the clients;
//! - [`channels`] knows the names of channels, and which keys a subscription needs;
//! - [`bucket_watch`] makes the messages for all subscriptions to a bucket, and [`notifications`]
//!   sends them.

mod bucket_watch;
mod channels;
mod messages;
mod notifications;
pub(crate) mod publish;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drey_core::Error;
use drey_core::limits::{BUCKET_NAME_BYTES_MAX, KEY_BYTES_MAX};
use drey_core::name::BucketName;
use drey_core::system::Permission;
use drey_node::runtime;
use drey_service::budgets::Resource;
use drey_service::pattern::Pattern;
use drey_service::{Call, TimeSlice};
use futures_lite::future;

use crate::access::channels::may_subscribe;
use crate::commands::{Command, Invocation};
use crate::connection::output::Connection;
use crate::feed::present;
use crate::hub::{CHANNEL_BYTES_MAX, Entry, Hub, Space, Subscriber, Subscription};
use crate::refusal::Refusal;
use crate::value::{Protocol, Value};
use bucket_watch::{BucketWatch, Interest};
use channels::{Kind, Source};
use notifications::Notifications;

/// The maximum number of subscriptions of a connection.
const SUBSCRIPTIONS_MAX: usize = 1_024;

/// The maximum size of their names. Each change is compared with all of them.
const NAME_BYTES_MAX: usize = 64 << 10;

/// About the memory of a subscription, and of its interest in one bucket, without their names.
const SUBSCRIPTION_BYTES: usize = 1 << 10;
const INTEREST_BYTES: usize = 512;
/// How soon an idle subscriber is disconnected after it has lost a channel. Each message is checked, too.
const RIGHTS_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The longest channel of any kind. That of a notification has a bucket and a key.
const LONGEST_CHANNEL_BYTES: usize = "__keyspace@__:".len() + BUCKET_NAME_BYTES_MAX + KEY_BYTES_MAX;
const _: () = assert!(LONGEST_CHANNEL_BYTES >= CHANNEL_BYTES_MAX);

/// Returns whether a command subscribes or unsubscribes.
pub(crate) fn is_about(command: &Command) -> bool {
    matches!(command.name, "SUBSCRIBE" | "PSUBSCRIBE" | "SSUBSCRIBE" | "UNSUBSCRIBE" | "PUNSUBSCRIBE" | "SUNSUBSCRIBE")
}

/// Returns the reply to a command of a subscriber in the second version of the protocol, which
/// allows few commands. `None` means that the command runs as usual.
pub(crate) fn reply_to_subscriber(Invocation { command, arguments }: Invocation) -> Option<Result<Value, Refusal>> {
    match command.name {
        "QUIT" | "RESET" => None,
        "PING" if arguments.len() < 2 => {
            let message = arguments.first().cloned().unwrap_or_default();
            Some(Ok(Value::Array(vec![Value::text("pong"), Value::Bytes(message)])))
        }
        name => Some(Err(Refusal::error(format_args!(
            "Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this \
             context",
            name.to_lowercase()
        )))),
    }
}

/// The subscriptions of a connection.
pub(crate) struct Subscriptions {
    names: BTreeSet<Subscription>,
    subscriber: Subscriber,
    notifications: Notifications,
    /// The bucket whose grants allow the subscriptions.
    bucket: Option<BucketName>,
    /// The number of changes of members and users at the last check of those grants.
    checked_changes: u64,
}

impl Subscriptions {
    pub(crate) fn new(hub: Hub) -> Box<Subscriptions> {
        Box::new(Subscriptions {
            names: BTreeSet::new(),
            subscriber: Subscriber::new(hub),
            notifications: Notifications::default(),
            bucket: None,
            checked_changes: 0,
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.names.len()
    }

    /// Returns the number of channels, of patterns and of sharded channels.
    pub(crate) fn counts(&self) -> [usize; 3] {
        let mut counts = [0; 3];
        for name in &self.names {
            counts[match name {
                Subscription::Channel(_) => 0,
                Subscription::Pattern(_) => 1,
                Subscription::Shard(_) => 2,
            }] += 1;
        }
        counts
    }

    pub(crate) fn matching(&self, channel: &Bytes) -> impl Iterator<Item = &Subscription> {
        self.names.iter().filter(move |name| name.matches(channel))
    }

    /// Subscribes or unsubscribes. Returns a message for each channel or pattern. Without a bucket,
    /// the client gets only the announcements of a Sentinel.
    pub(crate) async fn run(
        &mut self,
        call: &Call,
        bucket: Option<&BucketName>,
        Invocation { command, arguments }: Invocation<'_>,
    ) -> Result<Vec<Value>, Refusal> {
        let space = Space::of_command(command.name);
        let subscription = |name: Bytes| match space {
            Space::Sharded => Subscription::Shard(name),
            Space::Plain if command.name.starts_with('P') => Subscription::Pattern(Pattern::new(name)),
            Space::Plain => Subscription::Channel(name),
        };
        // Copy the names, because the buffer in which they arrived is much larger.
        let mut named: Vec<_> = arguments.iter().map(|name| subscription(Bytes::copy_from_slice(name))).collect();
        let subscribes = !command.name.ends_with("UNSUBSCRIBE");
        if subscribes {
            self.check_room(&named)?;
            if let Some(bucket) = bucket {
                self.subscribe(call, bucket, &named).await?;
            }
        } else if named.is_empty() {
            let kind = discriminant(&subscription(Bytes::new()));
            named = self.names.iter().filter(|name| discriminant(*name) == kind).cloned().collect();
        }
        let message = |name: Value, count: usize| {
            Value::Push(vec![Value::text(command.name.to_lowercase()), name, Value::Integer(count as i64)])
        };
        // Sharded channels are counted apart from the others.
        let of_other_space = self.names.iter().filter(|name| name.space() != space).count();
        let mut messages = Vec::with_capacity(named.len().max(1));
        for name in named {
            let text = Value::Bytes(name.name().clone());
            if subscribes {
                self.names.insert(name);
            } else if self.names.remove(&name) {
                self.subscriber.remove(&name);
                self.notifications.watches.iter_mut().for_each(|watch| drop(watch.interests.remove(&name)));
            }
            messages.push(message(text, self.names.len() - of_other_space));
        }
        if messages.is_empty() {
            messages.push(message(Value::Null, self.names.len() - of_other_space));
        }
        self.notifications.watches.retain(|watch| !watch.interests.is_empty());
        self.notifications.watches.iter_mut().for_each(BucketWatch::adapt);
        if !subscribes {
            // No message may follow the end of its subscription.
            messages.splice(..0, [self.subscriber.take_messages(call), self.notifications.take_messages()].concat());
        }
        Ok(messages)
    }

    fn check_room(&self, names: &[Subscription]) -> Result<(), Refusal> {
        let new: BTreeSet<_> = names.iter().filter(|name| !self.names.contains(name)).collect();
        let bytes = self.names.iter().chain(new.iter().copied()).map(|name| name.name().len()).sum::<usize>();
        if self.names.len() + new.len() > SUBSCRIPTIONS_MAX || bytes > NAME_BYTES_MAX {
            return Err(Refusal::error(format_args!(
                "a connection can have {SUBSCRIPTIONS_MAX} subscriptions, whose names have {NAME_BYTES_MAX} bytes: use \
                 patterns, or another connection"
            )));
        }
        Ok(())
    }

    /// Adds subscriptions to the watches. Fails and changes nothing if one is not possible.
    async fn subscribe(&mut self, call: &Call, bucket: &BucketName, names: &[Subscription]) -> Result<(), Refusal> {
        let new: BTreeSet<_> = names.iter().filter(|name| !self.subscriber.has(name)).collect();
        let first = crate::databases::first_of(call);
        let mut starts = BTreeMap::new();
        let mut interests = Vec::with_capacity(new.len());
        let mut slice = TimeSlice::begin();
        let mut entries = Vec::with_capacity(new.len());
        for subscription in new {
            slice.yield_if_used().await;
            let (before, mut denied) = (interests.len(), None);
            let sources = subscription.sources(&first)?;
            // Clients cannot publish notifications. `*` and the like get both kinds of messages.
            let gets_messages = sources.is_empty() || !subscription.name().starts_with(b"__key");
            let entry = entry_of(call, subscription, &sources, gets_messages)?;
            let has_many = sources.len() > 1;
            for source in sources {
                let place = (source.bucket.clone(), source.with_previous);
                let start = match starts.get(&place) {
                    Some(start) => Result::clone(start),
                    None => {
                        let start = match call.may(Permission::Read, &source.bucket) {
                            // The client has not asked for this database, so the audit log has no denial for it.
                            Err(error) if has_many && call.restrictions(&source.bucket).is_none() => Err(error),
                            _ => present(call, &source.bucket, source.with_previous).await,
                        };
                        starts.insert(place, start.clone());
                        start
                    }
                };
                match start {
                    Ok(start) => interests.push((subscription, Interest::new(source, entry.pattern.clone(), start))),
                    // A pattern for all databases means those that the client may read.
                    Err(error @ Error::PermissionDenied(_)) => denied = Some(error),
                    Err(error) => return Err(error.into()),
                }
            }
            match denied.filter(|_| !gets_messages) {
                _ if interests.len() > before => {}
                Some(error) => return Err(error.into()),
                None => {
                    // The session has checked the channels of a restricted user.
                    call.require_or(Permission::Read, bucket, "subscribe", |_| true)?;
                }
            }
            entries.push((subscription.clone(), entry));
        }
        let watched = self.notifications.watches.iter().map(|watch| &watch.listener.bucket);
        let buckets: BTreeSet<_> = watched.chain(interests.iter().map(|(_, interest)| interest.bucket())).collect();
        let limit = &call.client().limits().client_watches;
        if buckets.len() as u64 > limit.max() {
            limit.refuse();
            return Err(Refusal::error(format_args!(
                "the subscriptions are about {} buckets; the maximum is {} (the node's {})",
                buckets.len(),
                limit.max(),
                limit.flag
            )));
        }
        let mut new_watches = Vec::<BucketWatch>::new();
        for (_, interest) in &interests {
            let mut all = self.notifications.watches.iter().chain(&new_watches);
            if all.all(|watch| watch.listener.bucket != *interest.bucket()) {
                new_watches.push(BucketWatch::new(call, interest.bucket().clone(), interest.start)?);
            }
        }
        // Without privileges, it would count as a caller with all rights.
        call.authenticate()?;
        let message_memory = call.client().hold_nothing(Resource::MessageBytes);
        self.subscriber.add(entries, call.owner(), call.privileges(), message_memory)?;
        self.bucket =
            (call.restrictions(bucket).is_some() || call.may(Permission::Read, bucket).is_ok()).then(|| bucket.clone());
        self.notifications.watches.extend(new_watches);
        for (subscription, interest) in interests {
            let watch = self.notifications.watches.iter_mut().find(|watch| watch.listener.bucket == *interest.bucket());
            watch.expect("each bucket has a watch").interests.insert(subscription.clone(), interest);
        }
        Ok(())
    }

    /// Sends messages and notifications. Returns only if the connection must end.
    pub(crate) async fn send(&mut self, call: &Call, connection: &Connection, protocol: Protocol) -> io::Result<usize> {
        while self.has_rights(call) {
            let checked_changes = self.checked_changes;
            let changed = async {
                while call.backend().member_changes() == checked_changes {
                    if call.is_open() { future::pending().await } else { runtime::sleep(RIGHTS_CHECK_INTERVAL).await }
                }
                None
            };
            let sent = future::or(
                self.notifications.send(call, connection, protocol),
                self.subscriber.send_messages(call, connection, protocol),
            );
            if let Some(ended) = future::or(changed, async { Some(sent.await) }).await {
                return ended;
            }
        }
        Ok(0)
    }

    /// Follows a change of the client's rights. Returns false if it has lost one of its channels.
    fn has_rights(&mut self, call: &Call) -> bool {
        let changes = call.backend().member_changes();
        let is_same = std::mem::replace(&mut self.checked_changes, changes) == changes;
        let (Some(bucket), false) = (&self.bucket, is_same) else { return true };
        let is_allowed = match call.restrictions(bucket) {
            Some(rights) => {
                self.names.iter().all(|it| may_subscribe(&rights, it.name(), matches!(it, Subscription::Pattern(_))))
            }
            None => call.may(Permission::Read, bucket).is_ok(),
        };
        let memory = call.client().hold_nothing(Resource::MessageBytes);
        is_allowed && self.subscriber.add(Vec::new(), call.owner(), call.privileges(), memory).is_ok()
    }
}

/// Takes the memory of a subscription, and compiles its pattern.
fn entry_of(call: &Call, name: &Subscription, sources: &[Source], gets_messages: bool) -> Result<Entry, Error> {
    // The hub has the name and its prefix, and an interest the two ends of a range.
    let name_bytes = 2 * name.name().len();
    let bytes = SUBSCRIPTION_BYTES + name_bytes + sources.len() * (INTEREST_BYTES + name_bytes);
    let mut memory = call.client().hold(Resource::HeldBytes, bytes)?;
    let Subscription::Pattern(pattern) = name else {
        return Ok(Entry { gets_messages, pattern: None, change_steps: 0, _memory: memory });
    };
    let pattern = pattern.compile(LONGEST_CHANNEL_BYTES);
    memory.grow(pattern.bytes())?;
    let searches_keys = |source: &Source| pattern.searches_behind(Kind::Keyspace.prefix(&source.database).as_bytes());
    let change_steps = if sources.iter().any(searches_keys) { pattern.steps(KEY_BYTES_MAX) } else { 0 };
    Ok(Entry { gets_messages, pattern: Some(Arc::new(pattern)), change_steps, _memory: memory })
}
