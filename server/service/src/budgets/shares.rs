//! The share of one identity in the budgets of a node, over all its connections.
//!
//! An identity can take three quarters of each budget, so that the others never wait for it. In a
//! cluster without identities, nothing tells clients apart, and they share the whole.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use drey_core::Error;
use drey_core::limits::VIEWS_MAX;
use drey_core::operation::Owner;

use super::Budgets;
use super::budget::{Budget, Limit};

/// Those whose use of the budgets counts together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tenant {
    /// All clients of a cluster without identities.
    Everybody,
    /// The clients that have not authenticated. They can only make a few small calls.
    Strangers,
    /// The clients with one identity, or those that are served without one.
    Identity(Owner),
}

impl Tenant {
    /// Returns how much of a budget of this size the tenant can take.
    pub(super) fn share_of(self, max: u64) -> u64 {
        match self {
            Tenant::Everybody => max,
            Tenant::Strangers => max.div_ceil(16),
            Tenant::Identity(_) => max - max / 4,
        }
    }
}

/// Something that is counted, and refused at its limit without a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Resource {
    /// The memory that clients hold as long as they like: for subscriptions, watchers, blocked
    /// commands and open transactions.
    HeldBytes,
    /// The memory of published messages that wait for their subscribers.
    MessageBytes,
    /// The memory of data in transit that could not wait for a reservation.
    BufferBytes,
    /// The memory of large flow-control windows.
    WindowBytes,
    /// Requests that wait for memory.
    WaitingRequests,
    /// Watches and other endless calls. Only identities have this limit, and those below.
    Watches,
    /// Calls, including those that each connection can make without a lease.
    Calls,
    /// Connections.
    Connections,
}

impl Resource {
    pub(super) const ALL: [Resource; 8] = [
        Resource::HeldBytes,
        Resource::MessageBytes,
        Resource::BufferBytes,
        Resource::WindowBytes,
        Resource::WaitingRequests,
        Resource::Watches,
        Resource::Calls,
        Resource::Connections,
    ];

    /// Returns whether its limit applies to all clients together. The others are those of one
    /// identity: the shards and the listener have the limits for all.
    pub(super) fn is_of_node(self) -> bool {
        !matches!(self, Resource::Watches | Resource::Calls | Resource::Connections)
    }

    /// Returns its limit, without a maximum yet.
    pub(super) fn limit(self) -> Limit {
        let (name, flag) = match self {
            Resource::HeldBytes => ("held_bytes", "--memory"),
            Resource::MessageBytes => ("message_bytes", "--memory"),
            Resource::BufferBytes => ("buffer_bytes", "--memory"),
            Resource::WindowBytes => ("window_bytes", "--memory"),
            Resource::WaitingRequests => ("waiting_requests", "--max-request-memory"),
            Resource::Watches => ("identity_watches", "limit for one identity"),
            Resource::Calls => ("identity_calls", "--max-calls"),
            Resource::Connections => ("identity_connections", "--max-connections"),
        };
        Limit::new(name, flag, u64::MAX)
    }

    fn describe(self) -> &'static str {
        match self {
            Resource::HeldBytes => {
                "bytes are held by subscriptions, watches, blocked commands, campaigns and transactions"
            }
            Resource::MessageBytes => "bytes of messages wait for subscribers",
            Resource::BufferBytes | Resource::WindowBytes => "bytes are in the buffers",
            Resource::WaitingRequests => "requests wait for memory",
            Resource::Watches => "watches are in progress",
            Resource::Calls => "calls are in progress",
            Resource::Connections => "connections are open",
        }
    }
}

/// How much of each [`Resource`] is in use.
#[derive(Debug, Default)]
pub(super) struct Usage([AtomicU64; Resource::ALL.len()]);

impl Usage {
    pub(super) fn of(&self, resource: Resource) -> &AtomicU64 {
        &self.0[resource as usize]
    }
}

/// Adds to a counter, unless it would exceed `max`. Returns whether it did.
pub(super) fn try_add(counter: &AtomicU64, amount: u64, max: u64) -> bool {
    counter.try_update(Relaxed, Relaxed, |used| used.checked_add(amount).filter(|used| *used <= max)).is_ok()
}

/// What one tenant has taken. It exists while the tenant has connections or holds something.
#[derive(Debug)]
pub(super) struct Share {
    pub tenant: Tenant,
    pub budgets: Arc<Budgets>,
    pub requests: Budget,
    pub replies: Budget,
    pub tasks: Budget,
    pub items: Budget,
    /// The queue in front of the node's queue of large writes, with which tenants take turns.
    pub writes: Budget,
    /// The writes that are too small for these queues. Thousands of them would fill those of a group.
    pub medium_writes: Budget,
    pub(super) oversized: Budget,
    pub oversized_transactions: Budget,
    pub scans: Budget,
    pub leased_calls: AtomicU64,
    pub usage: Usage,
    /// The time of the last check for stalled clients.
    pub checked_ms: AtomicU64,
}

impl Share {
    pub(super) fn new(tenant: Tenant, budgets: Arc<Budgets>) -> Share {
        let share = Share {
            tenant,
            requests: Budget::of_bytes(0),
            replies: Budget::of_bytes(0),
            tasks: Budget::of_bytes(0),
            items: Budget::of_bytes(tenant.share_of(budgets.memory.task_bytes())),
            writes: Budget::of_bytes(0),
            medium_writes: Budget::of_bytes(0),
            oversized: Budget::of_bytes(budgets.memory.oversized_bytes()),
            oversized_transactions: Budget::of_count(1),
            scans: Budget::of_count(tenant.share_of(VIEWS_MAX as u64)),
            leased_calls: AtomicU64::new(0),
            usage: Usage::default(),
            checked_ms: AtomicU64::new(0),
            budgets,
        };
        share.resize();
        share
    }

    /// Applies the node's present limits.
    pub(super) fn resize(&self) {
        let limits = &self.budgets.limits;
        self.requests.resize(self.tenant.share_of(limits.request_bytes.max()));
        self.replies.resize(self.tenant.share_of(limits.reply_bytes.max()));
        self.tasks.resize(self.tenant.share_of(self.budgets.task_bytes.max()));
        self.writes.resize(limits.write_queue_bytes.max());
        self.medium_writes.resize(limits.write_queue_bytes.max());
    }

    /// Returns how much of a resource the tenant can take.
    pub(super) fn max(&self, resource: Resource) -> u64 {
        let max = self.budgets.limit_of(resource).max();
        match self.tenant {
            tenant if resource.is_of_node() => tenant.share_of(max),
            Tenant::Everybody => u64::MAX,
            // Each client is a stranger at first. It is disconnected if it stays one.
            Tenant::Strangers if resource == Resource::Connections => u64::MAX,
            Tenant::Strangers => self.tenant.share_of(max),
            Tenant::Identity(_) => max,
        }
    }

    /// Counts an amount, if the tenant and the node have room for it.
    pub(super) fn add(&self, resource: Resource, amount: u64) -> Result<(), Error> {
        let (limit, max) = (self.budgets.limit_of(resource), self.max(resource));
        let refuse = |max: u64, whose: &str| {
            limit.refuse();
            let (what, option) = (resource.describe(), limit.option());
            Error::Overloaded(format!("{max} {what} of {whose}, the maximum: end some of them (the node's {option})"))
        };
        let refuse_for_all = || {
            if matches!(resource, Resource::HeldBytes | Resource::BufferBytes) {
                self.budgets.close_stalled(None);
            }
            refuse(limit.max(), "all clients")
        };
        if !try_add(self.usage.of(resource), amount, max) {
            return Err(if self.tenant == Tenant::Everybody { refuse_for_all() } else { refuse(max, "this identity") });
        }
        if resource.is_of_node() && !try_add(self.budgets.usage.of(resource), amount, limit.max()) {
            self.usage.of(resource).fetch_sub(amount, Relaxed);
            return Err(refuse_for_all());
        }
        Ok(())
    }

    pub(super) fn remove(&self, resource: Resource, amount: u64) {
        self.usage.of(resource).fetch_sub(amount, Relaxed);
        if resource.is_of_node() {
            self.budgets.usage.of(resource).fetch_sub(amount, Relaxed);
        }
    }
}

/// An amount of a resource, which counts for an identity and for its node until this is dropped.
#[derive(Debug)]
pub struct Held {
    share: Arc<Share>,
    resource: Resource,
    amount: u64,
}

impl Held {
    pub(super) fn nothing(share: Arc<Share>, resource: Resource) -> Held {
        Held { share, resource, amount: 0 }
    }

    /// Holds this much more. Fails and changes nothing at the limit of the identity or of the node.
    pub fn grow(&mut self, amount: usize) -> Result<(), Error> {
        self.share.add(self.resource, amount as u64)?;
        self.amount += amount as u64;
        Ok(())
    }

    /// Like [`Held::grow`], up to the size of one request or transaction. That may be oversized, and exceed
    /// the limit.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), Error> {
        let part = super::reserve::part_of(self.share.budgets.limit_of(self.resource).max(), bytes as u64);
        self.grow(part.saturating_sub(self.amount) as usize)
    }

    /// Holds this much less.
    pub fn shrink(&mut self, amount: usize) {
        let amount = self.amount.min(amount as u64);
        self.share.remove(self.resource, amount);
        self.amount -= amount;
    }

    /// Takes a further amount of the same resource for the same identity.
    pub fn another(&self, amount: usize) -> Result<Held, Error> {
        let mut held = Held::nothing(Arc::clone(&self.share), self.resource);
        held.grow(amount).map(|()| held)
    }

    /// Returns how much of the resource the identity holds in all, and how much it may hold.
    pub fn use_of_identity(&self) -> (u64, u64) {
        (self.share.usage.of(self.resource).load(Relaxed), self.share.max(self.resource))
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.share.remove(self.resource, self.amount);
    }
}
