//! The patterns that one identity has subscribed to, by the bytes with which their channels begin.
//!
//! A message is only compared with the patterns whose prefix it has. A channel has one prefix of each
//! length. So the most work that any message can cause is the sum, over the lengths, of the most work
//! for one prefix of that length. That is known before a subscription is accepted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use drey_service::pattern::CompiledPattern;

use super::{CHANNEL_BYTES_MAX, Listener, Listeners, Subscription};

/// The work of visiting a prefix or a pattern, and of a delivery, in the steps of
/// [`CompiledPattern::steps`]. These count for each of the short messages that are delivered at once.
const VISIT_STEPS: usize = 256;
const DELIVERY_STEPS: usize = 64;

#[derive(Default)]
pub(super) struct Patterns {
    by_length: BTreeMap<usize, Prefixes>,
}

/// The prefixes of one length.
#[derive(Default)]
struct Prefixes {
    by_prefix: BTreeMap<Bytes, Alike>,
    by_steps: BTreeSet<(usize, Bytes)>,
}

/// The patterns with one prefix.
#[derive(Default)]
struct Alike {
    by_name: BTreeMap<Subscription, (Arc<CompiledPattern>, Listeners)>,
    steps: usize,
}

impl Patterns {
    pub(super) fn is_empty(&self) -> bool {
        self.by_length.is_empty()
    }

    /// Returns the most work that one message can cause.
    pub(super) fn steps_max(&self) -> usize {
        let most = |prefixes: &Prefixes| prefixes.by_steps.last().map_or(0, |(steps, _)| *steps);
        self.by_length.iter().map(|(length, prefixes)| VISIT_STEPS + length + most(prefixes)).sum()
    }

    pub(super) fn insert(&mut self, name: &Subscription, pattern: &Arc<CompiledPattern>, listener: Listener) {
        self.change(name, |alike| {
            let (_, listeners) = alike.by_name.entry(name.clone()).or_insert_with(|| {
                alike.steps += VISIT_STEPS + pattern.steps(CHANNEL_BYTES_MAX);
                (Arc::clone(pattern), Listeners::default())
            });
            listeners.insert(listener);
            alike.steps += DELIVERY_STEPS;
        });
    }

    pub(super) fn remove(&mut self, name: &Subscription, listener: &Listener) {
        self.change(name, |alike| {
            let Some((pattern, listeners)) = alike.by_name.get_mut(name) else { return };
            listeners.remove(listener);
            alike.steps -= DELIVERY_STEPS;
            if listeners.is_empty() {
                alike.steps -= VISIT_STEPS + pattern.steps(CHANNEL_BYTES_MAX);
                alike.by_name.remove(name);
            }
        });
    }

    fn change(&mut self, name: &Subscription, change: impl FnOnce(&mut Alike)) {
        // The key can outlive this subscription, and must not keep its name.
        let prefix = Bytes::copy_from_slice(&name.common_prefix());
        let prefixes = self.by_length.entry(prefix.len()).or_default();
        let mut alike = prefixes.by_prefix.remove(&prefix).unwrap_or_default();
        prefixes.by_steps.remove(&(alike.steps, prefix.clone()));
        change(&mut alike);
        if !alike.by_name.is_empty() {
            prefixes.by_steps.insert((alike.steps, prefix.clone()));
            prefixes.by_prefix.insert(prefix, alike);
        } else if prefixes.by_prefix.is_empty() {
            self.by_length.remove(&prefix.len());
        }
    }

    /// Returns the patterns that match a channel.
    pub(super) fn matching<'a>(&'a self, channel: &'a [u8]) -> impl Iterator<Item = (&'a Subscription, &'a Listeners)> {
        let lengths = self.by_length.range(..=channel.len());
        let alike = lengths.filter_map(|(length, prefixes)| prefixes.by_prefix.get(&channel[..*length]));
        let matching = alike.flat_map(|alike| &alike.by_name).filter(|(_, (pattern, _))| pattern.matches(channel));
        matching.map(|(name, (_, listeners))| (name, listeners))
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &Bytes> {
        let alike = self.by_length.values().flat_map(|prefixes| prefixes.by_prefix.values());
        alike.flat_map(|alike| alike.by_name.keys()).map(Subscription::name)
    }
}
