//! Live data about nodes: their state, their recent activity and their logs. Each node can answer
//! for every member.

use std::time::Duration;

use tonic::Streaming;

use crate::logic::Kind;
use crate::proto::{
    ActivityRequest, ActivityResponse, CallsRequest, CallsResponse, LargestKeysRequest, LargestKeysResponse,
    StatusRequest, StatusResponse, TailRequest, TailResponse,
};
use crate::transport::{self, Stubs};
use crate::{Client, Code, Error};

/// The time after which a silent node counts as failed. Nodes send a response at least every five
/// seconds.
const SILENCE_MAX: Duration = Duration::from_secs(12);

/// The log lines and calls of a node, as they happen. Made by [`Client::tail`].
#[derive(Debug)]
pub struct TailStream {
    responses: Streaming<TailResponse>,
}

impl TailStream {
    /// Waits for the next response, which may be empty. Returns `None` at the end of the stream.
    /// Only requests without `follow` have an end.
    ///
    /// # Errors
    /// The node or the member failed, or the caller has lost its permission
    /// ([`Code::PermissionDenied`]).
    pub async fn next(&mut self) -> Result<Option<TailResponse>, Error> {
        match tokio::time::timeout(SILENCE_MAX, self.responses.message()).await {
            Ok(response) => response.map_err(|status| transport::classify(&status, "the node").1),
            Err(_) => Err(Error::new(Code::Unavailable, format!("the node was silent for {SILENCE_MAX:?}"))),
        }
    }
}

impl Client {
    /// Returns the state of the cluster, as seen by the member with this name. Any node can pass on
    /// the request.
    ///
    /// # Errors
    /// [`Code::NotFound`] if there is no such member, [`Code::DeadlineExceeded`] if it does not
    /// reply, and the errors of every read (see [`Client`]).
    pub async fn status_of(&self, member: &str) -> Result<StatusResponse, Error> {
        self.request_status(StatusRequest { member: member.to_owned(), probe_disk: false }).await
    }

    /// Like [`Client::status_of`], after the member has tested its disks.
    pub async fn probed_status(&self, member: &str) -> Result<StatusResponse, Error> {
        self.request_status(StatusRequest { member: member.to_owned(), probe_disk: true }).await
    }

    async fn request_status(&self, request: StatusRequest) -> Result<StatusResponse, Error> {
        self.call(kind_for(&request.member), None, request).await
    }

    /// Returns what a member did in the last minutes. With an empty name, the node that serves the
    /// call answers for itself.
    ///
    /// # Errors
    /// As [`Client::status_of`].
    pub async fn activity(&self, member: &str, since_ms: u64) -> Result<ActivityResponse, Error> {
        let request = ActivityRequest { member: member.to_owned(), since_ms };
        self.call(kind_for(member), None, request).await
    }

    /// Returns the slowest calls, and the busiest keys and clients.
    ///
    /// # Errors
    /// As [`Client::status_of`].
    pub async fn calls(&self, request: CallsRequest) -> Result<CallsResponse, Error> {
        self.call(kind_for(&request.member), None, request).await
    }

    /// Examines a part of a bucket, and returns its largest keys.
    ///
    /// # Errors
    /// The errors of every read (see [`Client`]).
    pub async fn largest_keys(&self, request: LargestKeysRequest) -> Result<LargestKeysResponse, Error> {
        self.call(Kind::LocalRead, None, request).await
    }

    /// Streams the log lines of a member and the calls that it serves.
    ///
    /// # Errors
    /// [`Code::PermissionDenied`] if the cluster has tokens and the caller is not an administrator,
    /// and the errors of [`Client::status_of`].
    pub async fn tail(&self, request: TailRequest) -> Result<TailStream, Error> {
        let responses = self.attempts(kind_for(&request.member), None, |mut stubs: Stubs, _| {
            // No `grpc-timeout`: it would limit the whole stream.
            let request = self.request(request.clone());
            async move { stubs.cluster.tail(request).await }
        });
        Ok(TailStream { responses: responses.await? })
    }
}

/// Returns the kind of a request about a member. If a member does not reply, another node cannot
/// reach it either. So such a request is sent only once, like a write.
fn kind_for(member: &str) -> Kind {
    if member.is_empty() { Kind::LocalRead } else { Kind::Write }
}
