//! The channel or the pattern of a subscription.

use bytes::Bytes;
use drey_service::pattern::Pattern;

/// What a client can subscribe to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subscription {
    /// One channel.
    Channel(Bytes),
    /// All channels that match.
    Pattern(Pattern),
    /// One sharded channel.
    Shard(Bytes),
}

/// The two sets of channels. A cluster has one shard, so they differ only in their commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Space {
    Plain,
    Sharded,
}

impl Space {
    pub(crate) fn of_command(name: &str) -> Space {
        if matches!(name, "SPUBLISH" | "SSUBSCRIBE" | "SUNSUBSCRIBE") { Space::Sharded } else { Space::Plain }
    }
}

impl Subscription {
    /// Returns the name with which the client has subscribed.
    pub(crate) fn name(&self) -> &Bytes {
        match self {
            Subscription::Channel(name) | Subscription::Shard(name) => name,
            Subscription::Pattern(pattern) => pattern.as_bytes(),
        }
    }

    pub(crate) fn space(&self) -> Space {
        if matches!(self, Subscription::Shard(_)) { Space::Sharded } else { Space::Plain }
    }

    /// Returns whether it gets the messages of a channel that is not sharded.
    pub(crate) fn matches(&self, channel: &Bytes) -> bool {
        match self {
            Subscription::Channel(name) => name == channel,
            Subscription::Pattern(pattern) => pattern.matches(channel),
            Subscription::Shard(_) => false,
        }
    }

    pub(crate) fn may_begin_with(&self, prefix: &str) -> bool {
        match self {
            Subscription::Channel(name) => name.starts_with(prefix.as_bytes()),
            Subscription::Pattern(pattern) => pattern.may_begin_with(prefix.as_bytes()),
            Subscription::Shard(_) => false,
        }
    }

    /// Returns the beginning that all channels of this subscription have in common.
    pub(crate) fn common_prefix(&self) -> Bytes {
        match self {
            Subscription::Channel(name) | Subscription::Shard(name) => name.clone(),
            Subscription::Pattern(pattern) => pattern.prefix(),
        }
    }
}
