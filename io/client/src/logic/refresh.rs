//! Decides when to request `Cluster.Status` again: at the start, after failures, and at intervals
//! while calls are made.

use super::{EndpointId, RetryPolicy};

#[derive(Debug)]
pub(super) struct Refresh {
    requested: bool,
    in_progress: bool,
    started_ms: Option<u64>,
    succeeded_ms: Option<u64>,
    /// A node that reported more membership changes than were known.
    pub(super) knows_more: Option<EndpointId>,
    /// One bit for each endpoint that failed since the last successful refresh.
    pub(super) tried: u64,
}

impl Default for Refresh {
    fn default() -> Refresh {
        Refresh {
            requested: true,
            in_progress: false,
            started_ms: None,
            succeeded_ms: None,
            knows_more: None,
            tried: 0,
        }
    }
}

impl Refresh {
    pub(super) fn request(&mut self) {
        self.requested = true;
    }

    pub(super) fn is_due(&self, now_ms: u64, policy: &RetryPolicy) -> bool {
        let since = |time_ms: Option<u64>| time_ms.map_or(u64::MAX, |time_ms| now_ms.saturating_sub(time_ms));
        !self.in_progress
            && since(self.started_ms) >= policy.refresh_pause_ms
            && (self.requested || since(self.succeeded_ms) >= policy.refresh_interval_ms)
    }

    pub(super) fn begin(&mut self, now_ms: u64) {
        self.in_progress = true;
        self.started_ms = Some(now_ms);
    }

    pub(super) fn succeeded(&mut self, now_ms: u64) {
        self.in_progress = false;
        // The reply may lack changes that were reported while the request was in progress.
        self.requested = self.knows_more.is_some();
        self.tried = 0;
        self.succeeded_ms = Some(now_ms);
    }

    pub(super) fn failed(&mut self, endpoint: EndpointId) {
        self.in_progress = false;
        self.requested = true;
        self.tried |= endpoint.bit();
    }
}
