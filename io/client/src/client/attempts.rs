//! The attempts of each call: sends them where the router says, and reports their outcomes to it.

use super::{Client, Shared, State};
use crate::causes::Cause;
use crate::logic::{Call, ClusterView, EndpointId, Kind, Outcome, Step, Verdict, WatchPosition};
use crate::pool::{Lease, Pool};
use crate::proto::{StatusRequest, StatusResponse};
use crate::same_cluster::{Check, ExpectedCluster};
use crate::tls::LastRefusal;
use crate::transport::{self, Stubs};
use crate::{Code, Error, MEMBERS_METADATA_KEY};
use std::future::Future;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;
use tonic::Status;
use tonic::metadata::MetadataMap;

/// The time limit of a `Cluster.Status` request that runs in the background.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest time that a call waits for the check of a learned address, before it tries another.
const CHECK_WAIT_MAX: Duration = Duration::from_secs(1);

/// The answer to a call, and where it came from.
pub(crate) struct Answered<Answer> {
    pub(crate) answer: Answer,
    pub(crate) endpoint: EndpointId,
    pub(crate) address: String,
    /// Counts the call as one of its connection's. If the answer is a stream, hold this until the
    /// end of the stream.
    pub(crate) lease: Lease,
}

impl Client {
    /// Returns a request that carries the client's token.
    pub(crate) fn request<T>(&self, message: T) -> tonic::Request<T> {
        self.shared.request(message)
    }

    /// Starts a call with the client's time limit.
    pub(crate) fn begin(&self, kind: Kind, bucket: Option<&str>) -> Call {
        let timeout_ms = u64::try_from(self.timeout.as_millis()).unwrap_or(u64::MAX);
        self.shared.state().router.begin(self.shared.now_ms(), kind, bucket, timeout_ms)
    }

    /// Starts the call that continues a watch: see
    /// [`Router::resume_watch`](crate::logic::Router::resume_watch).
    pub(crate) fn resume_watch(
        &self,
        bucket: &str,
        position: &mut WatchPosition,
        endpoint: EndpointId,
        outcome: Outcome,
    ) -> Result<Call, Code> {
        self.shared.state().router.resume_watch(self.shared.now_ms(), bucket, position, endpoint, outcome)
    }

    /// Makes attempts until one succeeds or the router ends the call.
    pub(crate) async fn attempts<Answer, Attempt>(
        &self,
        kind: Kind,
        bucket: Option<&str>,
        attempt: impl Fn(Stubs, Duration) -> Attempt,
    ) -> Result<Answer, Error>
    where
        Attempt: Future<Output = Result<tonic::Response<Answer>, Status>>,
    {
        let call = self.begin(kind, bucket);
        self.attempts_of(call, bucket.is_some(), attempt).await.map(|answered| answered.answer)
    }

    /// Makes the attempts of a call that has begun.
    pub(crate) async fn attempts_of<Answer, Attempt>(
        &self,
        call: Call,
        has_bucket: bool,
        attempt: impl Fn(Stubs, Duration) -> Attempt,
    ) -> Result<Answered<Answer>, Error>
    where
        Attempt: Future<Output = Result<tonic::Response<Answer>, Status>>,
    {
        let mut attempts =
            Attempts { client: self, call, has_bucket, last: None, earlier_refusal: None, leaderless: None };
        loop {
            let (target, stubs, left) = attempts.next().await?;
            match tokio::time::timeout(left, attempt(stubs, left)).await {
                Ok(Ok(response)) => {
                    attempts.answered(target.endpoint, response.metadata());
                    let Target { endpoint, address, lease, .. } = target;
                    return Ok(Answered { answer: response.into_inner(), endpoint, address, lease });
                }
                Ok(Err(status)) => attempts.refused(target, &status)?,
                Err(_) => attempts.timed_out(target)?,
            }
        }
    }

    /// Reads how many membership changes a node reports with its reply. If the number is new,
    /// requests the members.
    fn check_member_changes(&self, endpoint: EndpointId, metadata: &MetadataMap) {
        let Some(changes) = metadata.get(MEMBERS_METADATA_KEY) else { return };
        let Some(changes) = changes.to_str().ok().and_then(|changes| changes.parse().ok()) else { return };
        if self.shared.state().router.heard_of_members(endpoint, changes) {
            self.discover();
        }
    }

    /// Returns the error of a call that the router gave up between two attempts: the error of the
    /// last attempt, if there was one.
    fn given_up(&self, code: Code, last: Option<Error>) -> Error {
        match last {
            Some(error) => Error { code, ..error },
            None if code == Code::Unreachable => {
                Error::new(code, "all endpoints belong to another cluster than the first one that replied")
            }
            None => Error::new(code, format!("no reply within {:?}", self.timeout)),
        }
    }

    /// Requests the members and leaders in the background, if a refresh is due.
    fn discover(&self) {
        self.discover_if(self.shared.discover);
    }

    fn discover_if(&self, is_wanted: bool) {
        if !is_wanted {
            return;
        }
        let now_ms = self.shared.now_ms();
        let Some(endpoint) = self.shared.state().router.poll_refresh(now_ms) else { return };
        let shared = Arc::clone(&self.shared);
        tokio::spawn(async move {
            let status = shared.ask_for_status(endpoint).await;
            let now_ms = shared.now_ms();
            let mut state = shared.state();
            match status {
                Some(status) => state.learn(now_ms, endpoint, &status),
                None => state.router.refresh_failed(now_ms, endpoint),
            }
        });
    }
}

/// The state of a call between its attempts. It is not generic, so that all kinds of calls share its code.
struct Attempts<'a> {
    client: &'a Client,
    call: Call,
    has_bucket: bool,
    last: Option<Error>,
    /// The last reason that a node gave for a refusal. It says more than the timeout of a later attempt.
    earlier_refusal: Option<String>,
    /// A node that has no leader is the cause, and not the unreachable members that it lacks.
    leaderless: Option<Error>,
}

/// The connection of an attempt.
struct Target {
    endpoint: EndpointId,
    address: String,
    lease: Lease,
    passed_check: Option<Arc<Check>>,
    refusal: LastRefusal,
}

impl Attempts<'_> {
    /// Waits until the next attempt can be sent. Also returns its time limit.
    async fn next(&mut self) -> Result<(Target, Stubs, Duration), Error> {
        let shared = &self.client.shared;
        loop {
            let step = shared.state().router.next(shared.now_ms(), &mut self.call);
            let (endpoint, timeout) = match step {
                Step::Send { endpoint, timeout_ms } => (endpoint, Duration::from_millis(timeout_ms)),
                Step::Wait { until_ms } => {
                    tokio::time::sleep_until(shared.started + Duration::from_millis(until_ms)).await;
                    continue;
                }
                Step::GiveUp(code) => {
                    let error = self.client.given_up(code, self.last.take());
                    return Err(self.cause(error));
                }
            };
            let (address, (stubs, lease)) = shared.connection(endpoint)?;
            self.client.discover();
            let passed_check = stubs.check.clone().filter(|check| check.has_passed());
            let target = Target { endpoint, address, lease, passed_check, refusal: stubs.refusal.clone() };
            match shared.wait_for_check(endpoint, &target.address, &stubs, timeout).await {
                Ok(left) => return Ok((target, stubs, left)),
                Err(error) => self.failed(target, Outcome::NotSent, error)?,
            }
        }
    }

    fn answered(&mut self, endpoint: EndpointId, metadata: &MetadataMap) {
        self.client.check_member_changes(endpoint, metadata);
        self.report(Outcome::Answered);
    }

    fn refused(&mut self, target: Target, status: &Status) -> Result<(), Error> {
        self.client.check_member_changes(target.endpoint, status.metadata());
        let (outcome, error) = transport::classify(status, &target.address);
        self.failed(target, outcome, error)
    }

    fn timed_out(&mut self, target: Target) -> Result<(), Error> {
        let (outcome, error) = transport::timed_out(&target.address);
        self.failed(target, outcome, error)
    }

    /// Returns an error if the call ends with this attempt.
    fn failed(&mut self, target: Target, outcome: Outcome, error: Error) -> Result<(), Error> {
        // The connection has closed since its check. That says nothing against the node.
        if outcome == Outcome::NotSent && target.passed_check.as_ref().is_some_and(|check| check.is_useless()) {
            return Ok(());
        }
        if Cause::of(&error) == Some(Cause::SlowHandshake) {
            // A node that is starting or busy may answer soon, so the call tries again until its deadline.
            self.call.reached_any = true;
        }
        let error = self.explain(&target, outcome, error);
        if let Verdict::Fail(code) = self.report(outcome) {
            // Look for a new leader before the next call.
            self.client.discover();
            return Err(self.cause(Error { code, ..error }));
        }
        // Any member can serve this call, and the node that was asked may be cut off from the others.
        let needs_other_members = self.has_bucket && error.code == Code::NoLeader;
        self.client.discover_if(self.client.shared.discover || needs_other_members);
        if error.code == Code::NoLeader {
            self.leaderless = Some(error.clone());
        }
        self.last = Some(error);
        Ok(())
    }

    /// Adds what earlier attempts have found to the error of this one.
    fn explain(&mut self, target: &Target, outcome: Outcome, error: Error) -> Error {
        match outcome {
            // The node, or the error of an earlier attempt, may say why the connection closed.
            Outcome::NotSent if Cause::of(&error) == Some(Cause::ClosedBeforeSending) => {
                let refused = target.refusal.get().map(|refusal| transport::error_of(&refusal, &target.address));
                refused.or(self.last.take()).unwrap_or(error)
            }
            // The last attempt of a call may have no time left for a check that failed before.
            Outcome::NotSent if Cause::of(&error) == Some(Cause::Silent) => {
                self.last.take().filter(|last| last.endpoint == error.endpoint).unwrap_or(error)
            }
            Outcome::Refused { .. } => {
                self.earlier_refusal = Some(error.message.clone());
                error
            }
            // The last attempt may have too little time to learn again why it cannot connect.
            Outcome::TimedOut if self.earlier_refusal.is_none() => {
                let unreachable = self.last.as_ref().filter(|last| last.code == Code::Unreachable);
                let reason = unreachable.map(|last| last.message.as_str());
                Error { message: with_earlier_refusal(&error.message, reason), ..error }
            }
            _ => Error { message: with_earlier_refusal(&error.message, self.earlier_refusal.as_deref()), ..error },
        }
    }

    fn report(&mut self, outcome: Outcome) -> Verdict {
        let shared = &self.client.shared;
        shared.state().router.finished(shared.now_ms(), &mut self.call, outcome)
    }

    fn cause(&mut self, error: Error) -> Error {
        if error.code == Code::Unreachable { self.leaderless.take().unwrap_or(error) } else { error }
    }
}

impl State {
    /// Takes the reply to a refresh.
    fn learn(&mut self, now_ms: u64, from: EndpointId, status: &StatusResponse) {
        let mut view = ClusterView::from(status);
        if self.cluster.as_ref().is_some_and(|cluster| cluster.contradicts(status)) {
            // The router excludes the endpoint if it sees another id.
            status.cluster_id().clone_into(&mut view.cluster);
        }
        if status.awaits_id() && self.cluster.is_none() {
            // Nothing can tell yet who answers at the addresses of the members.
            view.members.clear();
        }
        let is_news = !status.awaits_id() && self.cluster.as_ref().is_none_or(|cluster| cluster.is_refined_by(status));
        if self.router.learn(now_ms, from, &view).is_ok() && is_news {
            self.cluster = Some(Arc::new(ExpectedCluster::of(status)));
        }
    }
}

/// Adds the reason of an earlier refusal to the message of an attempt that no node answered.
fn with_earlier_refusal(message: &str, earlier_refusal: Option<&str>) -> String {
    earlier_refusal.map_or_else(|| message.to_owned(), |reason| format!("{message}; before that: {reason}"))
}

impl Shared {
    fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("authorization", token.clone());
        }
        request
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // No code panics while it holds the lock, and the state is consistent between two calls.
        self.state.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    async fn ask_for_status(&self, endpoint: EndpointId) -> Option<StatusResponse> {
        let (address, (mut stubs, _lease)) = self.connection(endpoint).ok()?;
        let left = self.wait_for_check(endpoint, &address, &stubs, REFRESH_TIMEOUT).await.ok()?;
        let mut request = self.request(StatusRequest::default());
        request.set_timeout(left);
        Some(tokio::time::timeout(left, stubs.cluster.status(request)).await.ok()?.ok()?.into_inner())
    }

    /// Waits until a connection is known to reach this cluster. Returns the rest of `timeout`.
    async fn wait_for_check(
        &self,
        endpoint: EndpointId,
        address: &str,
        stubs: &Stubs,
        timeout: Duration,
    ) -> Result<Duration, Error> {
        let Some(check) = stubs.check.as_ref().filter(|check| !check.has_passed()) else { return Ok(timeout) };
        // A silent stranger at a learned address must leave time for the given ones.
        let within = if self.state().router.is_given(endpoint) { timeout } else { CHECK_WAIT_MAX.min(timeout / 2) };
        let begun = tokio::time::Instant::now();
        // Boxed, because it would make the future of every call larger.
        Box::pin(check.wait(within, address)).await?;
        Ok(timeout.saturating_sub(begun.elapsed()))
    }

    /// Returns the address of an endpoint, and one of its connections.
    fn connection(&self, endpoint: EndpointId) -> Result<(String, (Stubs, Lease)), Error> {
        let mut state = self.state();
        let State { router, pools, connections_max, connector, cluster, checks_given } = &mut *state;
        let address = router.address(endpoint);
        if pools.len() <= endpoint.index() {
            pools.resize_with(endpoint.index() + 1, || None);
        }
        let slot = &mut pools[endpoint.index()];
        // The member may have a new address.
        let pool = match slot.take() {
            Some(pool) if pool.address() == address => slot.insert(pool),
            _ => slot.insert(Pool::new(address)),
        };
        let open = |address: &str| match cluster.as_ref().filter(|_| *checks_given || !router.is_given(endpoint)) {
            Some(cluster) => Stubs::checked(address, connector, Arc::clone(cluster)),
            None => Stubs::lazy(address, connector),
        };
        Ok((address.to_owned(), pool.take(*connections_max, open)?))
    }
}
