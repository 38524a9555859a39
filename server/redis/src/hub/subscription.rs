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
}

impl Subscription {
    /// Returns the name with which the client has subscribed.
    pub(crate) fn name(&self) -> &Bytes {
        match self {
            Subscription::Channel(name) => name,
            Subscription::Pattern(pattern) => pattern.as_bytes(),
        }
    }

    pub(crate) fn matches(&self, channel: &Bytes) -> bool {
        match self {
            Subscription::Channel(name) => name == channel,
            Subscription::Pattern(pattern) => pattern.matches(channel),
        }
    }

    pub(crate) fn may_begin_with(&self, prefix: &str) -> bool {
        match self {
            Subscription::Channel(name) => name.starts_with(prefix.as_bytes()),
            Subscription::Pattern(pattern) => pattern.may_begin_with(prefix.as_bytes()),
        }
    }

    /// Returns the beginning that all channels of this subscription have in common.
    pub(crate) fn common_prefix(&self) -> Bytes {
        match self {
            Subscription::Channel(name) => name.clone(),
            Subscription::Pattern(pattern) => pattern.prefix(),
        }
    }
}
