//! The client. It makes calls over gRPC, and asks the [`Router`] where to send each attempt.
//!
//! - [`builder`] has the options of a client;
//! - [`attempts`] makes the attempts of each call.

mod attempts;
mod builder;

pub(crate) use attempts::Answered;
pub use builder::Builder;

use crate::logic::{Kind, Router};
use crate::pipeline::Pipelined;
use crate::pool::Pool;
use crate::proto::{
    Bucket as BucketInfo, CreateBucketRequest, CreateTokenRequest, DescribeBucketRequest, DropBucketRequest,
    InviteRequest, JoinRequest, JoinResponse, ListBucketsRequest, ListTokensRequest, OpenSessionRequest,
    OpenSessionResponse, ReloadConfigRequest, RemoveRequest, RemoveResponse, RevokeTokenRequest, SettingChange,
    StatusResponse, Token, TransferLeaderRequest,
};
use crate::same_cluster::ExpectedCluster;
use crate::sessions::{HasRequestId, Sessions};
use crate::tls::Connector;
use crate::transport::Stubs;
use crate::unary::Unary;
use crate::{Bucket, Code, Error};
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;
use tonic::metadata::AsciiMetadataValue;

/// A client of one cluster.
///
/// Clones are cheap. They share their connections and the known leaders.
///
/// The client learns the addresses of the other members. It uses a connection to such an address
/// only if the same cluster answers there, and otherwise works through the given addresses.
///
/// # Errors
/// Each method lists the errors that are specific to it. In addition, every call can fail with the
/// errors below, if retries do not help within the time limit.
///
/// A read fails with [`Code::NoLeader`], [`Code::NotReady`], [`Code::Overloaded`],
/// [`Code::Unreachable`], [`Code::Unavailable`] or [`Code::DeadlineExceeded`].
///
/// A write fails with [`Code::NoLeader`], [`Code::NotReady`], [`Code::Overloaded`] or
/// [`Code::Unreachable`] if nothing was changed. It fails with [`Code::OutcomeUnknown`] or
/// [`Code::DeadlineExceeded`] if it may have been applied.
#[derive(Debug, Clone)]
pub struct Client {
    shared: Arc<Shared>,
    timeout: Duration,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// The sessions that give writes their ids. `None` if writes have no ids.
    sessions: Option<Sessions>,
    started: Instant,
    discover: bool,
    /// `None`: calls use pipelines when that is faster, and has no risk.
    pipeline: Option<bool>,
    token: Option<AsciiMetadataValue>,
}

#[derive(Debug)]
struct State {
    router: Router,
    /// The connections to each endpoint, by the index of the endpoint.
    pools: Vec<Option<Pool>>,
    connections_max: usize,
    connector: Connector,
    /// The cluster that learned addresses must belong to. It is known before any of them.
    cluster: Option<Arc<ExpectedCluster>>,
    /// Whether the given addresses must belong to it, too.
    checks_given: bool,
}

impl Client {
    /// Creates a client of the cluster to which the nodes at these addresses (`host:port`) belong.
    /// One reachable node is enough.
    ///
    /// # Errors
    /// [`Code::InvalidArgument`] if there is no address, or if one is not `host:port`. The first
    /// call reports unreachable nodes.
    pub fn connect<A: Into<String>>(endpoints: impl IntoIterator<Item = A>) -> Result<Client, Error> {
        Client::builder(endpoints).connect()
    }

    /// Returns a builder for a client with other options than the defaults.
    pub fn builder<A: Into<String>>(endpoints: impl IntoIterator<Item = A>) -> Builder {
        Builder::new(endpoints.into_iter().map(Into::into).collect())
    }

    /// Returns the same client with another time limit for its calls.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Client {
        Client { shared: Arc::clone(&self.shared), timeout }
    }

    /// Returns the time limit of this client's calls.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns the bucket with this name. This sends nothing, and the bucket need not exist yet.
    pub fn bucket(&self, name: impl Into<String>) -> Bucket {
        Bucket::new(self.clone(), name.into())
    }

    /// Creates a bucket.
    ///
    /// # Errors
    /// [`Code::BucketExists`], [`Code::InvalidArgument`] for an invalid name, and the errors of
    /// every write (see [`Client`]).
    pub async fn create_bucket(&self, name: &str) -> Result<BucketInfo, Error> {
        let request = CreateBucketRequest { name: name.to_owned(), ..CreateBucketRequest::default() };
        self.create_bucket_with(request).await.map(|(bucket, _)| bucket)
    }

    /// Creates a bucket with options. Returns the bucket, and whether this call created it: with
    /// `if_not_exists`, it may have existed before.
    ///
    /// # Errors
    /// As [`Client::create_bucket`].
    pub async fn create_bucket_with(&self, request: CreateBucketRequest) -> Result<(BucketInfo, bool), Error> {
        let name = request.name.clone();
        let response = self.write(&name, request).await?;
        Ok((response.bucket.unwrap_or_default(), response.created))
    }

    /// Drops a bucket with all its keys. Returns false if the bucket did not exist.
    ///
    /// # Errors
    /// The errors of every write (see [`Client`]).
    pub async fn drop_bucket(&self, name: &str) -> Result<bool, Error> {
        let request = DropBucketRequest { name: name.to_owned(), ..DropBucketRequest::default() };
        let response = self.write(name, request).await?;
        Ok(response.existed)
    }

    /// Lists the buckets whose names start with `prefix`. The empty prefix lists all buckets.
    ///
    /// # Errors
    /// The errors of every read (see [`Client`]).
    pub async fn list_buckets(&self, prefix: &str) -> Result<Vec<BucketInfo>, Error> {
        let request = ListBucketsRequest { prefix: prefix.to_owned() };
        let response = self.call(Kind::Read, None, request).await?;
        Ok(response.buckets)
    }

    /// Returns the group, the options and the estimated size of a bucket.
    ///
    /// # Errors
    /// [`Code::BucketNotFound`], and the errors of every read (see [`Client`]).
    pub async fn describe_bucket(&self, name: &str) -> Result<BucketInfo, Error> {
        let request = DescribeBucketRequest { name: name.to_owned() };
        self.call(Kind::Read, Some(name), request).await
    }

    /// Returns the state of the cluster, as seen by the first endpoint that is alive.
    ///
    /// # Errors
    /// The errors of every read (see [`Client`]).
    pub async fn status(&self) -> Result<StatusResponse, Error> {
        self.status_of("").await
    }

    /// Adds a member, or tells a running node to join the cluster: see [`JoinRequest`].
    ///
    /// # Errors
    /// [`Code::Refused`] if another member has the name or the address, or if the running node
    /// cannot join; [`Code::InvalidArgument`], and the errors of every write (see [`Client`]).
    pub async fn join(&self, request: JoinRequest) -> Result<JoinResponse, Error> {
        // A node that joins by itself has an incarnation, which makes the request repeatable. A
        // running node restarts during the call, so its only attempt gets all the time.
        let kind = if request.incarnation == 0 { Kind::Write } else { Kind::RepeatableWrite };
        self.call(kind, None, request).await
    }

    /// Tells the node of this client, which must be empty and standalone, to join another cluster.
    /// [`Client::join`], called on a member of that cluster, does the same and waits for the
    /// result.
    ///
    /// # Errors
    /// [`Code::Refused`] if the node cannot join, with the reason in the message, and the errors of
    /// every write (see [`Client`]).
    pub async fn invite(&self, request: InviteRequest) -> Result<(), Error> {
        self.call(Kind::Write, None, request).await.map(drop)
    }

    /// Removes a member. The removal is complete when [`Client::status`] no longer lists the
    /// member.
    ///
    /// # Errors
    /// [`Code::Refused`] if the cluster cannot do without the member, [`Code::NotFound`] if there
    /// is no such member, and the errors of every write (see [`Client`]).
    pub async fn remove(&self, request: RemoveRequest) -> Result<RemoveResponse, Error> {
        self.call(Kind::RepeatableWrite, None, request).await
    }

    /// Gives a user access to the cluster. Returns the user's token, unless a certificate takes its
    /// place.
    ///
    /// # Errors
    /// [`Code::Refused`] if the name is taken, [`Code::PermissionDenied`], and the errors of every
    /// write (see [`Client`]).
    pub async fn create_token(&self, request: CreateTokenRequest) -> Result<Option<String>, Error> {
        self.call(Kind::Write, None, request).await.map(|response| response.token)
    }

    /// Lists all tokens, without their secret parts.
    ///
    /// # Errors
    /// [`Code::PermissionDenied`], and the errors of every read (see [`Client`]).
    pub async fn list_tokens(&self) -> Result<Vec<Token>, Error> {
        self.call(Kind::LocalRead, None, ListTokensRequest {}).await.map(|response| response.tokens)
    }

    /// Revokes a token. Returns false if it did not exist.
    ///
    /// # Errors
    /// [`Code::Refused`] for the token of the last administrator, [`Code::PermissionDenied`], and
    /// the errors of every write (see [`Client`]).
    pub async fn revoke_token(&self, name: &str) -> Result<bool, Error> {
        let request = RevokeTokenRequest { name: name.to_owned() };
        self.call(Kind::RepeatableWrite, None, request).await.map(|response| response.existed)
    }

    /// Transfers the leadership of a group, or of all groups, to a member. A transfer can fail
    /// without an error: [`Client::status`] shows the leaders.
    ///
    /// # Errors
    /// [`Code::NotFound`] if there is no such member or group, and the errors of every read (see
    /// [`Client`]).
    pub async fn transfer_leader(&self, request: TransferLeaderRequest) -> Result<(), Error> {
        self.call(Kind::LocalRead, None, request).await.map(drop)
    }

    /// Makes a region the only one that votes, or proposes a member for its forced promotion.
    ///
    /// # Errors
    /// [`Code::NotFound`] for an unknown region, [`Code::Refused`] for one with too few members, and the errors of every write
    /// (see [`Client`]).
    pub async fn promote(&self, request: crate::proto::PromoteRequest) -> Result<crate::proto::PromoteResponse, Error> {
        let is_repeatable = !request.force || request.member.is_empty();
        self.call(if is_repeatable { Kind::RepeatableWrite } else { Kind::Write }, None, request).await
    }

    /// Asks a member for its part in the vote of a forced promotion.
    pub async fn claim_promotion(
        &self,
        request: crate::proto::ClaimPromotionRequest,
    ) -> Result<crate::proto::ClaimPromotionResponse, Error> {
        self.call(Kind::LocalRead, None, request).await
    }

    /// Tells the node that serves the call to read its configuration file again. Returns the
    /// settings that have changed.
    ///
    /// # Errors
    /// [`Code::InvalidArgument`] if the file is invalid or the node has none, and the errors of
    /// every write (see [`Client`]).
    pub async fn reload_config(&self) -> Result<Vec<SettingChange>, Error> {
        Ok(self.reload_member().await?.changes)
    }

    /// Lets one member read its settings again.
    pub async fn reload_member(&self) -> Result<crate::proto::ReloadConfigResponse, Error> {
        let reloaded = self.call(Kind::Write, None, ReloadConfigRequest {});
        reloaded.await
    }

    /// Sends a write. Gives it an id if the client uses sessions and the request has no id yet.
    pub(crate) async fn write<Request>(&self, bucket: &str, mut request: Request) -> Result<Request::Response, Error>
    where
        Request: Unary + Clone + HasRequestId,
    {
        if request.id().is_some() {
            return self.call(Kind::RepeatableWrite, Some(bucket), request).await;
        }
        let Some(sessions) = &self.shared.sessions else {
            return self.call(Kind::Write, Some(bucket), request).await;
        };
        let mut expired = false;
        loop {
            let session = match sessions.get(bucket) {
                Some(session) => session,
                None => sessions.get_or_insert(bucket, self.open_session(bucket).await?.session),
            };
            let pending = session.begin_write();
            *request.id() = Some(pending.id());
            match self.call(Kind::RepeatableWrite, Some(bucket), request.clone()).await {
                // No attempt of the write was applied, or the code would be another one: see
                // `Call::final_code`.
                Err(error) if error.code == Code::SessionExpired && !expired => {
                    sessions.forget(bucket, &session);
                    expired = true;
                }
                outcome => return outcome,
            }
        }
    }

    /// Opens a session in the group of a bucket, for writes whose ids the program chooses itself:
    /// see [`RequestId`](crate::proto::RequestId).
    ///
    /// # Errors
    /// The errors of every write (see [`Client`]).
    pub async fn open_session(&self, bucket: &str) -> Result<OpenSessionResponse, Error> {
        let request = OpenSessionRequest { bucket: bucket.to_owned() };
        // If a retry opens a second session, the first one merely stays unused.
        self.call(Kind::RepeatableWrite, Some(bucket), request).await
    }

    /// Makes a call that has a single reply, with all its attempts.
    pub(crate) fn call<Request: Unary>(
        &self,
        kind: Kind,
        bucket: Option<&str>,
        request: Request,
    ) -> impl Future<Output = Result<Request::Response, Error>> + Send {
        request.send(self, kind, bucket)
    }

    /// Makes the attempts of a [`Client::call`] with the function `send`.
    pub(crate) async fn call_with<Request, Response, Sent>(
        &self,
        kind: Kind,
        bucket: Option<&str>,
        request_bytes: usize,
        request: Request,
        send: impl Fn(Stubs, tonic::Request<Request>) -> Sent,
    ) -> Result<Response, Error>
    where
        Request: Clone,
        Sent: Future<Output = Result<tonic::Response<Response>, Status>>,
    {
        /// The rate at which a node takes a request of very many small operations.
        const SLOW_BYTES_PER_MS: usize = 1 << 10;
        let mut call = self.begin(kind, bucket);
        call.extra_ms = (request_bytes / SLOW_BYTES_PER_MS) as u64;
        self.attempts_of(call, bucket.is_some(), |stubs, timeout| {
            let mut request = self.request(request.clone());
            request.set_timeout(timeout);
            let (is_eager, is_repeatable) = (self.shared.pipeline == Some(true), kind != Kind::Write);
            if self.shared.pipeline.unwrap_or(is_repeatable) {
                request.extensions_mut().insert(Pipelined { timeout, is_eager, is_repeatable });
            }
            send(stubs, request)
        })
        .await
        .map(|answered| answered.answer)
    }
}
