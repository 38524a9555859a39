//! The routing and retry logic of the client: where a request goes, and whether it may be sent
//! again. It uses neither sockets nor clocks.
//!
//! [`Router`] has the state that all calls share: the endpoints, their recent failures, and the
//! leader of each group. [`Call`] has the state of one call. The user of this module provides the
//! clock and the network, and makes a call in these steps:
//!
//! 1. [`Router::begin`] starts the call. Times are milliseconds on any clock that never goes back.
//! 2. [`Router::next`] says what to do: send to an endpoint, wait, or give up.
//! 3. [`Router::finished`] takes the outcome of the attempt, and says whether the call succeeded,
//!    failed, or continues with step 2.
//!
//! In addition, [`Router::poll_refresh`] says when to send a `Cluster.Status` request, and
//! [`Router::learn`] takes the reply.
//!
//! Invariants:
//! - A write without an id is sent again only if the earlier attempts were certainly not sent or
//!   not proposed.
//! - A write that may have been applied never fails with an error that denies it.
//! - The same calls, outcomes and times give the same steps. The only source of randomness is the
//!   seed of [`Router::new`].
//! - Memory is bounded: there are at most [`ENDPOINTS_MAX`] endpoints and [`GROUPS_MAX`] groups.
//! - Retries do not multiply the load on an overloaded cluster. Apart from a small reserve, there
//!   is at most one retry for every five calls.

mod backoff;
mod call;
mod endpoints;
mod refresh;
mod retry_budget;
mod routes;
#[cfg(test)]
mod tests;
mod watch;

pub use call::{Call, Kind, Outcome, Step, Verdict};
pub use endpoints::{ENDPOINTS_MAX, EndpointId};
pub use routes::{ClusterView, GROUPS_MAX, GroupView, bucket_hash, group_of_bucket};
pub use watch::WatchPosition;

use crate::Code;
use backoff::Jitter;
use endpoints::Endpoints;
use refresh::Refresh;
use retry_budget::RetryBudget;
use routes::Routes;

/// Timeouts, backoff and refresh intervals of a client, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryPolicy {
    /// The time limit of one attempt of a read, or of a write with an id. Other writes get all the
    /// remaining time, because they cannot be retried after a timeout. A large request gets more, and
    /// after two timeouts, the limit grows up to four times.
    pub attempt_timeout_ms: u64,
    /// The pause before the first retry. Each further pause is twice as long.
    pub backoff_base_ms: u64,
    /// The longest pause before a retry.
    pub backoff_cap_ms: u64,
    /// How long calls avoid an endpoint after its first failure. The time doubles with each further
    /// failure, up to eight times this value.
    pub suspect_ms: u64,
    /// The maximum age of the known leaders while calls are made.
    pub refresh_interval_ms: u64,
    /// The minimum time between two refreshes.
    pub refresh_pause_ms: u64,
    /// The number of rounds without a reachable endpoint after which a call fails before its
    /// deadline. `None` means no limit.
    pub unreachable_rounds_max: Option<u32>,
}

impl Default for RetryPolicy {
    fn default() -> RetryPolicy {
        RetryPolicy {
            // If the leader is cut off, another node is elected within this time.
            attempt_timeout_ms: 1_500,
            backoff_base_ms: 10,
            backoff_cap_ms: 1_000,
            suspect_ms: 500,
            refresh_interval_ms: 5_000,
            refresh_pause_ms: 100,
            unreachable_rounds_max: None,
        }
    }
}

/// The error of an endpoint that belongs to another cluster than the first one that replied. The
/// router does not use such an endpoint again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("belongs to cluster `{found}`, not to `{pinned}`")]
pub struct WrongCluster {
    /// The cluster of the first endpoint that replied.
    pub pinned: String,
    /// The cluster that this endpoint belongs to.
    pub found: String,
}

/// The state that all calls of a client share: the endpoints, the leaders, and the state of their
/// discovery.
#[derive(Debug)]
pub struct Router {
    policy: RetryPolicy,
    endpoints: Endpoints,
    routes: Routes,
    refresh: Refresh,
    jitter: Jitter,
    retry_budget: RetryBudget,
    cluster: Option<String>,
    /// The highest number of membership changes that any node reported.
    member_changes: u64,
    /// The number of membership changes that led to the members known here.
    learned_changes: u64,
}

impl Router {
    /// Creates a router that knows only these addresses. It ignores addresses beyond
    /// [`ENDPOINTS_MAX`].
    pub fn new<A: Into<String>>(policy: RetryPolicy, addresses: impl IntoIterator<Item = A>, seed: u64) -> Router {
        Router {
            policy,
            endpoints: Endpoints::new(addresses.into_iter().map(Into::into)),
            routes: Routes::default(),
            refresh: Refresh::default(),
            jitter: Jitter::new(seed),
            retry_budget: RetryBudget::default(),
            cluster: None,
            member_changes: 0,
            learned_changes: 0,
        }
    }

    /// Starts a call that may take `timeout_ms` in total. If the call has a `bucket`, it goes to
    /// the leader of that bucket's group.
    pub fn begin(&self, now_ms: u64, kind: Kind, bucket: Option<&str>, timeout_ms: u64) -> Call {
        Call::new(kind, bucket.map(bucket_hash), now_ms, timeout_ms)
    }

    /// Returns the next step of `call`. After [`Step::Send`], report the outcome to
    /// [`Router::finished`].
    pub fn next(&mut self, now_ms: u64, call: &mut Call) -> Step {
        if now_ms >= call.attempts_end_ms() {
            return Step::GiveUp(call.final_code(call.last.unwrap_or(Code::DeadlineExceeded)));
        }
        if call.resume_ms > now_ms {
            return Step::Wait { until_ms: call.resume_ms };
        }
        if call.next_costs_budget && !self.retry_budget.try_spend(now_ms) {
            self.wait(now_ms, call);
            return Step::Wait { until_ms: call.resume_ms.min(call.deadline_ms) };
        }
        call.next_costs_budget = false;
        let best = match call.kind {
            Kind::LocalRead => None,
            // A random node, and not the leader, so that many watchers cost each node the same.
            Kind::Watch => self.endpoints.choose_randomly(now_ms, call.tried, self.jitter.draw()),
            Kind::Read | Kind::Write | Kind::RepeatableWrite => {
                let leader = call.bucket_hash.and_then(|hash| self.routes.leader(hash));
                leader.filter(|&leader| self.endpoints.is_usable(leader, now_ms) && !call.tried(leader))
            }
        };
        let chosen = best.or_else(|| self.endpoints.choose(now_ms, call.tried));
        let Some(endpoint) = chosen else {
            return Step::GiveUp(call.final_code(Code::Unreachable));
        };
        if call.last.is_none() {
            self.retry_budget.add_call();
        }
        self.endpoints.begin_probe(endpoint, now_ms, &self.policy);
        call.endpoint = Some(endpoint);
        let left_ms = call.deadline_ms - now_ms;
        let timeout_ms = match call.kind {
            Kind::Write => left_ms,
            Kind::Read | Kind::LocalRead | Kind::Watch | Kind::RepeatableWrite => {
                // If several nodes take too long, the work or the reply may be large.
                let factor = 1 << call.timeouts.saturating_sub(1).min(2);
                left_ms.min(self.policy.attempt_timeout_ms.saturating_mul(factor).saturating_add(call.extra_ms))
            }
        };
        Step::Send { endpoint, timeout_ms }
    }

    /// Takes the outcome of the attempt that the last [`Step::Send`] requested.
    pub fn finished(&mut self, now_ms: u64, call: &mut Call, outcome: Outcome) -> Verdict {
        let Some(endpoint) = call.endpoint.take() else {
            debug_assert!(false, "an outcome without an attempt");
            return Verdict::Fail(Code::Internal);
        };
        self.record_outcome(now_ms, call, endpoint, outcome);
        call.maybe_applied |= call.kind == Kind::RepeatableWrite && may_be_applied(outcome);
        call.timeouts += u32::from(outcome == Outcome::TimedOut && call.kind != Kind::Watch);
        let code = match (outcome, call.kind) {
            (Outcome::Answered, _) => return Verdict::Done,
            (Outcome::NotSent, _) => Code::Unreachable,
            (Outcome::Lost, Kind::Write) => return Verdict::Fail(Code::OutcomeUnknown),
            (Outcome::Lost, _) => Code::Unavailable,
            (Outcome::TimedOut, Kind::Write) => return Verdict::Fail(Code::DeadlineExceeded),
            (Outcome::TimedOut, _) => Code::DeadlineExceeded,
            (Outcome::Refused { code, named }, Kind::Write) if !(named && code.is_safe_to_retry()) => {
                // If the server did not name the code itself, the write may have been proposed.
                let maybe_applied = matches!(code, Code::Unavailable) || (!named && code.is_safe_to_retry());
                return Verdict::Fail(if maybe_applied { Code::OutcomeUnknown } else { code });
            }
            (Outcome::Refused { code, .. }, Kind::Watch) if watch::may_succeed_elsewhere(code) => {
                call.refusal = Some(code);
                code
            }
            (Outcome::Refused { code, .. }, _) if !may_succeed_on_retry(code) => {
                return Verdict::Fail(call.final_code(code));
            }
            (Outcome::Refused { code, .. }, _) => code,
        };
        call.next_costs_budget = retry_costs_budget(outcome);
        self.schedule(now_ms, call, endpoint, code)
    }

    /// Schedules the next pause of a call. Each one is longer than the one before.
    fn wait(&mut self, now_ms: u64, call: &mut Call) {
        call.resume_ms = now_ms.saturating_add(self.jitter.backoff_ms(&self.policy, call.waits));
        call.waits = call.waits.saturating_add(1);
    }

    /// Decides whether there is another attempt, and when.
    fn schedule(&mut self, now_ms: u64, call: &mut Call, endpoint: EndpointId, code: Code) -> Verdict {
        call.last = Some(code);
        call.reached_any |= code != Code::Unreachable;
        // Keep an overloaded leader: any other node would only forward the request to it.
        let leads = call.bucket_hash.and_then(|hash| self.routes.leader(hash)) == Some(endpoint);
        if !(code == Code::Overloaded && leads) {
            call.mark_tried(endpoint);
        }
        let round_is_over = !self.endpoints.has_untried(call.tried);
        if round_is_over {
            if let Some(code) = call.refusal {
                return Verdict::Fail(code);
            }
            call.tried = 0;
            if !call.reached_any {
                call.rounds_unreachable += 1;
            }
            call.reached_any = false;
        }
        let rounds_max = self.policy.unreachable_rounds_max.filter(|_| !call.is_persistent);
        if rounds_max.is_some_and(|rounds_max| call.rounds_unreachable >= rounds_max) {
            return Verdict::Fail(call.final_code(code));
        }
        // If a node is down or starting, the next one can be tried at once. The other errors are
        // reasons to wait.
        if round_is_over || matches!(code, Code::NoLeader | Code::Overloaded) {
            self.wait(now_ms, call);
        }
        if call.resume_ms.max(now_ms) >= call.attempts_end_ms() {
            Verdict::Fail(call.final_code(code))
        } else {
            Verdict::Again
        }
    }

    /// Updates the state of the endpoint and the known leaders after an attempt.
    fn record_outcome(&mut self, now_ms: u64, call: &Call, endpoint: EndpointId, outcome: Outcome) {
        match outcome {
            Outcome::Answered => self.endpoints.succeeded(endpoint),
            Outcome::NotSent | Outcome::Lost | Outcome::TimedOut => {
                self.endpoints.failed(endpoint, now_ms, &self.policy);
                self.refresh.request();
            }
            Outcome::Refused { code: Code::NoLeader, .. } => {
                if let Some(hash) = call.bucket_hash {
                    self.routes.forget(hash, endpoint);
                }
                self.endpoints.stop_preferring(endpoint);
                self.refresh.request();
            }
            Outcome::Refused { code: Code::NotReady | Code::OutcomeUnknown | Code::Unavailable, .. } => {
                self.endpoints.stop_preferring(endpoint);
                self.refresh.request();
            }
            Outcome::Refused { .. } => self.endpoints.succeeded(endpoint),
        }
    }

    /// Returns the endpoint to which a `Cluster.Status` request should be sent now, if a refresh is
    /// due. Report the result to [`Router::learn`] or [`Router::refresh_failed`]. Until then, there
    /// is no other refresh.
    pub fn poll_refresh(&mut self, now_ms: u64) -> Option<EndpointId> {
        if !self.refresh.is_due(now_ms, &self.policy) {
            return None;
        }
        let knows_more = self.refresh.knows_more.take().filter(|&endpoint| self.endpoints.is_usable(endpoint, now_ms));
        let endpoint = knows_more.or_else(|| self.endpoints.choose(now_ms, self.refresh.tried))?;
        self.refresh.begin(now_ms);
        Some(endpoint)
    }

    /// Takes the number of membership changes that a node reported. Returns true if the number is
    /// new. The next refresh then goes to that node.
    pub fn heard_of_members(&mut self, from: EndpointId, changes: u64) -> bool {
        let news = changes > self.member_changes;
        if news {
            self.member_changes = changes;
            self.refresh.request();
            self.refresh.knows_more = Some(from);
        }
        news
    }

    /// Takes a reply to `Cluster.Status`, with the members and the leader of each group.
    ///
    /// # Errors
    /// The endpoint belongs to another cluster than the first one that replied. Its reply is
    /// ignored.
    pub fn learn(&mut self, now_ms: u64, from: EndpointId, view: &ClusterView) -> Result<(), WrongCluster> {
        self.refresh.succeeded(now_ms);
        match &self.cluster {
            Some(pinned) if *pinned != view.cluster => {
                self.endpoints.exclude(from);
                self.refresh.request();
                return Err(WrongCluster { pinned: pinned.clone(), found: view.cluster.clone() });
            }
            Some(_) => {}
            None => self.cluster = Some(view.cluster.clone()),
        }
        self.endpoints.succeeded(from);
        self.endpoints.set_node(from, view.node);
        if view.member_changes < self.learned_changes {
            // The node is behind: it still lists removed members, and misses new ones.
            self.endpoints.stop_preferring(from);
        } else {
            self.learned_changes = view.member_changes;
            self.endpoints.learn(view);
        }
        self.routes.learn(view, &self.endpoints);
        Ok(())
    }

    /// Notes that the endpoint from [`Router::poll_refresh`] did not reply.
    pub fn refresh_failed(&mut self, now_ms: u64, from: EndpointId) {
        self.endpoints.failed(from, now_ms, &self.policy);
        self.refresh.failed(from);
        if !self.endpoints.has_untried(self.refresh.tried) {
            self.refresh.tried = 0;
        }
    }

    /// Returns the address of an endpoint. The address changes when the member moves.
    pub fn address(&self, endpoint: EndpointId) -> &str {
        self.endpoints.address(endpoint)
    }

    /// Returns whether the user gave the address of an endpoint. Otherwise a member has reported
    /// it, and it may mean another node on the client's side.
    pub fn is_given(&self, endpoint: EndpointId) -> bool {
        self.endpoints.is_given(endpoint)
    }

    /// Returns the endpoint that leads the group of `bucket`, if it is known.
    pub fn leader_of(&self, bucket: &str) -> Option<EndpointId> {
        self.routes.leader(bucket_hash(bucket))
    }

    /// Returns the known endpoints, in the order in which they became known.
    pub fn endpoints(&self) -> impl Iterator<Item = EndpointId> + '_ {
        self.endpoints.ids()
    }
}

/// Returns whether a write with this outcome may have been applied.
fn may_be_applied(outcome: Outcome) -> bool {
    match outcome {
        Outcome::Answered | Outcome::NotSent => false,
        Outcome::Lost | Outcome::TimedOut => true,
        Outcome::Refused { code, named } => code.outcome_is_unknown() || (!named && code.is_safe_to_retry()),
    }
}

/// Returns whether a retry costs budget: the node may have worked on the attempt, or is too busy
/// for it.
fn retry_costs_budget(outcome: Outcome) -> bool {
    match outcome {
        Outcome::Answered | Outcome::NotSent => false,
        Outcome::Lost | Outcome::TimedOut => true,
        Outcome::Refused { code, .. } => !matches!(code, Code::NoLeader | Code::NotReady),
    }
}

/// Returns whether another attempt may succeed after this error. This is for calls that are safe to
/// repeat.
fn may_succeed_on_retry(code: Code) -> bool {
    code.is_safe_to_retry() || matches!(code, Code::Unavailable | Code::OutcomeUnknown | Code::DeadlineExceeded)
}
