//! The counters and budgets of a client, which other executors can read.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::budget::Budget;
use super::settings::Limits;
use super::shares::{Share, try_add};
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
    /// The share of the identity that the client has shown last.
    share: Mutex<Arc<Share>>,
}

impl Counts {
    pub(super) fn new(limits: &Limits, share: Arc<Share>) -> Counts {
        Counts {
            calls: AtomicU64::new(0),
            leased: AtomicU64::new(0),
            unfinished: Unfinished::default(),
            requests: Budget::of_bytes(limits.client_request_bytes.max()),
            replies: Budget::of_bytes(limits.client_reply_bytes.max()),
            scans: Budget::of_count(limits.client_scans.max()),
            watches: Budget::of_count(limits.client_watches.max()),
            share: Mutex::new(share),
        }
    }

    /// Applies changed limits.
    pub(super) fn resize(&self, limits: &Limits) {
        self.requests.resize(limits.client_request_bytes.max());
        self.replies.resize(limits.client_reply_bytes.max());
        self.scans.resize(limits.client_scans.max());
        self.watches.resize(limits.client_watches.max());
    }

    pub(super) fn share(&self) -> MutexGuard<'_, Arc<Share>> {
        self.share.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts the client for another identity, with the calls that it has leased.
    pub(super) fn move_to(&self, share: Arc<Share>) {
        let leased = self.leased.load(Relaxed);
        share.leased_calls.fetch_add(leased, Relaxed);
        std::mem::replace(&mut *self.share(), share).leased_calls.fetch_sub(leased, Relaxed);
    }

    /// Takes further calls from the budgets of the identity and the node, if both have some.
    pub(super) fn lease(&self) -> bool {
        let share = self.share();
        let max = share.budgets.limits.calls.max();
        if !try_add(&share.leased_calls, CALLS_PER_LEASE, share.tenant.share_of(max).max(CALLS_PER_LEASE)) {
            return false;
        }
        if !try_add(&share.budgets.calls, CALLS_PER_LEASE, max) {
            share.leased_calls.fetch_sub(CALLS_PER_LEASE, Relaxed);
            return false;
        }
        add(&self.leased, CALLS_PER_LEASE as i64);
        true
    }

    pub(super) fn return_leased(&self, calls: u64) {
        let share = self.share();
        add(&self.leased, -(calls as i64));
        share.leased_calls.fetch_sub(calls, Relaxed);
        share.budgets.calls.fetch_sub(calls, Relaxed);
    }

    pub(super) fn end_call(&self) {
        let (calls, leased) = (add(&self.calls, -1), self.leased.load(Relaxed));
        // Return a lease only if a few more calls than that are free. Otherwise, a client whose
        // number of calls varies would take and return leases all the time. An idle client returns
        // all of them.
        if calls + CALLS_PER_LEASE <= leased + CALLS_GUARANTEED / 2 {
            self.return_leased(CALLS_PER_LEASE);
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
