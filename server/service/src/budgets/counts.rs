//! The counters and budgets of a client, which other executors can read.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::Budgets;
use super::budget::Budget;
use super::settings::Limits;
use super::unfinished::Unfinished;

/// The number of concurrent calls that each client can always make, whatever the other clients do.
pub(super) const CALLS_GUARANTEED: u64 = 16;

/// The number of calls that a client takes from the node's budget at once. So executors rarely
/// access the shared counter.
pub(super) const CALLS_PER_LEASE: u64 = 32;

/// The counters and budgets of a client. Its executor updates the counters, and other executors
/// read them.
#[derive(Debug)]
pub(super) struct Counts {
    /// The number of calls and pages in progress, and of refusals that are not sent yet.
    pub calls: AtomicU64,
    /// The number of calls that the client has taken from the node's budget.
    pub leased: AtomicU64,
    pub unfinished: Unfinished,
    pub requests: Budget,
    pub replies: Budget,
    pub scans: Budget,
    pub watches: Budget,
}

impl Counts {
    pub fn new(limits: &Limits) -> Counts {
        Counts {
            calls: AtomicU64::new(0),
            leased: AtomicU64::new(0),
            unfinished: Unfinished::default(),
            requests: Budget::of_bytes(limits.client_request_bytes.max()),
            replies: Budget::of_bytes(limits.client_reply_bytes.max()),
            scans: Budget::of_count(limits.client_scans.max()),
            watches: Budget::of_count(limits.client_watches.max()),
        }
    }

    /// Applies changed limits.
    pub(super) fn resize(&self, limits: &Limits) {
        self.requests.resize(limits.client_request_bytes.max());
        self.replies.resize(limits.client_reply_bytes.max());
        self.scans.resize(limits.client_scans.max());
        self.watches.resize(limits.client_watches.max());
    }

    pub(super) fn end_call(&self, budgets: &Budgets) {
        let (calls, leased) = (add(&self.calls, -1), self.leased.load(Relaxed));
        // Return a lease only if a few more calls than that are free. Otherwise, a client whose
        // number of calls varies would take and return leases all the time. An idle client returns
        // all of them.
        if calls + CALLS_PER_LEASE <= leased + CALLS_GUARANTEED / 2 {
            add(&self.leased, -(CALLS_PER_LEASE as i64));
            budgets.calls.fetch_sub(CALLS_PER_LEASE, Relaxed);
        }
    }
}

/// Adds to a counter that only this executor writes, which is cheaper than an atomic addition.
/// Returns the new value.
pub(super) fn add(number: &AtomicU64, change: i64) -> u64 {
    let changed = number.load(Relaxed).wrapping_add_signed(change);
    number.store(changed, Relaxed);
    changed
}
